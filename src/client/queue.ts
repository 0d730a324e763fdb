/**
 * A place in the queue of a lock, taken as etcd's clients do it: with a key below the lock's name.
 * Whoever created the first of these keys holds the lock. The place is kept for as long as its lease
 * lives, through lost connections and however long the others work.
 */
import type { Calls } from './calls.ts';
import { QuorateError } from './errors.ts';
import { Keys } from './keys.ts';
import { endLease, grantLease, stopRenewing } from './lease.ts';
import { after, backoffMs, type Duration, nowMs, onAbort, pause } from './time.ts';
import { watch } from './watch.ts';

interface Place {
  readonly name: string;
  readonly owner: string;
  readonly ttl: Duration;
  readonly untilMs: number;
  readonly signal: AbortSignal | undefined;
}

/** Calls `use` with the lock's token when it is this client's turn. Leaves the queue if it throws. */
export async function whenFirst<T>(
  calls: Calls,
  { name, owner, ttl, untilMs, signal }: Place,
  use: (token: number) => Promise<T>,
): Promise<T> {
  const over = new AbortController();
  const abort = () => over.abort();
  const clear = after(untilMs - nowMs(), abort);
  const unhear = onAbort(signal, abort);
  try {
    return await useLease(calls, ttl, over, async (lease) => {
      const limits = { signal: over.signal };
      const keys = new Keys(calls);
      const own = `${name}/${BigInt(lease).toString(16)}`;
      const { revision: token } = await keys.put(own, owner, { lease, ifRevision: 0, ...limits });
      for (let failures = 0; ; ) {
        try {
          const list = await keys.list({ prefix: `${name}/` }, { keysOnly: true, ...limits });
          const earlier = list.items.filter(({ createRevision }) => createRevision < token);
          // Each client waits for the one before it, so that a release wakes one client.
          const [last] = earlier.sort((a, b) => b.createRevision - a.createRevision);
          if (!last) return await use(token);
          const range = { key: last.keyBytes, from: list.revision + 1, only: 'delete' } as const;
          for await (const _ of watch(calls, { ...range, ...limits })) break;
          failures = 0;
        } catch (error) {
          const mayPass =
            error instanceof QuorateError && (error.retryable || error.code === 'compacted');
          if (!mayPass || over.signal.aborted) throw error;
          failures += 1;
          await pause(backoffMs(failures), over.signal);
        }
      }
    });
  } finally {
    clear();
    unhear();
  }
}

/** Renews a lease while `use` runs, and aborts `over` before the lease can end. */
async function useLease<T>(
  calls: Calls,
  ttl: Duration,
  over: AbortController,
  use: (id: string) => Promise<T>,
): Promise<T> {
  const { id, renewal } = await grantLease(calls, ttl, { signal: over.signal });
  const { signal } = renewal;
  signal.addEventListener('abort', () => over.abort());
  try {
    return await use(id);
  } catch (error) {
    // Otherwise the clients behind this one would wait until the lease ends by itself.
    await endLease(calls, id, stopRenewing(renewal, 5_000)).catch(() => {});
    throw signal.aborted ? signal.reason : error;
  } finally {
    renewal.stop();
  }
}
