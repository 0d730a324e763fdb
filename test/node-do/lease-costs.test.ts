/** The rows that leases write in a group of three. Setting an alarm is billed as a row too. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import {
  grant,
  grantOp,
  keepAlive,
  leasedPutOp,
  leasesAt,
  responseOf,
  startCluster,
} from '../sim/support.ts';

const slots = [1, 2, 3];
/** The round trip between members takes 70 ms. */
const wideArea = { latencyMs: (from: number, to: number) => (from === 0 || to === 0 ? 5 : 35) };

function rowsOf(cluster: Cluster): number {
  return slots.reduce(
    (sum, at) => sum + cluster.sql(at).counters.rowsWritten + cluster.alarms(at).set.length,
    0,
  );
}

const page = readFileSync('docs/reference/costs.md', 'utf8');

/** The rows of one key from its grant to its expiry, averaged over `count` keys. */
async function rowsPerKey(ttl: number, gapSeconds: number, count: number): Promise<number> {
  const cluster = await startCluster(wideArea);
  const before = rowsOf(cluster);
  for (let n = 1; n <= count; n += 1) {
    const nextAt = cluster.world.now + gapSeconds * 1_000;
    for (const op of [grantOp(BigInt(n), ttl), leasedPutOp(`session/${n}`, BigInt(n))])
      responseOf(await cluster.world.settle(cluster.request(1, op)));
    while (cluster.world.now < nextAt) {
      await cluster.world.pass(Math.min(10_000, nextAt - cluster.world.now));
      if (gapSeconds > 10) cluster.evictIdle();
    }
  }
  await cluster.world.pass((ttl + 100) * 1_000);
  expect(slots.map((slot) => leasesAt(cluster, slot))).toEqual([0, 0, 0]);
  return (rowsOf(cluster) - before) / count;
}

/** The row count that the documentation publishes. */
function published(ttl: string, gapSeconds: number): number {
  return Number(new RegExp(`^\\| ${ttl} \\| ${gapSeconds} s \\| (\\d+) `, 'm').exec(page)?.[1]);
}

it('a key with a short lease of its own writes at most 20 rows, including later saves', {
  tags: 'long',
}, async () => {
  const rows = await rowsPerKey(15, 10, 70);
  expect(rows).toBeLessThanOrEqual(20);
  expect(Math.round(rows)).toBe(published('15 s', 10));
});

it.each([
  ['60 s', 10, 60, 70],
  ['10 min', 10, 600, 130],
  ['15 s', 100, 15, 12],
])(
  'a key with a lease of %s every %i s writes the published number of rows',
  { tags: 'long' },
  async (name, gapSeconds, ttl, count) => {
    const rows = await rowsPerKey(ttl, gapSeconds, count);
    expect(Math.abs(rows - published(name, gapSeconds))).toBeLessThan(1);
  },
);

it('a lease that is renewed every 3 s writes at most 26 rows a minute', async () => {
  const cluster = await startCluster(wideArea);
  await grant(cluster, 1, 7n, 10);
  const renewFor = async (minutes: number) => {
    for (let n = 0; n < 20 * minutes; n += 1) {
      expect(await keepAlive(cluster, 1, 7n)).toEqual([10]);
      await cluster.world.pass(2_920);
    }
  };
  await renewFor(1);
  const before = rowsOf(cluster);
  await renewFor(4);
  expect((rowsOf(cluster) - before) / 4).toBeLessThanOrEqual(26);
});
