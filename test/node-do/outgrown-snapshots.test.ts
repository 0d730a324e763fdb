/**
 * A follower whose snapshots are outgrown by the log waits for the next one, but work that needs
 * the follower does not.
 */
import { beforeEach, expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import { add, urlOf } from '../sim/members.ts';
import { get, put, startCluster } from '../sim/support.ts';

const farSlot = 3;
const newSlot = 4;
const storage = {
  keptEntries: 4,
  chunkBytesMax: 1_000,
  entriesPerCheck: 4,
  logAfterSnapshotMax: 20_000,
};

let cluster: Cluster;
let lost: readonly number[];

beforeEach(async () => {
  const isFar = (slot: number) => slot === farSlot || slot === newSlot;
  const latencyMs = (from: number, to: number) => (isFar(from) || isFar(to) ? 30 : 1);
  cluster = await startCluster({ latencyMs, tuning: { storage } });
  lost = [];
  cluster.drop = ({ from, to }) => from !== 0 && (lost.includes(from) || lost.includes(to));
});

async function write(ms: number, everyMs: number, size = 1): Promise<void> {
  for (const end = cluster.world.now + ms; cluster.world.now < end;) {
    await put(cluster, 1, 'a', 'x'.repeat(size));
    await cluster.world.pass(everyMs);
  }
}

async function fill(): Promise<void> {
  for (let n = 0; n < 60; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(900));
}

/**
 * The distant member needs a snapshot when it returns, and more is written during the transfer than
 * the log may keep after a snapshot.
 */
async function leaveBehind(): Promise<void> {
  lost = [farSlot];
  await fill();
  await cluster.world.pass(12_000);
  lost = [];
  await write(5_000, 3, 1_000);
}

it.each([15, 1_000])(
  'a voter that is added during heavy writes is eventually promoted, with a write every %i ms',
  { tags: 'long' },
  async (everyMs) => {
    await fill();
    void add(cluster, urlOf(newSlot), false, { timeoutMs: 3_000 }).catch(() => {});
    await write(3_000, 3, 1_000);
    expect(cluster.status(1)).toMatchObject({ voters: [1, 2, 3], learners: [newSlot] });
    await write(200_000, everyMs);
    expect(cluster.status(1).voters).toEqual([1, 2, 3, newSlot]);
  },
);

it('reads are confirmed by a follower that waits for a snapshot', { tags: 'long' }, async () => {
  await leaveBehind();
  await write(2_000, 15);
  lost = [2];
  const sentAt = cluster.world.now;
  expect(await get(cluster, 1, 'a', { timeoutMs: 3_000 })).toBe('x');
  expect(cluster.world.now - sentAt).toBeLessThan(1_000);
  expect(cluster.status(farSlot).appliedIndex).toBeLessThan(cluster.status(1).appliedIndex);
});

it('the log is still compacted while a follower that confirms reads waits for a snapshot', {
  tags: 'long',
}, async () => {
  await leaveBehind();
  const held: number[] = [];
  for (let n = 0; n < 60; n += 1) {
    void get(cluster, 1, 'a');
    await put(cluster, 1, 'a', `${n}`);
    await cluster.world.pass(5);
    const { firstIndex = 0, lastIndex = 0 } = cluster.status(1);
    held.push(lastIndex - firstIndex);
  }
  // The log's length is checked every `entriesPerCheck` entries, and as many more may arrive in the
  // meantime.
  const { keptEntries, entriesPerCheck } = storage;
  expect(Math.max(...held.slice(20))).toBeLessThanOrEqual(keptEntries + 2 * entriesPerCheck);
});

it('the next repair alarm sends the snapshot, whatever was written since it was set', {
  tags: 'long',
}, async () => {
  await leaveBehind();
  const isBehind = () => cluster.status(farSlot).appliedIndex < cluster.status(1).appliedIndex;
  await cluster.world.pass(30_000);
  await put(cluster, 1, 'a', 'x');
  await cluster.world.pass(20_000);
  expect(isBehind()).toBe(true);
  await cluster.world.pass(20_000);
  expect(isBehind()).toBe(false);
});
