/** Compares a group's voters with the target of its move, and decides which slots join and leave. */

import { isReplicaSlot } from '../../common/placement/location-hints.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import type { Move } from '../../common/protocol/responses/tenant.ts';
import type { ControlEnv } from '../env.ts';
import { isDamaged, isSameSlots } from '../placement.ts';
import type { Round } from './placer.ts';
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
import { placerOf } from './region-placer.ts';

/** Plans the voters. Replicas stay, like an operator's learners. Throws Unfinished. */
export async function planVoters(
  env: ControlEnv,
  id: TenantId,
  target: MoveTarget,
  { move, placement }: MoveState,
  view: MoveView,
): Promise<MovePlan> {
  const { leader } = view;
  const placer = placerOf(env);
  const isOwn = (slot: number) =>
    target.onlySlot !== undefined ||
    placer.isAbandoned(env, id, view.status, slot) ||
    ([...move.joining, ...move.leaving].includes(slot) && !placement.borrowed?.includes(slot));
  const isReplica = (slot: number) => target.replicas !== undefined && isReplicaSlot(slot);
  const own = leader.learners.filter((slot) => isOwn(slot) && !isReplica(slot));
  const others = leader.learners.filter((slot) => !own.includes(slot));
  const members = [...leader.voters, ...own];
  const stuck = own.filter((slot) => isStalled(move) && !memberStatusIn(view, slot));
  const size = placement.wanted?.length ?? target.size;
  const round: Round = { env, id, target, move, placement, view, size, own, others, stuck };
  const { voters, lost, renewing } = await placer.chooseVoters(round);

  const staying = others.filter((slot) => !voters.includes(slot));
  const lostLearners = staying.filter((slot) => placement.lost?.includes(slot));
  const damaged = lostLearners.filter((slot) => isDamaged(view.status, slot) && !isReplica(slot));
  const successors = await placer.chooseSuccessors(round, damaged, voters);
  const learners = [...staying.filter((slot) => !damaged.includes(slot)), ...successors];
  // An old member that was demoted before a cancellation joins again.
  const joining = voters.filter(
    (slot) => move.joining.includes(slot) || !leader.voters.includes(slot),
  );
  const leaving = unique([...members, ...move.joining, ...move.leaving]).filter(
    (slot) => !voters.includes(slot) && !learners.includes(slot),
  );
  const isCopied =
    renewing.length === 0 &&
    voters.every((slot) => leader.voters.includes(slot) || isReady(view, slot));
  const isSwitched =
    isCopied && isSameSlots(voters, leader.voters) && isSameSlots(learners, leader.learners);
  const next: Move = {
    ...move,
    joining,
    leaving,
    phase: isSwitched ? 'cleaning' : isCopied ? 'switching' : 'copying',
    ...copyProgress(view, joining, isCopied),
  };
  const borrowed = others.filter((slot) => voters.includes(slot));
  // The next steps change the number of voters for a while, so it can no longer stand for the size.
  const fixesSize =
    typeof size !== 'number' && (renewing.length > 0 || !voters.includes(leader.place));
  return {
    voters,
    learners,
    renewing,
    move: next,
    placement: {
      ...placement,
      lost: unique([...lost, ...lostLearners]),
      slots: unique([...placement.slots, ...members, ...voters, ...damaged, ...successors]),
      ...((placement.borrowed || borrowed.length > 0) && { borrowed }),
      ...(fixesSize && { wanted: voters.map(() => null) }),
    },
  };
}
