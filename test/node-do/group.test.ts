/**
 * A simulated group as its clients observe it, during elections, crashes, message loss and long
 * hibernation.
 */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { PingSchema, Redirect_Reason } from '../../src/common/gen/member_pb.js';
import { LogRows } from '../../src/node-do/storage/log-rows.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  compactOp,
  get,
  getOp,
  messageKinds,
  put,
  putOp,
  sendUntilServed,
  startCluster,
  valueIn,
  versionsAt,
} from '../sim/support.ts';

const calls = (cluster: Cluster) => cluster.traffic.filter(({ from }) => from !== 0).length;

describe('the cost of an operation', () => {
  it('a write is an append to one follower and a commit notice, and a later append to the other', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    expect(messageKinds(cluster.traffic)).toEqual(['1>2 append']);
    await cluster.world.pass(1_000);
    expect(calls(cluster)).toBe(3);
    const { lastIndex } = cluster.status(1);
    for (const slot of [2, 3])
      expect(cluster.status(slot)).toMatchObject({ revision: 3, commitIndex: lastIndex });
  });

  it('consecutive writes each carry the commit index of the previous one', async () => {
    const cluster = await startCluster();
    for (const value of ['2', '3', '4', '5']) await put(cluster, 1, 'a', value);
    await cluster.world.pass(1_000);
    expect(calls(cluster)).toBe(4 + 2);
  });

  it('a linearizable read calls one follower and writes no row', async () => {
    const cluster = await startCluster();
    const written = cluster.sql(1).counters.rowsWritten;
    expect(await get(cluster, 1, 'a')).toBe('1');
    await cluster.world.pass(1_000);
    expect(calls(cluster)).toBe(1);
    expect(cluster.sql(1).counters.rowsWritten).toBe(written);
  });

  it('a read at a follower is one request and its reply', async () => {
    const cluster = await startCluster();
    cluster.responses.length = 0;
    expect(await get(cluster, 2, 'a', { readHere: true })).toBe('1');
    expect(messageKinds(cluster.traffic)).toEqual(['2>1 readRequest']);
    expect(cluster.responses).toEqual(['1>2 readReply']);
    await cluster.world.pass(1_000);
    expect(calls(cluster)).toBe(1);
  });

  it('each append and each commit notice gets one reply, in the response to its call', async () => {
    const cluster = await startCluster();
    cluster.responses.length = 0;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    expect(cluster.responses.toSorted()).toEqual([2, 2, 3].map((slot) => `${slot}>1 appendReply`));
  });

  it('a write is at most four rows on each member', async () => {
    const cluster = await startCluster();
    const before = [1, 2, 3].map((slot) => cluster.sql(slot).counters.rowsWritten);
    for (const value of ['2', '3', '4', '5']) await put(cluster, 1, 'a', value);
    await cluster.world.pass(1_000);
    for (const [at, slot] of [1, 2, 3].entries())
      expect(cluster.sql(slot).counters.rowsWritten - (before[at] ?? 0)).toBeLessThanOrEqual(16);
  });

  it('many writes at once share entries', async () => {
    const cluster = await startCluster();
    const before = cluster.status(1).lastIndex;
    await cluster.world.settle(
      Promise.all(Array.from({ length: 64 }, (_, n) => cluster.request(1, putOp(`k${n}`, 'x')))),
    );
    expect(cluster.status(1).revision).toBe(2 + 64);
    expect(cluster.status(1).lastIndex - before).toBeLessThanOrEqual(4);
  });
});

describe('idleness', () => {
  it('all members become idle after a burst', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    await get(cluster, 1, 'a');
    await cluster.world.pass(5_000);
    expect(cluster.world.isQuiet).toBe(true);
    for (const slot of [1, 2, 3]) expect(cluster.status(slot).atRest).toBe(true);
    cluster.traffic.length = 0;
    await cluster.world.pass(3_600_000);
    expect(cluster.traffic).toEqual([]);
  });

  it('a dead member does not keep the others awake', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(60_000);
    cluster.traffic.length = 0;
    await cluster.world.pass(24 * 3_600_000);
    // Each repair alarm makes a few attempts, and the alarms become less frequent.
    expect(cluster.traffic.length).toBeLessThan(30 * 24);
    expect(cluster.traffic.every(({ to }) => to === 3)).toBe(true);
    // Once the member is back, the next write catches it up.
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(5_000);
    expect(cluster.status(3).revision).toBe(4);
    expect([1, 2, 3].map((slot) => cluster.hasAlarm(slot))).toEqual([false, false, false]);
  });

  it('the repair alarm alone catches up a member that comes back', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(60_000);
    // The leader is evicted in the meantime, but its alarm survives.
    cluster.stopAll();
    cluster.drop = () => false;
    await cluster.world.pass(3_600_000);
    expect(cluster.status(3).revision).toBe(3);
    expect(cluster.world.isQuiet).toBe(true);
  });

  it('reads that another follower confirms do not postpone the repair', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(20_000);
    cluster.drop = () => false;
    for (let reads = 0; reads < 10; reads += 1) {
      await get(cluster, 1, 'a');
      await cluster.world.pass(10_000);
    }
    expect(cluster.status(3).revision).toBe(3);
  });
});

describe('waking', () => {
  it('a cold group serves its first read in one round to the quorum, without an election', async () => {
    const cluster = await startCluster();
    const { term } = cluster.status(1);
    cluster.stopAll();
    expect(await get(cluster, 1, 'a')).toBe('1');
    expect(messageKinds(cluster.traffic)).toEqual(['1>2 append', '1>3 append']);
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term, boot: 2 });
  });

  it('a cold group with a round trip of 520 ms needs no election', async () => {
    const cluster = await startCluster({ latencyMs: (from) => (from === 0 ? 1 : 260) });
    await cluster.world.pass(20_000);
    const { term } = cluster.status(1);
    for (let time = 2; time < 5; time += 1) {
      cluster.stopAll();
      await put(cluster, 1, 'a', `${time}`);
      await cluster.world.pass(20_000);
    }
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term });
    expect(cluster.world.isQuiet).toBe(true);
  });

  it('a cold follower names the leader of its term', async () => {
    const cluster = await startCluster();
    cluster.stopAll();
    const { outcome } = await cluster.world.settle(cluster.request(3, getOp('a')));
    expect(outcome.value).toMatchObject({ reason: Redirect_Reason.NOT_LEADER, leaderPlace: 1 });
  });

  it('a cold start reads a fixed number of rows, however long the log', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    const rowsAtStart = async () => {
      await cluster.world.pass(1_000);
      cluster.stop(1);
      const { counters } = cluster.sql(1);
      const before = counters.rowsRead;
      cluster.instance(1);
      return counters.rowsRead - before;
    };
    expect(await rowsAtStart()).toBeLessThan(20);
    for (let n = 0; n < 200; n += 1) await put(cluster, 1, `k${n}`, 'x');
    const saved = await rowsAtStart();
    expect(saved).toBeLessThan(20);
    for (let n = 0; n < 400; n += 1) await put(cluster, 1, `k${n}`, 'x');
    expect(await rowsAtStart()).toBeLessThanOrEqual(saved);
  });
});

describe('leader failure', () => {
  it('nothing acknowledged is lost, and a suspicion finds the next leader within a second', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    cluster.stop(1);
    cluster.drop = ({ to, from }) => to === 1 || from === 1;
    const sentAt = cluster.world.now;
    const reply = cluster.request(2, getOp('a'), { suspectTerm: BigInt(1) });
    expect(valueIn(await cluster.world.settle(reply))).toBe('2');
    expect(cluster.world.now - sentAt).toBeLessThan(1_000);
    expect([2, 3]).toContain(cluster.leader());
    const elections = [2, 3].map((slot) => cluster.status(slot).counters.elections);
    expect(Math.max(...elections)).toBeGreaterThan(0);
  });

  it('a member that can reach the leader relays instead of campaigning', async () => {
    const cluster = await startCluster();
    const { term } = cluster.status(1);
    const reply = cluster.request(2, putOp('a', '2'), { suspectTerm: BigInt(term) });
    expect((await cluster.world.settle(reply)).servedBy?.place).toBe(1);
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term, revision: 3 });
  });

  it('a member that cannot confirm the leader redirects to the last known one well before the deadline', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to, from }) => from !== 0 && (to === 2 || from === 2);
    const sentAt = cluster.world.now;
    const reply = cluster.request(2, getOp('a'), { suspectTerm: 1n, timeoutMs: 400 });
    const { outcome } = await cluster.world.settle(reply);
    expect(outcome.value).toMatchObject({ leaderPlace: 1, confirmed: false });
    expect(cluster.world.now - sentAt).toBeLessThan(300);
  });

  it('a ping that suspects an unresponsive leader waits until the next one is elected', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to, from }) => to === 1 || from === 1;
    const ping = { case: 'ping', value: create(PingSchema) } as const;
    const reply = cluster.request(3, ping, { suspectTerm: 1n, timeoutMs: 600 });
    expect((await cluster.world.settle(reply)).outcome.case).toBe('response');
  });

  it('a write that may have reached a core is not proposed again', async () => {
    const cluster = await startCluster();
    for (const slot of [1, 2]) {
      const reply = cluster.request(slot, putOp('a', '2'), { mayPropose: false, suspectTerm: 1n });
      expect((await cluster.world.settle(reply)).outcome.case).toBe('redirect');
    }
    expect(cluster.status(1).revision).toBe(2);
  });

  it('a write whose quorum never replies has an unknown outcome', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    const reply = cluster.request(1, putOp('a', '2'), { timeoutMs: 300 });
    const { outcome } = await cluster.world.settle(reply);
    expect(outcome.value).toMatchObject({ error: 'OutcomeUnknown', outcomeUnknown: true });
    // Only the old leader has the entry, so whether it is applied depends on who leads next.
    cluster.drop = () => false;
    expect(['1', '2']).toContain(valueIn(await sendUntilServed(cluster, getOp('a'))));
  });

  it('a leader without a quorum serves no read', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    const reply = await cluster.world.settle(cluster.request(1, getOp('a'), { timeoutMs: 3_000 }));
    expect(reply.outcome.case).not.toBe('response');
    expect(cluster.status(1).role).not.toBe('leader');
  });

  it('a deposed, partitioned leader serves no stale value', async () => {
    const cluster = await startCluster();
    const cut = (slot: number) =>
      (cluster.drop = ({ to, from }) => from !== 0 && (to === slot || from === slot));
    cut(1);
    const taken = cluster.request(2, putOp('a', '2'), { suspectTerm: 1n });
    await cluster.world.settle(taken);
    // Member 1 has not learned that it was deposed.
    const stale = cluster.request(1, getOp('a'), { timeoutMs: 2_000 });
    expect((await cluster.world.settle(stale)).outcome.case).not.toBe('response');
    cluster.drop = () => false;
    expect(valueIn(await sendUntilServed(cluster, getOp('a')))).toBe('2');
  });
});

describe('a superseded instance', () => {
  it("gets no entries to acknowledge, because a call's response carries only replies", async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(60_000);
    cluster.drop = () => false;
    cluster.responses.length = 0;
    // Member 3 calls the leader, which sends its entries in a separate call.
    const { term } = cluster.status(1);
    await cluster.world.settle(cluster.request(3, getOp('a'), { suspectTerm: BigInt(term) }));
    await cluster.world.pass(1_000);
    expect(cluster.responses).toContain('1>3 readReply');
    expect(cluster.responses.filter((response) => response.endsWith(' append'))).toEqual([]);
    expect(cluster.status(3).revision).toBe(3);
  });
});

describe('fail-stop', () => {
  it('a follower that has lost acknowledged entries is not retried in a tight loop', async () => {
    const cluster = await startCluster();
    const entries = cluster.status(3).lastIndex;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    cluster.stop(3);
    // The last put is only in the log.
    new LogRows(cluster.sql(3), 0).truncate(entries + 1);
    cluster.traffic.length = 0;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(60_000);
    const sentAt = cluster.traffic.filter(({ from, to }) => from === 1 && to === 3).length;
    expect(sentAt).toBeLessThan(30);
    expect(cluster.status(1).atRest).toBe(true);
  });

  it('a leader whose storage was rolled back stops instead of writing a second entry at the same index', async () => {
    const cluster = await startCluster();
    const { lastIndex } = cluster.status(1);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    // Simulates restoring an older copy, which lacks the last entry, its effects and its boot
    // number.
    cluster.stop(1);
    // The last put is only in the log.
    new LogRows(cluster.sql(1), 0).truncate(lastIndex + 1);
    const reply = await cluster.world.settle(cluster.request(1, putOp('a', 'other')));
    // The write was neither saved nor sent, and is not confused with the entry that others hold at
    // its index.
    expect(reply.outcome.case).toBe('redirect');
    // The slot is no longer a member. It redirects to the group, and waits to be added again.
    expect(cluster.status(1)).toMatchObject({ born: false, role: 'unborn' });
    const next = await cluster.world.settle(cluster.request(1, getOp('a')));
    expect(next.outcome).toMatchObject({ case: 'redirect', value: { places: [1, 2, 3] } });
    expect(await get(cluster, 2, 'a', { serializable: true })).toBe('2');
    // The same holds after a restart.
    cluster.stop(1);
    expect(cluster.status(1)).toMatchObject({ born: false, role: 'unborn' });
  });
});

describe('compaction', () => {
  it('a physical compaction responds once the rows are deleted, and every member deletes them', async () => {
    const cluster = await startCluster();
    for (let n = 0; n < 30; n += 1) await put(cluster, 1, 'a', String(n));
    const reply = await cluster.world.settle(cluster.request(1, compactOp(30, true)));
    expect(reply.outcome.case).toBe('response');
    expect(versionsAt(cluster, 1)).toBe(32 - 30 + 1);
    await cluster.world.pass(1_000);
    expect([2, 3].map((slot) => versionsAt(cluster, slot))).toEqual([3, 3]);
    expect(cluster.status(1).compactRevision).toBe(30);
  });

  it('the next instance finishes the deletions of an evicted member', async () => {
    const cluster = await startCluster();
    for (let n = 0; n < 30; n += 1) await put(cluster, 1, 'a', String(n));
    await cluster.world.settle(cluster.request(1, compactOp(30, false)));
    cluster.stopAll();
    expect(await get(cluster, 1, 'a')).toBe('29');
    await cluster.world.pass(1_000);
    expect(versionsAt(cluster, 1)).toBe(3);
    expect(cluster.status(1).atRest).toBe(true);
  });
});
