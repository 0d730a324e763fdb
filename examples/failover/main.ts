/** `npm run example:failover` kills the leader of three nodes during writes, and verifies that no acknowledged write is lost. */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Client, connect } from 'quorate/client';

/** A process of `quorate serve`. scripts/examples/failover.ts supplies three of them. */
export interface ClusterNode {
  readonly name: string;
  readonly url: string;
  /** Resolves once the node is listening. */
  start(): Promise<void>;
  /** Sends SIGKILL to the node's processes, and waits until they have exited. */
  kill(): Promise<void>;
}

const acknowledged = new Map<string, string>();
let lastRevision = 0;
let longestWriteMs = 0;
let isWriting = true;

async function keepWriting(db: Client): Promise<void> {
  while (isWriting) {
    const [key, value] = [`orders/${acknowledged.size}`, crypto.randomUUID()];
    const sentMs = performance.now();
    // The client repeats a write whose response is lost, and it takes effect once.
    lastRevision = (await db.put(key, value)).revision;
    acknowledged.set(key, value);
    longestWriteMs = Math.max(longestWriteMs, performance.now() - sentMs);
  }
}

async function waitFor<T>(what: string, check: () => Promise<T | undefined>): Promise<T> {
  for (const endMs = Date.now() + 90_000; Date.now() < endMs; await sleep(100)) {
    const result = await check().catch(() => undefined);
    if (result) return result;
  }
  throw new Error(`Timed out waiting for ${what}.`);
}

function moreWrites(): Promise<boolean> {
  const wanted = acknowledged.size + 50;
  return waitFor('writes', async () => acknowledged.size >= wanted);
}

interface Status {
  leader: number;
  /** On your own machines, a member's region is the name of its node. */
  members: { place: number; region: string; revision?: number }[];
}

const statusAt = async (node?: ClusterNode) =>
  (await fetch(`${node?.url}/v1/status`)).json<Status>();

const leaderOf = (running: ClusterNode[]) =>
  waitFor('a leader', async () => {
    const status = await statusAt(running[0]);
    const leader = status.members.find(({ place }) => place === status.leader);
    return running.find(({ name }) => name === leader?.region);
  });

async function hasCaughtUp(node: ClusterNode): Promise<boolean> {
  const { members } = await statusAt(node);
  return members.some(
    ({ region, revision = 0 }) => region === node.name && revision >= lastRevision,
  );
}

async function hasAllWrites(client: Client): Promise<boolean> {
  const { items } = await client.list({ prefix: 'orders/' });
  const stored = new Map(items.map((item) => [item.key, item.text()]));
  return [...acknowledged].every(([key, value]) => stored.get(key) === value);
}

async function killLeader(nodes: ClusterNode[]): Promise<ClusterNode> {
  await moreWrites();
  const leader = await leaderOf(nodes);
  console.log(`Node ${leader.name} is the leader. Killing it with SIGKILL during writes...`);
  longestWriteMs = 0;
  await leader.kill();
  await moreWrites();
  const { name } = await leaderOf(nodes.filter((node) => node !== leader));
  console.log(
    `Node ${name} is the new leader. Writes paused for ${Math.round(longestWriteMs)} ms.`,
  );
  isWriting = false;
  return leader;
}

export async function showFailover(nodes: ClusterNode[]): Promise<void> {
  const urls = nodes.map(({ url }) => url);
  const db = connect(urls, { timeout: '60s' });
  console.log('Starting the nodes a, b and c...');
  await Promise.all(nodes.map((node) => node.start()));
  const [killed] = await Promise.all([killLeader(nodes), keepWriting(db)]);
  if (!(await hasAllWrites(db))) throw new Error('An acknowledged write is missing.');
  console.log(
    `All ${acknowledged.size} acknowledged writes are there. Restarting node ${killed.name}...`,
  );

  await killed.start();
  await waitFor(`node ${killed.name} to catch up`, () => hasCaughtUp(killed));
  await Promise.all(nodes.filter((node) => node !== killed).map((node) => node.kill()));
  // A serializable read needs no leader. Once the other nodes are gone, only this one can serve it.
  const returned = connect(killed.url, { consistency: 'serializable' });
  if (!(await hasAllWrites(returned))) throw new Error(`Node ${killed.name} lacks a write.`);
  console.log(
    `Node ${killed.name} has caught up, and has all ${acknowledged.size} writes in its own copy.`,
  );
}
