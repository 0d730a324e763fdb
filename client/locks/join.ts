/** The request that acquires a lock or enters its queue. It names the lease, so it can be repeated. */

import { QuorateError } from '../errors.ts';
import type { Calls } from '../transport/calls.ts';

export interface Contender {
  readonly kind: 'locks' | 'elections';
  readonly name: string;
  readonly path: string;
  readonly owner: string;
  readonly ttl: number;
  /** Changes only if someone else has retired it. */
  lease: string;
  /** Set once a request has had no response, and so may still arrive. */
  retire?: boolean;
  /** Why the client cannot follow the queue at the moment. */
  outage?: QuorateError | undefined;
}

export interface Joined {
  /** Absent if the client has to wait for its turn. */
  readonly token?: number;
  readonly expires_in: number;
}

export const keyOf = ({ name, lease }: Pick<Contender, 'name' | 'lease'>) =>
  `${name}/${BigInt(lease).toString(16)}`;

export function newLease(kind: Contender['kind']): string {
  const [random = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  // The highest bit puts the ID above those of the leases that a `ttl` grants (group/lease-id.ts).
  // The last twelve bits tell the list of locks whether this is an election (router/locks/kind.ts).
  return String((1n << 62n) | ((random >> 14n) << 12n) | (kind === 'locks' ? 0x10cn : 0xe1en));
}

export function lockHeld(holder: object | null, cause?: QuorateError): QuorateError {
  const message = 'lock-held: another client holds the lock; retry later, or increase `wait`';
  const details = { holder };
  return new QuorateError({
    code: 'lock-held',
    status: 409,
    retryable: true,
    message,
    details,
    cause,
  });
}

/** Without `queue`, throws `lock-held` if the lock is held. Calls `onLease` if the lease may exist. */
export async function join(
  calls: Calls,
  contender: Contender,
  queue: boolean,
  onLease: () => void,
) {
  const { kind, path, owner, ttl, lease } = contender;
  try {
    const joined = await calls.json<Joined>({
      method: 'POST',
      kind: 'write',
      single: true,
      options: { timeout: '5s' },
      path: kind === 'locks' ? path : `${path}/campaign`,
      body: JSON.stringify({ [kind === 'locks' ? 'owner' : 'value']: owner, ttl, lease, queue }),
      // After a redirect, a GET of a held lock returns the same fields plus `held`.
      shape: { expires_in: 'number', held: 'undefined' },
    });
    onLease();
    return joined;
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    if (error.outcome === 'unknown') contender.retire = true;
    if (error.code === 'lease-not-found' && error.message.includes('retired'))
      contender.lease = newLease(kind);
    // A revocation would get no further than this redirect or login page.
    if (error.code === 'not-quorate' && error.status < 400) throw error;
    if (error.outcome === 'unknown' || error.details.lease) onLease();
    throw error;
  }
}
