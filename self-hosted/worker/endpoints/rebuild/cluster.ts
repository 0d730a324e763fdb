/**
 * Rebuilds a cluster that has lost a majority of its nodes (src/node-do/slot/README.md).
 *
 * 1. `beginRebuild` drops the silent nodes from the list, and marks the list. From then on the survivors
 *    reject those nodes, and create no groups.
 * 2. `finishRebuild` recovers the registry and then each tenant, and removes the mark. It may be repeated.
 */

import { reasonOf } from '../../../../src/backup/files.ts';
import { systemTenant, type TenantId } from '../../../../src/common/protocol/member.ts';
import { sleep, steadyMs } from '../../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../../src/common/runtime/isolate.ts';
import { configOf } from '../../../../src/common/settings/config.ts';
import { abortAfter } from '../../../../src/common/util/abort-after.ts';
import { inParallel } from '../../../../src/common/util/in-parallel.ts';
import type { ControlEnv } from '../../../../src/control/env.ts';
import { asIfCreated, recordMissedReplacement } from '../../../../src/control/tenants/missed.ts';
import { startDeadline } from '../../../../src/group/deadline.ts';
import { listLocalSlots } from '../../../common/local-tenants.ts';
import {
  adoptList,
  isRemoved,
  joinedNodes,
  type NodeList,
  nodeList,
} from '../../../common/node-list.ts';
import {
  memberUrl,
  otherNode,
  pingAllNodes,
  rebuildPaths,
  skipUnreachableNodes,
} from '../../../common/nodes.ts';
import { changeNodes, withoutNode } from '../../control/change.ts';
import { readSizes } from '../../control/sizes.ts';
import { tenantsOf } from '../../control/tenants.ts';
import { findCopies, rebuildGroup } from './group.ts';

/** Nodes that start together need time to find each other. */
const silenceMs = 10_000;
const pauseMs = 1_000;
const workMs = 30_000;
const groupsAtOnce = 4;
/** The lost nodes may have used versions and node numbers that no survivor has seen. */
const skipped = { versions: 1_000, numbers: 10 };

const attempt = perIsolate(() => ({ isDeciding: false }));
const listOf = (env: ControlEnv) => nodeList(env) as NodeList;

/** This node's response to `rebuildPaths.state`. */
export async function rebuildState(env: ControlEnv) {
  const slots = await listLocalSlots(env);
  return { number: configOf(env).node, ...attempt(), list: listOf(env), slots };
}
type NodeState = Awaited<ReturnType<typeof rebuildState>>;

function statesOf(env: ControlEnv, numbers: readonly number[]): Promise<NodeState[]> {
  const query = async (number: number) => {
    if (number === configOf(env).node) return rebuildState(env);
    const { service, headers, name } = otherNode(env, number);
    const response = await abortAfter(workMs, (signal) =>
      service.fetch(memberUrl + rebuildPaths.state, { headers, signal }),
    ).catch(() => null);
    if (response?.status === 200) return (await response.json()) as NodeState;
    throw new Error(`node ${name} has stopped responding`);
  };
  return Promise.all(numbers.map(query));
}

function slotsByTenant(states: readonly NodeState[]): Map<TenantId, number[]> {
  const slots = new Map<TenantId, number[]>();
  for (const { tenant, place } of states.flatMap((state) => state.slots))
    slots.set(tenant, [...(slots.get(tenant) ?? []), place]);
  return slots;
}

/** Returns null if the rebuild has begun, or else the reason why nothing was changed. */
export async function beginRebuild(env: ControlEnv): Promise<string | null> {
  attempt().isDeciding = true;
  const refusal = await chooseSurvivors(env).catch(reasonOf);
  attempt().isDeciding = false;
  return refusal;
}

async function chooseSurvivors(env: ControlEnv): Promise<string | null> {
  const own = configOf(env).node;
  const responding = new Set([own]);
  for (const until = steadyMs() + silenceMs; ; await sleep(pauseMs)) {
    const list = listOf(env);
    const nodes = joinedNodes(list).map(({ number }) => number);
    const { unreachable } = await pingAllNodes(env);
    for (const node of nodes) if (!unreachable.includes(node)) responding.add(node);
    const survivors = nodes.filter((node) => responding.has(node));
    if (isRemoved(list, own)) return 'this node was removed, or the cluster was rebuilt without it';
    // An unfinished rebuild can be taken over if its node has failed.
    if (!list.rebuiltBy && 2 * survivors.length > nodes.length)
      return 'a majority of the nodes responds';
    if (steadyMs() < until) continue;
    const states = await statesOf(env, survivors);
    for (const state of states) adoptList(env, state.list);
    const rivals = states.filter(({ number, isDeciding }) => isDeciding && number !== own);
    const isTaken = survivors.some((node) => node !== own && node === list.rebuiltBy);
    if (isTaken || rivals.some(({ number }) => number < own))
      return 'another node is rebuilding the cluster';
    const slots = slotsByTenant(states).get(systemTenant);
    const { newest } = await findCopies(await skipUnreachableNodes(env), systemTenant, slots);
    // A rival with a higher number gives way, unless it has checked before this node started.
    if (rivals.length > 0 || listOf(env).version !== list.version) continue;
    if (!newest)
      return 'no responding node has a sound copy of the registry; start another survivor, or restore your backups into a new cluster';
    adoptList(env, { ...withOnly(list, survivors), rebuiltBy: own });
    const lost = joinedNodes(list).filter(({ number }) => !responding.has(number));
    console.warn(`Rebuilding the cluster without ${lost.map(({ name }) => name).join(', ')}`);
    return null;
  }
}

/** This also cancels the removal of a survivor. */
function withOnly(list: NodeList, survivors: readonly number[]): NodeList {
  const nodes = list.nodes
    .filter(({ number }) => survivors.includes(number))
    .map(({ number, name, url }) => ({ number, name, url }));
  const ring = list.ring.map((at) => (survivors.includes(at.node) ? at : { ...at, node: 0 }));
  const [version, next] = [list.version + skipped.versions, list.next + skipped.numbers];
  return { ...withoutNode(0)({ version, next, ring, nodes }), version: version + 1 };
}

/** Logs each group's result, and retries until all have one. Does nothing unless this node has begun a rebuild. */
export async function finishRebuild(env: ControlEnv): Promise<void> {
  const results = new Map<TenantId, boolean>();
  for (let waitMs = pauseMs; listOf(env).rebuiltBy === configOf(env).node; waitMs *= 2)
    await rebuildAll(env, results).catch((error) => {
      console.error(`The rebuild is unfinished, and will be retried: ${reasonOf(error)}`);
      return sleep(Math.min(waitMs, workMs));
    });
}

/** `results` has the groups that are done, and whether each is available. */
async function rebuildAll(env: ControlEnv, results: Map<TenantId, boolean>): Promise<void> {
  const context = () => ({ env, deadline: startDeadline(workMs, steadyMs()) });
  await pingAllNodes(env);
  if (listOf(env).rebuiltBy !== configOf(env).node) return;
  const nodes = joinedNodes(listOf(env)).map(({ number }) => number);
  const slots = slotsByTenant(await statesOf(env, nodes));
  const rebuild = async (id: TenantId, label: string, source = {}) => {
    if (results.has(id)) return;
    const result = await rebuildGroup(context(), id, source, slots.get(id));
    results.set(id, result?.isAvailable ?? true);
    if (result) console.log(`${label}: ${result.text}`);
  };
  await rebuild(systemTenant, 'The registry');
  const sizes = await readSizes(context());
  // Only the group that has a name is recovered, so the names come first.
  for (const [id, { record }] of sizes)
    if (
      record &&
      !results.has(id) &&
      (await recordMissedReplacement(context(), asIfCreated(record), await findCopies(env, id)))
    )
      return console.log(
        `Tenant ${record.tenant.name}: recorded a replacement that the registry had lost`,
      );
  const ids = new Set([...((await tenantsOf(env)) ?? []), ...slots.keys(), ...sizes.keys()]);
  const errors: string[] = [];
  await inParallel([...ids], groupsAtOnce, async (id) => {
    const { name = id, deleted_at } = sizes.get(id)?.record?.tenant ?? {};
    const label = deleted_at ? `Deleted tenant ${name} (ID ${id})` : `Tenant ${name}`;
    await rebuild(id, label, sizes.get(id)).catch((error) =>
      errors.push(`${label}: ${reasonOf(error)}`),
    );
  });
  if (errors.length > 0) throw new Error(errors[0]);
  await changeNodes(context(), (list) => ({ ...list, rebuiltBy: undefined }));
  const unavailable = [...results.values()].filter((isAvailable) => !isAvailable).length;
  console.warn(
    `Rebuilt the cluster (unavailable tenants: ${unavailable}). Recent writes, revocations and changes to tenants may be lost. Remove --force-new-cluster, and add nodes with quorate nodes add`,
  );
}
