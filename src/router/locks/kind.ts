/**
 * Distinguishes locks from elections, for display only. Both must have exactly etcd's keys, so /v1
 * marks the ID of the lease that it creates for them. Without a mark, etcd's convention decides:
 * locks have an empty value, and candidates publish one.
 */
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import { randomLeaseId } from '../../group/lease-id.ts';

type Kind = 'lock' | 'election';

/**
 * Twelve bits leave 50 random ones. The marks are even, and the IDs of `randomLeaseId` are odd. Of
 * other IDs, such as those that a client chooses, one in 4,096 has the wrong mark by chance.
 */
const mask = 0xfffn;
const marks = { lock: 0x10cn, election: 0xe1en } as const;

export const leaseIdFor = (kind: Kind): bigint => (randomLeaseId() & ~mask) | marks[kind];

export function kindOf({ lease, value }: Pick<KeyValue, 'lease' | 'value'>): Kind {
  if ((lease & mask) === marks.lock) return 'lock';
  return (lease & mask) === marks.election || value.length > 0 ? 'election' : 'lock';
}
