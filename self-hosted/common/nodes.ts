/**
 * Calls between the nodes of a self-hosted cluster, in which a tenant's slots are spread over
 * several nodes (node-list.ts). Each call arrives at the other node's PeerDoor entry point.
 */

import { pingTimeoutMs } from '../../src/common/protocol/limits.ts';
import type { MemberName, TenantId } from '../../src/common/protocol/member.ts';
import { NotSent } from '../../src/common/protocol/not-sent.ts';
import { dateMs } from '../../src/common/runtime/clock.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';
import { configOf } from '../../src/common/settings/config.ts';
import { abortAfter } from '../../src/common/util/abort-after.ts';
import { isDiskFull } from './disk.ts';
import { listLocalSlots, listLocalTenants } from './local-tenants.ts';
import {
  adoptList,
  decodeList,
  encodeList,
  haveNodesChanged,
  isRemoved,
  joinedNodes,
  type ListEnv,
  type NodeList,
  nodeList,
  nodeOf,
} from './node-list.ts';

/** NODE_{n} is the service of each other node whose IP address this process knew at startup. */
export interface NodesEnv extends ListEnv {
  readonly RAFT_NODE: DurableObjectNamespace;
  /** Reaches the nodes that have host names or joined later, by their URLs. */
  readonly NETWORK?: Pick<Fetcher, 'fetch'>;
}

/**
 * The headers of a call between nodes. A call without `member` is a ping, which checks that the
 * node is reachable.
 */
export const nodeHeaders = {
  cluster: 'quorate-cluster',
  secret: 'quorate-cluster-secret',
  /** The number of the target node. */
  node: 'quorate-node',
  /** The name of the member's object. A ping omits it. */
  member: 'quorate-member',
  /** The number of the calling node. */
  from: 'quorate-from',
  /** The sender's newest NodeList, in a request and in the response to a ping. */
  nodes: 'quorate-nodes',
  clientUrl: 'quorate-node-client-url',
  /** The node's clock, in the response to a ping. */
  time: 'quorate-node-time',
  /** Set in the response to a ping or a refused call, while the node's disk is full. */
  diskFull: 'quorate-node-disk-full',
  /** Set in a member's response while its node is busy (node-load.ts). */
  load: 'quorate-node-load',
  /** Set in a member's response unless its node has plenty (spare-files.ts). */
  spareFiles: 'quorate-node-spare-files',
} as const;

/** The prefix of the URL of each call to a member. */
export const memberUrl = 'http://member';

/** Returns the IDs of the tenants that have a member on the node, as JSON. */
export const tenantsPath = '/tenants';

/** Returns the node's slots, as JSON, of the tenant whose ID follows the path. */
export const slotsPath = '/slots/';

/** Returns the CopyVerdict, as JSON, of the tenant whose ID follows the path. */
export const copiesPath = '/copies/';
/** A tenant is `complete` if each of its voters responds and has its data. */
export type CopyVerdict = 'complete' | 'purged' | 'unknown';

/** Returns the state of the node's certificate renewal (self-hosted/node/serving/rotation.ts), as JSON. */
export const rotationPath = '/rotation';

/** The steps of self-hosted/worker/endpoints/rebuild/cluster.ts. Each returns JSON. */
export const rebuildPaths = {
  state: '/rebuild/state',
  begin: '/rebuild/begin',
  finish: '/rebuild/finish',
};

/** The status with which a PeerDoor rejects a call. No member has received the call. */
export const misdirectedStatus = 421;
/** The status of a successful ping. */
export const pingStatus = 204;

/** Another node of the cluster. */
export interface OtherNode {
  readonly env: NodesEnv;
  readonly number: number;
  readonly name: string;
  readonly service: Pick<Fetcher, 'fetch'>;
  readonly headers: Readonly<Record<string, string>>;
}

/** Throws NotSent if the cluster has no such active node. */
export function otherNode(env: NodesEnv, number: number): OtherNode {
  const listed = nodeList(env)?.nodes.find((node) => node.number === number);
  if (!listed || listed.name === '') throw new NotSent(`node ${number} does not exist`);
  return {
    env,
    number,
    name: listed.name,
    service: serviceOf(env, listed.number, listed.url),
    headers: {
      [nodeHeaders.cluster]: configOf(env).clusterId,
      [nodeHeaders.secret]: configOf(env).clusterSecret,
      [nodeHeaders.node]: String(number),
      [nodeHeaders.from]: String(configOf(env).node),
    },
  };
}

function serviceOf(env: NodesEnv, number: number, url: string): Pick<Fetcher, 'fetch'> {
  const known = (env as unknown as Readonly<Record<string, Fetcher>>)[`NODE_${number}`];
  if (known) return known;
  const fetch = (to: string, init?: RequestInit) =>
    (env.NETWORK as Fetcher).fetch(to.replace(memberUrl, url), init);
  return { fetch: fetch as Fetcher['fetch'] };
}

/** When each node last responded to this one. */
const respondedAt = perIsolate(() => new Map<number, number>());
/** A write that begins more than this long after a node has died has a known outcome. */
const reachableForMs = 100;
const clientUrls = perIsolate(() => new Map<number, string>());
const fullNodes = perIsolate(() => new Set<number>());

/** The nodes that have missed a ping or a similar query, and have not responded since. */
const silentNodes = perIsolate(() => new Set<number>());

export const isSilent = (number: number): boolean => silentNodes().has(number);

export function recordSilence(number: number, hasMissedQuery: boolean): void {
  if (hasMissedQuery) silentNodes().add(number);
  else silentNodes().delete(number);
}

/** For another node, the result comes from its response to the last ping. */
export function hasFullDisk(env: NodesEnv, number: number): boolean {
  return number === configOf(env).node ? isDiskFull() : fullNodes().has(number);
}

/** `atMs` is null if the call failed. */
export function recordResponse(number: number, atMs: number | null): void {
  if (atMs === null) respondedAt().delete(number);
  else {
    respondedAt().set(number, atMs);
    recordSilence(number, false);
  }
}

/**
 * Throws NotSent unless the node is reachable. Without this probe, the outcome of a failed write
 * would always be unknown, because the runtime reports the same error for a refused connection and
 * for a lost response.
 */
export async function probeNode(node: OtherNode): Promise<void> {
  if (Math.abs(dateMs() - (respondedAt().get(node.number) ?? 0)) >= reachableForMs)
    await pingNode(node);
}

/** Pings another node, and exchanges the newest list of nodes with it. Throws NotSent. */
export async function pingNode(node: OtherNode): Promise<Headers> {
  const { env, number, name, service } = node;
  const listHeader = haveNodesChanged(env) && { [nodeHeaders.nodes]: encodeList(env) };
  const headers = { ...node.headers, ...listHeader };
  try {
    const response = await abortAfter(pingTimeoutMs, (signal) =>
      service.fetch(`${memberUrl}/`, { headers, signal }),
    );
    const list = response.headers.get(nodeHeaders.nodes);
    if (list !== null) adoptList(env, decodeList(list));
    if (response.status !== pingStatus) throw new Error(`status ${response.status}`);
    recordResponse(number, dateMs());
    clientUrls().set(number, response.headers.get(nodeHeaders.clientUrl) ?? '');
    if (response.headers.has(nodeHeaders.diskFull)) fullNodes().add(number);
    else fullNodes().delete(number);
    return response.headers;
  } catch (cause) {
    recordSilence(number, true);
    throw new NotSent(`node ${name} is unreachable (${String(cause)})`, { cause });
  }
}

/** Pings all other nodes, and exchanges the newest list of nodes with them. */
export async function pingAllNodes(env: NodesEnv): Promise<{
  readonly hasMajority: boolean;
  /** The clock of each node that responded, or 0 if it sent none. */
  readonly timesMs: readonly number[];
  /** The numbers of the nodes that did not respond. */
  readonly unreachable: readonly number[];
}> {
  const own = configOf(env).node;
  const nodes = joinedNodes(nodeList(env) as NodeList);
  const others = nodes.filter(({ number }) => number !== own);
  const results = await Promise.allSettled(
    others.map(async ({ number }) => pingNode(otherNode(env, number))),
  );
  const responses = results.flatMap((result) =>
    result.status === 'fulfilled' ? [result.value] : [],
  );
  return {
    hasMajority: 2 * (responses.length + 1) > nodes.length,
    timesMs: responses.map((headers) => Number(headers.get(nodeHeaders.time))),
    unreachable: others.flatMap(({ number }, at) =>
      results[at]?.status === 'rejected' ? [number] : [],
    ),
  };
}

/** Returns an env in which calls to the nodes that are unreachable now fail at once, instead of each timing out. */
export async function skipUnreachableNodes<Env extends NodesEnv>(env: Env): Promise<Env> {
  const { unreachable } = await pingAllNodes(env);
  const service = { fetch: () => Promise.reject(new NotSent('it did not respond to a ping')) };
  return {
    ...env,
    ...Object.fromEntries(unreachable.map((number) => [`NODE_${number}`, service])),
  };
}

/** Adopts a new list and sends it to the other nodes, including one that it no longer has. */
export async function publishList(env: NodesEnv, list: NodeList): Promise<void> {
  const removed = joinedNodes(nodeList(env) as NodeList)
    .filter(({ number }) => isRemoved(list, number) && number !== configOf(env).node)
    .map(({ number }) => otherNode(env, number));
  adoptList(env, list);
  await Promise.allSettled([pingAllNodes(env), ...removed.map(pingNode)]);
}

/**
 * Whether a majority of the nodes accepts this one as a node of the cluster, and now has its list.
 * A node that does not know that it was removed must not create tenants. Neither must any node
 * during a rebuild, when a tenant whose copies are lost still looks unused.
 */
export async function isAcceptedByMajority(env: NodesEnv): Promise<boolean> {
  const { hasMajority } = await pingAllNodes(env);
  const list = nodeList(env) as NodeList;
  return hasMajority && !list.rebuiltBy && !isRemoved(list, configOf(env).node);
}

/** Whether this node and those that respond to it are a majority. Resolves as soon as they are. */
export function reachesMajority(env: NodesEnv): Promise<boolean> {
  const list = nodeList(env);
  const nodes = list === null ? [] : joinedNodes(list);
  let missing = Math.floor(nodes.length / 2);
  if (missing === 0) return Promise.resolve(true);
  return new Promise((resolve) => {
    const probes = nodes
      .filter(({ number }) => number !== configOf(env).node)
      .map(async ({ number }) => {
        await probeNode(otherNode(env, number));
        missing -= 1;
        if (missing === 0) resolve(true);
      });
    void Promise.allSettled(probes).then(() => resolve(false));
  });
}

/** Returns the tenants that have a member on that node. */
export async function tenantsOnNode(env: NodesEnv, number: number): Promise<TenantId[]> {
  const isHere = number === configOf(env).node;
  return isHere ? listLocalTenants(env) : listOnNode(env, number, tenantsPath);
}

/** Returns the tenant's slots that may hold data on that node. */
export async function slotsOnNode(env: NodesEnv, number: number, id: TenantId) {
  const isHere = nodeList(env) === null || number === configOf(env).node;
  const slots = isHere
    ? listLocalSlots(env, id)
    : listOnNode<MemberName>(env, number, slotsPath + id);
  return (await slots).map(({ place }) => place);
}

async function listOnNode<Item>(env: NodesEnv, number: number, path: string): Promise<Item[]> {
  const node = otherNode(env, number);
  // A call to a machine that is cut off would wait for minutes.
  await probeNode(node);
  const { service, headers } = node;
  const response = await service.fetch(memberUrl + path, { headers });
  if (!response.ok) throw new Error(`status ${response.status}`);
  return (await response.json()) as Item[];
}

/**
 * Returns the client URL of the slot's node. It is empty outside a cluster, or if it is unknown.
 */
export async function clientUrlOf(env: NodesEnv, tenant: TenantId, slot: number): Promise<string> {
  const number = nodeOf(env, tenant, slot);
  if (number === null) return '';
  if (number === configOf(env).node) return configOf(env).clientUrl;
  // A node may have restarted with another URL.
  await Promise.resolve()
    .then(() => pingNode(otherNode(env, number)))
    .catch(() => {});
  return clientUrls().get(number) ?? '';
}
