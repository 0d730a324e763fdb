/** The sockets of all members on a self-hosted node (self-hosted/worker/member/peer-sockets.ts), in both directions. */
import { dateMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';

export const socketsMax = 128;
/** An object that was aborted never releases its permits. */
const expiresMs = 15_000;

/** The right to hold one socket. It expires unless it is renewed. */
export interface Permit {
  renew(): void;
  release(): void;
}

/** `renewedAt` is keyed by the function that closes the socket. */
const node = perIsolate(() => ({ isStopping: false, renewedAt: new Map<() => void, number>() }));

/** Returns null if this node is at its limit, or is stopping. */
export function takePermit(onStop: () => void): Permit | null {
  const { isStopping, renewedAt } = node();
  const now = dateMs();
  for (const [key, at] of renewedAt) if (Math.abs(now - at) > expiresMs) renewedAt.delete(key);
  if (isStopping || renewedAt.size >= socketsMax) return null;
  // Only the object that owns a socket may close it, and the promise continues in that object.
  const { promise, resolve } = Promise.withResolvers<void>();
  void promise.then(onStop);
  renewedAt.set(resolve, now);
  return {
    renew() {
      // After a pause or a jump of the clock, another socket may have taken this one's place.
      if (!renewedAt.has(resolve)) resolve();
      renewedAt.set(resolve, dateMs());
    },
    release: () => renewedAt.delete(resolve),
  };
}

/** After SIGTERM, workerd would wait for the sockets, and other nodes' requests would hang meanwhile. */
export function closeAllSockets(): void {
  node().isStopping = true;
  for (const close of node().renewedAt.keys()) close();
}
