/**
 * Waits in a lock's queue as etcd's clients do, with a key under the lock's name. The creator of the
 * oldest such key holds the lock. In a Worker, a waiter asks the service to delete its key if it disconnects,
 * because a canceled request cannot do that. If it is still alive, it queues again and no longer asks.
 * Whenever the service would not delete the key, `waitUntil` keeps the request running instead.
 */
import type { Calls } from './calls.ts';
import { abortedBy, deadline, within } from './deadline.ts';
import { QuorateError } from './errors.ts';
import { amended, isCreating, isOutOfSubrequests } from './failures.ts';
import { type Contender, join, keyOf, lockHeld } from './join.ts';
import { Keys } from './keys.ts';
import { keepRenewing, type Renew, renewalOf, revokeLease } from './lease.ts';
import { backOff, retriesAnyway } from './reconnect.ts';
import { after, backoffMs, childOf, nowMs, onAbort, pause } from './time.ts';
import { outlive, stayAlive } from './wait-until.ts';
import { warnOnce } from './warn.ts';
import { watch } from './watch.ts';

/** The lock is held for at least `ttlMs` from `sinceMs`. */
export interface Turn {
  readonly token: number;
  readonly ttlMs: number;
  readonly sinceMs: number;
}

/** With less time left, a client does not queue. */
const waitMinMs = 100;
/** However short the wait, a request is repeated this long if its outcome is unknown or its tenant is new. */
const settleMs = 10_000;
/** How long a caller that gives up waits for its lease to be revoked. */
const leaveMs = { aborted: 1_000, failed: 5_000 };
/** Long enough for an attempt that gets no response, an election, and another attempt. */
export const releaseMaxMs = 15_000;

/** A lease that is older at the hand-over is renewed first, because synchronous work prevents renewals. */
const ageMaxMs = (ttlMs: number) => Math.max(1_000, ttlMs / 30);

const isWorker = () =>
  (globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent ===
  'Cloudflare-Workers';

/** Calls `hold` once this client holds the lock. Revokes the lease before it throws. */
export async function whenFirst<T>(
  calls: Calls,
  contender: Contender,
  untilMs: number,
  signal: AbortSignal | undefined,
  hold: (turn: Turn) => Promise<T>,
): Promise<T> {
  const settleUntilMs = nowMs() + Math.min(settleMs, calls.settings.timeoutMs);
  let [hasLease, hasQueued, isUncertain] = [false, false, false];
  let inFlight: Promise<unknown> | undefined;
  let mayVanish = isWorker();
  let end: (() => void) | undefined;
  const keepAlive = (isNeeded: boolean) => {
    if (!isNeeded) end?.();
    end = isNeeded ? (end ?? stayAlive(calls)) : undefined;
  };
  for (let failures = 1; ; failures++) {
    keepAlive(true);
    const sinceMs = nowMs();
    const queue = untilMs - sinceMs > waitMinMs;
    try {
      if (signal?.aborted) throw abortedBy(signal, false);
      // An abort does not cancel the request, which could then arrive after the revocation.
      const joining = join(calls, contender, queue, () => (hasLease = true));
      const settle = () => (inFlight = undefined);
      inFlight = joining.then(settle, settle);
      const { token, expires_in } = await within({ signal, [deadline]: Infinity }, joining);
      const lease = { ttlMs: expires_in * 1_000, sinceMs };
      isUncertain = false;
      hasQueued ||= !token;
      const turn = token
        ? { token, ...lease }
        : await waitInQueue(calls, contender, lease, untilMs, signal, keepAlive, mayVanish);
      // Otherwise a proxy that cuts long responses would send this waiter to the back forever.
      if (turn === 'removed') mayVanish = false;
      else if (turn && !signal?.aborted) return await hold(turn);
      if (!queue && !signal?.aborted) throw lockHeld(null);
      // The next request follows soon, because nothing renews the lease until then.
      failures = Math.min(failures, 3);
      await pause(Math.min(backoffMs(failures), untilMs - nowMs()), signal);
    } catch (error) {
      const failure = error instanceof QuorateError ? error : undefined;
      isUncertain ||= failure?.outcome === 'unknown' || !!inFlight;
      const isHeld = failure?.code === 'lock-held';
      const isUnsettled = (isUncertain && !isHeld) || isCreating(failure);
      const limitMs = isUnsettled ? Math.max(untilMs, settleUntilMs) : untilMs;
      const isLongLived = hasQueued || contender.kind === 'elections';
      const mayRetry =
        failure &&
        (isTransient(failure) || (isLongLived && retriesAnyway(calls, failure))) &&
        !isOutOfSubrequests(failure, calls.settings.binding);
      if (!mayRetry || nowMs() + waitMinMs >= limitMs) {
        const hasLeft =
          !(hasLease || inFlight) || (await leave(calls, contender, inFlight, signal));
        if (mayRetry && hasQueued && !isHeld) throw lockHeld(null, failure);
        if (isHeld && contender.outage) failure.cause = contender.outage;
        if (hasLeft || !isUncertain || !failure) throw error;
        throw new QuorateError(amended(failure, { outcome: 'unknown' }));
      }
      const waitMs = Math.min(backoffMs(failures), limitMs - nowMs());
      const request = `POST ${contender.path}`;
      calls.settings.emit({ type: 'retry', request, failures, waitMs, error: failure });
      await backOff(waitMs, signal);
    } finally {
      keepAlive(false);
    }
  }
}

/** These codes are not always marked as retryable, but a request for a lock can be repeated after them. */
function isTransient({ retryable, code, status, outcome }: QuorateError): boolean {
  if (outcome === 'unknown' && (status >= 500 || /^(unreachable|no-answer)$/.test(code)))
    return true;
  return retryable || /^(lock-lost|lease-not-found|circuit-open)$/.test(code);
}

/** Returns whether the lease is known to be revoked. Otherwise the clients behind wait until it expires. */
function leave(
  calls: Calls,
  { lease, retire }: Contender,
  inFlight?: Promise<unknown>,
  signal?: AbortSignal,
) {
  const options = { timeout: `${releaseMaxMs}ms` } as const;
  const revoke = () => revokeLease(calls, lease, { options }, retire || !!inFlight);
  const left = outlive(calls, Promise.all([revoke(), inFlight?.then(revoke)]));
  const limits = { [deadline]: nowMs() + leaveMs[signal?.aborted ? 'aborted' : 'failed'] };
  return within(limits, left).then(Boolean, () => false);
}

/**
 * Returns `removed` if the key is gone, and nothing if the wait ends without the lock for another reason.
 * Turns `keepAlive` off only while the service would notice a disconnect.
 */
async function waitInQueue(
  calls: Calls,
  contender: Contender,
  { ttlMs, sinceMs }: Omit<Turn, 'token'>,
  untilMs: number,
  outer: AbortSignal | undefined,
  keepAlive: (isNeeded: boolean) => void,
  mayVanish: boolean,
): Promise<Turn | 'removed' | undefined> {
  const { name, lease } = contender;
  const renew: Renew = async (limits) => {
    const sentMs = nowMs();
    const grantedMs = await renewalOf(calls, lease)(limits);
    sinceMs = sentMs;
    return grantedMs;
  };
  const renewal = await keepRenewing(calls, `lease ${lease}`, renew, ttlMs, sinceMs, outer);
  const stop = childOf(renewal.signal);
  const { signal } = stop;
  onAbort(
    signal,
    after(untilMs - nowMs(), () => stop.abort()),
  );
  try {
    const prefix = `${name}/`;
    const { items, revision } = await new Keys(calls).list({ prefix }, { keysOnly: true, signal });
    const token = items.find(({ key }) => key === keyOf(contender))?.createRevision;
    if (!token) return 'removed';
    const earlier = items.filter(({ createRevision }) => createRevision < token);
    // The npm package etcd3 writes the lease ID in decimal.
    const stray = earlier.find(
      ({ key, lease }) => !lease || (key !== keyOf({ name, lease }) && key !== prefix + lease),
    );
    if (stray)
      warnOnce(
        `the key ${stray.key} ${stray.lease ? 'does not belong to this lock' : 'has no lease'}, and blocks the lock ${name} until it is deleted; rename the lock`,
      );
    const ahead = new Set(earlier.map(({ key }) => key));
    const range = { prefix, from: revision + 1, only: 'delete', signal } as const;
    const prefer = mayVanish ? `lock-lease=${lease}, lock-waiter=${token}` : '';
    const hooks = {
      prefer,
      canPoll: true,
      seen() {
        contender.outage = undefined;
        keepAlive(!mayVanish);
      },
      lost(error: QuorateError) {
        contender.outage = error;
        keepAlive(true);
      },
    };
    // Deletions arrive in order, so a client whose key outlasts all older ones needs no confirmation.
    if (ahead.size > 0)
      for await (const { events } of watch(calls, range, hooks)) {
        if (events.some(({ key }) => key === keyOf(contender))) return 'removed';
        for (const { key } of events) ahead.delete(key);
        if (ahead.size === 0) break;
      }
    if (ahead.size > 0) return undefined;
    keepAlive(true);
    if (nowMs() - sinceMs > ageMaxMs(ttlMs))
      await renew({ single: true, options: { signal, timeout: `${ttlMs / 3}ms` } });
    return { token, ttlMs, sinceMs };
  } catch (error) {
    // A client that cannot watch keeps repeating its request, which reports any lasting error.
    if (!(error instanceof QuorateError)) throw error;
    if (!signal.aborted) contender.outage = error;
  } finally {
    keepAlive(true);
    stop.abort();
    renewal.stop();
  }
  return undefined;
}
