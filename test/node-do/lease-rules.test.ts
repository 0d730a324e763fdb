/**
 * The lease rules of consensus-rules.md, each tested by a schedule that breaks without it. `npm run
 * mutants` removes each rule and requires that its test fails.
 */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { AskDeadlineSchema } from '../../src/common/gen/member_pb.js';
import { openMachine } from '../../src/node-do/storage/open-machine.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  carriesEntries,
  compactOp,
  grant,
  grantAndRenew,
  grantOp,
  hasLease,
  keepAlive,
  keepAliveOp,
  put,
  responseOf,
  revokeOp,
  startCluster,
  timeToLive,
  timeUntilExpiry,
  ttlsIn,
  untilDeadline,
} from '../sim/support.ts';

/** How much later a deadline is than its TTL, and an alarm than its deadline. */
const allowanceMs = 500;
const gridMs = 500;

/** Members with a round trip of 200 ms between them, and clients nearby. */
const far = { latencyMs: (from: number, to: number) => (from === 0 || to === 0 ? 1 : 100) };

async function untilAlarm(cluster: Cluster, slot: number, beforeMs: number): Promise<void> {
  const inMs = cluster.alarmIn(slot);
  if (inMs === null) throw new Error('an alarm is set');
  await cluster.world.pass(inMs - beforeMs);
}

async function transfer(cluster: Cluster, to: number): Promise<void> {
  const op = { case: 'transferLeader', value: to } as const;
  await cluster.world.settle(cluster.request(cluster.leader() ?? 1, op));
  expect(cluster.leader()).toBe(to);
}

describe('rule 6: an expiry that races with other requests', () => {
  it('does not affect a later grant of the same ID', async () => {
    const cluster = await startCluster(far);
    await grantAndRenew(cluster, 1, 7n, 5);
    await untilDeadline(cluster, 1, 100);
    // These are in flight while the alarm still sees the old lease.
    const revoked = cluster.request(1, revokeOp(7n));
    const granted = cluster.request(1, grantOp(7n, 60));
    await cluster.world.pass(101);
    const { lastIndex } = cluster.status(1);
    cluster.fireAlarm(1);
    await cluster.world.pass(30);
    expect(cluster.status(1).lastIndex).toBe(lastIndex + 1);
    expect((await cluster.world.settle(revoked)).outcome.case).toBe('response');
    expect((await cluster.world.settle(granted)).outcome.case).toBe('response');
    await cluster.world.pass(2_000);
    expect(await timeToLive(cluster, 1, 7n)).toMatchObject({ grantedTTL: 60n });
  });

  it('waits for an earlier keep-alive', async () => {
    const cluster = await startCluster(far);
    await grantAndRenew(cluster, 1, 7n, 5);
    await untilDeadline(cluster, 1, 100);
    // The keep-alive arrives in time, but is confirmed after the deadline.
    const pending = cluster.request(1, keepAliveOp(7n));
    await cluster.world.pass(101);
    cluster.fireAlarm(1);
    expect(ttlsIn(await cluster.world.settle(pending))).toEqual([5]);
    const ended = await timeUntilExpiry(cluster, 1, 7n, 20_000);
    expect(ended).toBeGreaterThan(5_000 - 200);
    expect(ended).toBeLessThan(5_000 + allowanceMs + gridMs + 500);
  });

  it('waits no longer than two seconds for a keep-alive that nobody confirms', async () => {
    // No follower replies for longer than that, but the leader does not step down.
    const cluster = await startCluster({ tuning: { core: { electionTimeoutMs: 10_000 } } });
    await grantAndRenew(cluster, 1, 7n, 5);
    await untilDeadline(cluster, 1, 100);
    cluster.drop = ({ path }) => path === 'peer';
    void cluster.request(1, keepAliveOp(7n));
    const { lastIndex } = cluster.status(1);
    await cluster.world.pass(101);
    cluster.fireAlarm(1);
    await cluster.world.pass(1_900);
    expect(cluster.status(1).lastIndex).toBe(lastIndex);
    await cluster.world.pass(200);
    expect(cluster.status(1)).toMatchObject({ role: 'leader', lastIndex: lastIndex + 1 });
  });

  it('makes a keep-alive fail if it was proposed before that was confirmed', async () => {
    const cluster = await startCluster();
    await grantAndRenew(cluster, 1, 7n, 5);
    // The expiry's entry is lost at first, but read confirmations are not.
    cluster.drop = carriesEntries;
    await untilDeadline(cluster, 1, -1);
    cluster.fireAlarm(1);
    const pending = cluster.request(1, keepAliveOp(7n));
    await cluster.world.pass(100);
    expect(hasLease(cluster, 1, 7n)).toBe(true);
    cluster.drop = () => false;
    expect(ttlsIn(await cluster.world.settle(pending))).toEqual([0]);
    expect(hasLease(cluster, 1, 7n)).toBe(false);
  });

  it('does not come early if the instance that accepted a keep-alive has stopped', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(8_000);
    expect(await keepAlive(cluster, 1, 7n)).toEqual([10]);
    cluster.stopAll();
    expect(await timeUntilExpiry(cluster, 1, 7n, 30_000)).toBeGreaterThan(10_000);
  });
});

describe('a restart of the service', () => {
  it('gives every lease its full TTL again, but an eviction does not', async () => {
    for (const isRestarted of [true, false]) {
      const cluster = await startCluster();
      await grant(cluster, 1, 7n, 10);
      cluster.stopAll();
      await cluster.world.pass(9_000);
      const startedAt = cluster.world.now;
      if (isRestarted) cluster.settings = { ...cluster.settings, servingSince: startedAt };
      // Each status request starts a new instance.
      for (const slot of [1, 2, 3]) cluster.status(slot);
      await timeToLive(cluster, 1, 7n);
      await timeUntilExpiry(cluster, 1, 7n, 30_000);
      const lastedMs = cluster.world.now - startedAt;
      if (isRestarted) expect(lastedMs).toBeGreaterThan(10_000);
      else expect(lastedMs).toBeLessThan(3_000);
    }
  });
});

describe('rule 7: deadlines belong to a term', () => {
  it('a leader that is evicted every ten seconds does not restart them', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await cluster.world.pass(1_000);
    // The new leader's term starts with the lease in place, and it has written no row for it.
    await transfer(cluster, 2);
    const from = cluster.world.now;
    for (let n = 0; n < 5; n += 1) {
      await cluster.world.pass(10_000);
      cluster.stopAll();
      // The request makes the next instance load the deadlines.
      await timeToLive(cluster, 2, 7n);
    }
    expect(await timeToLive(cluster, 2, 7n)).toMatchObject({ TTL: 9n });
    await timeUntilExpiry(cluster, 2, 7n, 120_000);
    expect(cluster.world.now - from).toBeGreaterThan(60_000);
    expect(cluster.world.now - from).toBeLessThan(60_000 + allowanceMs + gridMs + 200);
  });

  it('deadlines that were written in an earlier term are ignored', async () => {
    const cluster = await startCluster();
    await grantAndRenew(cluster, 1, 7n, 10);
    await transfer(cluster, 2);
    for (let n = 0; n < 4; n += 1) {
      await cluster.world.pass(6_000);
      expect(await keepAlive(cluster, 2, 7n)).toEqual([10]);
    }
    // By member 1's own rows, the lease expired long ago.
    await transfer(cluster, 1);
    expect(await timeUntilExpiry(cluster, 1, 7n, 30_000)).toBeGreaterThan(10_000);
  });

  it('a TTL counts from when the leader applied the grant, also after a restart', async () => {
    const cluster = await startCluster();
    await cluster.world.pass(3_600_000);
    await grant(cluster, 1, 7n, 10);
    cluster.stopAll();
    await cluster.world.pass(gridMs);
    expect(await timeToLive(cluster, 1, 7n)).toMatchObject({ TTL: 9n });
    expect(await timeUntilExpiry(cluster, 1, 7n, 30_000)).toBeGreaterThan(10_000 - 100);
  });

  it('a lease whose grant was saved keeps its deadline after a restart', async () => {
    const cluster = await startCluster();
    await cluster.world.pass(3_600_000);
    await grant(cluster, 1, 7n, 10);
    // A compaction saves everything before it.
    responseOf(await cluster.world.settle(cluster.request(1, compactOp(2, false))));
    expect(cluster.sql(1).first('SELECT count(*) FROM kv_lease')).toEqual([1]);
    cluster.stopAll();
    await put(cluster, 1, 'a', '2');
    const ended = await timeUntilExpiry(cluster, 1, 7n, 30_000);
    expect(ended).toBeGreaterThan(10_000);
    expect(ended).toBeLessThan(10_000 + allowanceMs + gridMs + 100);
  });

  it('a lease keeps its deadline if its grant is saved while a restarted leader reads the deadlines', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ size: 1 });
    const others = Array.from({ length: 200 }, (_, n) => grantOp(BigInt(2_000 + n), 7_200));
    await cluster.world.pass(3_600_000);
    await cluster.world.settle(Promise.all(others.map((op) => cluster.request(1, op))));
    responseOf(await cluster.world.settle(cluster.request(1, compactOp(1, false))));
    await grant(cluster, 1, 1n, 60);
    await cluster.world.pass(1_000);
    expect(cluster.sql(1).first('SELECT count(*) FROM kv_lease')).toEqual([200]);
    cluster.stopAll();
    responseOf(await cluster.world.settle(cluster.request(1, compactOp(2, false))));
    const ended = await timeUntilExpiry(cluster, 1, 1n, 120_000);
    expect(ended).toBeGreaterThan(58_900);
    expect(ended).toBeLessThan(59_000 + allowanceMs + gridMs + 100);
  });

  it('a slow commit does not shorten the TTL after a restart', async () => {
    const cluster = await startCluster({ tuning: { core: { electionTimeoutMs: 10_000 } } });
    cluster.drop = carriesEntries;
    const granted = cluster.request(1, grantOp(7n, 10));
    await cluster.world.pass(2_000);
    cluster.drop = () => false;
    responseOf(await cluster.world.settle(granted));
    cluster.stopAll();
    await put(cluster, 1, 'a', '2');
    expect(await timeUntilExpiry(cluster, 1, 7n, 30_000)).toBeGreaterThan(10_000);
  });

  it('the time for which a grant was withheld does not count against its TTL', async () => {
    const cluster = await startCluster({ tuning: { core: { electionTimeoutMs: 10_000 } } });
    await cluster.world.pass(3_600_000);
    await put(cluster, 1, 'a', '1');
    await cluster.world.pass(1_000);
    const { lastIndex } = cluster.status(1);
    cluster.stopAll();
    // A quorum responds to the new instance, so the grant is appended, but it cannot commit.
    cluster.drop = carriesEntries;
    cluster.request(1, grantOp(7n, 10)).catch(() => {});
    await cluster.world.pass(1);
    expect(cluster.status(1).lastIndex).toBe(lastIndex);
    // For the leader, the response takes two seconds.
    cluster.skew(1, 2_000);
    await cluster.world.pass(100);
    expect(cluster.status(1).lastIndex).toBe(lastIndex + 1);
    expect(hasLease(cluster, 1, 7n)).toBe(false);
    cluster.stopAll();
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '2');
    const ended = await timeUntilExpiry(cluster, 1, 7n, 30_000);
    expect(ended).toBeGreaterThan(10_000);
    expect(ended).toBeLessThan(10_000 + allowanceMs + gridMs + 100);
  });

  /** Uses up the commit notes, so that the next instance must commit the end of its log again. */
  async function startWithoutNotes(): Promise<Cluster> {
    const cluster = await startCluster();
    await cluster.world.pass(3_600_000);
    for (let n = 0; n < 4; n += 1) {
      await put(cluster, 1, 'a', '2');
      await cluster.world.pass(200);
    }
    return cluster;
  }

  it('a grant that is applied again does not restart its TTL', async () => {
    const cluster = await startWithoutNotes();
    await cluster.world.settle(cluster.request(1, grantOp(7n, 60)));
    await cluster.world.pass(30_000);
    cluster.stopAll();
    expect(openMachine(cluster.sql(1)).lease(7n)).toBeNull();
    await put(cluster, 1, 'a', '3');
    const ended = await timeUntilExpiry(cluster, 1, 7n, 120_000);
    expect(ended).toBeGreaterThan(30_000);
    expect(ended).toBeLessThan(30_000 + allowanceMs + gridMs + 100);
  });

  it('a keep-alive still counts when a revoke and a grant of its ID are applied again', async () => {
    const cluster = await startWithoutNotes();
    const ops = [grantOp(7n, 60), revokeOp(7n), grantOp(7n, 60), revokeOp(7n), grantOp(7n, 60)];
    await cluster.world.settle(Promise.all(ops.map((op) => cluster.request(1, op))));
    await cluster.world.pass(30_000);
    expect(await keepAlive(cluster, 1, 7n)).toEqual([60]);
    const { lastIndex } = cluster.status(1);
    expect(openMachine(cluster.sql(1)).appliedIndex).toBeLessThan(lastIndex);
    for (let n = 0; n < 2; n += 1) {
      cluster.stopAll();
      expect(await timeToLive(cluster, 1, 7n)).toMatchObject({ TTL: 59n });
      await cluster.world.pass(100);
    }
    expect(await timeUntilExpiry(cluster, 1, 7n, 120_000)).toBeGreaterThan(60_000);
  });

  it('deadline rows of earlier terms are deleted', async () => {
    const cluster = await startCluster();
    for (let id = 1n; id <= 3n; id += 1n) await grantAndRenew(cluster, 1, id, 3_600);
    await transfer(cluster, 2);
    await cluster.world.settle(cluster.request(2, revokeOp(1n)));
    await transfer(cluster, 1);
    await cluster.world.pass(1_000);
    expect(cluster.sql(1).all('SELECT id FROM lease_deadline')).toEqual([]);
  });

  it('deadline rows of revoked leases are deleted', async () => {
    const cluster = await startCluster();
    for (let id = 1n; id <= 3n; id += 1n) {
      await grantAndRenew(cluster, 1, id, 60);
      responseOf(await cluster.world.settle(cluster.request(1, revokeOp(id))));
    }
    expect(cluster.sql(1).first('SELECT count(*) FROM lease_deadline')).toEqual([0]);
  });
});

describe('rule 14: watchdogs converge', () => {
  /** Counts the alarms that fire at `slot` within `ms`. The members hibernate in between. */
  async function alarmsFiredWithin(cluster: Cluster, slot: number, ms: number): Promise<number> {
    const before = cluster.alarms(slot).fired;
    for (let passed = 0; passed < ms; passed += 30_000) {
      await cluster.world.pass(30_000);
      cluster.evictIdle();
    }
    return cluster.alarms(slot).fired - before;
  }

  it('a former leader runs its watchdog like the other followers', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await transfer(cluster, 2);
    await transfer(cluster, 3);
    await cluster.world.pass(5_000);
    cluster.stopAll();
    cluster.refuse = ({ from, to }) => from === 3 || to === 3;
    cluster.dropAlarm = (slot) => slot === 3;
    await cluster.world.pass(24 * 3_600_000);
    expect(hasLease(cluster, 1, 7n)).toBe(false);
  });

  /** Nothing reaches these members, and their alarms do not fire. */
  function kill(cluster: Cluster, ...dead: number[]): void {
    cluster.stopAll();
    cluster.refuse = ({ from, to }) => dead.includes(from) || dead.includes(to);
    cluster.dropAlarm = (slot) => dead.includes(slot);
  }

  /** The lease's TTL, the watchdog's delay, an election, and the TTL again. */
  const afterElectionMs = 2 * (10_000 + allowanceMs + gridMs) + 8_000;

  it.each([2, 3, 4, 5])(
    'a lease expires promptly if the leader and member %i of 5 die',
    async (n) => {
      const cluster = await startCluster({ size: 5 });
      await grant(cluster, 1, 7n, 10);
      await cluster.world.pass(1_000);
      kill(cluster, 1, n);
      expect(await timeUntilExpiry(cluster, n === 2 ? 3 : 2, 7n, 120_000)).toBeLessThan(
        afterElectionMs,
      );
    },
  );

  it('a member that leaves standby does not wait for its late alarm', async () => {
    const cluster = await startCluster();
    await transfer(cluster, 3);
    await grant(cluster, 3, 7n, 10);
    await cluster.world.pass(500);
    expect(cluster.alarmIn(2)).toBeGreaterThan(60_000);
    await transfer(cluster, 1);
    await cluster.world.pass(500);
    expect(cluster.alarmIn(2)).toBeLessThan(5_000);
  });

  it('a member on standby gets a lease expired if no other alarm fires', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    await cluster.world.pass(1_000);
    kill(cluster, 1);
    cluster.dropAlarm = (slot) => slot !== 3;
    expect(await timeUntilExpiry(cluster, 3, 7n, 600_000)).toBeLessThan(
      60_000 + afterElectionMs + 60_000,
    );
  });

  it('a leader that is deposed during a deadline request does not report that there is no lease', async () => {
    const cluster = await startCluster();
    await grantAndRenew(cluster, 1, 7n, 10);
    cluster.stopAll();
    cluster.dropAlarm = () => true;
    await untilDeadline(cluster, 1, -1);
    cluster.drop = ({ path }) => path === 'peer';
    const op = { case: 'askDeadline', value: create(AskDeadlineSchema) } as const;
    const { outcome } = await cluster.world.settle(cluster.request(1, op));
    expect(cluster.status(1).role).not.toBe('leader');
    expect(outcome.case).toBe('redirect');
  });

  it('the reply names the earliest deadline, and a reply without one stops the watchdog', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await grant(cluster, 1, 8n, 3_600);
    await cluster.world.settle(cluster.request(1, revokeOp(7n)));
    expect(await alarmsFiredWithin(cluster, 2, 3_500_000)).toBe(1);
    await cluster.world.settle(cluster.request(1, revokeOp(8n)));
    expect(await alarmsFiredWithin(cluster, 2, 24 * 3_600_000)).toBe(1);
    expect([1, 2, 3].map((slot) => cluster.hasAlarm(slot))).toEqual([false, false, false]);
  });

  it('without a reply, the interval keeps growing across restarts', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await cluster.world.pass(1_000);
    cluster.refuse = ({ from, to }) => from === 1 || to === 1 || from === 2 || to === 2;
    cluster.dropAlarm = (slot) => slot < 3;
    expect(await alarmsFiredWithin(cluster, 3, 12 * 3_600_000)).toBeLessThan(12 + 15);
    // Once a member replies again, the lease expires.
    cluster.refuse = () => false;
    expect(await timeUntilExpiry(cluster, 3, 7n, 2 * 3_600_000)).toBeLessThan(3_600_000 + 180_000);
  });

  it('a leader that cannot expire its leases is queried less and less often', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    await cluster.world.pass(1_000);
    cluster.drop = ({ path }) => path === 'peer';
    expect(await alarmsFiredWithin(cluster, 2, 12 * 3_600_000)).toBeLessThan(12 + 15);
  });

  const slowMs = 1_000;
  /** Member 2's deadline request to the leader is slow. */
  async function startWithSlowWatchdog() {
    let oneWayMs = slowMs;
    const latencyMs = (from: number, to: number) => (from === 2 && to === 1 ? oneWayMs : 1);
    const cluster = await startCluster({ latencyMs });
    const untilReplied = async () => {
      await untilAlarm(cluster, 2, -slowMs - 100);
      oneWayMs = 1;
    };
    return { cluster, untilReplied };
  }

  it('a reply that arrives after its member became the leader schedules no watchdog', async () => {
    const { cluster, untilReplied } = await startWithSlowWatchdog();
    await grant(cluster, 1, 7n, 60);
    await grant(cluster, 1, 8n, 3_600);
    await untilReplied();
    await transfer(cluster, 2);
    await cluster.world.pass(3 * slowMs);
    expect(cluster.sql(2).first('SELECT watch_at FROM raft_identity')).toEqual([0]);
  });

  it("a reply that predates a lease does not stop that lease's watchdog", async () => {
    const { cluster, untilReplied } = await startWithSlowWatchdog();
    await grant(cluster, 1, 7n, 60);
    await cluster.world.settle(cluster.request(1, revokeOp(7n)));
    await untilReplied();
    await grant(cluster, 1, 8n, 60);
    await cluster.world.pass(2 * slowMs);
    cluster.stopAll();
    cluster.dropAlarm = (slot) => slot !== 2;
    expect(await timeUntilExpiry(cluster, 2, 8n, 600_000)).toBeLessThan(70_000);
  });

  it('an alarm handler whose request was lost tries again', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    cluster.dropAlarm = (slot) => slot !== 2;
    cluster.drop = ({ path }) => path === 'client';
    await untilAlarm(cluster, 2, -100);
    expect(cluster.alarms(2).fired).toBe(1);
    // The instance stops while its request is in flight.
    cluster.stopAll();
    cluster.drop = () => false;
    expect(await timeUntilExpiry(cluster, 2, 7n, 600_000)).toBeLessThan(61_000);
  });
});
