/**
 * Detects that the machine's clock was set. The server process has a monotonic clock, and reports
 * how long it has been serving. On Cloudflare, clocks are never set.
 */

import { dateMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { abortAfter } from '../../../src/common/util/abort-after.ts';
import type { ListEnv } from '../../common/node-list.ts';

/** A slewed clock drifts by less than this between two checks. */
const differenceMsMax = 1_000;
const timeoutMs = 1_000;

/** How far the clock has been set since the service started, as far as this isolate knows. */
let offsetMs = 0;
let setAt = 0;

/** Returns the wall time at which a jump was last detected, or 0 if none was. */
export async function clockSetAt(env: ListEnv): Promise<number> {
  const { SERVING_TIME } = env;
  if (!SERVING_TIME) return 0;
  const sentAt = dateMs();
  const body = await abortAfter(timeoutMs, async (signal) =>
    (await SERVING_TIME.fetch('http://serving-time/', { signal })).text(),
  );
  const receivedAt = dateMs();
  const trueTime = configOf(env).servingSince + Number(body);
  // The true time was read between the request and the response.
  const newOffsetMs = Math.min(Math.max(offsetMs, sentAt - trueTime), receivedAt - trueTime);
  if (Math.abs(newOffsetMs - offsetMs) > differenceMsMax) setAt = receivedAt;
  offsetMs = newOffsetMs;
  return setAt;
}
