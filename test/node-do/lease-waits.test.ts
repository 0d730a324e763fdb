/** With local reads, requests wait only where a read lease requires it. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  ChangeMembershipSchema,
  type MemberRequest,
  SetLocalReadsSchema,
} from '../../src/common/gen/member_pb.js';
import type { Cluster } from '../sim/cluster.ts';
import {
  getOp,
  grant,
  keepAliveOp,
  putOp,
  responseOf,
  startCluster,
  ttlsIn,
  valueIn,
} from '../sim/support.ts';

const replica = 4;
const suspecting = { suspectTerm: 0n };

/** Sends a request that must succeed. */
async function send(cluster: Cluster, slot: number, op: MemberRequest['op'], options = {}) {
  const { world } = cluster;
  const startedAt = world.now;
  const reply = await world.settle(cluster.request(slot, op, { timeoutMs: 10_000, ...options }));
  responseOf(reply);
  return { reply, ms: world.now - startedAt };
}

const write = async (cluster: Cluster, value: string, slot = 1) =>
  (await send(cluster, slot, putOp('a', value))).ms;

async function read(cluster: Cluster, slot: number): Promise<string> {
  const routerTimeMs = BigInt(Math.ceil(cluster.world.now));
  const options = { readHere: true, routerTimeMs, timeoutMs: 600 };
  const reply = await cluster.world.settle(cluster.request(slot, getOp('a'), options));
  if (reply.outcome.case !== 'response') return 'not served';
  return `${valueIn(reply)} ${reply.servedBy?.quorumMs === undefined ? 'locally' : 'by quorum'}`;
}

async function takeLease(cluster: Cluster, slot: number): Promise<void> {
  for (let n = 0; n < 2; n += 1) await read(cluster, slot);
  expect(await read(cluster, slot)).toMatch(/locally$/);
}

/** Clients still reach the member. */
function cutOff(cluster: Cluster, slot: number): void {
  cluster.drop = ({ from, to }) => from > 0 && (from === slot || to === slot);
}

/** Three voters 20 ms apart and a replica 200 ms away, with a = 1. Each has just taken a lease. */
async function withLeases(): Promise<Cluster> {
  const cluster = await startCluster({
    latencyMs: (from, to) => (from === 0 || to === 0 ? 1 : [from, to].includes(replica) ? 100 : 10),
  });
  const members = create(ChangeMembershipSchema, { voters: [1, 2, 3], learners: [replica] });
  await send(cluster, 1, { case: 'changeMembership', value: members });
  const value = create(SetLocalReadsSchema, { enabled: true });
  await send(cluster, 1, { case: 'setLocalReads', value });
  await grant(cluster, 1, 7n, 600);
  await cluster.world.pass(2_000);
  for (const slot of [replica, 3, 2, 1]) await takeLease(cluster, slot);
  return cluster;
}

/** Nobody has read for half a minute, and one write may have been slow since. */
async function afterReads(): Promise<Cluster> {
  const cluster = await withLeases();
  await cluster.world.pass(30_000);
  await write(cluster, '1');
  await cluster.world.pass(1_000);
  return cluster;
}

describe('rule 17: a new leader that cannot reach the old one', () => {
  it('serves reads at once', async () => {
    const cluster = await withLeases();
    cutOff(cluster, 1);
    expect((await send(cluster, 2, getOp('a'), suspecting)).ms).toBeLessThan(2_000);
    await cluster.world.pass(500);
    await takeLease(cluster, replica);
  });

  it('serves reads at once in a tenant that was idle', async () => {
    const cluster = await afterReads();
    await cluster.world.pass(30_000);
    cluster.stopAll();
    cutOff(cluster, 1);
    expect((await send(cluster, 2, getOp('a'), suspecting)).ms).toBeLessThan(2_000);
  });

  it('serves keep-alives at once', async () => {
    const cluster = await withLeases();
    cutOff(cluster, 1);
    const { reply, ms } = await send(cluster, 2, keepAliveOp(7n), suspecting);
    expect(ttlsIn(reply)).toEqual([600]);
    expect(ms).toBeLessThan(2_000);
  });

  it('commits no write while the old one can read', async () => {
    const cluster = await withLeases();
    cutOff(cluster, 1);
    await send(cluster, 2, getOp('a'), suspecting);
    await write(cluster, '2', 2);
    expect(await read(cluster, 1)).toBe('not served');
  });

  it('counts its wait from the election, not from the first write', async () => {
    const cluster = await withLeases();
    cutOff(cluster, 1);
    await send(cluster, 2, getOp('a'), suspecting);
    await cluster.world.pass(4_000);
    expect(await write(cluster, '2', 2)).toBeLessThan(500);
  });

  it('does not show an inherited write while the old one can read', async () => {
    const cluster = await withLeases();
    cluster.dropResponse = ({ from }) => from === 1;
    void cluster.request(1, putOp('a', '2'));
    await cluster.world.pass(50);
    cutOff(cluster, 1);
    expect(valueIn((await send(cluster, 2, getOp('a'), suspecting)).reply)).toBe('2');
    expect(await read(cluster, 1)).toBe('not served');
  });

  it('does not let a replica that is cut off miss an inherited write', async () => {
    const cluster = await withLeases();
    cutOff(cluster, replica);
    void cluster.request(1, putOp('a', '2'));
    await cluster.world.pass(50);
    cluster.drop = ({ from, to }) =>
      from > 0 && [from, to].some((at) => at === 1 || at === replica);
    expect(valueIn((await send(cluster, 2, getOp('a'), suspecting)).reply)).toBe('2');
    expect(await read(cluster, replica)).toBe('not served');
  });
});

describe('rule 17: writes', () => {
  it('do not wait for a member whose readers have left', async () => {
    const cluster = await afterReads();
    await takeLease(cluster, 1);
    expect(await write(cluster, '2')).toBeLessThan(50);
    expect(await read(cluster, 1)).toBe('2 locally');
  });

  it('do not stall when that member fails, even after an eviction of the leader', async () => {
    const cluster = await afterReads();
    cluster.stop(1);
    cutOff(cluster, replica);
    expect(await write(cluster, '2')).toBeLessThan(100);
    expect(await read(cluster, replica)).toBe('not served');
  });

  it('do not wait for that member again after a change of leader', async () => {
    const cluster = await afterReads();
    await send(cluster, 1, { case: 'transferLeader', value: 2 });
    await cluster.world.pass(1_000);
    expect(await write(cluster, '2', 2)).toBeLessThan(50);
  });

  it('still wait for a member that reads again', async () => {
    const cluster = await afterReads();
    await takeLease(cluster, replica);
    await write(cluster, '2');
    await cluster.world.pass(300);
    expect(await read(cluster, replica)).toBe('2 locally');
    cluster.stop(1);
    cutOff(cluster, replica);
    await write(cluster, '3');
    expect(await read(cluster, replica)).toBe('not served');
  });

  it("do not skip a holder because the leader's clock has jumped", async () => {
    const cluster = await withLeases();
    cluster.skew(1, 60_000);
    for (const value of ['2', '3']) await write(cluster, value);
    expect(await read(cluster, replica)).toMatch(/^3 /);
  });
});

it('writes stop waiting for a reading follower whose link takes over a second', async () => {
  const cluster = await afterReads();
  await takeLease(cluster, 3);
  cluster.slowMs = (kind, ...slots) => (kind === 'roundTrip' && slots.includes(3) ? 1_150 : 0);
  const { world } = cluster;
  const writes: Promise<number>[] = [];
  for (let n = 0; n < 60; n += 1) {
    const sentAt = world.now;
    const written = cluster.request(1, putOp('a', '2'), { timeoutMs: 10_000 }).then(responseOf);
    writes.push(written.then(() => world.now - sentAt));
    void cluster.request(3, getOp('a'), {
      readHere: true,
      routerTimeMs: BigInt(Math.ceil(sentAt)),
    });
    await world.pass(500);
  }
  const times = await world.settle(Promise.all(writes));
  expect(Math.max(...times.slice(30))).toBeLessThan(100);
});
