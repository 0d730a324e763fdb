/** Places the members of a cluster, each on a node of its own. */

import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { defaultTenant, isDefaultId, type TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import type { Placer, Round } from '../../../src/control/members/placer.ts';
import { type MovePlan, surplusVoters, unique } from '../../../src/control/members/plan.ts';
import type { GroupView } from '../../../src/control/membership.ts';
import { isDamaged, isSameSlots, isWiped } from '../../../src/control/placement.ts';
import { type GroupStatus, newestOf } from '../../../src/group/status.ts';
import { joinedNodes, type NodeList, nodeList, nodeOf } from '../../common/node-list.ts';
import { hasFullDisk, pingAllNodes } from '../../common/nodes.ts';
import {
  inUsableSlots,
  logUnstartable,
  recordDamagedCopies,
  successorsOfLearners,
  unstartableSlots,
  withDamagedCopies,
} from './damaged-slots.ts';
import { dropDepartedMembers, startMembers } from './roster.ts';
import { sizeBeforeShrinking } from './sizes.ts';
import { desiredVoters, hasLostNode } from './voters.ts';
import { representsNodes, wantedVoters } from './wanted-voters.ts';

export const nodePlacer: Placer = {
  imposedSize: (env, name) =>
    name === defaultTenant ? joinedNodes(nodeList(env) as NodeList).length : undefined,
  isOutgrown: (env, name, size) =>
    name === defaultTenant && size < (nodeList(env) as NodeList).nodes.length,
  votersFor: (env, id, size, group) => wantedVoters(env, id, { target: size }, group),
  sizeToRecord: sizeBeforeShrinking,
  firstVoters: (env, id, size) =>
    desiredVoters(env, id, { voters: [foundingSlots[0]] }, { members: [] }, { target: size }),
  isAbandoned: hasLostNode,
  async chooseVoters(round) {
    const { target, placement, view, own, stuck } = round;
    // A node has only one slot for a new member, so a slot is usable again once its member has left.
    const lost = unique([...(placement.lost ?? []), ...stuck]).filter(
      (slot) => view.leader.voters.includes(slot) || own.includes(slot),
    );
    const voters =
      target.onlySlot === undefined ? await chooseOnNodes(round, lost) : [target.onlySlot];
    return { voters, lost, renewing: slotsToRenew(view, voters, lost) };
  },
  chooseSuccessors: ({ env, id, view }, damaged, voters) =>
    successorsOfLearners(env, id, view, damaged, voters),
  roster: {
    beforeRound: async (context, id, view, plan) =>
      needsRosterCheck(context.env, id, view, plan) && (await startMembers(context, id)).hasChanged,
    async afterResize(context, id, name) {
      if (name === defaultTenant) await dropDepartedMembers(context, id);
    },
  },
  repair: {
    async triage(env, id, status, missing) {
      const unstartable = await unstartableSlots(env, id, status);
      // The members of `default` represent the nodes, which only operators change. So such a member is replaced
      // only if its node responds and cannot start it.
      const awaited = missing.filter((slot) => !isDefaultId(id) || unstartable.includes(slot));
      return { awaited, unstartable };
    },
    async prepare(context, { id, status, lost, damaged, unstartable }) {
      const { env } = context;
      const kept = lost.filter((slot) => damaged.includes(slot) || unstartable.includes(slot));
      if (kept.length === 0 && !hasFreeNode(env, id, status, lost))
        return `no node is free to replace member ${lost.join(' and ')} of ${id}`;
      await recordDamagedCopies(context, id, kept);
      for (const slot of kept) if (unstartable.includes(slot)) logUnstartable(env, id, slot);
      return null;
    },
    recordCopies: recordDamagedCopies,
    withCopies: withDamagedCopies,
  },
};

async function chooseOnNodes(
  { env, id, target, move, view, size, own, others }: Round,
  lost: readonly number[],
): Promise<number[]> {
  const { leader, status } = view;
  const members = [...leader.voters, ...own];
  const group = { ...leader, learners: others };
  const copying = own.filter((slot) => move.joining.includes(slot) && !lost.includes(slot));
  // A shrink drops damaged voters first, because none of them could take over.
  const damaged = leader.voters.filter((slot) => isDamaged(status, slot));
  const health = { presumedLost: [...lost, ...surplusVoters(view, size, damaged)], copying };
  const choose = (downNodes: readonly number[]) =>
    desiredVoters(env, id, group, status, { target: size }, { ...health, downNodes });
  // A ping of a node that hangs takes a second, so it is sent only if the choice may depend on it.
  const addsNone = choose([]).every((slot) => [...leader.voters, ...copying].includes(slot));
  const down = addsNone ? [] : await findDownNodes(env);
  const isSkipped = (slot: number) =>
    target.skipsDownNodes && !members.includes(slot) && down.includes(nodeOf(env, id, slot) ?? 0);
  const chosen = choose(down).filter((slot) => !isSkipped(slot));
  return inUsableSlots(env, id, view, chosen, lost);
}

async function findDownNodes(env: ControlEnv): Promise<number[]> {
  const { unreachable } = await pingAllNodes(env);
  const nodes = nodeList(env)?.nodes.map(({ number }) => number) ?? [];
  return nodes.filter((node) => unreachable.includes(node) || hasFullDisk(env, node));
}

/**
 * Returns the voters that have to leave and rejoin in the same slot. A voter without usable data is
 * renewed once it is considered lost. A wiped voter is also renewed as part of any other change.
 */
function slotsToRenew(
  { leader, status }: GroupView,
  voters: readonly number[],
  lost: readonly number[],
): number[] {
  const isChanging = !isSameSlots(voters, leader.voters);
  return voters.filter((slot) =>
    leader.voters.includes(slot)
      ? (isWiped(status, slot) && isChanging) ||
        (lost.includes(slot) && (isWiped(status, slot) || isDamaged(status, slot)))
      : leader.learners.includes(slot) && lost.includes(slot),
  );
}

function hasFreeNode(env: ControlEnv, id: TenantId, status: GroupStatus, lost: readonly number[]) {
  const leader = newestOf(status);
  if (leader === undefined) return false;
  const voters = desiredVoters(env, id, leader, status, { target: 'keep' }, { presumedLost: lost });
  return (
    !isSameSlots(voters, leader.voters) || slotsToRenew({ status, leader }, voters, lost).length > 0
  );
}

/** Whether the group's list of its members on each node (roster.ts) may be out of date. */
function needsRosterCheck(env: ControlEnv, id: TenantId, view: GroupView, plan: MovePlan): boolean {
  // An undeleted `default` is resized, and may still list a node's member as unstarted.
  const endsResize = plan.move.reason === 'size' && plan.move.phase === 'cleaning';
  return representsNodes(env, id, view.leader) && (endsResize || hasNewNode(env, id, view, plan));
}

function hasNewNode(env: ControlEnv, id: TenantId, { leader }: GroupView, { voters }: MovePlan) {
  const nodes = [...leader.voters, ...leader.learners].map((slot) => nodeOf(env, id, slot));
  return voters.some((slot) => !nodes.includes(nodeOf(env, id, slot)));
}
