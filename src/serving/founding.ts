/**
 * The founding of a cluster: its nodes agree once on an id, a secret and the order of the nodes.
 *
 * The first node by name draws the id and the secret. The others ask it for them, each under its name
 * of --initial-cluster. No node serves before all of them know the secret, because a new tenant asks
 * places at all nodes anyway. Whoever asks later gets nothing.
 *
 * With a secret that the operator gives to each node there is nothing to ask.
 */
import { createHash, randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Certificates } from './certificates.ts';
import {
  type Cluster,
  hasData,
  type Node,
  readCluster,
  refuseRemoved,
  saveCluster,
} from './cluster-file.ts';
import { copyDatabases, databasesIn, readDatabase } from './handover.ts';
import { joinExisting, withNews } from './joining.ts';
import { listenForPeers, type PeerAnswer, post, tlsFault } from './peer-http.ts';
import { makeFolder } from './private-folder.ts';

/** What a node is started with. */
export interface Wish {
  readonly name: string;
  readonly token: string;
  /** Nobody has named the token, so that of a cluster which exists counts instead, as with etcd. */
  readonly takesToken?: boolean;
  /** Sorted by name. */
  readonly nodes: readonly Node[];
  /** Where this node listens for the others. */
  readonly host: string;
  readonly port: number;
  /** Undefined: it is made at the founding. */
  readonly secret: string | undefined;
  /** Null: nodes talk in plain HTTP. */
  readonly tls: Certificates | null;
  /** The cluster serves already, and has been told to expect this node. */
  readonly isJoining?: boolean;
}

interface Asked extends Pick<Cluster, 'token' | 'nodes'> {
  readonly name: string;
  /** Absent: the node asks for it. */
  readonly secret?: string;
  /** The name of one of the founder's databases; empty: all their names are asked for. */
  readonly database?: string;
}
type Given = Pick<Cluster, 'id' | 'secret'>;

const foundingPath = '/founding';
/** A member of this node is asked for: the call has not been received (src/api/nodes.ts). */
const notYet = 421;
const pauseMs = 100;
const toldWithinMs = 2_000;
const answerWithinMs = 5_000;
const twinAnswersWithinMs = 1_000;
const waysIn =
  'to add a node, run etcdctl member add and start the node with --initial-cluster-state existing';

/** Resolves when this node may serve. `say` tells the operator whom it waits for. */
export async function joinCluster(
  wish: Wish,
  dataDirectory: string,
  say: (line: string) => void,
): Promise<Cluster> {
  const known = readCluster(dataDirectory);
  if (known) refuseRemoved(known);
  if (wish.isJoining && (!known || known.waitsFor.length > 0))
    return joinExisting(wish, dataDirectory, known, say);
  if (known) refuseOther(known, wish, dataDirectory);
  else if (hasData(dataDirectory)) refuseToHandOver(wish, dataDirectory);
  const founder = wish.nodes[0] as Node;
  const isFounder = founder.name === wish.name;
  const cluster = known
    ? await comeBack(known, wish, dataDirectory)
    : await begin(wish, founder, say);
  makeFolder(dataDirectory);
  saveCluster(dataDirectory, cluster);
  if (cluster.waitsFor.length === 0) return cluster;
  const waiting = new Waiting(say);
  if (isFounder) await admit(cluster, wish, dataDirectory, waiting);
  else {
    if (!hasData(dataDirectory)) await takeOver(cluster, wish, dataDirectory, waiting);
    await confirm(cluster, founder, wish, waiting);
  }
  const founded = { ...cluster, waitsFor: [] };
  saveCluster(dataDirectory, founded);
  return founded;
}

/** Only the founder's databases are copied to the others, and only when the nodes meet. */
function refuseToHandOver({ name, nodes, secret }: Wish, dataDirectory: string): void {
  const [founder] = nodes;
  const data = `${dataDirectory} contains the data of a standalone service`;
  if (founder?.name !== name)
    throw new Error(
      `${data}. Only the node whose name sorts first can bring data into a cluster, so start it with --name ${founder?.name}`,
    );
  if (secret !== undefined && nodes.length > 1)
    throw new Error(
      `${data}. Start all nodes without CLUSTER_SECRET, so that the data is copied to them`,
    );
}

function refuseOther(known: Cluster, wish: Wish, dataDirectory: string): void {
  const { name, token, takesToken = false, tls } = wish;
  // Without data the file is a copy, by which a node that has lost its data comes back.
  if (known.self !== name && hasData(dataDirectory))
    throw new Error(`${dataDirectory} belongs to the node ${known.self}, not to ${name}`);
  if (known.token !== token && !takesToken)
    throw new Error(`${dataDirectory} belongs to the cluster ${known.token}, not to ${token}`);
  const self = known.nodes.find((node) => node.name === name);
  if (!self) throw new Error(`${name} is not a node of the cluster stored in ${dataDirectory}`);
  if (self.url.startsWith('https:') !== (tls !== null))
    throw new Error(
      `${name} has the URL ${self.url} in cluster.json. To switch between http and https, change the URLs in that file on all nodes`,
    );
}

/**
 * Two processes with the data of one node would lose acknowledged writes. This one does not listen yet,
 * so nobody may answer at its URL.
 */
async function refuseTwin(
  { nodes, self, ...rest }: Cluster,
  { tls }: Wish,
  dataDirectory: string,
): Promise<void> {
  const node = nodes.find(({ name }) => name === self) as Node;
  if (await ask(node, { ...rest, nodes, name: self }, tls, twinAnswersWithinMs))
    throw new Error(
      `${self} is already running at ${node.url}, perhaps with a copy of ${dataDirectory}`,
    );
}

async function comeBack(known: Cluster, wish: Wish, dataDirectory: string): Promise<Cluster> {
  const { number, ...copied } = known;
  // A copy of another node's file has that node's number.
  const isOwn = known.self === wish.name && number !== undefined;
  const cluster = { ...copied, self: wish.name, ...(isOwn && { number }) };
  await refuseTwin(cluster, wish, dataDirectory);
  return cluster.waitsFor.length === 0 ? withNews(cluster, wish) : cluster;
}

async function begin(wish: Wish, founder: Node, say: (line: string) => void): Promise<Cluster> {
  const { name: self, token, nodes, secret, tls } = wish;
  const others = nodes.flatMap(({ name }) => (name === self ? [] : [name]));
  if (secret !== undefined) {
    const agreed = JSON.stringify([secret, token, nodes]);
    const id = createHash('sha256').update(agreed).digest('hex').slice(0, 16);
    return { id, secret, token, self, nodes, waitsFor: [] };
  }
  if (founder.name === self) {
    await refuseFounded(wish);
    const drawn = { id: randomBytes(8).toString('hex'), secret: randomBytes(32).toString('hex') };
    return { ...drawn, token, self, nodes, waitsFor: others };
  }
  const waiting = new Waiting(say);
  for (;;) {
    const answer = await ask(founder, { token, nodes, name: self }, tls);
    if (answer?.status === 200) {
      const { id, secret } = answer.body as Given;
      return { id, secret, token, self, nodes, waitsFor: [founder.name] };
    }
    if (answer) throw refusedBy(founder, answer);
    waiting.for([founder]);
    await sleep(pauseMs);
  }
}

/** Nobody listens before the founder does, so whoever answers it serves in a cluster. */
async function refuseFounded({ name, token, nodes, tls }: Wish): Promise<void> {
  const others = nodes.filter((node) => node.name !== name);
  const asked = others.map((node) => ask(node, { token, nodes, name }, tls, twinAnswersWithinMs));
  for (const [at, answer] of (await Promise.all(asked)).entries())
    if (answer) throw refusedBy(others[at] as Node, answer);
}

function refusedBy({ name, url }: Node, { body }: Answer): Error {
  const { detail = `the cluster already exists; ${waysIn}` } = body as Refusal;
  return new Error(`${name} at ${url} rejected this node: ${detail}`);
}

/** The founder's part: gives the secret to each of the others, until all have confirmed it. */
async function admit(
  cluster: Cluster,
  wish: Wish,
  dataDirectory: string,
  waiting: Waiting,
): Promise<void> {
  let { waitsFor } = cluster;
  /** They have heard that all have joined. */
  const told = new Set([cluster.self]);
  const missing = () => cluster.nodes.filter(({ name }) => waitsFor.includes(name));
  const answer = (asked: Partial<Asked>): PeerAnswer => {
    const { name = '', secret, token, nodes, database } = asked;
    if (token !== cluster.token || JSON.stringify(nodes) !== JSON.stringify(cluster.nodes))
      return [
        409,
        {
          detail:
            'the two nodes have different values for --initial-cluster or --initial-cluster-token',
        },
      ];
    if (secret === undefined) {
      if (!waitsFor.includes(name)) return [409, { detail: `${name} has already joined` }];
      return [200, { id: cluster.id, secret: cluster.secret } satisfies Given];
    }
    if (secret !== cluster.secret) return [403, { detail: 'the cluster secret does not match' }];
    if (database === '') return [200, { databases: databasesIn(dataDirectory) }];
    if (database !== undefined) {
      const content = readDatabase(dataDirectory, database);
      return content ? [200, content] : [404, { detail: `database ${database} not found` }];
    }
    if (waitsFor.includes(name)) {
      waitsFor = waitsFor.filter((one) => one !== name);
      saveCluster(dataDirectory, { ...cluster, waitsFor });
    }
    if (waitsFor.length === 0) told.add(name);
    return [200, { waitsFor: missing() }];
  };
  const server = await listenForPeers(wish, (path, question) =>
    path === foundingPath ? answer(question) : [notYet, {}],
  );
  for (; waitsFor.length > 0; await sleep(pauseMs)) waiting.for(missing());
  // The others ask again soon. Whoever does not, hears it from this node's Worker.
  const until = performance.now() + toldWithinMs;
  while (told.size < cluster.nodes.length && performance.now() < until) await sleep(pauseMs);
  await new Promise((resolve) => server.close(resolve));
}

/** Copies what the founder has stored as a single process. */
async function takeOver(
  { token, nodes, self: name, secret }: Cluster,
  { tls }: Wish,
  dataDirectory: string,
  waiting: Waiting,
): Promise<void> {
  const founder = nodes[0] as Node;
  const asked = { token, nodes, name, secret };
  let answer = await ask(founder, { ...asked, database: '' }, tls);
  for (; !answer; answer = await ask(founder, { ...asked, database: '' }, tls)) {
    waiting.for([founder]);
    await sleep(pauseMs);
  }
  // A founder that serves already has nothing for this node, which has confirmed before.
  const { databases = [] } = answer.body as { databases?: string[] };
  if (databases.length === 0) return;
  waiting.say(`Copying ${databases.length} databases from ${founder.name}`);
  await copyDatabases(dataDirectory, databases, async (database) => {
    const response = await post(founder.url + foundingPath, { ...asked, database }, tls);
    if (response.statusCode === 200) return response;
    throw new Error(`${founder.name} at ${founder.url} failed to send the database ${database}`);
  });
}

/** Tells the founder that the secret is on the disk here, and waits until it is everywhere. */
async function confirm(
  { token, nodes, self: name, secret }: Cluster,
  founder: Node,
  { tls }: Wish,
  waiting: Waiting,
): Promise<void> {
  for (;;) {
    const answer = await ask(founder, { token, nodes, name, secret }, tls);
    if (answer && answer.status !== 200) {
      const { detail } = answer.body as Refusal;
      if (detail)
        throw new Error(`${founder.name} at ${founder.url} rejected this node: ${detail}`);
      // The founder serves already, and has no word for whoever is no node.
      return;
    }
    const missing = answer ? (answer.body as { waitsFor: Node[] }).waitsFor : [founder];
    if (missing.length === 0) return;
    waiting.for(missing);
    await sleep(pauseMs);
  }
}

interface Refusal {
  readonly detail?: string;
}

interface Answer {
  readonly status: number;
  readonly body: unknown;
}

/** Null: it does not answer. Throws if the two cannot agree on TLS, because waiting would not help. */
async function ask(
  { name: asked, url }: Node,
  { token, nodes, name, secret, database }: Asked,
  tls: Certificates | null,
  withinMs = answerWithinMs,
): Promise<Answer | null> {
  try {
    const question = { token, nodes, name, secret, database };
    const response = await post(url + foundingPath, question, tls, AbortSignal.timeout(withinMs));
    let text = '';
    for await (const chunk of response) text += String(chunk);
    return { status: response.statusCode ?? 0, body: text === '' ? {} : JSON.parse(text) };
  } catch (error) {
    const fault = tlsFault(error);
    if (fault !== null) throw new Error(`TLS handshake with ${asked} at ${url} failed: ${fault}`);
    return null;
  }
}

/** Says whom this node waits for, whenever that changes. */
class Waiting {
  readonly say: (line: string) => void;
  private said = '';

  constructor(say: (line: string) => void) {
    this.say = say;
  }

  for(nodes: readonly Node[]): void {
    const line = nodes.map(({ name, url }) => `${name} (${url})`).join(', ');
    if (line !== '' && line !== this.said)
      this.say(`Waiting for ${line}: all nodes must be running to create the cluster`);
    this.said = line;
  }
}
