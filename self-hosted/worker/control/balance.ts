/** Gives one group the members that it should have on the present nodes. */

import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import {
  defaultTenant,
  isDefaultId,
  systemTenant,
  type TenantId,
} from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import { moveGroup, requestMove } from '../../../src/control/members/group-move.ts';
import { isSameSlots } from '../../../src/control/placement.ts';
import { type ControlContext, RegistryError, tenantKey } from '../../../src/control/registry.ts';
import { deletedKey } from '../../../src/control/rows/record.ts';
import { readRecord } from '../../../src/control/rows/records.ts';
import { voterCount } from '../../../src/control/rows/size.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import {
  type GroupStatus,
  groupStatus,
  memberStatus,
  newestOf,
} from '../../../src/group/status.ts';
import { isInherited, nodeList, votersMax } from '../../common/node-list.ts';
import { forgetSize, rememberSize } from './sizes.ts';
import { desiredVoters, hasLostNode } from './voters.ts';
import { representsNodes, type SizeSource, wantedVoters } from './wanted-voters.ts';

/** Each move may copy a whole tenant. */
export const movesAtOnce = 2;

/** Returns the group's new status. A balanced group is not woken. Throws Unfinished and RegistryError. */
export async function balanceGroup(
  context: ControlContext,
  before: GroupStatus,
  source: SizeSource = {},
): Promise<GroupStatus> {
  const { env } = context;
  const { tenant: id } = before;
  let status = before;
  if (!isBalanced(env, before, source) || (await hasUninformedSlot(env, id))) {
    await move(context, before, source);
    status = await groupStatus(env, id);
    // The move may have begun earlier, for other nodes.
    if (!isBalanced(env, status, source))
      throw new Unfinished(`the members of ${id} are still changing`);
  }
  const { record, formerSize } = source;
  if (formerSize && (record || formerSize <= votersMax(env))) await forgetSize(context, id);
  return status;
}

async function move(context: ControlContext, status: GroupStatus, source: SizeSource) {
  const { env } = context;
  const { tenant: id } = status;
  const group = newestOf(status) ?? { voters: [] };
  const { record, formerSize } = source;
  if (!record && !isDefaultId(id) && voterCount(group) > votersMax(env))
    await rememberSize(context, id);
  const wanted = wantedVoters(env, id, source, group);
  // The loop does not read the record, and the nodes may change again, so it gets the rule and not its result.
  // For `default`, any number means all nodes.
  const stated = representsNodes(env, id, group, source) ? wanted : formerSize;
  const rules = ['keep', record?.tenant.size ?? stated ?? 'keep', 'automatic'] as const;
  const size =
    rules.find((target) => wantedVoters(env, id, { target }, group) === wanted) ?? 'keep';
  // A number replaces the target of a resize, so it must come from the current record.
  const owner = typeof size === 'number' ? record?.tenant : undefined;
  if (owner) {
    const key = owner.deleted_at ? deletedKey(id) : tenantKey(owner.name);
    if ((await readRecord(context, key))?.tenant.revision !== owner.revision)
      throw new Unfinished(`the settings of ${id} have just changed`);
  }
  const request = { size, ...(owner && { name: owner.name }) };
  if (!(await moveGroup(context, id, request, owner?.revision)))
    throw new Unfinished(`the new members of ${id} are still copying its data`);
}

function isBalanced(env: ControlEnv, status: GroupStatus, source: SizeSource): boolean {
  const { tenant: id } = status;
  const newest = newestOf(status);
  if (!newest) return false;
  return (
    isSameSlots(desiredVoters(env, id, newest, status, source), newest.voters) &&
    !newest.learners.some((slot) => hasLostNode(env, id, status, slot))
  );
}

/**
 * A founding slot that has passed to another node starts empty. Any move tells it where the group is, so
 * that it never creates a second one, even while all members are down.
 */
async function hasUninformedSlot(env: ControlEnv, id: TenantId): Promise<boolean> {
  const moved = foundingSlots.filter((slot) => isInherited(env, id, slot));
  const reports = await Promise.all(moved.map((slot) => memberStatus(env, id, slot, {})));
  return reports.some(
    (report) => 'born' in report && !report.isDeleted && report.voters.length === 0,
  );
}

const checked = perIsolate(() => new Set<string>());

/**
 * Called whenever a member of `tenant` starts, or a health check finds one missing.
 * `default` is founded with 1, 3 or 5 voters, so it may have fewer than the cluster has nodes. The registry may have
 * too few as well.
 */
export async function growBuiltInGroups(env: ControlEnv, tenant: TenantId): Promise<void> {
  const key = isDefaultId(tenant) ? tenant : '';
  if ((nodeList(env)?.nodes.length ?? 0) < 2 || checked().has(key)) return;
  checked().add(key);
  const context = () => ({ env, deadline: startDeadline(null, steadyMs()) });
  try {
    const record = await readRecord(context(), tenantKey(defaultTenant));
    for (const id of [systemTenant, record?.tenant.id ?? defaultTenant]) {
      const group = newestOf(await groupStatus(env, id));
      if (!group || group.isDeleted) {
        // The caller has just seen this group, so it is unavailable only for now.
        if (id === tenant) checked().delete(key);
        continue;
      }
      const size = wantedVoters(env, id, {}, group);
      if (size > voterCount(group)) await requestMove(context(), id, { size });
    }
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    checked().delete(key);
  }
}
