/**
 * Finds the slots for the successors of damaged members on a cluster (src/node-do/damage/README.md). A successor takes another
 * slot if it can, so that the damaged copy stays as it is. The membership loop does the rest.
 */

import * as v from 'valibot';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { memberName, type TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import type { GroupView } from '../../../src/control/membership.ts';
import { parseRow } from '../../../src/control/parse-row.ts';
import { isDamaged, isWiped } from '../../../src/control/placement.ts';
import { type ControlContext, commit, readRow } from '../../../src/control/registry.ts';
import { failsToStart, type GroupStatus, memberStatus } from '../../../src/group/status.ts';
import { nodeOf, spareSlotsAt, suffixOf } from '../../common/node-list.ts';

function slotsOnNodeOf(env: ControlEnv, id: TenantId, slot: number): number[] {
  return [...new Set([slot, ...spareSlotsAt(nodeOf(env, id, slot) ?? 0)])];
}

/** With this many unreachable slots, the node itself is probably down. */
const unreachableMax = 2;

/**
 * Picks a slot for a new member on the same node as `slot`, or returns null if that node is down. It skips a
 * `lost` slot that still has data. It also skips a damaged slot, unless the disk has no room for a second copy.
 */
async function slotOnSameNode(
  env: ControlEnv,
  id: TenantId,
  slot: number,
  lost: readonly number[],
  taken: readonly number[] = [],
): Promise<number | null> {
  let unreachable = 0;
  for (const candidate of slotsOnNodeOf(env, id, slot)) {
    if (taken.includes(candidate)) continue;
    const report = await memberStatus(env, id, candidate, {});
    if ('born' in report ? !(report.born && lost.includes(candidate)) : report.damage?.isReusable)
      return candidate;
    if (!('error' in report) || report.damage) continue;
    // Without the founding slots, a group is found only through each node's first slot
    // (`furtherSlots`), so a new member waits for that slot if it is merely slow.
    if (candidate === slot && !lost.includes(slot) && !report[failsToStart]) return null;
    unreachable += 1;
    if (unreachable === unreachableMax) return null;
  }
  return slot;
}

/**
 * The slots whose objects fail to start although their nodes can start others. That is all that a Worker sees of
 * a file that SQLite cannot open. A node that is down, overloaded or out of disk space fails in other ways.
 */
export async function unstartableSlots(
  env: ControlEnv,
  id: TenantId,
  { members }: GroupStatus,
): Promise<number[]> {
  const failing = members
    .filter((member) => 'error' in member && member[failsToStart])
    .map(({ place }) => place);
  const spares = await Promise.all(failing.map((slot) => slotOnSameNode(env, id, slot, [])));
  return failing.filter((slot, at) => spares[at] !== null && spares[at] !== slot);
}

export function logUnstartable(env: ControlEnv, id: TenantId, slot: number): void {
  const object = env.RAFT_NODE.idFromName(memberName(id, slot) + suffixOf(env, id, slot));
  console.warn(`${id}: member ${slot} cannot start. Its database file is ${object}.sqlite`);
}

/** Moves each lost or joining voter whose slot is unusable to another slot on the same node. */
export async function inUsableSlots(
  env: ControlEnv,
  id: TenantId,
  { leader, status }: GroupView,
  voters: readonly number[],
  lost: readonly number[],
): Promise<number[]> {
  const usable: number[] = [];
  for (const slot of voters) {
    const isSettled =
      leader.voters.includes(slot) && (!lost.includes(slot) || isWiped(status, slot));
    const taken = [...voters, ...usable].filter((other) => other !== slot);
    // A learner that is copying keeps its slot, even if it is too busy to respond.
    const copying = slotsOnNodeOf(env, id, slot).find(
      (other) =>
        leader.learners.includes(other) &&
        ![...taken, ...lost].includes(other) &&
        !isDamaged(status, other),
    );
    usable.push(
      isSettled ? slot : (copying ?? (await slotOnSameNode(env, id, slot, lost, taken)) ?? slot),
    );
  }
  return usable.sort((a, b) => a - b);
}

/** A free slot on the node of each damaged learner. */
export async function successorsOfLearners(
  env: ControlEnv,
  id: TenantId,
  { leader }: GroupView,
  damaged: readonly number[],
  voters: readonly number[],
): Promise<number[]> {
  const taken = [...leader.voters, ...leader.learners, ...voters];
  const successors: number[] = [];
  for (const slot of damaged)
    successors.push((await slotOnSameNode(env, id, slot, [], [...taken, ...successors])) ?? slot);
  return successors;
}

/** On a cluster of nodes no record lists a tenant's former slots, so this row names them for the purge. */
const copiesKey = (id: TenantId) => `damaged/${id}`;

async function readCopies(context: ControlContext, id: TenantId) {
  const row = await readRow(context, copiesKey(id));
  const slots = row ? parseRow(v.object({ slots: v.array(v.number()) }), row).slots : [];
  return { slots, unchanged: [[copiesKey(id), row?.modRevision ?? 0n]] as const };
}

/** Throws RegistryError. */
export async function recordDamagedCopies(
  context: ControlContext,
  id: TenantId,
  damaged: readonly number[],
): Promise<void> {
  if (damaged.length === 0) return;
  const { slots, unchanged } = await readCopies(context, id);
  const known: readonly number[] = [...foundingSlots, ...slots];
  const added = damaged.filter((slot) => !known.includes(slot));
  if (added.length === 0) return;
  const put = [[copiesKey(id), JSON.stringify({ slots: [...slots, ...added] })]] as const;
  await commit(context, { unchanged, put, drop: [] });
}

/** Calls `wipe` with the slots that hold damaged copies, and then forgets them. Throws RegistryError. */
export async function withDamagedCopies(
  context: ControlContext,
  id: TenantId,
  wipe: (slots: readonly number[]) => Promise<void>,
): Promise<void> {
  const { slots, unchanged } = await readCopies(context, id);
  await wipe(slots);
  if (slots.length > 0) await commit(context, { unchanged, put: [], drop: [copiesKey(id)] });
}
