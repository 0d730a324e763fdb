/**
 * Removes a node from the cluster (self-hosted/worker/control/README.md).
 *
 * 1. `beginRemoval` checks all tenants, and marks the node as leaving. It gets no new members from then on.
 * 2. `finishRemoval` moves every group off the node, and drops the node from the list. If the request does
 *    not get that far, the rebalancing job does.
 *
 * While any node is down, a move may be impossible. Each group must then have a quorum without the leaving
 * node, and is rebalanced afterwards.
 */

import {
  defaultTenant,
  isDefaultId,
  systemTenant,
  type TenantId,
  withMetrics,
} from '../../../src/common/protocol/member.ts';
import { inParallel } from '../../../src/common/util/in-parallel.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import { isWiped } from '../../../src/control/placement.ts';
import { type ControlContext, tenantKey } from '../../../src/control/registry.ts';
import { hasServed } from '../../../src/control/rows/record.ts';
import { readRecord } from '../../../src/control/rows/records.ts';
import {
  type Deadline,
  isExpired,
  remainingMs,
  TimeIsUp,
  withTimeout,
} from '../../../src/group/deadline.ts';
import { withoutLagging } from '../../../src/group/lag.ts';
import {
  type GroupStatus,
  groupStatus,
  isInitialized,
  newestOf,
} from '../../../src/group/status.ts';
import {
  isRemoved,
  joinedNodes,
  type ListedNode,
  type NodeList,
  nodeOf,
  stayingNodes,
} from '../../common/node-list.ts';
import { hasFullDisk, tenantsOnNode } from '../../common/nodes.ts';
import { balanceGroup, movesAtOnce } from './balance.ts';
import { changeNodes, newestNodes, withLeavingNode, withoutNode } from './change.ts';
import { dropUnstarted } from './roster.ts';
import { readSizes, type Sizes } from './sizes.ts';
import { isDefaultBlocked } from './unused-default.ts';

const checksAtOnce = 32;

/** The cluster as one attempt to remove `node` finds it. */
interface Survey {
  readonly node: ListedNode;
  /** The other nodes that will remain. */
  readonly staying: readonly ListedNode[];
  /** The nodes that are unreachable or have a full disk. */
  readonly down: readonly ListedNode[];
  readonly isNodeDown: boolean;
  readonly tenants: readonly TenantId[];
  readonly sizes: Sizes;
}

export const labelOf = ({ name, url }: ListedNode) => `node ${name || url}`;

/** Throws Unfinished with the reason if the node cannot be removed now, and RegistryError. */
export async function beginRemoval(
  context: ControlContext,
  node: ListedNode,
  memberId: bigint,
): Promise<void> {
  const mark = async (list: NodeList) => {
    const survey = await surveyOf(context, list, node);
    if (survey.staying.length === 0) throw new Unfinished('no other node would remain');
    const other = list.nodes.find(({ number, leaving }) => leaving && number !== node.number);
    // The other removal may be waiting for a node that is down, so such a node can always follow.
    if (other && !survey.isNodeDown)
      throw new Unfinished(`${labelOf(other)} is still being removed; retry when it has left`);
    let hasOnlyCopy = false;
    await checkTenants(context, survey, (env, _, status) => {
      const { tenant: id } = status;
      const isImplicit = id !== systemTenant && !isDefaultId(id) && !survey.sizes.get(id)?.record;
      hasOnlyCopy ||= isImplicit && votersOf(env, survey, status).elsewhere.length === 0;
      return moveProblem(env, survey, status);
    });
    return withLeavingNode(node.number, memberId, hasOnlyCopy)(list);
  };
  // The job must not compete with the request.
  await changeNodes(context, mark, remainingMs(context.deadline));
}

/** An operator's `member remove`. */
interface RemovalRequest {
  /** The operator has repeated the command although the node was unreachable. */
  readonly wasNodeDown: boolean;
  /** Removes the node's member of `default`. That member goes last, because it represents the node. */
  removeMember(): Promise<void>;
}

/** Throws Unfinished and RegistryError. */
export async function finishRemoval(
  context: ControlContext,
  node: ListedNode,
  request?: RemovalRequest,
): Promise<void> {
  const list = await newestNodes(context);
  if (isRemoved(list, node.number)) return;
  const survey = await surveyOf(context, list, node);
  const hasOnlyCopy = list.nodes.find(({ number }) => number === node.number)?.hasOnlyCopy;
  const requireOnlyCopies = ({ isNodeDown }: Survey) => {
    if (isNodeDown && hasOnlyCopy && !request?.wasNodeDown)
      throw new Unfinished(
        'it is down, and may have the only copy of an implicit tenant; bring it back first, because another `member remove` would discard that tenant if the registry does not know it yet',
      );
  };
  requireOnlyCopies(survey);
  await moveOff(context, survey, (id) => !isDefaultId(id));
  const others = survey.tenants.filter((id) => !isDefaultId(id));
  await checkTenants(context, { ...survey, tenants: others }, leftoverProblem);
  await (request?.removeMember() ?? removeUnstartedMember(context, survey));
  await moveOff(context, survey, isDefaultId);
  let isFirst = true;
  await changeNodes(context, async (newest) => {
    isFirst = !isRemoved(newest, node.number);
    // A tenant may have been created meanwhile, or a node may have failed.
    const last = await surveyOf(context, newest, node);
    requireOnlyCopies(last);
    await checkTenants(context, last, leftoverProblem);
    return withoutNode(node.number)(newest);
  });
  if (isFirst) console.log(`Removed ${labelOf(node)} from the cluster`);
}

/** While a node is down, `default` may be unable to change, which must not block the removal. */
async function removeUnstartedMember(context: ControlContext, { node, down }: Survey) {
  if (await isDefaultBlocked(context)) return;
  const id = (await readRecord(context, tenantKey(defaultTenant)))?.tenant.id ?? defaultTenant;
  await dropUnstarted(context, id, ({ ID }) => String(ID) === node.leaving).catch((error) => {
    if (down.length === 0) throw error;
  });
}

/** Throws Unfinished if a tenant's quorum needs the node, and RegistryError. */
export async function requireQuorumsWithout(context: ControlContext, node: ListedNode) {
  const survey = await surveyOf(context, await newestNodes(context), node);
  await checkTenants(context, survey, quorumProblem);
}

async function surveyOf(
  context: ControlContext,
  list: NodeList,
  node: ListedNode,
): Promise<Survey> {
  const { env } = context;
  const staying = stayingNodes(list).filter(({ number }) => number !== node.number);
  const joined = joinedNodes(list);
  // A node that has left or has never started has no members.
  if (!joined.some(({ number }) => number === node.number))
    return { node, staying, down: [], isNodeDown: true, tenants: [], sizes: new Map() };
  const [sizes, hosted] = await Promise.all([
    readSizes(context),
    Promise.all(joined.map(({ number }) => tenantsOnNode(env, number).catch(() => null))),
  ]);
  const down = joined.filter(({ number }, at) => !hosted[at] || hasFullDisk(env, number));
  const all = new Set([systemTenant, ...hosted.flatMap((ids) => ids ?? []), ...sizes.keys()]);
  const tenants = [...all].filter((id) => sizes.get(id)?.record?.tenant.state !== 'purging');
  const isNodeDown = down.some(({ number }) => number === node.number);
  return { node, staying, down, isNodeDown, tenants, sizes };
}

async function moveOff(
  context: ControlContext,
  { node, down, tenants, sizes }: Survey,
  isSelected: (id: TenantId) => boolean,
): Promise<void> {
  if (down.length > 0) return;
  const { env } = context;
  // The list is made first, so that an attempt spends its time on the groups that are left.
  const left: TenantId[] = [];
  await inspectEach(tenants.filter(isSelected), context.deadline, async (id) => {
    if (hasMemberOn(env, await groupStatus(env, id), node)) left.push(id);
  });
  const errors: unknown[] = [];
  await inParallel(left, movesAtOnce, async (id) => {
    try {
      if (isExpired(context.deadline)) throw new Unfinished('tenants are still moving off it');
      await balanceGroup(context, await groupStatus(env, id), sizes.get(id));
    } catch (error) {
      errors.push(error);
    }
  });
  if (errors.length > 0) throw errors[0];
}

/** Throws Unfinished at the deadline without waiting for slow members, so that the reason reaches the client. */
function inspectEach(
  tenants: readonly TenantId[],
  deadline: Deadline,
  inspect: (id: TenantId) => Promise<void>,
) {
  const inspectAll = () =>
    inParallel(tenants, checksAtOnce, async (id) => {
      if (isExpired(deadline)) throw new TimeIsUp();
      await inspect(id);
    });
  return withTimeout(remainingMs(deadline), inspectAll).catch((error) => {
    if (!(error instanceof TimeIsUp)) throw error;
    throw new Unfinished('not all tenants could be checked within the timeout');
  });
}

function hasMemberOn(env: ControlEnv, status: GroupStatus, { number }: ListedNode): boolean {
  const { voters = [], learners = [] } = newestOf(status) ?? {};
  return [...voters, ...learners].some((slot) => nodeOf(env, status.tenant, slot) === number);
}

/** Completes the sentence "tenant acme…", or returns null if the tenant allows the removal. */
type Check = (env: ControlEnv, survey: Survey, status: GroupStatus) => Promise<string | null>;

async function checkTenants({ env, deadline }: ControlContext, survey: Survey, ifAllUp: Check) {
  const check = survey.down.length > 0 ? quorumProblem : ifAllUp;
  let reason: string | undefined;
  await inspectEach(survey.tenants, deadline, async (id) => {
    if (reason) return;
    const status = await groupStatus(env, id, { [withMetrics]: '1' });
    const problem = await (newestOf(status) ? check : absenceProblem)(env, survey, status);
    if (!problem) return;
    const { name = id, deleted_at } = survey.sizes.get(id)?.record?.tenant ?? {};
    const tenant = deleted_at ? `the deleted tenant ${name} (ID ${id})` : `tenant ${name}`;
    reason ??= `${id === systemTenant ? 'the tenant registry' : tenant} ${problem}`;
  });
  if (reason) throw new Unfinished(reason);
}

function adviceFor({ node, down, isNodeDown }: Survey): string {
  const others = down.filter(({ number }) => number !== node.number).map(labelOf);
  if (others.length > 0) return `bring back or remove ${others.join(' and ')} first`;
  return `${isNodeDown ? 'bring the node back' : 'retry later'}, or recover or purge the tenant if it is lost for good`;
}

/** Splits the voters by whether they are on the leaving node, and whether they can vote. */
function votersOf(env: ControlEnv, { node }: Survey, status: GroupStatus) {
  const { voters = [] } = newestOf(status) ?? {};
  const elsewhere = voters.filter((slot) => nodeOf(env, status.tenant, slot) !== node.number);
  const healthy = status.members
    .filter(isInitialized)
    .filter(({ place, isDiskFull }) => voters.includes(place) && !isDiskFull)
    .map(({ place }) => place);
  const remaining = elsewhere.filter((slot) => healthy.includes(slot));
  return { voters, elsewhere, healthy, remaining };
}

const quorumProblem: Check = async (env, survey, status) => {
  const { voters, remaining } = votersOf(env, survey, await withoutLagging(env, status));
  const committed = newestOf(status)?.commitIndex ?? 0;
  const joint = status.members
    .filter(isInitialized)
    .flatMap(({ lastIndex, jointVoters = [] }) => (lastIndex >= committed ? jointVoters : []));
  const keepsMajority = (slots: readonly number[]) =>
    slots.every((slot) => nodeOf(env, status.tenant, slot) !== survey.node.number) ||
    2 * slots.filter((slot) => remaining.includes(slot)).length > slots.length;
  const isSafe = [voters, ...joint].every(keepsMajority);
  return isSafe ? null : `would lose its quorum; ${adviceFor(survey)}`;
};

/** A move needs a quorum of the present voters, and one of the future voters. */
const moveProblem: Check = async (env, survey, status) => {
  if (!hasMemberOn(env, status, survey.node)) return null;
  const { isDeleted, metrics } = newestOf(status) ?? {};
  if (!isDeleted && metrics?.alarms?.includes('CORRUPT'))
    return 'has a CORRUPT alarm, and the node may have its only correct data; resolve the alarm first';
  const { voters, elsewhere, healthy, remaining } = votersOf(env, survey, status);
  if (2 * healthy.length <= voters.length) return `has no quorum; ${adviceFor(survey)}`;
  const failed = elsewhere.filter((slot) => !remaining.includes(slot) && !isWiped(status, slot));
  if (2 * failed.length < Math.min(voters.length, survey.staying.length)) return null;
  return `would lose its quorum, because its member ${failed.join(' and ')} is unavailable; replace that member first`;
};

/** A majority must have the new configuration, or else an election could still need the node. */
const leftoverProblem: Check = async (env, survey, status) => {
  const isOnNode = (slot: number) => nodeOf(env, status.tenant, slot) === survey.node.number;
  const { voters = [] } = newestOf(status) ?? {};
  const outdated = status.members
    .filter(isInitialized)
    .filter((member) => voters.includes(member.place) && member.voters.some(isOnNode));
  const isNeeded = voters.some(isOnNode) || 2 * outdated.length >= voters.length;
  return isNeeded ? 'still has a member on it' : null;
};

/** No member has responded, so either the group does not exist, or all its members are down or damaged. */
const absenceProblem: Check = async (env, survey, { tenant: id, members }) => {
  const isOnNode = (slot: number) => nodeOf(env, id, slot) === survey.node.number;
  const failed = members.filter((member) => 'error' in member);
  const { record, isImplicit } = survey.sizes.get(id) ?? {};
  const exists = id === systemTenant || isImplicit || (record !== undefined && hasServed(record));
  const damaged = failed.flatMap(({ places = [] }) => places);
  const mayNeedNode = exists
    ? failed.length > 0 && (damaged.length === 0 || damaged.some(isOnNode))
    : !survey.isNodeDown && failed.some(({ place }) => isOnNode(place));
  return mayNeedNode ? `has no available member; ${adviceFor(survey)}` : null;
};
