/** `npm run example:failover` kills the leader of three nodes during writes, and verifies that no acknowledged write is lost. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { stopRequest } from '../../cli/serving/stop-request.ts';
import { type Client, connect } from '../../client/index.ts';
import { type ClusterNode, createNodes } from '../../scripts/examples/nodes.ts';

if (process.platform === 'win32') throw new Error('On Windows, run this example under WSL.');

const stopRequested = stopRequest('example:failover');
const directory = mkdtempSync(join(tmpdir(), 'failover-'));
const nodes = await createNodes(directory);
const db = connect(
  nodes.map(({ url }) => url),
  { timeout: '60s' },
);
const acknowledged = new Map<string, string>();
let longestWriteMs = 0;
let isWriting = true;

async function keepWriting(): Promise<void> {
  while (isWriting) {
    const [key, value] = [`orders/${acknowledged.size}`, crypto.randomUUID()];
    const sentMs = performance.now();
    // With `once`, the client repeats a write whose response is lost, and it takes effect once.
    await db.put(key, value, { once: true });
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

const leaderOf = (running: ClusterNode[]) =>
  waitFor('a leader', async () => {
    const response = await fetch(`${running[0]?.url}/v1/status`);
    const status = await response.json<{
      leader: number;
      members: { place: number; region: string }[];
    }>();
    const leader = status.members.find(({ place }) => place === status.leader);
    // On your own machines, a member's region is the name of its node.
    return running.find(({ name }) => name === leader?.region);
  });

async function hasAllWrites(client: Client): Promise<boolean> {
  const { items } = await client.list({ prefix: 'orders/' });
  const stored = new Map(items.map((item) => [item.key, item.text()]));
  return [...acknowledged].every(([key, value]) => stored.get(key) === value);
}

async function killLeader(): Promise<ClusterNode> {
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

async function main(): Promise<void> {
  console.log('Starting the nodes a, b and c...');
  await Promise.all(nodes.map((node) => node.start()));
  const [killed] = await Promise.all([killLeader(), keepWriting()]);
  if (!(await hasAllWrites(db))) throw new Error('An acknowledged write is missing.');
  console.log(
    `All ${acknowledged.size} acknowledged writes are there. Restarting node ${killed.name}...`,
  );

  await killed.start();
  // A serializable read needs no leader. Once the other nodes are gone, only this one can serve it.
  const returned = connect(killed.url, { consistency: 'serializable' });
  await waitFor(`node ${killed.name} to catch up`, () => hasAllWrites(returned));
  await Promise.all(nodes.filter((node) => node !== killed).map((node) => node.kill()));
  if (!(await hasAllWrites(returned))) throw new Error(`Node ${killed.name} lacks a write.`);
  console.log(
    `Node ${killed.name} has caught up, and has all ${acknowledged.size} writes in its own copy.`,
  );
}

try {
  process.exitCode = await Promise.race([main().then(() => 0), stopRequested.then(() => 130)]);
} catch (error) {
  console.error(error instanceof Error ? error.message : error);
  process.exitCode = 1;
}
await Promise.all(nodes.map((node) => node.kill()));
rmSync(directory, { recursive: true, force: true, maxRetries: 5 });
console.log('Stopped the nodes and deleted their data.');
process.exit();
