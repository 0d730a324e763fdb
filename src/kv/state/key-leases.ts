/** Operations that involve both ordinary and fixed leases, which share one space of IDs. */

import {
  deadlineOf,
  fixedLeaseId,
  isFixedLeaseIdOf,
  maxTtlMs,
  minTtlMs,
} from '../../common/keys/fixed-leases.ts';
import { fromBinaryString } from '../../common/util/intervals.ts';
import { isShared } from './attachments.ts';
import type { FixedLease } from './fixed-leases.ts';
import type { Lease } from './leases.ts';
import type { Store } from './store.ts';

/** The limits of an ordinary lease's TTL in seconds, as in etcd with default settings. */
export const minTtl = 2;
export const maxTtl = maxTtlMs / 1_000n;

/** After this many IDs in use, a deadline moves by up to `spreadMs`. That is prime, so every serial number occurs. */
const exactAttempts = 4;
const spreadMs = 97;

/** A lease of either kind. Only a fixed one has a deadline. */
export interface AnyLease extends Pick<Lease, 'id' | 'ttl'> {
  readonly deadline?: number;
}

export function findLease({ leases, fixed }: Store, id: bigint): AnyLease | null {
  const lease = fixed.find(id.toString());
  return lease ? describe(lease) : leases.find(id);
}

/** Returns leases of both kinds in the order of their IDs as decimal strings. */
export function listLeases(store: Store, after: bigint | null, limit: number): AnyLease[] {
  const fixed = store.fixed.page(after?.toString() ?? '', limit).map(describe);
  const ordinary = store.leases.page(after, limit);
  if (fixed.length === 0) return ordinary;
  return [...ordinary, ...fixed].sort((a, b) => (`${a.id}` < `${b.id}` ? -1 : 1)).slice(0, limit);
}

/** Whether the current entry may attach a key to the lease. One with a TTL of 0 is being deleted. */
export function isLeaseAlive(store: Store, id: bigint): boolean {
  const { ttl = 0, deadline = Number.POSITIVE_INFINITY } = findLease(store, id) ?? {};
  return ttl > 0 && deadline > store.fixed.entryTime;
}

/** Returns a lease with an unused ID for a put at `rev`, without granting it. */
export function newFixedLease(
  { leases, fixed }: Store,
  key: Uint8Array,
  requestedMs: bigint,
  rev: number,
  endsPrevious: boolean,
): FixedLease {
  const ttlMs = Math.max(Number(requestedMs), minTtlMs);
  for (let attempt = 0; ; attempt += 1) {
    const round = Math.floor(attempt / exactAttempts);
    const delayMs = round === 0 ? 0 : round + (rev % spreadMs);
    const serial = 2 * ((rev + attempt) % 50) + Number(endsPrevious);
    const id = fixedLeaseId(fixed.entryTime + ttlMs + delayMs, key, serial);
    if (!fixed.find(id) && !fixed.pending.has(id) && !leases.find(BigInt(id)))
      return [id, ttlMs, '', 0];
  }
}

/** Whether a new TTL ends the key's lease: it is fixed, was granted for this key, and has no other. */
export function isOwnLease(store: Store, id: string, key: Uint8Array): boolean {
  return store.fixed.find(id) !== null && isFixedLeaseIdOf(id, key) && !isShared(store, id, key);
}

export function endOwnLease({ attachments, fixed }: Store, id: string): void {
  attachments.clear(id, null);
  fixed.end(id);
}

/** Replaces a fixed lease with an ordinary one that has the same ID and keys. Ignores other IDs. */
export function convertLease(
  { attachments, fixed, leases }: Store,
  id: string,
  index: number,
): void {
  const lease = fixed.find(id);
  if (!lease) return;
  const [, , key] = lease;
  fixed.end(id);
  leases.grant({
    id: BigInt(id),
    ttl: Math.max(describe(lease).ttl, minTtl),
    grant: index,
  });
  if (key !== '') attachments.add({ lease: id, key: fromBinaryString(key) });
}

function describe([id, ttlMs]: FixedLease): AnyLease {
  return { id: BigInt(id), ttl: Math.ceil(ttlMs / 1_000), deadline: deadlineOf(id) };
}
