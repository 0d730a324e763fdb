/**
 * How leases behave for the clients of a simulated group, and what they cost
 * (src/node-do/leases/README.md).
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  LeaseLeasesRequestSchema,
  LeaseLeasesResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { decodeBatch } from '../../src/kv/common/batch.ts';
import { LogRows } from '../../src/node-do/storage/log-rows.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  carriesEntries,
  crashAtWrite,
  get,
  grant,
  grantAndRenew,
  grantOp,
  hashAt,
  hasLease,
  keepAlive,
  keepAliveOp,
  leasesAt,
  put,
  putOp,
  responseOf,
  revokeOp,
  sendUntilServed,
  startCluster,
  startClusterWithLeases,
  timeToLive,
  timeUntilExpiry,
  untilDeadline,
} from '../sim/support.ts';

const slots = [1, 2, 3] as const;

/** How much later a deadline is than its TTL, and an alarm than its deadline. */
const allowanceMs = 500;
const gridMs = 500;

describe('a lease', () => {
  it('expires after its TTL, together with its keys, on all members', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(10_000);
    expect(await get(cluster, 1, 'lease 7')).toBe('x');
    await cluster.world.pass(allowanceMs + gridMs + 100);
    expect(await get(cluster, 1, 'lease 7')).toBeNull();
    for (const slot of slots) expect(hasLease(cluster, slot, 7n)).toBe(false);
    await cluster.world.pass(2 * 60_000);
    expect(cluster.world.isQuiet).toBe(true);
  });

  it("expires on time if all members were evicted, because the leader's alarm wakes it", async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    cluster.stopAll();
    const ended = await timeUntilExpiry(cluster, 1, 7n, 20_000);
    expect(ended).toBeGreaterThan(10_000 - 1_000);
    expect(ended).toBeLessThan(10_000 - 1_000 + allowanceMs + gridMs + 100);
    expect(cluster.status(1).term).toBe(1);
  });

  it('does not expire while it is kept alive, and reports its remaining TTL', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    for (let n = 0; n < 10; n += 1) {
      await cluster.world.pass(4_000);
      expect(await keepAlive(cluster, 1, 7n)).toEqual([10]);
      cluster.stopAll();
    }
    await cluster.world.pass(2_300);
    expect(await timeToLive(cluster, 1, 7n, true)).toMatchObject({
      TTL: 7n,
      grantedTTL: 10n,
      keys: [new TextEncoder().encode('lease 7')],
    });
    const ended = await timeUntilExpiry(cluster, 1, 7n, 20_000);
    expect(ended).toBeGreaterThan(10_000 - 2_600);
  });

  it('that does not exist has no TTL in responses', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await grant(cluster, 1, 8n, 20);
    await cluster.world.settle(cluster.request(1, revokeOp(7n)));
    expect(await keepAlive(cluster, 1, 7n, 8n, 9n)).toEqual([0, 20, 0]);
    expect(await timeToLive(cluster, 1, 7n)).toMatchObject({ TTL: -1n, grantedTTL: 0n });
  });

  it('is listed with the others in order of expiry', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 30);
    await grant(cluster, 1, 8n, 10);
    await grant(cluster, 1, -9n, 20);
    const op = { case: 'leaseLeases', value: create(LeaseLeasesRequestSchema) } as const;
    const reply = await cluster.world.settle(cluster.request(1, op));
    const { leases } = fromBinary(LeaseLeasesResponseSchema, responseOf(reply));
    expect(leases.map(({ ID }) => ID)).toEqual([8n, -9n, 7n]);
  });
});

it("a timely keep-alive keeps its lease, even if the leader has to commit its log's tail first", async () => {
  const cluster = await startCluster({ latencyMs: (from) => (from === 0 ? 1 : 100) });
  await grantAndRenew(cluster, 1, 7n, 10);
  await untilDeadline(cluster, 1, 100);
  // This entry is in the leader's log, but not committed, when the leader crashes.
  void cluster.request(1, putOp('b', '1')).catch(() => {});
  await cluster.world.pass(20);
  cluster.stop(1, 'crash');
  expect(await keepAlive(cluster, 1, 7n)).toEqual([10]);
  await cluster.world.pass(2_000);
  expect(hasLease(cluster, 1, 7n)).toBe(true);
});

describe('a wrong clock', () => {
  it('expires no lease early if it is within the allowance', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    // Another machine runs the leader from now on.
    cluster.stopAll();
    cluster.skew(1, allowanceMs - 100);
    cluster.fireAlarm(1);
    expect(await timeUntilExpiry(cluster, 1, 7n, 20_000)).toBeGreaterThan(9_000);
  });

  it('expires every lease within two TTLs of being corrected, however far ahead it was', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    for (const slot of slots) cluster.skew(slot, 86_400_000);
    cluster.stop(1, 'crash');
    cluster.drop = ({ from, to }) => from === 1 || to === 1;
    await sendUntilServed(cluster, putOp('a', '2'), [2, 3]);
    const leader = cluster.leader() ?? 0;
    cluster.drop = () => false;
    for (const slot of slots) cluster.skew(slot, 0);
    const from = cluster.world.now;
    // Each instance finds that its term began tomorrow.
    for (let n = 0; n < 5 && hasLease(cluster, leader, 7n); n += 1) {
      cluster.stopAll();
      await put(cluster, leader, 'a', '3');
      await cluster.world.pass(30_000);
    }
    expect(hasLease(cluster, leader, 7n)).toBe(false);
    expect(cluster.world.now - from).toBeLessThanOrEqual(120_000);
  });

  it('that is set back does not hide a dropped alarm', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    cluster.dropAlarm = () => true;
    for (const slot of slots) cluster.skew(slot, -600_000);
    await cluster.world.pass(2 * 60_000);
    for (const slot of slots) expect(cluster.hasAlarm(slot)).toBe(false);
    cluster.dropAlarm = () => false;
    await put(cluster, 1, 'a', '2');
    expect(cluster.hasAlarm(1)).toBe(true);
    await cluster.world.pass(600_000);
    expect(hasLease(cluster, 1, 7n)).toBe(false);
  });
});

describe('many leases', () => {
  it('need one alarm, and expire in entries of bounded size', { tags: 'long' }, async () => {
    const cluster = await startClusterWithLeases(1_000);
    expect([1, 2, 3].map((slot) => cluster.alarms(slot).set.length)).toEqual([1, 1, 1]);
    expect(leasesAt(cluster, 2)).toBe(1_000);
    const before = cluster.status(1).lastIndex;
    await cluster.world.pass(60_000 + allowanceMs + gridMs);
    expect([leasesAt(cluster, 1), cluster.alarms(1).fired]).toEqual([0, 1]);
    const log = new LogRows(cluster.sql(1), 0);
    const sizes = log
      .entries(before + 1, cluster.status(1).lastIndex, Number.POSITIVE_INFINITY, 1_000)
      .flatMap(({ payload }) => (payload.type === 'data' ? [decodeBatch(payload.data)] : []))
      .map(({ commands }) => commands.length);
    expect(Math.max(...sizes)).toBeLessThanOrEqual(64);
    expect(sizes.reduce((sum, size) => sum + size)).toBe(1_000);
  });

  it('expire at 1,000 a second, as in etcd, with a quorum on another continent', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ latencyMs: (from) => (from === 0 ? 1 : 100) });
    const ids = Array.from({ length: 4_000 }, (_, at) => BigInt(at + 1));
    await cluster.world.settle(Promise.all(ids.map((id) => cluster.request(1, grantOp(id, 60)))));
    await cluster.world.pass(60_000 + allowanceMs + gridMs + ids.length);
    expect(leasesAt(cluster, 1)).toBe(0);
  });

  it('leave room for client requests while they all expire', { tags: 'long' }, async () => {
    const cluster = await startClusterWithLeases(6_000);
    await cluster.world.pass(59_000 + allowanceMs - 100);
    const pending = [];
    for (let n = 0; n < 300; n += 1) {
      pending.push(cluster.request(1, putOp('a', '1')));
      await cluster.world.pass(1);
    }
    const replies = await cluster.world.settle(Promise.all(pending));
    expect(new Set(replies.map(({ outcome }) => outcome.case))).toEqual(new Set(['response']));
    expect(leasesAt(cluster, 1)).toBeLessThan(6_000);
  });

  it('report the correct TTL while the leader is still loading their deadlines', {
    tags: 'long',
  }, async () => {
    const cluster = await startClusterWithLeases(400, { size: 1 });
    await cluster.world.pass(gridMs);
    cluster.evictIdle();
    cluster.yieldMs = 5;
    expect((await timeToLive(cluster, 1, 99n)).TTL).toBe(58n);
  });

  it('are loaded in pages when their leader wakes, so that no event reads many rows', {
    tags: 'long',
  }, async () => {
    const cluster = await startClusterWithLeases(2_000);
    await keepAlive(cluster, 1, ...Array.from({ length: 100 }, (_, at) => BigInt(at + 1)));
    cluster.stopAll();
    const { counters } = cluster.sql(1);
    const { schedule } = cluster.world;
    let [before, most] = [counters.rowsRead, 0];
    cluster.world.schedule = (delayMs, run) =>
      schedule.call(cluster.world, delayMs, () => {
        most = Math.max(most, counters.rowsRead - before);
        before = counters.rowsRead;
        run();
      });
    expect(await timeToLive(cluster, 1, 2_000n)).toMatchObject({ grantedTTL: 60n });
    await cluster.world.pass(1_000);
    expect(cluster.status(1).atRest).toBe(true);
    expect(counters.rowsRead).toBeGreaterThan(4_000);
    expect(most).toBeLessThan(300);
  });
});

describe('a crash', () => {
  it.each([1, 2])(
    'at any write of slot %i leaves no expired lease and no diverging state',
    { tags: 'long' },
    async (slot) => {
      for (let n = 1; n <= 14; n += 1) {
        const cluster = await startCluster();
        await grant(cluster, 1, 7n, 10);
        await cluster.world.pass(9_000);
        crashAtWrite(cluster, slot, n);
        void cluster.request(1, grantOp(8n, 10)).catch(() => {});
        await cluster.world.pass(40_000);
        const leasesOf = (at: number) => [7n, 8n].filter((id) => hasLease(cluster, at, id));
        for (const at of slots) if (at !== slot) expect(leasesOf(at)).toEqual([]);
        // The member may have crashed before it noted that the expiry is committed. A read makes it
        // find out.
        expect(await get(cluster, slot, 'lease 7', { serializable: true })).toBeNull();
        expect(leasesOf(slot)).toEqual([]);
        expect(new Set([1, 2, 3].map((at) => hashAt(cluster, at))).size).toBe(1);
        expect(cluster.aborts.length).toBeLessThanOrEqual(1);
      }
    },
  );
});

describe('the idle cost of leases', () => {
  const ttls = 60;

  /** Sends the leader three requests per TTL. All members hibernate in between. */
  async function cost(cluster: Cluster, send: () => Promise<unknown>) {
    await cluster.world.pass(1_000);
    const rowsOf = (slot: number) =>
      cluster.sql(slot).counters.rowsWritten + cluster.alarms(slot).set.length;
    const before = slots.map((slot) => [rowsOf(slot), cluster.alarms(slot).fired] as const);
    cluster.traffic.length = 0;
    for (let n = 0; n < 3 * ttls; n += 1) {
      await send();
      for (let passed = 0; passed < 20_000; passed += 5_000) {
        await cluster.world.pass(5_000);
        cluster.evictIdle();
      }
    }
    return slots.map((slot, at) => ({
      rows: rowsOf(slot) - (before[at]?.[0] ?? 0),
      alarms: cluster.alarms(slot).fired - (before[at]?.[1] ?? 0),
      requests: cluster.traffic.filter(({ from, path }) => from === slot && path === 'client')
        .length,
    }));
  }

  it('is one alarm, one request and three rows per member and shortest TTL', {
    tags: 'long',
  }, async () => {
    const without = await startCluster();
    const others = await cost(without, () => get(without, 1, 'a'));
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await grant(cluster, 1, 8n, 36_000);
    const costs = await cost(cluster, () => keepAlive(cluster, 1, 7n));
    // A keep-alive writes its row, and the leader instance that it starts sets its alarm.
    const keepAlives = 2 * 3 * ttls;
    for (const [at, { rows, alarms, requests }] of costs.entries()) {
      expect(alarms).toBeLessThanOrEqual(ttls);
      expect(requests).toBe(at === 0 ? 0 : alarms);
      const own = rows - (others[at]?.rows ?? 0) - (at === 0 ? keepAlives : 0);
      expect(own).toBeLessThanOrEqual(3 * ttls);
    }
  });

  it('is zero without leases', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    const read = cluster.sql(1).counters.rowsRead;
    cluster.stop(1);
    await get(cluster, 1, 'a');
    await cluster.world.pass(60_000);
    // This includes the log entries that are applied again.
    expect(cluster.sql(1).counters.rowsRead - read).toBeLessThan(24);
    expect([1, 2, 3].map((slot) => cluster.alarms(slot).set)).toEqual([[], [], []]);
  });
});

describe('a leader that misses its alarm', () => {
  it('is woken by the watchdogs, which each send one request', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    cluster.stopAll();
    cluster.dropAlarm = (slot) => slot === 1;
    expect(await timeUntilExpiry(cluster, 1, 7n, 60_000)).toBeLessThan(
      9_000 + allowanceMs + 3_000 + 100,
    );
    await cluster.world.pass(2 * 60_000);
    expect([1, 2, 3].map((slot) => cluster.alarms(slot).fired)).toEqual([0, 1, 1]);
    expect(cluster.status(1).term).toBe(1);
  });
});

describe('a watchdog that waits for its reply', () => {
  it('does not fire repeatedly when its clock is set forward', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    cluster.stopAll();
    let fired = 0;
    cluster.dropAlarm = (slot) => {
      if (slot === 2) fired += 1;
      // This ends an endless loop, so that the test can fail.
      return slot !== 2 || fired > 100;
    };
    cluster.drop = () => true;
    while (fired === 0) await cluster.world.pass(50);
    cluster.skew(2, 3_600_000);
    cluster.fireAlarm(2);
    await cluster.world.pass(1_000);
    expect(fired).toBe(1);
    expect(cluster.alarmIn(2)).toBeGreaterThan(0);
  });
});

describe('a member that has its leases from a snapshot', () => {
  it('runs a watchdog for them like the other members', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    await grant(cluster, 1, 7n, 3_600);
    const value = 'x'.repeat(1_000_000);
    for (let n = 0; n < 24; n += 1) await put(cluster, 1, `k${n}`, value);
    await cluster.world.pass(12_000);
    for (let n = 0; n < 16; n += 1) await put(cluster, 1, `l${n}`, 'x');
    expect(cluster.status(1).firstIndex).toBeGreaterThan(10);
    expect(cluster.hasAlarm(3)).toBe(false);
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(2_000);
    expect([hasLease(cluster, 3, 7n), cluster.alarms(3).fired]).toEqual([true, 0]);
    // The member soon queries the leader, and then knows the deadline.
    expect(cluster.hasAlarm(3)).toBe(true);
    expect(cluster.alarmIn(3)).toBeLessThan(5_000);
    await cluster.world.pass(8_000);
    expect(cluster.alarms(3).fired).toBe(1);
    expect(hasLease(cluster, 3, 7n)).toBe(true);
    expect(cluster.alarmIn(3)).toBeGreaterThan(3_500_000);
  });
});

describe('a leader that others have replaced', () => {
  it('neither expires a lease that they keep alive, nor accepts keep-alives', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    cluster.drop = ({ from, to }) => from !== 0 && (from === 1 || to === 1);
    await sendUntilServed(cluster, putOp('a', '2'), [2, 3]);
    const leader = [2, 3].find((slot) => cluster.status(slot).role === 'leader') ?? 0;
    expect(cluster.status(1).role).toBe('leader');
    for (let n = 0; n < 10; n += 1) {
      expect(await keepAlive(cluster, leader, 7n)).toEqual([10]);
      await cluster.world.pass(2_000);
      // Member 1 knows of no other leader, and its own deadline for the lease has passed.
      const reply = await cluster.world.settle(cluster.request(1, keepAliveOp(7n)));
      expect(reply.outcome.case).not.toBe('response');
    }
    cluster.drop = () => false;
    await cluster.world.pass(5_000);
    for (const slot of [1, 2, 3]) expect(hasLease(cluster, slot, 7n)).toBe(true);
  });
});

describe('leader failure', () => {
  it("redirects a keep-alive that waits for its lease's expiry to commit", async () => {
    const cluster = await startCluster();
    await grantAndRenew(cluster, 1, 7n, 10);
    await untilDeadline(cluster, 1, -1);
    // First entries are lost, and then all peer messages.
    cluster.drop = carriesEntries;
    cluster.fireAlarm(1);
    const pending = cluster.request(1, keepAliveOp(7n), { timeoutMs: 30_000 });
    await cluster.world.pass(100);
    cluster.drop = ({ path }) => path === 'peer';
    const from = cluster.world.now;
    expect((await cluster.world.settle(pending)).outcome.case).toBe('redirect');
    expect(cluster.world.now - from).toBeLessThan(5_000);
  });

  it('gives every lease its TTL again, after which it expires without any client request', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    cluster.stop(1);
    cluster.refuse = ({ from, to }) => from === 1 || to === 1;
    cluster.dropAlarm = (slot) => slot === 1;
    const ended = await timeUntilExpiry(cluster, 2, 7n, 60_000);
    // TTL, the watchdog’s delay, and the TTL again.
    expect(ended).toBeGreaterThan(9_000 + 10_000);
    expect(ended).toBeLessThan(9_000 + 10_000 + 2_000 + 2_000 + 2 * allowanceMs + 3_000);
  });
});
