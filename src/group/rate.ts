/**
 * A tenant's rate limit (`requests_per_second`). The members count requests. Once a member has
 * reported that the limit is reached, the router rejects the tenant's requests itself until that
 * second is over, so a busy tenant costs one call a second for each router.
 */

import type { RateBucket } from '../common/protocol/rate-buckets.ts';
import { sleep, steadyMs } from '../common/runtime/clock.ts';
import { perIsolate } from '../common/runtime/isolate.ts';
import { type Deadline, remainingMs } from './deadline.ts';
import type { Group } from './group.ts';
import { type Refused, refused } from './result.ts';

/** Members count by the second, so the limit resets in the next second. */
export const rateHeaders = { 'retry-after': '1', ratelimit: '"requests";r=0;t=1' } as const;

/** Each path to the members has to check this before it sends a request. */
export function isRateLimited(
  { rateLimitedUntilMs }: Group,
  counted: RateBucket = 'requests',
): boolean {
  return rateLimitedUntilMs[counted] !== 0 && steadyMs() < rateLimitedUntilMs[counted];
}

/**
 * Each rejection is delayed this long. A client that retries at once would otherwise keep the
 * router as busy with rejections as with real requests.
 */
const refusalMs = 100;
/** More refusals than this at a time are not delayed, so that they take no memory. */
const delayedMax = 1_000;
const delayedRefusals = perIsolate(() => ({ sinceMs: 0, count: 0 }));

/** Rejects a request of a tenant that is rate-limited. */
export async function rejectAfterDelay(deadline: Deadline): Promise<Refused> {
  const now = steadyMs();
  // Counted by time, because a request whose client has disconnected never finishes its delay.
  const delayed = delayedRefusals();
  if (now - delayed.sinceMs >= refusalMs) Object.assign(delayed, { sinceMs: now, count: 0 });
  delayed.count += 1;
  const ms = Math.min(refusalMs, remainingMs(deadline));
  if (delayed.count <= delayedMax && ms > 0) await sleep(ms);
  return refused('RateLimited', false, '');
}

/** Has to be called with each refusal of a member. */
export function recordRateLimit(
  { rateLimitedUntilMs }: Group,
  { retryAfterMs }: Pick<Refused, 'retryAfterMs'>,
  counted: RateBucket = 'requests',
): void {
  if (retryAfterMs !== undefined) rateLimitedUntilMs[counted] = steadyMs() + retryAfterMs;
}
