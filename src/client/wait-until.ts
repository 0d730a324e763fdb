/** Keeps a Worker's request running after its client has disconnected. */
import { embeddedStore } from './cache-owner.ts';
import type { Calls } from './calls.ts';
import { pause } from './time.ts';
import { warnOnce } from './warn.ts';

/** Passes `work` to the client's `waitUntil`, if it has one, and returns `work`. */
export function outlive<T>({ settings }: Calls, work: Promise<T>): Promise<T> {
  const { waitUntil = embeddedStore(settings.binding)?.waitUntil } = settings;
  try {
    // workerd can stop the timers of an object that is called in the tick in which a request ends.
    waitUntil?.(work.catch(() => {}).then(() => pause(0)));
  } catch (cause) {
    warnOnce(`waitUntil threw an error: ${cause}; pass (work) => ctx.waitUntil(work)`);
  }
  return work;
}

/** Keeps the request running until the returned function is called. */
export function stayAlive(calls: Calls): () => void {
  let end!: () => void;
  void outlive(calls, new Promise<void>((resolve) => (end = resolve)));
  return end;
}
