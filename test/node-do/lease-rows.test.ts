/**
 * The rows that keep-alives write at the leader, and how its next instance uses them
 * (src/node-do/leases/README.md).
 */
import { describe, expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import {
  grant,
  hasLease,
  keepAlive,
  keepAliveOp,
  startCluster,
  timeUntilExpiry,
  ttlsIn,
} from '../sim/support.ts';

/** The skew allowance, the granularity of alarms, and the latency. */
const lateMs = 500 + 500 + 200;
/** How long a superseded instance may still reply. */
const lastRepliesMs = 5_000;
/** With this tuning, every keep-alive exceeds the limit of exact rows. */
const busy = { tuning: { exactRowsMax: 0 } };

const rowsAt = (cluster: Cluster) => cluster.sql(1).counters.rowsWritten;

describe('with frequent keep-alives', () => {
  it('most of them write nothing', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    const ids = Array.from({ length: 40 }, (_, at) => BigInt(at + 1));
    for (const id of ids) await grant(cluster, 1, id, 3);
    const keepForSeconds = async (seconds: number) => {
      const before = rowsAt(cluster);
      for (let n = 0; n < seconds; n += 1) {
        for (const id of ids) expect(await keepAlive(cluster, 1, id)).toEqual([3]);
        await cluster.world.pass(900);
      }
      return rowsAt(cluster) - before;
    };
    // Warm up until the instance counts as long-lived.
    await keepForSeconds(5);
    // One row per lease in ten TTLs, plus at most one a second.
    expect(await keepForSeconds(60)).toBeLessThanOrEqual(3 * ids.length + 60);
    for (const id of ids) expect(hasLease(cluster, 1, id)).toBe(true);
    expect(await timeUntilExpiry(cluster, 1, 1n, 10_000)).toBeLessThanOrEqual(3_000 + lateMs);
  });

  it('a keep-alive without a row survives a restart of the leader', { tags: 'long' }, async () => {
    const cluster = await startCluster(busy);
    await grant(cluster, 1, 7n, 10);
    await keepAlive(cluster, 1, 7n);
    // This lasts longer than one row covers.
    for (let n = 0; n < 25; n += 1) {
      await cluster.world.pass(8_000);
      expect(await keepAlive(cluster, 1, 7n)).toEqual([10]);
    }
    const rows = rowsAt(cluster);
    await cluster.world.pass(1_000);
    await keepAlive(cluster, 1, 7n);
    expect(rowsAt(cluster)).toBe(rows);
    cluster.stopAll();
    expect(await timeUntilExpiry(cluster, 1, 7n, 60_000)).toBeGreaterThan(10_000);
  });

  it('a keep-alive that is confirmed late writes a row, because the next instance may have started', async () => {
    const cluster = await startCluster(busy);
    await grant(cluster, 1, 7n, 60);
    // The leader becomes idle, and notes its commit index.
    await cluster.world.pass(1_000);
    await keepAlive(cluster, 1, 7n);
    const rowsWhenFrozenFor = async (ms: number) => {
      const before = rowsAt(cluster);
      const reply = cluster.request(1, keepAliveOp(7n));
      await cluster.world.pass(1);
      cluster.skew(1, ms);
      expect(ttlsIn(await cluster.world.settle(reply))).toEqual([60]);
      return rowsAt(cluster) - before;
    };
    expect([await rowsWhenFrozenFor(3_000), await rowsWhenFrozenFor(9_000)]).toEqual([0, 1]);
  });

  it('an abandoned lease gets its TTL again after one restart, but not after further ones', async () => {
    const cluster = await startCluster(busy);
    await grant(cluster, 1, 7n, 30);
    await grant(cluster, 1, 8n, 30);
    await keepAlive(cluster, 1, 7n, 8n);
    const from = cluster.world.now;
    for (let n = 0; n < 5 && hasLease(cluster, 1, 7n); n += 1) {
      cluster.stopAll();
      await keepAlive(cluster, 1, 8n);
      await cluster.world.pass(15_000);
    }
    expect(hasLease(cluster, 1, 7n)).toBe(false);
    expect(hasLease(cluster, 1, 8n)).toBe(true);
    expect(cluster.world.now - from).toBeLessThan(30_000 + lastRepliesMs + 15_000);
  });
});

it('with few keep-alives, an abandoned lease expires on time while others are kept alive', async () => {
  const cluster = await startCluster();
  await grant(cluster, 1, 7n, 60);
  await grant(cluster, 1, 8n, 60);
  await keepAlive(cluster, 1, 7n);
  const from = cluster.world.now;
  for (let n = 0; n < 4; n += 1) {
    await cluster.world.pass(14_500);
    cluster.stopAll();
    await keepAlive(cluster, 1, 8n);
  }
  await timeUntilExpiry(cluster, 1, 7n, 60_000);
  expect(cluster.world.now - from).toBeGreaterThan(60_000);
  expect(cluster.world.now - from).toBeLessThan(60_000 + lateMs);
});

it.each([
  { leader: 'keeps running', delayMs: 0 },
  { leader: 'restarts', delayMs: 4_000 },
])('a short lease is at most $delayMs ms later if its leader $leader', async ({ delayMs }) => {
  for (const renewals of [2, 3]) {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 10);
    for (let n = 0; n < renewals; n += 1) {
      await cluster.world.pass(3_000);
      await keepAlive(cluster, 1, 7n);
    }
    if (delayMs > 0) cluster.stopAll();
    const ended = await timeUntilExpiry(cluster, 1, 7n, 60_000);
    expect(ended).toBeGreaterThan(10_000);
    expect(ended).toBeLessThan(10_000 + delayMs + lateMs);
  }
});
