/** A member measures its waits in elapsed time, even if its clock is set in the meantime. */
import { describe, expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import {
  getOp,
  grant,
  hasLease,
  keepAlive,
  put,
  putOp,
  responseOf,
  sendUntilServed,
  startCluster,
  timeToLive,
  timeUntilExpiry,
  valueIn,
} from '../sim/support.ts';

const hourMs = 3_600_000;

/** Sends many writes at once, so that the next ones are batched. */
async function burst(cluster: Cluster): Promise<void> {
  const pending = Array.from({ length: 20 }, (_, n) => cluster.request(1, putOp('b', `${n}`)));
  for (const request of pending) responseOf(await cluster.world.settle(request));
}

describe('a clock that is set back', () => {
  it('does not delay the writes of a busy leader', async () => {
    const cluster = await startCluster();
    await burst(cluster);
    cluster.skew(1, -hourMs);
    responseOf(await cluster.world.settle(cluster.request(1, putOp('a', '2'))));
  });

  it('does not prevent a leader from resending lost messages', async () => {
    const cluster = await startCluster();
    cluster.skew(1, -hourMs);
    cluster.drop = ({ from }) => from === 1;
    const pending = cluster.request(1, putOp('a', '2'));
    await cluster.world.pass(10);
    cluster.drop = () => false;
    responseOf(await cluster.world.settle(pending));
  });

  it("does not extend a client's timeout", async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    const pending = cluster.request(1, putOp('a', '2'), { timeoutMs: 2_000 });
    await cluster.world.pass(10);
    cluster.skew(1, -hourMs);
    const startedAt = cluster.world.now;
    await cluster.world.settle(pending);
    expect(cluster.world.now - startedAt).toBeLessThan(10_000);
  });

  it('does not prevent members from replacing a dead leader', async () => {
    const cluster = await startCluster();
    await cluster.world.settle(cluster.request(3, getOp('a'), { readHere: true }));
    for (const slot of [2, 3]) cluster.skew(slot, -hourMs);
    cluster.refuse = ({ to }) => to === 1;
    const startedAt = cluster.world.now;
    expect(valueIn(await sendUntilServed(cluster, getOp('a'), [3, 2]))).toBe('1');
    expect(cluster.world.now - startedAt).toBeLessThan(10_000);
  });

  it('does not make a later instance forget that a member has to catch up', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    cluster.skew(1, hourMs);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(30_000);
    expect(cluster.hasAlarm(1)).toBe(true);
    // The alarm's time passes while there is work, which this instance does not finish.
    cluster.skew(1, 2 * hourMs);
    await put(cluster, 1, 'a', '3');
    expect(cluster.hasAlarm(1)).toBe(false);
    cluster.stop(1);
    cluster.skew(1, 0);
    await put(cluster, 1, 'a', '4');
    await cluster.world.pass(20_000);
    cluster.drop = () => false;
    // The repair was due, so it does not wait an hour for the clock to get there again.
    await cluster.world.pass(hourMs / 10);
    expect(cluster.status(3).revision).toBe(5);
  });

  it('does not hide a dropped repair alarm from a later instance', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(30_000);
    cluster.dropAlarm = () => true;
    await cluster.world.pass(60_000);
    cluster.stop(1);
    cluster.skew(1, -hourMs);
    cluster.dropAlarm = () => false;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(20_000);
    cluster.drop = () => false;
    await cluster.world.pass(2 * hourMs);
    expect(cluster.status(3).revision).toBe(4);
  });
});

describe('a clock that is set forward', () => {
  /** Grants leases of one and five minutes, and then sets all clocks forward by `ms`. */
  async function setForward(ms: number, isEvicted: boolean): Promise<Cluster> {
    const cluster = await startCluster({ tellsClockSet: true });
    await grant(cluster, 1, 7n, 60);
    await grant(cluster, 1, 8n, 300);
    await cluster.world.pass(5_000);
    if (isEvicted) cluster.stopAll();
    for (const slot of [1, 2, 3]) cluster.skew(slot, ms);
    return cluster;
  }

  it.each([
    ['running', false],
    ['evicted', true],
  ])(
    'expires every lease, but none early, if the leader is %s',
    { tags: 'long' },
    async (_, isEvicted) => {
      const cluster = await setForward(hourMs, isEvicted);
      await put(cluster, 1, 'a', '2');
      expect(await timeUntilExpiry(cluster, 1, 7n, hourMs)).toBeGreaterThan(54_000);
      expect(hasLease(cluster, 1, 8n)).toBe(true);
      const ended = await timeUntilExpiry(cluster, 1, 8n, hourMs);
      expect(ended).toBeGreaterThan(235_000);
      expect(ended).toBeLessThan(600_000);
    },
  );

  it('expires no lease early if there is no request until the alarm fires', {
    tags: 'long',
  }, async () => {
    const cluster = await setForward(hourMs, true);
    expect(await timeUntilExpiry(cluster, 1, 7n, hourMs)).toBeGreaterThan(54_000);
    expect(hasLease(cluster, 1, 8n)).toBe(true);
    expect(await timeUntilExpiry(cluster, 1, 8n, hourMs)).toBeGreaterThan(235_000);
  });

  it("by slightly more than a lease's remaining TTL does not expire it at a running leader", async () => {
    const cluster = await setForward(58_000, false);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(15_000);
    expect(hasLease(cluster, 1, 7n)).toBe(true);
    expect(await keepAlive(cluster, 1, 7n)).toEqual([60]);
  });

  it("does not reduce a lease's reported TTL", async () => {
    const cluster = await setForward(hourMs, false);
    expect((await timeToLive(cluster, 1, 7n)).TTL).toBeGreaterThan(50n);
  });

  it("by less than a lease's remaining TTL does not expire it early when another lease expires", {
    tags: 'long',
  }, async () => {
    const cluster = await setForward(40_000, false);
    await grant(cluster, 1, 9n, 10);
    expect(await timeUntilExpiry(cluster, 1, 7n, hourMs)).toBeGreaterThan(54_000);
  });

  it("by less than a lease's remaining TTL does not expire it early after the leader hibernated", {
    tags: 'long',
  }, async () => {
    const cluster = await setForward(40_000, true);
    await put(cluster, 1, 'a', '2');
    expect(await timeUntilExpiry(cluster, 1, 7n, hourMs)).toBeGreaterThan(54_000);
  });
});
