/**
 * Leases, renewed after each third of their TTL. The client treats a lease as lost before it can
 * expire on the service: it counts, on the monotonic clock, from when it sent the last successful
 * renewal.
 */

import { isCode, QuorateError } from '../errors.ts';
import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { type ApiRequest, asWrite, type CallOptions, type Calls } from '../transport/calls.ts';
import { after, backoffMs, type Duration, nowMs, onAbort, pause, secondsOf } from '../util/time.ts';
import { type LeaseState, leases } from './directory.ts';

/** These codes mean that the lease has expired. All others may be transient. */
const expiredCodes = ['lease-not-found', 'lock-lost', 'claim-lost'];

export interface Renewal {
  /** Aborted before the lease can expire, or when `until` is aborted. */
  readonly signal: AbortSignal;
  /** How much longer the lease is certain to last; 0 or less once it may have expired. */
  leftMs(): number;
  stop(): void;
}

/** Sends one renewal, and returns the granted TTL in milliseconds. */
export type Renew = (limits: Pick<ApiRequest, 'single' | 'options'>) => Promise<number>;

export function renewalOf(calls: Calls, id: string): Renew {
  const request = { method: 'POST', path: `/v1/leases/${id}/keepalive`, kind: 'read' } as const;
  return async (limits) =>
    (await calls.json<WireLease>({ ...request, shape: leaseShape, ...limits })).ttl * 1_000;
}

/**
 * Renews the lease until `stop()` is called, starting immediately if a third of its TTL may have
 * passed since `sinceMs`, when the request that last set the TTL was sent. Events report `name`.
 *
 * `until` is the holder's signal to stop working. The lease is still renewed afterwards, so that the
 * work can finish cleanly.
 */
export async function keepRenewing(
  calls: Calls,
  name: string,
  send: Renew,
  ttlMs: number,
  sinceMs: number,
  until?: AbortSignal,
): Promise<Renewal> {
  const { emit } = calls.settings;
  const lostController = new AbortController();
  const stopped = new AbortController();
  const { signal } = stopped;
  let expiresMs = 0;
  let clear = () => {};

  const renew = () =>
    send({ single: true, options: { signal, timeout: `${Math.max(1, ttlMs / 3)}ms` } });
  const stop = () => {
    clear();
    unsubscribe();
    stopped.abort();
  };
  const lose = (cause?: unknown) => {
    const message = `${name} was not renewed in time and may have expired`;
    const code = name.startsWith('claim') ? 'claim-lost' : 'lock-lost';
    const error = new QuorateError({ code, message, cause });
    expiresMs = 0;
    stop();
    lostController.abort(error);
    emit({ type: 'lease', state: 'lost', name, error });
  };
  const extend = (fromMs: number, forMs: number) => {
    // The margin allows for clock drift, and gives the signal's listeners time to react.
    expiresMs = fromMs + forMs - Math.min(1_000, forMs / 10);
    clear();
    clear = after(expiresMs - nowMs(), lose);
  };
  const run = async () => {
    let nextMs = sinceMs + ttlMs / 3;
    for (let failures = 0; ;) {
      await pause(nextMs - nowMs(), signal);
      if (signal.aborted) return;
      const sentMs = nowMs();
      try {
        const granted = await renew();
        if (signal.aborted) return;
        extend(sentMs, granted);
        nextMs = sentMs + granted / 3;
        failures = 0;
        emit({ type: 'lease', state: 'renewed', name });
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof QuorateError) || expiredCodes.includes(error.code))
          return lose(error);
        emit({ type: 'lease', state: 'late', name, error });
        failures += 1;
        nextMs = nowMs() + Math.min(backoffMs(failures), ttlMs / 6);
      }
    }
  };

  if (nowMs() - sinceMs > ttlMs / 3) {
    sinceMs = nowMs();
    await renew();
  }
  const unsubscribe = onAbort(until, () => lostController.abort(until?.reason));
  extend(sinceMs, ttlMs);
  void run();
  return { signal: lostController.signal, leftMs: () => expiresMs - nowMs(), stop };
}

const leaseShape = { id: 'string', ttl: 'number' };

export interface WireLease {
  readonly id: string;
  readonly ttl: number;
}

export async function grantLease(calls: Calls, ttl: Duration, options: CallOptions = {}) {
  // A retried request returns the first response, so the TTL counts from the first attempt.
  const sinceMs = nowMs();
  const { id, ttl: seconds } = await calls.json<WireLease>({
    method: 'POST',
    path: '/v1/leases',
    ...asWrite(true),
    body: JSON.stringify({ ttl: secondsOf(ttl) }),
    shape: leaseShape,
    options,
  });
  return {
    id,
    renewal: await keepRenewing(
      calls,
      `lease ${id}`,
      renewalOf(calls, id),
      seconds * 1_000,
      sinceMs,
    ),
  };
}

/** A lost lease is about to expire anyway, so releasing it gets one attempt of this length. */
const lostReleaseMs = 500;

/**
 * Stops renewing, and returns the limits for the request that releases the lease: retrying is pointless
 * once the lease has expired.
 */
export function stopRenewing(renewal: Renewal, maxMs: number) {
  const leftMs = renewal.leftMs();
  renewal.stop();
  const timeout: Duration = `${Math.max(lostReleaseMs, Math.min(maxMs, Math.ceil(leftMs)))}ms`;
  return { single: leftMs <= 0, options: { timeout } };
}

/** Makes the service refuse a request for this lock or claim that is still on its way. */
export const retiring = { headers: { prefer: 'retire' } };

export async function revokeLease(
  calls: Calls,
  id: string,
  limits: Pick<ApiRequest, 'single' | 'options'>,
  retire?: boolean,
) {
  try {
    // Safe to retry: a revoked lease stays revoked.
    await calls.json({
      method: 'DELETE',
      path: `/v1/leases/${id}`,
      kind: 'once',
      isFinal: true,
      shape: { revision: 'number' },
      ...limits,
      ...(retire && retiring),
    });
  } catch (error) {
    if (!isCode(error, 'lease-not-found')) throw error;
  }
}

/** A lease. Keys attached to it are deleted when it expires or is revoked. */
export class Lease {
  /** The ID of the lease. */
  readonly id: string;
  /** Aborted shortly before the lease can expire, if renewing it has failed. */
  readonly signal: AbortSignal;
  private readonly calls: Calls;
  private readonly renewal: Renewal;

  constructor(calls: Calls, id: string, renewal: Renewal) {
    this.calls = calls;
    this.id = id;
    this.renewal = renewal;
    this.signal = renewal.signal;
  }

  /**
   * Revokes the lease and deletes its keys. Makes only one attempt if the lease is already lost.
   *
   * @example
   * const lease = await db.leases.grant('10s');
   * await lease.end();
   */
  async end(options: CallOptions = {}): Promise<void> {
    const { timeout, signal } = readOptions('end', options, rule.call);
    const limits = stopRenewing(this.renewal, this.calls.settings.timeoutMs);
    const chosen = { timeout: timeout ?? limits.options.timeout, signal };
    return revokeLease(this.calls, this.id, { single: limits.single && !timeout, options: chosen });
  }
}

const listRules = { keys: rule.boolean, ...rule.call } satisfies Rules<
  CallOptions & { keys: boolean }
>;

/** The type of `db.leases`. */
export class Leases {
  private readonly calls: Calls;

  constructor(calls: Calls) {
    this.calls = calls;
  }

  /**
   * Lists the tenant's leases. With `keys: true`, each lease includes its first 100 keys.
   *
   * @example
   * for (const { id, ttl, keys } of await db.leases.list({ keys: true })) console.log(id, ttl, keys);
   */
  async list(
    options: CallOptions & { readonly keys?: boolean } = {},
  ): Promise<readonly LeaseState[]> {
    options = readOptions('leases.list', options, listRules);
    return leases(this.calls, options);
  }

  /**
   * Creates a lease and renews it until `end()` is called. If the program dies, it expires after
   * `ttl`.
   *
   * @example
   * const lease = await db.leases.grant('10s');
   * await db.put('instances/a', 'http://10.0.0.7:8080', { lease });
   * await lease.end(); // deletes instances/a
   */
  async grant(ttl: Duration, options: CallOptions = {}): Promise<Lease> {
    options = readOptions('leases.grant', options, rule.call);
    const { id, renewal } = await grantLease(this.calls, ttl, options);
    return new Lease(this.calls, id, renewal);
  }
}
