/**
 * Changes to the node list (self-hosted/common/node-list.ts). The registry has the newest list, so two changes
 * cannot be made at once. A majority of the nodes must have a list before the next one is created.
 * As a result, no two lists, however old one is, let two sets of nodes create tenants
 * independently.
 */

import * as v from 'valibot';
import { dateMs, steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { jobTimeMs } from '../../../src/control/agreed-time.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { dueKey, jobIds } from '../../../src/control/jobs/job.ts';
import { parseRow } from '../../../src/control/parse-row.ts';
import {
  type ControlContext,
  commit,
  RegistryError,
  readRow,
  retryOnConflict,
} from '../../../src/control/registry.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { refused } from '../../../src/group/result.ts';
import {
  adoptList,
  haveNodesChanged,
  joinedNodes,
  type ListedNode,
  type NodeList,
  nodeList,
  stayingNodes,
} from '../../common/node-list.ts';
import { pingAllNodes, publishList } from '../../common/nodes.ts';
import { hasVacancy } from './legacy.ts';
import { isGrowthOverdue } from './sizes.ts';
import { checkSpread } from './spread.ts';

const nodesKey = 'nodes';
const listSchema: v.GenericSchema<NodeList> = v.object({
  version: v.number(),
  next: v.number(),
  rebuiltBy: v.optional(v.number()),
  ring: v.array(v.object({ node: v.number(), since: v.number() })),
  nodes: v.array(
    v.object({
      number: v.number(),
      name: v.string(),
      url: v.string(),
      leaving: v.exactOptional(v.string()),
      hasOnlyCopy: v.exactOptional(v.literal(true)),
    }),
  ),
});
/** A node that has just joined needs some time before it serves requests. */
const rebalanceAfterMs = 1_000;
const workMs = 10_000;

/** Returns the newest list. Throws RegistryError, as do the next two exported functions. */
export async function newestNodes(context: ControlContext): Promise<NodeList> {
  return (await readNodes(context)).list;
}

async function readNodes(context: ControlContext) {
  const { env } = context;
  const row = await readRow(context, nodesKey);
  if (row !== null) adoptList(env, parseRow(listSchema, row));
  return { list: nodeList(env) as NodeList, modRevision: row?.modRevision ?? 0n };
}

/** Throws RegistryError unless the nodes are ready for a change. */
export async function requireNodesReady(context: ControlContext): Promise<void> {
  await readNodes(context);
  const { hasMajority } = await pingAllNodes(context.env);
  if (!hasMajority)
    throw new RegistryError(refused('Unhealthy', false, 'a majority of the nodes is unreachable'));
}

type Nodes = Omit<NodeList, 'version'>;

/** If the list changes while `change` runs, it is called again with the newer list. */
export async function changeNodes(
  context: ControlContext,
  change: (list: NodeList) => Nodes | Promise<Nodes>,
  jobAfterMs = rebalanceAfterMs,
): Promise<NodeList> {
  const { env } = context;
  const next = await retryOnConflict(async () => {
    await requireNodesReady(context);
    const { list, modRevision } = await readNodes(context);
    const changed = { ...list, ...(await change(list)), version: list.version + 1 };
    await writeNodes(context, changed, modRevision, jobAfterMs);
    return changed;
  });
  await publishList(env, next);
  return next;
}

async function writeNodes(
  context: ControlContext,
  list: NodeList,
  modRevision: bigint,
  jobAfterMs = rebalanceAfterMs,
): Promise<void> {
  const put = [
    [nodesKey, JSON.stringify(list)],
    [dueKey(Math.ceil(jobTimeMs() + jobAfterMs), jobIds.rebalance), ''],
  ] as const;
  await commit(context, { unchanged: [[nodesKey, modRevision]], put, drop: [] });
}

/** Adds a node that may join now. Any earlier node with this URL is removed. */
export function withExpectedNode(url: string): (list: NodeList) => Nodes {
  return (list) => {
    const former = list.nodes.find((node) => node.url === url);
    const { nodes, next, ring } = former ? withoutNode(former.number)(list) : list;
    return { next: next + 1, ring, nodes: [...nodes, { number: next, name: '', url }] };
  };
}

/** Marks the expected node as joined, and gives it the founding slots that no node has. */
export function withJoinedNode(
  { number, url }: ListedNode,
  name: string,
): (list: NodeList) => Nodes {
  return ({ next, nodes, ring, version }) => ({
    next,
    nodes: nodes.map((node) => (node.number === number ? { ...node, name, url } : node)),
    ring: ring.map((slot) => (slot.node === 0 ? { node: number, since: version + 1 } : slot)),
  });
}

export function withLeavingNode(
  number: number,
  memberId: bigint,
  hasOnlyCopy: boolean,
): (list: NodeList) => Nodes {
  const mark = { leaving: String(memberId), ...(hasOnlyCopy && { hasOnlyCopy }) };
  return (list) => ({
    ...list,
    nodes: list.nodes.map((node) => (node.number === number ? { ...node, ...mark } : node)),
  });
}

/**
 * Removes a node. Each of its ring positions goes to the node that has the fewest, because no tenant can
 * be created or purged while a founding slot has no node.
 */
export function withoutNode(number: number): (list: NodeList) => Nodes {
  return (list) => {
    const nodes = list.nodes.filter((node) => node.number !== number);
    const ring = [...list.ring];
    const load = (heir: ListedNode) => ring.filter(({ node }) => node === heir.number).length;
    for (const [at, { node }] of list.ring.entries()) {
      if (node !== number && node !== 0) continue;
      const [heir] = stayingNodes({ ...list, nodes }).sort((a, b) => load(a) - load(b));
      ring[at] = { node: heir?.number ?? 0, since: list.version + 1 };
    }
    return { next: list.next, nodes, ring };
  };
}

/** Tenants that become known within this period are checked together. */
const periodMs = 10_000;
const cache = perIsolate(() => ({
  scheduledAtMs: 0,
  isStored: false,
}));

/**
 * Called when this node first sees a tenant. The tenant may have been unknown when the nodes
 * changed, or may have just been created with several members on one node.
 */
export async function requestRebalance(env: ControlEnv): Promise<void> {
  const now = dateMs();
  const at = Math.ceil((now + rebalanceAfterMs) / periodMs) * periodMs;
  if (!haveNodesChanged(env) || at === cache().scheduledAtMs) return;
  cache().scheduledAtMs = at;
  try {
    const put = [[dueKey(at, jobIds.rebalance), '']] as const;
    await commit(
      { env, deadline: startDeadline(workMs, steadyMs()) },
      { unchanged: [], put, drop: [] },
    );
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    cache().scheduledAtMs = 0;
  }
}

/**
 * The registry has to exist before a node is lost, because it can be created only while all
 * founding slots respond. This is called whenever a member starts, but writes only once in a
 * cluster's lifetime. The nodes may have taken over tenants from a standalone server, and those
 * tenants have to grow.
 */
export async function storeNodeList(env: ControlEnv): Promise<void> {
  const list = nodeList(env);
  if (cache().isStored || list === null) return;
  if (joinedNodes(list).length < 2 && !hasVacancy(list)) return;
  cache().isStored = true;
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  try {
    const isStored = (await readRow(context, nodesKey)) !== null;
    if (!isStored) await writeNodes(context, list, 0n);
    await checkSpread(context, isStored);
    // A stored removal or shrunken group may have no job that finishes it.
    const isUnfinished = hasVacancy(list) || list.nodes.some(({ leaving }) => leaving);
    if (isUnfinished || (await isGrowthOverdue(context))) await requestRebalance(env);
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    cache().isStored = false;
  }
}
