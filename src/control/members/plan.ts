/** The target, state and plan of a move, and what the planners of voters and of replicas share. */

import type { MemberStatus } from '../../common/protocol/member.ts';
import type { Move } from '../../common/protocol/responses/tenant.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { isInitialized } from '../../group/status.ts';
import type { GroupView } from '../membership.ts';
import { moveStalledMs, type Placement } from '../rows/record.ts';
import { type SizeRule, voterCount } from '../rows/size.ts';

/** The members that a group should have. Learners that an operator has added stay in addition to them. */
export interface MoveTarget {
  readonly size: SizeRule;
  /** The regions of the voters, the leader's first. A cluster of nodes ignores them. */
  readonly regions: readonly string[];
  /** The regions of the read replicas (replicas.ts). If it is absent, the move does not manage any. */
  readonly replicas?: readonly string[] | undefined;
  /** The group is about to be discarded, so only this slot stays, and no learner. */
  readonly onlySlot?: number;
  /** The move ends without the new voters whose nodes are down. */
  readonly skipsDownNodes?: true | undefined;
}

/** The state that a move keeps between its steps. */
export interface MoveState {
  readonly move: Move;
  readonly placement: Placement;
}

export interface MoveView extends GroupView {
  /** A member has caught up when it has applied this entry. */
  readonly targetIndex: number;
}

export interface MovePlan extends MoveState {
  /** The group's final voters and learners. */
  readonly voters: readonly number[];
  readonly learners: readonly number[];
  /** Lost members whose slots are needed again. A slot cannot replace itself, so they leave first. */
  readonly renewing: readonly number[];
  /** Regions that need a replica, but in which no slot responds. */
  readonly unplaced?: readonly string[];
}

/** The voters that a shrink to `size` drops first, which are the first of `unfit`. */
export function surplusVoters(
  { leader }: GroupView,
  size: SizeRule,
  unfit: readonly number[],
): number[] {
  const count = typeof size === 'number' ? size : voterCount(leader);
  return [...new Set(unfit)].slice(0, Math.max(0, leader.voters.length - count));
}

export function copyProgress(view: MoveView, joining: readonly number[], isCopied: boolean) {
  const total_bytes = view.leader.databaseBytes;
  const copied = joining.map((slot) => memberStatusIn(view, slot)?.databaseBytes ?? 0);
  return { total_bytes, copied_bytes: isCopied ? total_bytes : Math.min(total_bytes, ...copied) };
}

/**
 * Whether the member has caught up. If it became leader, it could acknowledge no write until it had
 * applied all earlier entries.
 */
export function isReady(view: MoveView, slot: number): boolean {
  const member = memberStatusIn(view, slot);
  if (member === undefined || member.lastIndex < Math.max(1, view.targetIndex)) return false;
  // After a restart, a member of an idle group may not know that its last entries are committed.
  return member.appliedIndex >= Math.min(view.targetIndex, member.commitIndex);
}

export function memberStatusIn({ status }: GroupView, slot: number): MemberStatus | undefined {
  return status.members.filter(isInitialized).find(({ place }) => place === slot);
}

export const isStalled = ({ progressed_at }: Move) =>
  dateMs() - Date.parse(progressed_at) > moveStalledMs;

export const unique = (slots: readonly number[]) => [...new Set(slots)].sort((a, b) => a - b);
