/** Members behind links with little bandwidth (src/node-do/peers/README.md). */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import { Link } from '../../src/node-do/network/link.ts';
import { NarrowLink } from '../sim/bandwidth.ts';
import type { Cluster, ClusterOptions } from '../sim/cluster.ts';
import { errorIn } from '../sim/members.ts';
import { get, hashAt, put, putOp, startCluster } from '../sim/support.ts';
import { World } from '../sim/world.ts';

const large = 'x'.repeat(1_400_000);
/** 3 Mbit/s */
const slowRate = 375;

/** Calls to slot 3 cross `link`. */
function startBehindLink(link: NarrowLink, options: ClusterOptions = {}): Promise<Cluster> {
  return startCluster({
    narrowLink: (from, to) => (from > 0 && to === 3 ? link : null),
    ...options,
  });
}

/** Writes while slot 3 is down. */
async function leaveBehind(cluster: Cluster, count: number, bytes: number): Promise<void> {
  cluster.refuse = ({ to }) => to === 3;
  for (let n = 0; n < count; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(bytes));
}

/** Returns how long slot 3 takes to catch up. Small writes must not be delayed meanwhile. */
async function catchUp(cluster: Cluster): Promise<number> {
  const { world } = cluster;
  const { lastIndex, term } = cluster.status(1);
  const startedAt = world.now;
  cluster.refuse = () => false;
  while (cluster.status(3).lastIndex < lastIndex && world.now - startedAt < 300_000) {
    const sentAt = world.now;
    await put(cluster, 1, 'a', '2');
    expect(world.now - sentAt).toBeLessThan(30);
    await world.pass(500);
  }
  expect(cluster.status(1)).toMatchObject({ role: 'leader', term });
  return world.now - startedAt;
}

describe('a follower behind a slow link', () => {
  it.each([
    ['many entries', slowRate, 20, 100_000],
    ['many entries at 256 kbit/s', 32, 40, 10_000],
    ['one entry that takes 4 s', slowRate, 1, large.length],
  ])('receives %s at about the speed of the link', async (_, rate, count, bytes) => {
    const link = new NarrowLink(rate);
    const cluster = await startBehindLink(link);
    await leaveBehind(cluster, count, bytes);
    const tookMs = await catchUp(cluster);
    expect(link.bytes).toBeLessThan(1.1 * count * bytes + 300_000);
    expect(tookMs).toBeLessThan((1.2 * link.bytes) / rate + 3_000);
  });

  it('receives an entry that takes longer than the first timeouts', { tags: 'long' }, async () => {
    const link = new NarrowLink(16);
    const cluster = await startBehindLink(link);
    await leaveBehind(cluster, 1, 300_000);
    await catchUp(cluster);
    await put(cluster, 1, 'k0', 'y'.repeat(300_000));
    await cluster.world.pass(120_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
    expect(link.bytes).toBeLessThan(5 * 300_000);
  });

  it.each([
    [32, 100_000],
    [8, 40_000],
    [32, 1_000_000],
  ])('is not left to the repair alarm at %i bytes per millisecond', async (rate, bytes) => {
    const cluster = await startBehindLink(new NarrowLink(rate), {
      tuning: { core: { repairAfterMs: 1_000 } },
    });
    cluster.dropAlarm = () => true;
    await put(cluster, 1, 'b', 'x'.repeat(bytes));
    await cluster.world.pass((6 * bytes) / rate);
    expect(cluster.status(3).appliedIndex).toBe(cluster.status(1).lastIndex);
  });

  it('receives an entry that is too small to be measured, but takes longer than the usual timeout', async () => {
    const link = new NarrowLink(5);
    const cluster = await startBehindLink(link);
    await put(cluster, 1, 'b', 'x'.repeat(7_800));
    await cluster.world.pass(20_000);
    expect(cluster.status(3).appliedIndex).toBe(cluster.status(1).lastIndex);
    expect(cluster.status(1).atRest).toBe(true);
    expect(link.bytes).toBeLessThan(4 * 7_800);
  });

  it.each([slowRate, 32])(
    'receives a snapshot at %i bytes per millisecond',
    { tags: 'long' },
    async (rate) => {
      const link = new NarrowLink(rate);
      const tuning = { storage: { keptEntries: 4 }, core: { repairAfterMs: 2_000 } };
      const cluster = await startBehindLink(link, { tuning });
      await leaveBehind(cluster, 1, 10);
      await cluster.world.pass(5_000);
      await leaveBehind(cluster, 60, 10_000);
      expect(cluster.status(1).firstIndex).toBeGreaterThan(cluster.status(3).lastIndex + 1);
      const tookMs = await catchUp(cluster);
      expect(link.bytes).toBeLessThan(1_000_000);
      expect(tookMs).toBeLessThan((1.2 * link.bytes) / rate + 4_000);
    },
  );

  it('catches up after a fast link has become slow', { tags: 'long' }, async () => {
    const link = new NarrowLink(100_000);
    const cluster = await startBehindLink(link);
    for (let n = 0; n < 3; n += 1) await put(cluster, 1, 'b', 'x'.repeat(200_000));
    await cluster.world.pass(1_000);
    await leaveBehind(cluster, 20, 100_000);
    link.bytesPerMs = slowRate;
    expect(await catchUp(cluster)).toBeLessThan(15_000);
  });

  it('keeps the leader from stepping down while a quorum needs it', async () => {
    const cluster = await startBehindLink(new NarrowLink(slowRate));
    cluster.refuse = ({ to }) => to === 2;
    const { term } = cluster.status(1);
    await put(cluster, 1, 'b', 'x'.repeat(150_000));
    await put(cluster, 1, 'c', large);
    expect(await get(cluster, 1, 'a')).toBe('1');
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term });
  });

  it('becomes the leader only after it has caught up, and writes continue until then', {
    tags: 'long',
  }, async () => {
    const cluster = await startBehindLink(new NarrowLink(slowRate));
    await leaveBehind(cluster, 20, 100_000);
    await cluster.world.pass(20_000);
    cluster.stop(1);
    cluster.refuse = () => false;
    const transfer = cluster.request(
      1,
      { case: 'transferLeader', value: 3 },
      { timeoutMs: 20_000 },
    );
    for (let n = 0; n < 5; n += 1) {
      await cluster.world.pass(500);
      const sentAt = cluster.world.now;
      await put(cluster, 1, 'a', '2');
      expect(cluster.world.now - sentAt).toBeLessThan(30);
    }
    expect(errorIn(await cluster.world.settle(transfer))).toBe('ok');
    expect(cluster.leader()).toBe(3);
  });

  it('does not hold back the log once it lacks too much', { tags: 'long' }, async () => {
    const tuning = { storage: { keptEntries: 4 }, core: { retainedBytesMax: 300_000 } };
    const cluster = await startBehindLink(new NarrowLink(slowRate), { tuning });
    for (let n = 0; n < 60; n += 1) await put(cluster, 1, 'b', 'x'.repeat(20_000));
    expect(cluster.status(1).firstIndex).toBeGreaterThan(cluster.status(3).lastIndex + 1);
    await cluster.world.pass(10_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
  });

  it('is reported with the bytes that it lacks', async () => {
    const cluster = await startBehindLink(new NarrowLink(slowRate));
    await leaveBehind(cluster, 10, 100_000);
    cluster.stop(1);
    const upTo = cluster.status(1).commitIndex;
    const held = [
      [2, upTo - 1],
      [3, upTo - 9],
    ];
    const { lags = [] } = cluster.instance(1).member.lags(JSON.stringify({ upTo, held }));
    expect(lags.map(({ bytes, isBehind }) => [Math.floor(bytes / 1_000), isBehind])).toEqual([
      [100, false],
      [900, true],
    ]);
  });
});

it('promotes a learner only when it has nearly all bytes', { tags: 'long' }, async () => {
  const cluster = await startBehindLink(new NarrowLink(slowRate), { size: 1 });
  await leaveBehind(cluster, 20, 100_000);
  cluster.refuse = () => false;
  const value = create(ChangeMembershipSchema, { voters: [1, 3], stepwise: true });
  const change = cluster.request(1, { case: 'changeMembership', value }, { timeoutMs: 30_000 });
  for (let n = 0; n < 40; n += 1) {
    const sentAt = cluster.world.now;
    await put(cluster, 1, 'a', '2');
    expect(cluster.world.now - sentAt).toBeLessThan(600);
    await cluster.world.pass(200);
  }
  expect(errorIn(await cluster.world.settle(change))).toBe('ok');
  expect(cluster.status(1).voters).toEqual([1, 3]);
});

it('tenants that share a slow link take turns', { tags: 'long' }, async () => {
  const world = new World(1);
  const link = new NarrowLink(slowRate);
  const shared = [1, 2, 3].map(() => new Link(() => world.now));
  const sharedLink = (_: number, to: number) => shared[to - 1] as Link;
  const clusters: Cluster[] = [];
  for (let n = 0; n < 12; n += 1) clusters.push(await startBehindLink(link, { world, sharedLink }));
  for (const cluster of clusters) await leaveBehind(cluster, 4, 60_000);
  for (const cluster of clusters) cluster.refuse = () => false;
  await world.settle(Promise.all(clusters.map((cluster) => cluster.request(1, putOp('a', '2')))));
  const bytes = 12 * 4 * 60_000;
  await world.pass((1.2 * bytes) / slowRate + 2_000);
  for (const cluster of clusters)
    expect(cluster.status(3).lastIndex).toBe(cluster.status(1).lastIndex);
  expect(link.bytes).toBeLessThan(1.1 * bytes);
});

it('an outage does not lengthen the timeouts of a shared link', () => {
  let now = 0;
  const link = new Link(() => now);
  const timeOut = () => {
    const transfer = link.begin(1_000_000);
    now += transfer.allowanceMs + 1_000;
    link.failed(transfer);
    return transfer.allowanceMs;
  };
  expect([timeOut(), timeOut(), timeOut()]).toEqual([4_000, 4_000, 4_000]);
  expect(link.isSlow).toBe(false);
  // The other machine responds, but large messages still time out.
  link.responded();
  expect([timeOut(), link.isSlow]).toEqual([4_000, true]);
  expect(timeOut()).toBeGreaterThan(60_000);
});

/** Members 100 ms apart, with a link of this many bytes per millisecond to each. */
async function startDistant(bytesPerMs: number): Promise<Cluster> {
  const links = [1, 2, 3].map(() => new NarrowLink(bytesPerMs));
  const cluster = await startCluster({
    latencyMs: (from) => (from === 0 ? 1 : 50),
    narrowLink: (from, to) => (from === 0 ? null : (links[to - 1] ?? null)),
  });
  for (let n = 0; n < 5; n += 1) await put(cluster, 1, 'a', '1');
  return cluster;
}

it.each([
  [1, 2_000],
  [8, 3_000],
])(
  '%i large values at a time are written in one term at %i bytes per millisecond',
  { tags: 'long' },
  async (clients, bytesPerMs) => {
    const cluster = await startDistant(bytesPerMs);
    const { term } = cluster.status(1);
    const startedAt = cluster.world.now;
    for (let n = 0; n < 2; n += 1) {
      const pending = Array.from({ length: clients }, (_, at) =>
        cluster.request(1, putOp(`k${at}`, large), { timeoutMs: 20_000 }),
      );
      const replies = await cluster.world.settle(Promise.all(pending));
      expect(new Set(replies.map(errorIn))).toEqual(new Set(['ok']));
    }
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term });
    // Each value was sent about once.
    const least = (2 * clients * large.length) / bytesPerMs;
    expect(cluster.world.now - startedAt).toBeLessThan(1.3 * least + 500);
  },
);

it('a leader that reaches no follower steps down soon, although it sends large values', async () => {
  const cluster = await startDistant(3_000);
  cluster.drop = ({ path }) => path === 'peer';
  for (let at = 0; at < 4; at += 1)
    cluster.request(1, putOp(`k${at}`, large), { timeoutMs: 20_000 }).catch(() => null);
  await cluster.world.pass(3_000);
  expect(cluster.status(1).role).not.toBe('leader');
});
