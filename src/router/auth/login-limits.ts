/**
 * Rate limits for password checks. This isolate counts attempts before it calls a member. The
 * leader applies the same limits (node-do/service/auth.ts), but sees only the attempts that reach
 * it.
 *
 * Logins of the same user and client run one at a time, each holding a permit. If the first of many
 * concurrent logins succeeds, the others find the password cached (password-cache.ts) and cost
 * nothing.
 */
import { LoginAttempts } from '../../common/auth/login-attempts.ts';
import { jitteredBackoffMs, sleep, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { type Deadline, remainingMs } from '../../group/deadline.ts';
import { InFlightCounter } from '../../group/in-flight.ts';

/**
 * A permit expires after this time, because the runtime silently drops a request whose client has
 * disconnected.
 */
const permitTtlMs = 2_000;
/** The initial and the maximum delay before a login tries again to get the permit. */
const waitFirstMs = 20;
const waitMsMax = 200;
/** The most logins that may wait in this isolate. */
const waitingMax = 1_000;
const permitsMax = 10_000;

const logins = perIsolate(() => ({
  /** The expiry time of each permit, by user and client. */
  permits: new RecentMap<string, number>(permitsMax),
  /** A wait that is overdue by this much belongs to a request that was dropped. */
  waits: new InFlightCounter(waitMsMax + 1_000),
  /** Each tenant has its own counts, because the customers of one bridge share its address. */
  passwords: new LoginAttempts(),
  /**
   * Limits the tenant names that clients without API_TOKEN may try, because each new name costs a
   * registry lookup.
   */
  names: new LoginAttempts(),
}));

export interface Attempt {
  readonly tenant: string;
  readonly name: string;
  readonly client: string;
}

/** Counts a password attempt. Returns false if there have been too many. */
export function takePasswordAttempt({ tenant, name, client }: Attempt): boolean {
  return logins().passwords.take(name, JSON.stringify([tenant, client]), steadyMs());
}

/** Refunds an attempt whose password was correct or was never checked. */
export function refundPasswordAttempt({ tenant, name, client }: Attempt): void {
  logins().passwords.forget(name, JSON.stringify([tenant, client]));
}

export function takeLookupAttempt(tenant: string, client: string): boolean {
  return logins().names.take(tenant, client, steadyMs());
}

/** Returns a function that releases the permit, or null if another login holds it. */
export function tryAcquirePermit(userAndClient: string, now = steadyMs()): (() => void) | null {
  const expiresAt = logins().permits.get(userAndClient) ?? now;
  // The upper bound ignores permits that would last too long because the clock was set back.
  if (expiresAt > now && expiresAt <= now + permitTtlMs) return null;
  const ownExpiry = now + permitTtlMs;
  logins().permits.set(userAndClient, ownExpiry);
  return () => {
    if (logins().permits.get(userAndClient) === ownExpiry) logins().permits.delete(userAndClient);
  };
}

/**
 * Backs off after `times` earlier waits. Returns false if the deadline would pass, or if too many
 * logins are waiting.
 */
export async function waitForPermit(times: number, deadline: Deadline): Promise<boolean> {
  const waitMs = jitteredBackoffMs(times, waitFirstMs, waitMsMax);
  const now = steadyMs();
  if (logins().waits.count(now) >= waitingMax || remainingMs(deadline) <= waitMs) return false;
  const end = logins().waits.begin(now);
  await sleep(waitMs);
  end();
  // After a stall, the check of the password would only time out.
  return remainingMs(deadline) > 0;
}
