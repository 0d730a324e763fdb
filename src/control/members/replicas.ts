/**
 * Plans the part of a move that adds and removes read replicas. It runs once the voters are in place, and
 * leaves them alone, so an unreachable region never delays a change of voters.
 */
import {
  isReplicaSlot,
  regionOfSlot,
  replicaSlots,
} from '../../common/placement/location-hints.ts';
import type { MemberStatus, TenantId } from '../../common/protocol/member.ts';
import { type GroupStatus, memberStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { damagedSlotsByAge } from '../membership.ts';
import { hasReplicasIn, isWiped } from '../placement.ts';
import {
  copyProgress,
  isReady,
  isStalled,
  type MovePlan,
  type MoveState,
  type MoveTarget,
  type MoveView,
  memberStatusIn,
  unique,
} from './plan.ts';

/** The state in which a move continues with the replicas, or null if they need no change. */
export function replicaStage(
  { replicas }: MoveTarget,
  { move, placement }: MoveState,
  view: MoveView,
): MoveState | null {
  if (replicas === undefined || move.reason === 'replicas') return null;
  const present = view.leader.learners.filter(isReplicaSlot);
  const lost = present.filter((slot) => placement.lost?.includes(slot));
  const isIntact = lost.length === 0 && !present.some((slot) => isEmpty(view, slot));
  if (isIntact && hasReplicasIn(replicas, present)) return null;
  const { wanted: _wanted, borrowed: _borrowed, ...kept } = placement;
  return {
    move: {
      ...move,
      reason: 'replicas',
      phase: 'starting',
      from: move.to,
      joining: [],
      leaving: [],
    },
    placement: { ...kept, lost },
  };
}

/**
 * A lost replica serves no requests, so it leaves before its successor joins. That also frees its
 * slot.
 */
export async function planReplicas(
  env: ControlEnv,
  id: TenantId,
  { replicas: regions }: MoveTarget,
  { move, placement }: MoveState,
  view: MoveView,
): Promise<MovePlan> {
  const { leader, status } = view;
  const present = regions === undefined ? [] : unique(leader.learners.filter(isReplicaSlot));
  const others = leader.learners.filter((slot) => !present.includes(slot));
  // A slot that has just been added has no member either, until the leader's first message arrives.
  const wiped = present.filter((slot) => isWiped(status, slot) && !move.joining.includes(slot));
  const stuck = isStalled(move)
    ? present.filter((slot) => move.joining.includes(slot) && !memberStatusIn(view, slot))
    : [];
  const lost = unique([...(placement.lost ?? []), ...stuck]).filter(
    (candidate) => !wiped.includes(candidate),
  );
  const usable = present.filter((slot) => !lost.includes(slot) && !wiped.includes(slot));
  const keptIn = (region: string) => usable.find((slot) => regionOfSlot(slot) === region);
  const kept = (regions ?? []).flatMap((region) => keptIn(region) ?? []);
  const isRemoving = kept.length < present.length;

  const missing = isRemoving
    ? []
    : (regions ?? []).filter((candidate) => keptIn(candidate) === undefined);
  const found = await Promise.all(
    missing.map((candidate) => freeSlot(env, id, leader, candidate, lost)),
  );
  const added = found.filter((slot) => slot !== undefined);
  const replicas = [...kept, ...added];
  // A replica that has caught up once is done. It gets entries late, so later steps would find it behind again.
  const joining = unique(replicas)
    .filter((slot) => added.includes(slot) || move.joining.includes(slot) || isEmpty(view, slot))
    .filter((slot) => !isReady(view, slot));
  const leaving = unique([...present, ...move.leaving]).filter((slot) => !replicas.includes(slot));
  const isCopied = joining.length === 0;
  const phase = isRemoving
    ? 'switching'
    : isCopied && missing.length === 0
      ? 'cleaning'
      : 'copying';
  // Only unreachable regions are left. A growing database must not count as progress then.
  const isBlocked = isCopied && missing.length > 0;
  const progress = isBlocked ? {} : copyProgress(view, joining, isCopied);
  return {
    voters: leader.voters,
    learners: [...others, ...replicas],
    renewing: [],
    unplaced: isBlocked ? missing : [],
    move: { ...move, joining, leaving, phase, ...progress },
    placement: {
      ...placement,
      // A slot that is tried again must not count as lost at once.
      lost: lost.filter((slot) => !added.includes(slot)),
      slots: unique([...placement.slots, ...leader.voters, ...present, ...added]),
    },
  };
}

function isEmpty(view: MoveView, slot: number): boolean {
  return isWiped(view.status, slot) || memberStatusIn(view, slot)?.lastIndex === 0;
}

/**
 * Returns the region's first slot that responds and can join. Slots that the move has abandoned
 * come last. If there is none, the oldest damaged copy gives up its slot.
 */
async function freeSlot(
  env: ControlEnv,
  id: TenantId,
  leader: MemberStatus,
  region: string,
  lost: readonly number[],
): Promise<number | undefined> {
  const slots = replicaSlots(region)
    .filter((slot) => !leader.voters.includes(slot))
    .toSorted((a, b) => Number(lost.includes(a)) - Number(lost.includes(b)));
  const reports: GroupStatus['members'][number][] = [];
  // Unreachable slots take seconds, so the alternatives are queried together.
  for (const batch of [slots.slice(0, 1), slots.slice(1)]) {
    reports.push(...(await Promise.all(batch.map((slot) => memberStatus(env, id, slot, {})))));
    // After a recovery, a slot may still hold a member of the old group.
    const free = reports.find(
      (report) => 'born' in report && (!report.born || report.groupId === leader.groupId),
    );
    if (free) return free.place;
  }
  return damagedSlotsByAge(reports)[0];
}
