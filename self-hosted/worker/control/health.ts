/**
 * Determines whether the cluster can lose a node. A node that has joined responds at once, but each
 * tenant copies its data there before its new member votes. Until then, one more lost disk may
 * destroy a tenant permanently.
 */

import { hasNodeUrl } from '../../../src/common/etcd/peer-urls.ts';
import { isDefaultId, systemTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { inParallel } from '../../../src/common/util/in-parallel.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { isSameSlots } from '../../../src/control/placement.ts';
import { RegistryError } from '../../../src/control/registry.ts';
import { type Deadline, isExpired, startDeadline } from '../../../src/group/deadline.ts';
import { withoutLagging } from '../../../src/group/lag.ts';
import { hasLeader } from '../../../src/group/leader.ts';
import {
  type GroupStatus,
  groupStatus,
  isInitialized,
  newestOf,
  outdatedSlots,
} from '../../../src/group/status.ts';
import type { ClusterHealth, NodeState } from '../../../src/router/node-reports.ts';
import {
  haveNodesChanged,
  isRemoved,
  joinedNodes,
  type ListedNode,
  type NodeList,
  nodeList,
  nodeOf,
} from '../../common/node-list.ts';
import { hasFullDisk, pingAllNodes, skipUnreachableNodes } from '../../common/nodes.ts';
import { growBuiltInGroups } from './balance.ts';
import { listedMembers } from './roster.ts';
import { readSizes, type Sizes } from './sizes.ts';
import { markSpread } from './spread.ts';
import { tenantsOf } from './tenants.ts';
import { desiredVoters } from './voters.ts';
import { representsNodes, type SizeSource } from './wanted-voters.ts';

const concurrentTenantsMax = 32;
const healthCheckMs = 60_000;
const joiningCheckMs = 2_000;
const namesMax = 3;
/** With fewer nodes, losing one also loses the majority. */
const nodesMin = 3;
/** A request to a group without a leader keeps searching for one until this timeout. */
const leaderSearchMs = 2_000;

/** Queries all members of all tenants, or of the tenant `only`. */
export async function clusterHealthOf(env: ControlEnv, only?: TenantId): Promise<ClusterHealth> {
  const deadline = startDeadline(healthCheckMs, steadyMs());
  const { unreachable, hasMajority } = await pingAllNodes(env);
  const version = nodeList(env)?.version;
  const tenants = only ? [only] : await tenantsOf(env);
  let sizes: Promise<Sizes | null> | undefined;
  const joining = new Set<number>();
  const fragile: string[] = [];
  const lagging: string[] = [];
  const outdated: string[] = [];
  const split: string[] = [];
  let isComplete = tenants !== null;
  await inParallel(tenants ?? [], concurrentTenantsMax, async (tenant) => {
    if (isExpired(deadline)) {
      isComplete = false;
      return;
    }
    const status = await groupStatus(env, tenant);
    if (outdatedSlots(status).length > 0) outdated.push(tenant);
    const groups = new Set(status.members.filter(isInitialized).map(({ groupId }) => groupId));
    if (groups.size > 1) split.push(tenant);
    // Reading the sizes scans the registry, so a tenant's own check does that only if it has one voter.
    if (!only || newestOf(status)?.voters.length === 1) sizes ??= sizesIfAvailable(env, deadline);
    const awaited = await nodesAwaitingVoter(env, tenant, status, (await sizes)?.get(tenant));
    for (const node of awaited ?? []) joining.add(node);
    // During an upgrade, this may be the only node that expects more voters, and it may host no member.
    if (
      awaited?.length &&
      unreachable.length === 0 &&
      (tenant === systemTenant || isDefaultId(tenant))
    )
      await growBuiltInGroups(env, tenant);
    if (awaited === null || !survivesAnyNode(env, tenant, status)) fragile.push(tenant);
    else if (!survivesAnyNode(env, tenant, await withoutLagging(env, status))) {
      lagging.push(tenant);
      // An idle leader would not resume the copy before its repair alarm.
      await hasLeader(env, tenant, leaderSearchMs);
    }
  });
  const stateOf = ({ number, name }: ListedNode): NodeState => {
    if (name === '') return 'expected';
    if (unreachable.includes(number)) return 'silent';
    if (hasFullDisk(env, number)) return 'disk-full';
    return joining.has(number) ? 'joining' : 'ready';
  };
  const nodes = (nodeList(env) as NodeList).nodes.map((node) => {
    return { name: node.name, url: node.url, state: stateOf(node) };
  });
  const inState = (state: NodeState) =>
    nodes.filter((node) => node.state === state).map(({ name, url }) => name || url);
  const leaving = (nodeList(env) as NodeList).nodes.filter((node) => node.leaving);
  const risks: readonly (readonly [string, readonly string[]])[] = [
    [`${hasMajority ? '' : 'there is no majority, and '}no response from`, inState('silent')],
    ['a recovery has left two groups in tenant', split.sort()],
    ['the disk is full on', inState('disk-full')],
    ['a node was rolled back to a version that cannot serve tenant', outdated.sort()],
    ['the cluster is still removing', leaving.map(({ name, url }) => name || url)],
    ['the new node has not been started at', inState('expected')],
    [
      `${only ? 'the tenant does' : 'some tenants do'} not have a voting member yet on`,
      inState('joining'),
    ],
    [
      'a cluster needs three nodes to tolerate a failure, and this one has only',
      nodes.length < nodesMin ? inState('ready') : [],
    ],
    ['one node failure would break the quorum of tenant', fragile.sort()],
    ['a member is still catching up in tenant', lagging.sort()],
    ['timed out before checking', isComplete ? [] : ['all tenants']],
  ];
  const [riskText, names = []] = risks.find(([, found]) => found.length > 0) ?? [];
  // The rebalancing job may not have finished yet, and the operator may stop a node right away.
  if (!riskText && !only) await markSpread(env, version);
  const more = names.length > namesMax ? ` and ${names.length - namesMax} more` : '';
  return {
    risk: riskText ? `${riskText} ${names.slice(0, namesMax).join(', ')}${more}` : null,
    nodes,
  };
}

export function sizesIfAvailable(env: ControlEnv, deadline: Deadline): Promise<Sizes | null> {
  return readSizes({ env, deadline }).catch((error) => {
    if (error instanceof RegistryError) return null;
    throw error;
  });
}

/** The nodes on which the tenant is still waiting for a voter, or null if that is unknown. */
async function nodesAwaitingVoter(
  env: ControlEnv,
  tenant: TenantId,
  status: GroupStatus,
  source: SizeSource = {},
): Promise<number[] | null> {
  const newest = newestOf(status);
  if (!newest) return status.members.some((member) => 'error' in member) ? null : [];
  const isVoting = (slot: number) => {
    const reported = status.members.find((member) => member.place === slot);
    // A member that has not yet learned that it is a voter does not vote.
    const knowsIsVoter = !reported || !('born' in reported) || reported.voters.includes(slot);
    return newest.voters.includes(slot) && knowsIsVoter;
  };
  const awaited = desiredVoters(env, tenant, newest, status, source)
    .filter((slot) => !isVoting(slot))
    .map((slot) => nodeOf(env, tenant, slot) ?? 0);
  if (!isDefaultId(tenant) || newest.isDeleted) return awaited;
  // `member add` has given the node a member that has no slot yet.
  const deadline = startDeadline(leaderSearchMs, steadyMs());
  const members = await listedMembers({ env, tenant, deadline });
  if (members === null) return null;
  const added = members.filter(({ name }) => name === '').flatMap(({ peerURLs }) => peerURLs);
  // A member whose URL was typed in another form may remain beside the node's real one.
  const hasVoter = (node: number) => newest.voters.some((at) => nodeOf(env, tenant, at) === node);
  const started = joinedNodes(nodeList(env) as NodeList).filter(
    ({ number, url }) => added.includes(url) || (hasNodeUrl(added, url) && !hasVoter(number)),
  );
  return [...awaited, ...started.map(({ number }) => number)];
}

/** A tenant with one member depends on its node by design, but the whole cluster needs these two groups. */
export function survivesAnyNode(env: ControlEnv, tenant: TenantId, status: GroupStatus): boolean {
  const newest = newestOf(status);
  if (!newest) return true;
  if (newest.voters.length === 1)
    return tenant !== systemTenant && !representsNodes(env, tenant, newest);
  const { voters } = newest;
  const healthy = status.members
    .filter(isInitialized)
    .filter(({ place: slot, isDiskFull }) => voters.includes(slot) && !isDiskFull);
  const nodes = healthy.map(({ place: slot }) => nodeOf(env, tenant, slot));
  const maxPerNode = Math.max(
    ...nodes.map((node) => nodes.filter((other) => other === node).length),
  );
  // Until a majority knows the newest configuration, the former members may still form a quorum.
  const upToDate = healthy.filter((member) => isSameSlots(member.voters, voters));
  return 2 * (healthy.length - maxPerNode) > voters.length && 2 * upToDate.length > voters.length;
}

interface JoiningCache {
  /** The tenants that were still waiting for a voter when they were last queried. */
  readonly open: Set<TenantId>;
  nodes: ReadonlySet<number>;
  checkedAtMs: number;
}

const recheckAfterMs = 1_000;
const joiningByList = new WeakMap<NodeList, JoiningCache>();

/**
 * Returns the nodes on which some tenant is still waiting for a voter. Load balancers poll often,
 * so a tenant that has all its voters is not queried again until the nodes change.
 */
export async function joiningNodes(routerEnv: ControlEnv): Promise<ReadonlySet<number>> {
  const list = nodeList(routerEnv);
  if (list === null || !haveNodesChanged(routerEnv) || isRemoved(list, configOf(routerEnv).node))
    return new Set();
  const cached = joiningByList.get(list);
  if (cached && (cached.open.size === 0 || steadyMs() - cached.checkedAtMs < recheckAfterMs))
    return cached.nodes;
  // An operator needs `member list` to remove a node that hangs.
  const env = await skipUnreachableNodes(routerEnv);
  const tenants = cached?.open ?? (await tenantsOf(env));
  const open = new Set(tenants);
  const nodes = new Set<number>();
  const deadline = startDeadline(joiningCheckMs, steadyMs());
  const sizes = await sizesIfAvailable(env, deadline);
  let isComplete = tenants !== null && sizes !== null;
  await inParallel([...open], concurrentTenantsMax, async (tenant) => {
    const awaited = isExpired(deadline)
      ? null
      : await nodesAwaitingVoter(env, tenant, await groupStatus(env, tenant), sizes?.get(tenant));
    if (awaited === null) isComplete = false;
    else if (awaited.length === 0) open.delete(tenant);
    for (const node of awaited ?? []) nodes.add(node);
  });
  // The cluster's original nodes never join, even if a group grows onto them.
  for (const { number } of list.nodes)
    if (number <= list.ring.length) nodes.delete(number);
    else if (!isComplete) nodes.add(number);
  if (tenants !== null) joiningByList.set(list, { open, nodes, checkedAtMs: steadyMs() });
  return nodes;
}
