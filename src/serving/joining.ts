/**
 * A node joins a cluster that serves, after `etcdctl member add`. It asks the other nodes for the secret
 * (src/router/admin/admit-node.ts), keeps that, and says that it is ready.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type Cluster,
  hasData,
  listOf,
  type Node,
  numberOf,
  removed,
  saveCluster,
} from './cluster-file.ts';
import type { Wish } from './founding.ts';
import { post, tlsFault } from './peer-http.ts';
import { makeFolder } from './private-folder.ts';

const pauseMs = 500;
const answerWithinMs = 15_000;
/** A node starts without the others, too. */
const newsWithinMs = 1_000;

type Given = Required<Pick<Cluster, 'id' | 'secret' | 'number' | 'version' | 'next' | 'ring'>> &
  Pick<Cluster, 'nodes'> & {
    /** Absent: the other node runs an older version. */
    readonly token?: string;
  };

export async function joinExisting(
  wish: Wish,
  dataDirectory: string,
  known: Cluster | null,
  say: (line: string) => void,
): Promise<Cluster> {
  if (!known && hasData(dataDirectory))
    throw new Error(
      `${dataDirectory} already contains data; a joining node needs an empty data directory`,
    );
  const { name, secret = '' } = wish;
  const save = (given: Given, waitsFor: readonly string[]): Cluster => {
    const { id, token = wish.token, number, version, next, ring, nodes } = given;
    const list = { number, version, next, ring, nodes };
    const cluster = { id, secret: given.secret, token, self: name, waitsFor, ...list };
    makeFolder(dataDirectory);
    saveCluster(dataDirectory, cluster);
    return cluster;
  };
  const first = await ask(wish, known?.secret ?? secret, false, say);
  save(first, ['the others']);
  return save(await ask(wish, first.secret, true, say), []);
}

/**
 * With the newest list of nodes, if another node has it at once. Throws if this one has been removed
 * while it was away.
 */
export async function withNews(cluster: Cluster, { tls }: Wish): Promise<Cluster> {
  const { self, token, secret } = cluster;
  const { nodes, version } = listOf(cluster);
  const own = nodes.find(({ number }) => number === numberOf(cluster));
  const question = { name: self, url: own?.url ?? '', token, secret, isReady: false };
  const others = nodes.filter((node) => node !== own && node.name !== '');
  const asked = others.map((node) => answerOf(node, question, tls, newsWithinMs).catch(() => null));
  let newest = cluster;
  for (const answer of await Promise.all(asked)) {
    if (answer?.status === 409) throw removed(cluster);
    const given = answer?.status === 200 ? (answer.body as Given) : null;
    if (given && given.number !== numberOf(cluster)) throw removed(cluster);
    if (given && given.version > version) {
      const { next, ring } = given;
      const list = { version: given.version, next, ring, nodes: given.nodes };
      newest = { ...cluster, number: given.number, ...list };
    }
  }
  return newest;
}

async function ask(
  { name, token, takesToken, nodes, tls }: Wish,
  secret: string,
  isReady: boolean,
  say: (line: string) => void,
): Promise<Given> {
  const { url } = nodes.find((node) => node.name === name) as Node;
  const question = { name, url, token, takesToken, secret, isReady };
  const others = nodes.filter((node) => node.url !== url);
  let said = '';
  for (; ; await sleep(pauseMs)) {
    let line = `Waiting for ${others.map((node) => node.url).join(' or ')}`;
    for (const node of others) {
      const answer = await answerOf(node, question, tls, answerWithinMs);
      if (answer === null) continue;
      if (answer.status === 200) return answer.body as Given;
      const { detail = 'it runs an older version' } = answer.body as { detail?: string };
      if (answer.status !== 503) throw new Error(`${node.url} rejected this node: ${detail}`);
      line = `Waiting for ${node.url}: ${detail}`;
    }
    if (line !== said) say(line);
    said = line;
  }
}

/** Null: the node is silent. Throws if the two cannot agree on TLS, because waiting would not help. */
async function answerOf(
  { url }: Pick<Node, 'url'>,
  question: object,
  tls: Wish['tls'],
  withinMs: number,
): Promise<{ readonly status: number; readonly body: unknown } | null> {
  try {
    const signal = AbortSignal.timeout(withinMs);
    const response = await post(`${url}/joining`, question, tls, signal);
    let text = '';
    for await (const chunk of response) text += String(chunk);
    return { status: response.statusCode ?? 0, body: text === '' ? {} : JSON.parse(text) };
  } catch (error) {
    const fault = tlsFault(error);
    if (fault !== null) throw new Error(`TLS handshake with ${url} failed: ${fault}`);
    return null;
  }
}
