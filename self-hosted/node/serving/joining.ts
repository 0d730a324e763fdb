/**
 * Joins a running cluster after `etcdctl member add`. The node requests the secret from the other
 * nodes (self-hosted/worker/endpoints/admit-node.ts), stores it, and then reports that it is ready.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { decodeList, isRemoved, type NodeList } from '../../common/node-list.ts';
import { nodeHeaders } from '../../common/nodes.ts';
import {
  assertNotRemoved,
  type Cluster,
  hasData,
  listOf,
  type Node,
  numberOf,
  removedError,
  saveCluster,
  saveRemoval,
  withList,
} from './cluster-file.ts';
import type { NodeOptions } from './node-options.ts';
import { nodesOf, post, postJson, sendWithProof } from './peer-http.ts';
import { createDirectory } from './private-directory.ts';

const joiningPath = '/joining';
const pauseMs = 500;
const responseTimeoutMs = 15_000;
/** This is short, because a node must be able to start while the others are down. */
const refreshTimeoutMs = 1_000;

type JoinResponse = Required<
  Pick<Cluster, 'id' | 'secret' | 'token' | 'number' | 'version' | 'next' | 'ring' | 'nodes'>
>;

export async function joinExisting(
  options: NodeOptions,
  dataDirectory: string,
  stored: Cluster | null,
  log: (line: string) => void,
): Promise<Cluster> {
  if (!stored && hasData(dataDirectory))
    throw new Error(
      `${dataDirectory} already contains data; a joining node needs an empty data directory`,
    );
  const { name, secret = '' } = options;
  const save = (joined: JoinResponse, waitsFor: readonly string[]): Cluster => {
    const { id, token, number, version, next, ring, nodes } = joined;
    const list = { number, version, next, ring, nodes };
    const cluster = { id, secret: joined.secret, token, self: name, waitsFor, ...list };
    createDirectory(dataDirectory);
    saveCluster(dataDirectory, cluster);
    return cluster;
  };
  const first = await requestToJoin(options, stored?.secret ?? secret, false, log);
  save(first, ['the others']);
  return save(await requestToJoin(options, first.secret, true, log), []);
}

/**
 * Returns the cluster with the newest node list that another node supplies promptly. Throws if this
 * node was removed while it was down.
 */
export async function withLatestNodeList(
  cluster: Cluster,
  { tls }: NodeOptions,
  dataDirectory: string,
): Promise<Cluster> {
  const { self, token, secret } = cluster;
  const { nodes } = listOf(cluster);
  const own = nodes.find(({ number }) => number === numberOf(cluster));
  const body = { name: self, url: own?.url ?? '', token, secret, isReady: false };
  const others = nodes.filter((node) => node !== own && node.name !== '');
  const requests = others.map((node) =>
    postJson({ url: node.url }, joiningPath, body, tls, refreshTimeoutMs).catch(() => null),
  );
  let newest = cluster;
  // A ping needs no registry, which may be busy or not yet recovered.
  const pings = nodesOf(cluster)
    .filter(({ url }) => url !== own?.url)
    .map(async (node) => {
      const response = await post(
        node.url,
        {},
        tls,
        AbortSignal.timeout(refreshTimeoutMs),
        node.headers,
      );
      const list = decodeList(String(response.resume().headers[nodeHeaders.nodes]));
      if (isListOf(node, list)) newest = withList(newest, list);
    });
  await Promise.allSettled(pings);
  if (isRemoved(listOf(newest), numberOf(cluster))) saveRemoval(dataDirectory, listOf(newest));
  assertNotRemoved(newest);
  for (const response of await Promise.all(requests)) {
    if (response?.status === 409) throw removedError(cluster);
    const joined = response?.status === 200 ? (response.body as JoinResponse) : null;
    if (joined && joined.number !== numberOf(cluster)) throw removedError(cluster);
    if (joined) newest = withList(newest, joined as NodeList);
  }
  return newest;
}

/** Another cluster with the same secret may respond at a node's URL, and its list proves nothing. */
export function isListOf({ name, url }: Node, { nodes }: NodeList): boolean {
  return nodes.some((node) => node.name === name && node.url === url);
}

async function requestToJoin(
  options: NodeOptions,
  secret: string,
  isReady: boolean,
  log: (line: string) => void,
): Promise<JoinResponse> {
  const { name, token, takesToken, nodes, tls } = options;
  const { url } = nodes.find((node) => node.name === name) as Node;
  const body = { name, url, token, takesToken, secret, isReady };
  const others = nodes.filter((node) => node.url !== url);
  let lastLine = '';
  for (; ; await sleep(pauseMs)) {
    let line = `Waiting for ${others.map((node) => node.url).join(' or ')}`;
    for (const node of others) {
      const response = await sendWithProof(options, (proof) =>
        postJson({ url: node.url }, joiningPath, { ...body, proof }, tls, responseTimeoutMs),
      );
      if (response === null) continue;
      if (response.status === 200) return response.body as JoinResponse;
      const { detail = `status ${response.status}` } = response.body as { detail?: string };
      if (response.status !== 503) throw new Error(`${node.url} rejected this node: ${detail}`);
      line = `Waiting for ${node.url}: ${detail}`;
    }
    if (line !== lastLine) log(line);
    lastLine = line;
  }
}
