/**
 * Lets a self-hosted router's concurrent requests share a lookup. Lookups precede the admission gate
 * (self-hosted/worker/routing/README.md), and each of their calls needs a connection, so a burst of first requests could
 * otherwise use up the node's open files.
 *
 * A request takes only the result of a lookup that began after it arrived, which is as recent as its own would be.
 * It polls, because the runtime drops a lookup whose client disconnects.
 */
import { sleep, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import type { ControlEnv } from '../env.ts';

/** The lookups of one key, which are numbered from 1. */
interface Lookups {
  started: number;
  startedMs: number;
  /** The number of the newest lookup that has finished. `result` is its outcome. */
  finished: number;
  result?: PromiseSettledResult<unknown>;
}

/** After this time, the next lookup starts although the last one has not finished. */
const overdueMs = 250;
const pollMsMax = 100;
const lookupsByKey = perIsolate(() => new RecentMap<string, Lookups>(1_000));

export async function shareLookup<T>(env: ControlEnv, key: string, lookUp: () => Promise<T>) {
  if (env.routing.hasWorkerLimits(env)) return lookUp();
  const lookups = lookupsByKey().getOrInsertComputed(key, () => ({
    started: 0,
    startedMs: 0,
    finished: 0,
  }));
  const earlier = lookups.started;
  for (let pollMs = 2; isInProgress(lookups); pollMs = Math.min(2 * pollMs, pollMsMax)) {
    await sleep(pollMs);
    if (lookups.finished > earlier) return unwrap(lookups.result as PromiseSettledResult<T>);
  }
  const number = ++lookups.started;
  lookups.startedMs = steadyMs();
  const [result] = await Promise.allSettled([lookUp()]);
  if (number > lookups.finished) Object.assign(lookups, { finished: number, result });
  return unwrap(result);
}

function isInProgress({ started, startedMs, finished }: Lookups): boolean {
  return finished < started && steadyMs() - startedMs < overdueMs;
}

function unwrap<T>(result: PromiseSettledResult<T>): T {
  if (result.status === 'rejected') throw result.reason;
  return result.value;
}
