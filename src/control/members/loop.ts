/**
 * The only code in the control plane that changes a group's members (src/control/members/README.md).
 *
 * Each round compares the group's present members with the target and takes the next action, so a move can
 * be interrupted anywhere. A cancellation is only another target. The plan is saved before the group acts
 * on it, so a move always knows which learners are its own, and a purge finds every slot that may hold data.
 */

import { create } from '@bufbuild/protobuf';
import { ChangeMembershipSchema } from '../../common/gen/member_pb.js';
import type { MemberStatus, TenantId } from '../../common/protocol/member.ts';
import type { Move } from '../../common/protocol/responses/tenant.ts';
import { dateMs, sleep } from '../../common/runtime/clock.ts';
import { remainingMs } from '../../group/deadline.ts';
import { isCluster, isOnRemovedNode } from '../../group/env.ts';
import { hasLeader } from '../../group/leader.ts';
import { memberStatus } from '../../group/status.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { Unfinished } from '../jobs/job.ts';
import { type GroupView, leaderStatus, NoLeader, submit } from '../membership.ts';
import {
  damagedMembers,
  desiredLeader,
  isDamaged,
  isSameSlots,
  isWiped,
  slotRegions,
} from '../placement.ts';
import type { ControlContext } from '../registry.ts';
import { MovePace } from './pace.ts';
import {
  isReady,
  isStalled,
  type MovePlan,
  type MoveState,
  type MoveTarget,
  type MoveView,
  unique,
} from './plan.ts';
import { planVoters } from './plan-voters.ts';
import { placerOf } from './region-placer.ts';
import { planReplicas, replicaStage } from './replicas.ts';

/** Describes a move, which is any change of a group's members: the group, its target, and how to save progress. */
export interface MoveSpec {
  readonly id: TenantId;
  readonly target: MoveTarget;
  /** The revision of the settings that the target belongs to, if the group has any. */
  readonly revision?: number | undefined;
  /** A caller waits for the result, so the loop uses all its time instead of leaving the rest to a job. */
  readonly isAwaited: boolean;
  /** Throws Conflict if the target has changed. */
  save(state: MoveState, plan: MovePlan): Promise<void>;
}

const pollMinMs = 2_000;
const pollMaxMs = 30_000;

/** A new move, or the same move with a new target. */
export function startMove(
  earlier: Move | undefined,
  reason: Move['reason'],
  from: readonly string[],
  to: readonly string[],
): Move {
  const now = new Date(dateMs()).toISOString();
  return {
    from: [...from],
    joining: [],
    leaving: [],
    copied_bytes: 0,
    total_bytes: 0,
    started_at: now,
    ...earlier,
    progressed_at: now,
    phase: 'starting',
    reason: earlier?.reason === 'regions' ? 'regions' : reason,
    to: [...to],
  };
}

/** Returns when a job should continue this move. A long move is polled less often. */
export function nextPollMs({ started_at }: Pick<Move, 'started_at'>): number {
  const elapsedMs = dateMs() - Date.parse(started_at);
  return jobTimeMs() + Math.min(pollMaxMs, Math.max(pollMinMs, Math.round(elapsedMs / 20)));
}

/** Returns the group's status once it has its target. Throws Unfinished and RegistryError. */
export async function reachTarget(
  context: ControlContext,
  spec: MoveSpec,
  initial: MoveState,
): Promise<GroupView | 'waiting'> {
  const { env, deadline } = context;
  const { id, target } = spec;
  const pace = new MovePace(deadline, spec.isAwaited);
  let state = initial;
  // A member counts as caught up once it reaches the commit index of the first round, because under
  // load a follower always lags a little behind the current one.
  let targetIndex: number | undefined;
  for (;;) {
    let result: 'acted' | 'wait' = 'wait';
    try {
      const group = await viewOf(context, id, targetIndex === undefined);
      targetIndex ??= group.leader.commitIndex;
      const view = { ...group, targetIndex };
      const { repair, roster } = placerOf(env);
      await repair?.recordCopies(context, id, damagedMembers(group.status));
      const plan = await plannerOf(state.move)(env, id, target, state, view);
      if (await roster?.beforeRound(context, id, view, plan)) continue;
      if (progressOf(plan) !== progressOf(state)) {
        state = { move: markProgress(plan.move), placement: plan.placement };
        await spec.save(state, plan);
      }
      keepCopiesDuringAlarm(context, id, view, plan);
      const action = await takeNextAction(context, spec, view, { ...plan, move: state.move });
      if (action === 'done') {
        const next = replicaStage(target, state, view);
        if (next === null) return view;
        state = { ...next, move: markProgress(next.move) };
      }
      if (action !== 'wait') result = 'acted';
    } catch (error) {
      if (!isWorthRetrying(error, targetIndex !== undefined) || !pace.allowsRetry()) throw error;
    }
    const pauseMs = pace.pauseAfter(result);
    if (pauseMs === 'stop') return 'waiting';
    if (result === 'wait') await sleep(pauseMs);
  }
}

const plannerOf = ({ reason }: Move) => (reason === 'replicas' ? planReplicas : planVoters);

const markProgress = (move: Move): Move => ({
  ...move,
  progressed_at: new Date(dateMs()).toISOString(),
});

/**
 * The loop retries a failed round itself, because an election or a restart is over long before the job runner
 * would retry. A group that had no leader from the start has used up a timeout already, and must not hold up
 * other work.
 */
function isWorthRetrying(error: unknown, hasFoundLeader: boolean): boolean {
  return error instanceof Unfinished && (hasFoundLeader || !(error instanceof NoLeader));
}

async function viewOf(context: ControlContext, id: TenantId, isFirst: boolean): Promise<GroupView> {
  const view = await leaderStatus(context, id);
  const { leader, status } = view;
  if (!isFirst || !leader.voters.some((slot) => isWiped(status, slot))) return view;
  // A member that was just created may not know about its group yet, and would be mistaken for a
  // lost one.
  if (!isCluster(context.env)) return view;
  await sleep(1_000);
  return leaderStatus(context, id);
}

function progressOf({ move, placement }: MoveState): string {
  const { phase, joining, leaving, copied_bytes } = move;
  const { lost = [], borrowed, wanted } = placement;
  const copied = phase === 'copying' && copied_bytes;
  return JSON.stringify([phase, joining, leaving, copied, lost, borrowed, wanted]);
}

/** A removed member deletes its data, which may be the last good copy (consensus-rules.md 18). */
function keepCopiesDuringAlarm(
  { env }: ControlContext,
  id: TenantId,
  { leader, status }: GroupView,
  { voters, learners }: MovePlan,
): void {
  // Nobody can clear the alarm of a deleted tenant.
  if (leader.isDeleted || !leader.metrics?.alarms?.includes('CORRUPT')) return;
  const isGone = (slot: number) =>
    isWiped(status, slot) || isDamaged(status, slot) || isOnRemovedNode(env, id, slot);
  const leaving = [...leader.voters, ...leader.learners].filter(
    (slot) => !voters.includes(slot) && !learners.includes(slot) && !isGone(slot),
  );
  if (leaving.length > 0)
    throw new Unfinished(
      `member ${leaving.join(' and ')} of ${id} may have the only correct data; resolve the CORRUPT alarm first`,
    );
}

type StepResult = 'acted' | 'wait' | 'done';

async function takeNextAction(
  context: ControlContext,
  spec: MoveSpec,
  view: MoveView,
  { voters, learners, renewing, unplaced = [], move, placement }: MovePlan,
): Promise<StepResult> {
  const { env } = context;
  const { id, target } = spec;
  const { leader, status } = view;
  // The final leader has to know of the former slots, because the members that saw them leave may have left too.
  const present = [...leader.voters, ...leader.learners, ...voters, ...learners];
  const formerSlots = placement.slots.filter((slot) => !present.includes(slot));
  const change = async (nextVoters: readonly number[], temporary: readonly number[]) => {
    const former = isSameSlots(nextVoters, voters) && temporary.length === 0 ? formerSlots : [];
    await replaceMembers(context, spec, leader, nextVoters, [...learners, ...temporary], former);
    return 'acted' as const;
  };
  const waitForMembers = async () => {
    // A leader that has restarted does not know that a member is behind, until a request makes it send again.
    if (leader.atRest) await hasLeader(env, id, Math.min(1_000, remainingMs(context.deadline)));
    return 'wait' as const;
  };
  const copying = voters.filter((slot) => !leader.voters.includes(slot));
  if (renewing.length > 0) {
    const isKept = (slot: number) => !renewing.includes(slot);
    const present = copying.filter((slot) => leader.learners.includes(slot));
    return change(leader.voters.filter(isKept), present.filter(isKept));
  }
  if (move.phase === 'copying') {
    if (!isSameSlots([...learners, ...copying], leader.learners))
      return change(leader.voters, copying);
    if (unplaced.length === 0) return waitForMembers();
    throw new Unfinished(`${id}: no slot for a replica in ${unplaced.join(' or ')} is reachable`);
  }
  // A resize or a replacement leaves the leader where an operator may have put it.
  // A deleted tenant refuses a transfer of leadership, so its leader removes itself instead.
  const movesLeader =
    !leader.isDeleted && (move.reason === 'regions' || !voters.includes(leader.place));
  if (movesLeader && copying.length > 0) {
    // The old followers stay as learners until the new leader serves.
    const promoted = unique([...voters, leader.place]);
    const demoted = leader.voters.filter((slot) => !promoted.includes(slot));
    return change(promoted, demoted);
  }
  if (movesLeader) {
    const regionOf = slotRegions(placement.foundingRegions, status);
    const ready = voters.filter((slot) => isReady(view, slot));
    const successor = desiredLeader(env, ready, leader.place, target.regions, regionOf);
    if (successor === undefined) return waitForMembers();
    if (successor !== leader.place) {
      const op = { case: 'transferLeader', value: successor } as const;
      await submit(context, id, { kind: 'write', op });
      return 'acted';
    }
  }
  if (move.phase === 'switching') return change(voters, []);
  // A removed member wipes itself, and the group keeps notifying one that is unreachable. Only a
  // change of regions or replicas waits for that, because it promises that the data has left a
  // region.
  if ((move.reason === 'regions' || move.reason === 'replicas') && !isStalled(move)) {
    const removedMembers = await Promise.all(
      move.leaving.map((slot) => memberStatus(env, id, slot, {})),
    );
    if (removedMembers.some((member) => 'born' in member && (member.born || member.isWiping)))
      return 'wait';
  }
  // The last change confirms that the members are committed, and points the founding slots (1 to 5)
  // at these members alone.
  await change(voters, []);
  return 'done';
}

const anyRevision = 2n ** 64n - 1n;

/**
 * Changes the members in one step, unless they are no longer those that `leader` reported, or the group
 * has the settings of a later revision. So a delayed request cannot undo later work. Throws Unfinished.
 */
export async function replaceMembers(
  context: ControlContext,
  { id, revision }: Pick<MoveSpec, 'id' | 'revision'>,
  leader: MemberStatus,
  voters: readonly number[],
  learners: readonly number[],
  former: readonly number[] = [],
): Promise<void> {
  const value = create(ChangeMembershipSchema, {
    voters: [...voters],
    learners: [...learners],
    former: [...former],
    expected: {
      voters: [...leader.voters],
      learners: [...leader.learners],
      settingsRevision: revision === undefined ? anyRevision : BigInt(revision),
    },
  });
  await submit(context, id, { kind: 'write', op: { case: 'changeMembership', value } });
}
