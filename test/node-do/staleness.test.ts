/**
 * The staleness of a member's local state: what it can prove, what it cannot, and what it waits
 * for.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  HashKVRequestSchema,
  HashKVResponseSchema,
  StatusRequestSchema,
} from '../../src/common/gen/maintenance_pb.js';
import {
  ChangeMembershipSchema,
  MaintenanceQuerySchema,
  type MemberReply,
  type MemberRequest,
} from '../../src/common/gen/member_pb.js';
import { RangeRequestSchema, TxnRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { Cluster } from '../sim/cluster.ts';
import {
  getOp,
  messageKinds,
  put,
  responseOf,
  sendUntilServed,
  startCluster,
  valueIn,
} from '../sim/support.ts';
import { SimWatcher } from '../sim/watch/sim-socket.ts';

async function read(
  cluster: Cluster,
  slot: number,
  overrides: Partial<MemberRequest> = {},
): Promise<MemberReply> {
  const options = { serializable: true, timeoutMs: 3_000, ...overrides };
  return cluster.world.settle(cluster.request(slot, getOp('a'), options));
}

const ageIn = ({ servedBy }: MemberReply) =>
  servedBy?.stalenessMs === undefined ? null : Number(servedBy.stalenessMs);
const errorIn = ({ outcome }: MemberReply) =>
  outcome.case === 'failure' ? outcome.value.error : outcome.case;

/** Partitions slot 3. The other members continue without it. */
function cutOff(cluster: Cluster): void {
  cluster.drop = ({ from, to }) => from !== 0 && (from === 3 || to === 3);
}

it('a new member serves no read until it has caught up', async () => {
  const cluster = await startCluster();
  // Slot 4 becomes a member with the leader's first message, and gets no other.
  cluster.drop = ({ from, to }) => from === 4 || (from !== 0 && to === 4 && cluster.status(4).born);
  const value = create(ChangeMembershipSchema, { voters: [1, 2, 3], learners: [4] });
  await sendUntilServed(cluster, { case: 'changeMembership', value });
  await cluster.world.pass(100);
  expect(cluster.status(4)).toMatchObject({ born: true, appliedIndex: 0 });
  expect(errorIn(await read(cluster, 4, { readHere: true }))).toBe('TooStale');
  cluster.drop = () => false;
  await put(cluster, 1, 'b', '2');
  await cluster.world.pass(10_000);
  expect(valueIn(await read(cluster, 4, { readHere: true }))).toBe('1');
});

describe('the age of a serializable read', () => {
  it('is unknown until a quorum confirms an index, and is then the time since that was requested', async () => {
    const cluster = await startCluster();
    expect(ageIn(await read(cluster, 2))).toBeNull();
    await cluster.world.settle(cluster.request(2, getOp('a'), { readHere: true }));
    const confirmed = ageIn(await read(cluster, 2)) ?? -1;
    expect(confirmed).toBeGreaterThan(0);
    await cluster.world.pass(700);
    expect(ageIn(await read(cluster, 2))).toBe(confirmed + 700 + 2);
  });

  it("is not reduced by the leader's appends, because a deposed leader sends those too", async () => {
    const cluster = await startCluster();
    await cluster.world.settle(cluster.request(2, getOp('a'), { readHere: true }));
    await cluster.world.pass(500);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(500);
    expect(ageIn(await read(cluster, 2))).toBeGreaterThan(1_000);
  });

  it('is unknown again after a restart', async () => {
    const cluster = await startCluster();
    await cluster.world.settle(cluster.request(2, getOp('a'), { readHere: true }));
    expect(ageIn(await read(cluster, 2))).not.toBeNull();
    cluster.stop(2);
    cluster.drop = ({ path }) => path === 'peer';
    expect(ageIn(await read(cluster, 2))).toBeNull();
  });

  it('never hides an acknowledged write: every missed write is newer than the reported age', async () => {
    const cluster = await startCluster();
    await cluster.world.settle(cluster.request(3, getOp('a'), { readHere: true }));
    await cluster.world.pass(100);
    cutOff(cluster);
    await put(cluster, 1, 'a', '2');
    const acknowledgedAt = cluster.world.now;
    await cluster.world.pass(400);
    const reply = await read(cluster, 3);
    expect(valueIn(reply)).toBe('1');
    expect(ageIn(reply)).toBeGreaterThan(cluster.world.now - acknowledgedAt);
  });

  it('stays unknown while a confirmed index is not applied locally', async () => {
    const cluster = await startCluster();
    // The leader's calls are lost, but its replies arrive.
    cluster.drop = ({ from, to }) => from === 1 && to === 3;
    await put(cluster, 1, 'a', '2');
    const waiting = cluster.request(3, getOp('a'), { readHere: true });
    await cluster.world.pass(20);
    expect(cluster.responses).toContain('1>3 readReply');
    const reply = await read(cluster, 3);
    expect([valueIn(reply), ageIn(reply)]).toEqual(['1', null]);
    cluster.drop = () => false;
    expect(valueIn(await cluster.world.settle(waiting))).toBe('2');
    expect(ageIn(await read(cluster, 3))).not.toBeNull();
  });

  it('is unknown when the clock has been set back since, until the next index is confirmed', async () => {
    const cluster = await startCluster();
    await cluster.world.settle(cluster.request(2, getOp('a'), { readHere: true }));
    await cluster.world.pass(1_000);
    cluster.skew(2, -60_000);
    expect(ageIn(await read(cluster, 2))).toBeNull();
    const renewed = ageIn(await read(cluster, 2, { maxStalenessMs: 500 }));
    expect(renewed ?? Number.POSITIVE_INFINITY).toBeLessThan(10);
    await cluster.world.pass(1_000);
    expect(ageIn(await read(cluster, 2))).toBeGreaterThan(1_000);
  });

  it('is known whenever the clock ticks during a turn, as it does outside Cloudflare', async () => {
    const cluster = new Cluster();
    let [tickedMs, readingsLeft] = [0, -1];
    const now = () => {
      if (readingsLeft-- === 0) tickedMs += 1;
      return cluster.now(1) + tickedMs;
    };
    cluster.overrides = ({ slot }) => (slot === 1 ? { now, runtimeTime: now } : {});
    await put(cluster, 1, 'a', '1');
    for (let tickAt = 0; readingsLeft < 0; tickAt++) {
      await cluster.world.pass(1_000);
      readingsLeft = tickAt;
      const reply = await read(cluster, 1, { maxStalenessMs: 500 });
      expect([tickAt, valueIn(reply), ageIn(reply)]).toEqual([tickAt, '1', expect.any(Number)]);
    }
    expect(tickedMs).toBeGreaterThan(2);
  });

  it('is not reported for a linearizable read', async () => {
    const cluster = await startCluster();
    const reply = await cluster.world.settle(cluster.request(2, getOp('a'), { readHere: true }));
    expect(ageIn(reply)).toBeNull();
  });
});

describe('a maximum staleness', () => {
  it('costs nothing while it holds, and one round trip to the leader otherwise', async () => {
    const cluster = await startCluster();
    const first = await read(cluster, 2, { maxStalenessMs: 2_000 });
    expect(messageKinds(cluster.traffic)).toEqual(['2>1 readRequest']);
    expect([valueIn(first), ageIn(first)]).toEqual(['1', expect.any(Number)]);
    cluster.traffic.length = 0;
    await cluster.world.pass(1_900);
    expect(ageIn(await read(cluster, 2, { maxStalenessMs: 2_000 }))).toBeLessThanOrEqual(2_000);
    expect(messageKinds(cluster.traffic)).toEqual([]);
    await cluster.world.pass(200);
    expect(ageIn(await read(cluster, 2, { maxStalenessMs: 2_000 }))).toBeLessThanOrEqual(10);
  });

  it('is refused by a partitioned member, and holds at the others', async () => {
    const cluster = await startCluster();
    cutOff(cluster);
    await put(cluster, 1, 'a', '2');
    expect(errorIn(await read(cluster, 3, { maxStalenessMs: 2_000 }))).toBe('TooStale');
    expect(valueIn(await read(cluster, 3))).toBe('1');
    expect(valueIn(await read(cluster, 2, { maxStalenessMs: 2_000 }))).toBe('2');
  });

  it('that is shorter than the round trip fails with TooStale', async () => {
    const cluster = await startCluster({ latencyMs: () => 40 });
    expect(errorIn(await read(cluster, 2, { maxStalenessMs: 50 }))).toBe('TooStale');
    expect(errorIn(await read(cluster, 2, { maxStalenessMs: 500 }))).toBe('response');
  });
});

describe('a minimum revision', () => {
  it('is awaited by a replica that has not applied it', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to, from }) => from === 1 && to === 3;
    const revision = await put(cluster, 1, 'a', '2');
    await cluster.world.pass(60_000);
    expect(valueIn(await read(cluster, 3))).toBe('1');
    cluster.drop = () => false;
    const reply = await read(cluster, 3, { minRevision: BigInt(revision) });
    expect(valueIn(reply)).toBe('2');
  });

  it('is awaited until the deadline, and then fails with TooStale', async () => {
    const cluster = await startCluster();
    cutOff(cluster);
    const revision = await put(cluster, 1, 'a', '2');
    const waiting = cluster.request(3, getOp('a'), {
      serializable: true,
      minRevision: BigInt(revision),
      timeoutMs: 20_000,
    });
    await cluster.world.pass(6_000);
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '3');
    expect(valueIn(await cluster.world.settle(waiting))).toMatch(/[23]/);
    cutOff(cluster);
    await sendUntilServed(cluster, getOp('a'), [1, 2]);
    const newer = await put(cluster, cluster.leader() ?? 1, 'a', '4');
    expect(errorIn(await read(cluster, 3, { minRevision: BigInt(newer) }))).toBe('TooStale');
  });

  it('that does not exist yet fails with FutureRev', async () => {
    const cluster = await startCluster();
    for (const how of [{ serializable: true }, { serializable: false, readHere: true }])
      expect(errorIn(await read(cluster, 2, { ...how, minRevision: 99n }))).toBe('FutureRev');
    expect(errorIn(await read(cluster, 1, { serializable: false, minRevision: 99n }))).toBe(
      'FutureRev',
    );
  });
});

describe('a revision to read at', () => {
  const key = new TextEncoder().encode('a');
  const readsAt: Record<string, (revision: bigint) => MemberRequest['op']> = {
    'a range': (revision) => ({
      case: 'range',
      value: create(RangeRequestSchema, { key, revision }),
    }),
    'a transaction': (revision) => {
      const value = create(RangeRequestSchema, { key, revision });
      const request = { case: 'requestRange', value } as const;
      return { case: 'readTxn', value: create(TxnRequestSchema, { success: [{ request }] }) };
    },
    'a hash': (revision) => {
      const query = { case: 'hashKv', value: create(HashKVRequestSchema, { revision }) } as const;
      return { case: 'maintenance', value: create(MaintenanceQuerySchema, { query }) };
    },
  };

  it.each(Object.entries(readsAt))('is awaited by a member that lacks it: %s', async (_, opAt) => {
    const cluster = await startCluster();
    cluster.drop = ({ to, from }) => from === 1 && to === 3;
    const revision = BigInt(await put(cluster, 1, 'a', '2'));
    cluster.drop = () => false;
    const options = { serializable: true, timeoutMs: 3_000 };
    const readAt = (at: bigint) => cluster.world.settle(cluster.request(3, opAt(at), options));
    expect(errorIn(await readAt(revision))).toBe('response');
    expect(errorIn(await readAt(revision + 1n))).toBe('FutureRev');
  });
});

it('the header of a hash names the revision that was hashed, although writes continue', async () => {
  const cluster = await startCluster();
  for (const key of ['a', 'b', 'c']) await put(cluster, 1, key, 'x'.repeat(1_000_000));
  cluster.yieldMs = 20;
  const query = { case: 'hashKv', value: create(HashKVRequestSchema) } as const;
  const value = create(MaintenanceQuerySchema, { query });
  const hashed = cluster.request(1, { case: 'maintenance', value }, { serializable: true });
  const last = await put(cluster, 1, 'd', 'later');
  const bytes = responseOf(await cluster.world.settle(hashed));
  const { hashRevision } = fromBinary(HashKVResponseSchema, bytes);
  expect(Number(hashRevision)).toBe(last - 1);
  expect(fromBinary(HashKVResponseSchema, bytes).header?.revision).toBe(hashRevision);
});

it('quorumMs is reported only for reads that waited for the quorum', async () => {
  const cluster = await startCluster({ latencyMs: () => 40 });
  const own = await read(cluster, 2);
  expect(own.servedBy?.quorumMs).toBeUndefined();
  const linearizable = await cluster.world.settle(
    cluster.request(2, getOp('a'), { readHere: true, timeoutMs: 3_000 }),
  );
  expect(linearizable.servedBy).toMatchObject({ role: 'follower', places: [1, 2, 3] });
  expect(linearizable.servedBy?.quorumMs).toBeGreaterThanOrEqual(80);
  expect(linearizable.servedBy?.quorumMs).toBeLessThan(90);
});

describe('a busy follower defers applying, but applies all committed entries at once', () => {
  async function startBusy(): Promise<{ cluster: Cluster; known: number }> {
    const cluster = await startCluster();
    for (let value = 0; value < 20; value += 1) await put(cluster, 1, 'a', `${value}`);
    const { appliedIndex, commitIndex } = cluster.status(2);
    expect(appliedIndex).toBeLessThan(commitIndex);
    return { cluster, known: commitIndex };
  }

  it('for a serializable read', async () => {
    const { cluster, known } = await startBusy();
    const seen = Number(valueIn(await read(cluster, 2)));
    expect(seen).toBeGreaterThanOrEqual(18);
    expect(cluster.status(2).appliedIndex).toBeGreaterThanOrEqual(known);
  });

  it('for a status or hash request', async () => {
    for (const query of [
      { case: 'status' as const, value: create(StatusRequestSchema) },
      { case: 'hashKv' as const, value: create(HashKVRequestSchema, { revision: 20n }) },
    ]) {
      const { cluster, known } = await startBusy();
      const value = create(MaintenanceQuerySchema, { query });
      const reply = await cluster.world.settle(cluster.request(2, { case: 'maintenance', value }));
      expect(errorIn(reply)).toBe('response');
      expect(cluster.status(2).appliedIndex).toBeGreaterThanOrEqual(known);
    }
  });

  it('for a new watch, which receives no earlier events', async () => {
    const { cluster, known } = await startBusy();
    const watcher = new SimWatcher(cluster, 2, 0);
    await cluster.world.pass(2);
    expect(cluster.status(2).appliedIndex).toBeGreaterThanOrEqual(known);
    await cluster.world.pass(1_000);
    expect(watcher.events.length).toBeLessThanOrEqual(1);
  });
});
