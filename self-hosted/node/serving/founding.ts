/**
 * Bootstraps a cluster: its nodes agree once on an ID, a secret and the order of the nodes.
 *
 * The node whose name sorts first, the founder, generates the ID and the secret. Each other node
 * requests them under its name in --initial-cluster, and proves that it listens at that name's URL.
 * No node serves until all of them have the secret, because creating a tenant needs slots on all
 * nodes anyway. Later requests for the secret are rejected.
 *
 * If the operator gives each node a secret, no requests are needed.
 */

import { createHash, randomBytes } from 'node:crypto';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Certificates } from '../../../cli/system/certificates.ts';
import { proofRefusal, proofTimeoutMs } from '../../common/url-proof.ts';
import {
  assertNotRemoved,
  type Cluster,
  hasData,
  type Node,
  readCluster,
  saveCluster,
} from './cluster-file.ts';
import { copyDatabases, databasesIn, readDatabase } from './handover.ts';
import { joinExisting, withLatestNodeList } from './joining.ts';
import type { NodeOptions } from './node-options.ts';
import {
  type JsonResponse,
  listenForPeers,
  type PeerResponse,
  post,
  postJson,
  sendWithProof,
} from './peer-http.ts';
import { createDirectory } from './private-directory.ts';

interface FoundingRequest extends Pick<Cluster, 'token' | 'nodes'> {
  readonly name: string;
  /** Omitted to request the secret. */
  readonly secret?: string;
  /** Proves that a node without the secret listens at its URL (self-hosted/common/url-proof.ts). */
  readonly proof?: string | undefined;
  /**
   * The name of a database to copy from the founder, or an empty string to request the list of
   * names.
   */
  readonly database?: string;
}
type ClusterIdentity = Pick<Cluster, 'id' | 'secret'>;

const foundingPath = '/founding';
/**
 * The status for a call to one of this node's members while the cluster is being founded. It means
 * that the call was not delivered (self-hosted/common/nodes.ts).
 */
const notReadyStatus = 421;
const pauseMs = 100;
const notifyTimeoutMs = 2_000;
const responseTimeoutMs = 5_000;
const probeTimeoutMs = 1_000;
const howToJoin =
  'to add a node, run quorate nodes add and start the node with --initial-cluster-state existing';

/** Resolves when this node may serve. `log` reports which nodes it is waiting for. */
export async function joinCluster(
  options: NodeOptions,
  dataDirectory: string,
  log: (line: string) => void,
): Promise<Cluster> {
  const stored = readCluster(dataDirectory);
  if (stored) assertNotRemoved(stored);
  if (options.isJoining && (!stored || stored.waitsFor.length > 0))
    return joinExisting(options, dataDirectory, stored, log);
  if (stored) assertMatchesOptions(stored, options, dataDirectory);
  else if (hasData(dataDirectory)) refuseToHandOver(options, dataDirectory);
  const founder = options.nodes[0] as Node;
  const isFounder = founder.name === options.name;
  const cluster = stored
    ? await rejoin(stored, options, dataDirectory)
    : await obtainIdentity(options, founder, log);
  createDirectory(dataDirectory);
  saveCluster(dataDirectory, cluster);
  if (cluster.waitsFor.length === 0) return cluster;
  const waiting = new WaitingLog(log);
  if (isFounder) await admit(cluster, options, dataDirectory, waiting);
  else {
    if (!hasData(dataDirectory)) await copyFromFounder(cluster, options, dataDirectory, waiting);
    await confirm(cluster, founder, options, waiting);
  }
  const founded = { ...cluster, waitsFor: [] };
  saveCluster(dataDirectory, founded);
  return founded;
}

/**
 * Throws if this node's standalone data could not reach the other nodes. Only the founder's databases
 * are copied to them, and only while the nodes exchange the secret.
 */
function refuseToHandOver({ name, nodes, secret }: NodeOptions, dataDirectory: string): void {
  const [founder] = nodes;
  const data = `${dataDirectory} contains the data of a standalone service`;
  if (founder?.name !== name)
    throw new Error(
      `${data}. Only the node whose name sorts first can bring data into a cluster, so start it with --name ${founder?.name}`,
    );
  if (secret !== undefined && nodes.length > 1)
    throw new Error(
      `${data}. Start all nodes without QUORATE_CLUSTER_SECRET, so that the data is copied to them`,
    );
}

function assertMatchesOptions(stored: Cluster, options: NodeOptions, dataDirectory: string): void {
  const { name, token, takesToken = false, tls } = options;
  // Without data, cluster.json may be a copy from another node, which lets a node rejoin after it has
  // lost its data.
  if (stored.self !== name && hasData(dataDirectory))
    throw new Error(`${dataDirectory} belongs to the node ${stored.self}, not to ${name}`);
  if (stored.token !== token && !takesToken)
    throw new Error(`${dataDirectory} belongs to the cluster ${stored.token}, not to ${token}`);
  const self = stored.nodes.find((node) => node.name === name);
  if (!self) throw new Error(`${name} is not a node of the cluster stored in ${dataDirectory}`);
  if (self.url.startsWith('https:') !== (tls !== null))
    throw new Error(
      `${name} has the URL ${self.url} in cluster.json. To switch between http and https, change the URLs in that file on all nodes`,
    );
}

/**
 * Throws if this node is already running, because two processes with the same node's data would lose
 * acknowledged writes. This process is not listening yet, so nothing should respond at its URL.
 */
async function refuseDuplicateNode(
  { nodes, self, ...rest }: Cluster,
  { tls }: NodeOptions,
  dataDirectory: string,
): Promise<void> {
  const node = nodes.find(({ name }) => name === self) as Node;
  if (await sendRequest(node, { ...rest, nodes, name: self }, tls, probeTimeoutMs))
    throw new Error(
      `${self} is already running at ${node.url}, perhaps with a copy of ${dataDirectory}`,
    );
}

async function rejoin(
  stored: Cluster,
  options: NodeOptions,
  dataDirectory: string,
): Promise<Cluster> {
  const { number, ...copied } = stored;
  // A copy of another node's file has that node's number.
  const isOwn = stored.self === options.name && number !== undefined;
  const cluster = { ...copied, self: options.name, ...(isOwn && { number }) };
  await refuseDuplicateNode(cluster, options, dataDirectory);
  return cluster.waitsFor.length === 0
    ? withLatestNodeList(cluster, options, dataDirectory)
    : cluster;
}

async function obtainIdentity(
  options: NodeOptions,
  founder: Node,
  log: (line: string) => void,
): Promise<Cluster> {
  const { name: self, token, nodes, secret, tls } = options;
  const others = nodes.flatMap(({ name }) => (name === self ? [] : [name]));
  if (secret !== undefined) {
    const agreed = JSON.stringify([secret, token, nodes]);
    const id = createHash('sha256').update(agreed).digest('hex').slice(0, 16);
    return { id, secret, token, self, nodes, waitsFor: [] };
  }
  if (founder.name === self) {
    await refuseFounded(options);
    const generated = {
      id: randomBytes(8).toString('hex'),
      secret: randomBytes(32).toString('hex'),
    };
    return { ...generated, token, self, nodes, waitsFor: others };
  }
  const waiting = new WaitingLog(log);
  for (;;) {
    const response = await sendWithProof(options, (proof) =>
      sendRequest(founder, { token, nodes, name: self, proof }, tls),
    );
    if (response?.status === 200) {
      const { id, secret } = response.body as ClusterIdentity;
      return { id, secret, token, self, nodes, waitsFor: [founder.name] };
    }
    if (response && response.status !== 503) throw refusedBy(founder, response);
    waiting.for([founder], (response?.body as RejectionBody | undefined)?.detail);
    await sleep(pauseMs);
  }
}

/**
 * Throws if the cluster already exists. No node listens before the founder does, so any node that
 * responds is already part of a cluster.
 */
async function refuseFounded({ name, token, nodes, tls }: NodeOptions): Promise<void> {
  const others = nodes.filter((node) => node.name !== name);
  const requests = others.map((node) =>
    sendRequest(node, { token, nodes, name }, tls, probeTimeoutMs),
  );
  for (const [index, response] of (await Promise.all(requests)).entries())
    if (response) throw refusedBy(others[index] as Node, response);
}

function refusedBy({ name, url }: Node, { body }: JsonResponse): Error {
  const { detail = `the cluster already exists; ${howToJoin}` } = body as RejectionBody;
  return new Error(`${name} at ${url} rejected this node: ${detail}`);
}

/** Runs on the founder: sends the secret to each other node, until all have confirmed it. */
async function admit(
  cluster: Cluster,
  options: NodeOptions,
  dataDirectory: string,
  waiting: WaitingLog,
): Promise<void> {
  let { waitsFor } = cluster;
  /** The nodes that have been notified that all have joined. */
  const notified = new Set([cluster.self]);
  const missing = () => cluster.nodes.filter(({ name }) => waitsFor.includes(name));
  const handle = async (request: Partial<FoundingRequest>): Promise<PeerResponse> => {
    const { name = '', secret, proof, token, nodes, database } = request;
    if (token !== cluster.token || JSON.stringify(nodes) !== JSON.stringify(cluster.nodes))
      return [
        409,
        {
          detail:
            'the two nodes have different values for --initial-cluster or --initial-cluster-token',
        },
      ];
    if (secret === undefined) {
      const node = missing().find((candidate) => candidate.name === name);
      if (!node) return [409, { detail: `${name} has already joined` }];
      return identityFor(node, proof, cluster, options.tls);
    }
    if (secret !== cluster.secret) return [403, { detail: 'the cluster secret does not match' }];
    if (database !== undefined) return databaseResponse(dataDirectory, database);
    if (waitsFor.includes(name)) {
      waitsFor = waitsFor.filter((pending) => pending !== name);
      saveCluster(dataDirectory, { ...cluster, waitsFor });
    }
    if (waitsFor.length === 0) notified.add(name);
    return [200, { waitsFor: missing() }];
  };
  const server = await listenForPeers(options, (path, body) =>
    path === foundingPath ? handle(body) : [notReadyStatus, {}],
  );
  for (; waitsFor.length > 0; await sleep(pauseMs)) waiting.for(missing());
  // The other nodes poll again soon. A node that misses this window gets its response from this
  // node's Worker.
  const until = performance.now() + notifyTimeoutMs;
  while (notified.size < cluster.nodes.length && performance.now() < until) await sleep(pauseMs);
  await new Promise((resolve) => server.close(resolve));
}

/** Responds with the cluster's ID and secret, if the node has a trusted certificate or proves its URL. */
async function identityFor(
  node: Node,
  proof: string | undefined,
  { id, secret }: Cluster,
  tls: Certificates | null,
): Promise<PeerResponse> {
  const fetchJson = async (url: string) =>
    json(await post(url, {}, tls, AbortSignal.timeout(proofTimeoutMs)));
  const isCertified = Boolean(tls?.authorities.length);
  const refused = isCertified ? null : await proofRefusal(node.url, proof, fetchJson);
  if (refused) return [refused[0], { detail: refused[1] }];
  return [200, { id, secret } satisfies ClusterIdentity];
}

/** Responds with the content of a database, or with the names of all if `database` is empty. */
function databaseResponse(dataDirectory: string, database: string): PeerResponse {
  if (database === '') return [200, { databases: databasesIn(dataDirectory) }];
  const content = readDatabase(dataDirectory, database);
  return content ? [200, content] : [404, { detail: `database ${database} not found` }];
}

/** Copies the databases that the founder created as a standalone server. */
async function copyFromFounder(
  { token, nodes, self: name, secret }: Cluster,
  { tls }: NodeOptions,
  dataDirectory: string,
  waiting: WaitingLog,
): Promise<void> {
  const founder = nodes[0] as Node;
  const request = { token, nodes, name, secret };
  let response = await sendRequest(founder, { ...request, database: '' }, tls);
  for (; !response; response = await sendRequest(founder, { ...request, database: '' }, tls)) {
    waiting.for([founder]);
    await sleep(pauseMs);
  }
  // A founder that is already serving sends no databases, because this node must have confirmed
  // earlier.
  const { databases = [] } = response.body as { databases?: string[] };
  if (databases.length === 0) return;
  waiting.log(`Copying ${databases.length} databases from ${founder.name}`);
  await copyDatabases(dataDirectory, databases, async (database) => {
    const response = await post(founder.url + foundingPath, { ...request, database }, tls);
    if (response.statusCode === 200) return response;
    throw new Error(`${founder.name} at ${founder.url} failed to send the database ${database}`);
  });
}

/** Notifies the founder that this node has stored the secret, and waits until all nodes have. */
async function confirm(
  { token, nodes, self: name, secret }: Cluster,
  founder: Node,
  { tls }: NodeOptions,
  waiting: WaitingLog,
): Promise<void> {
  for (;;) {
    const response = await sendRequest(founder, { token, nodes, name, secret }, tls);
    if (response && response.status !== 200) {
      const { detail } = response.body as RejectionBody;
      if (detail)
        throw new Error(`${founder.name} at ${founder.url} rejected this node: ${detail}`);
      // The founder is already serving, and its Worker gives no details to an unauthenticated
      // caller.
      return;
    }
    const missing = response ? (response.body as { waitsFor: Node[] }).waitsFor : [founder];
    if (missing.length === 0) return;
    waiting.for(missing);
    await sleep(pauseMs);
  }
}

interface RejectionBody {
  readonly detail?: string;
}

function sendRequest(
  node: Node,
  { token, nodes, name, secret, proof, database }: FoundingRequest,
  tls: Certificates | null,
  withinMs = responseTimeoutMs,
): Promise<JsonResponse | null> {
  const body = { token, nodes, name, secret, proof, database };
  return postJson(node, foundingPath, body, tls, withinMs);
}

/** Logs which nodes this node is waiting for, whenever that changes. */
class WaitingLog {
  readonly log: (line: string) => void;
  private lastLine = '';

  constructor(log: (line: string) => void) {
    this.log = log;
  }

  for(nodes: readonly Node[], reason = 'all nodes must be running to create the cluster'): void {
    const names = nodes.map(({ name, url }) => `${name} (${url})`).join(', ');
    const line = `Waiting for ${names}: ${reason}`;
    if (names !== '' && line !== this.lastLine) this.log(line);
    this.lastLine = line;
  }
}
