// @module-tag long
/** The cost that a record adds to `default` without backups, at the prices in docs/reference/costs.md. */
import { afterEach, expect, test } from 'vitest';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

const price = { request: 0.15e-6, row: 1e-6, awakeSecond: 0.128 * 12.5e-6, worker: 0.3e-6 };
const slots = [1, 2, 3, 4, 5];
const evictedAfterMs = 10_000;
const stepMs = 100;

/** Returns the cost of one request in dollars, with the registry's work. Checks that idle time costs nothing. */
async function costOf(method: string, gapMs: number, count: number, reports: boolean) {
  const fleet = new Fleet(1);
  fleet.reportsUsage = reports;
  fleet.countsUsage = reports;
  fleet.latencyMs = (from) => (from === 0 ? 1 : 50);
  const { world } = fleet;
  const groups = [fleet.group('default'), fleet.group('_system')];
  const sum = (of: (group: (typeof groups)[number], slot: number) => number) =>
    groups.flatMap((group) => slots.map((slot) => of(group, slot))).reduce((a, b) => a + b);
  const totals = () => ({
    requests: sum((group, at) => group.alarms(at).fired + (at === 1 ? group.traffic.length : 0)),
    rows: sum((group, at) => group.sql(at).counters.rowsWritten + group.alarms(at).set.length),
  });
  await world.settle(fleet.request('PUT', '/v1/kv/a', 0));
  await world.pass(60_000);
  // Reports of use are most frequent early in a day. The measurement begins after the first hour's requests.
  const counted = 3_600_000 / gapMs;
  const sql = fleet.group('default').sql(1);
  if (reports) sql.run('UPDATE used_day SET requests = ?, told = ?', counted, counted);
  for (const group of groups) group.stopAll();
  // A new instance saves its count more often than one that stays awake.
  for (let n = 0; n < 300 && gapMs < evictedAfterMs; n += 1)
    await world.settle(fleet.request('GET', '/v1/kv/a'));
  const before = totals();
  let awakeMs = 0;
  for (let n = 0; n < count; n += 1) {
    const nextAt = world.now + gapMs;
    if (gapMs > evictedAfterMs) for (const group of groups) group.stopAll();
    const response = fleet.request(method, '/v1/kv/a', method === 'PUT' ? n : undefined);
    for (let quietSteps = 0; quietSteps < 2 && world.now < nextAt;) {
      await world.pass(stepMs);
      const awake = groups.reduce((all, group) => all + group.awakeCount, 0);
      awakeMs += stepMs * awake;
      quietSteps = awake === 0 ? quietSteps + 1 : 0;
    }
    await world.pass(nextAt - world.now);
    expect((await response)?.status).toBe(200);
  }
  await world.pass(60_000);
  const { requests, rows } = totals();
  await world.pass(3 * 3_600_000);
  expect(totals()).toEqual({ requests, rows });
  const dollars =
    (requests - before.requests) * price.request +
    (rows - before.rows) * price.row +
    (awakeMs / 1_000) * price.awakeSecond;
  console.log(
    'COST',
    method,
    gapMs,
    reports,
    (requests - before.requests) / count,
    (rows - before.rows) / count,
    awakeMs / count,
    dollars / count + price.worker,
  );
  return dollars / count + price.worker;
}

test.for([
  ['PUT', 60_000, 70, 1.25],
  ['GET', 60_000, 70, 1.25],
  ['PUT', 1_000, 200, 1.1],
  ['GET', 1_000, 200, 1.1],
] as const)('a %s every %i ms', { timeout: 120_000 }, async ([method, gapMs, count, limit]) => {
  const without = await costOf(method, gapMs, count, false);
  expect((await costOf(method, gapMs, count, true)) / without).toBeLessThan(limit);
});
