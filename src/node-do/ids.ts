/** A member's ID consists of its slot and its incarnation. */
import { isReplicaSlot } from '../common/placement/location-hints.ts';
import type { MemberId } from '../raft/types.ts';

export function memberId(slot: number, incarnation: string): MemberId {
  return `${slot}.${incarnation}` as MemberId;
}

/** Stands for the incarnation of a former member that is known only by its slot. */
export const anyIncarnation = '';

export function slotOf(id: MemberId): number {
  return Number(id.slice(0, id.indexOf('.')));
}

/** Whether this learner is a read replica. */
export const isReplica = (learner: MemberId): boolean => isReplicaSlot(slotOf(learner));

export function incarnationOf(id: MemberId): string {
  return id.slice(id.indexOf('.') + 1);
}

/**
 * Converts the hex digits of an incarnation or a group ID to a nonzero 64-bit number, like etcd's
 * IDs.
 */
export function numericId(hex: string): bigint {
  return BigInt(`0x${hex}`) || 1n;
}
