/** The copies that queries build: what they cost, and when they are dropped. */
import { expect } from 'vitest';
import { table } from '../../../client/index.ts';
import { runningMemberOf } from '../../sim/deployment/sites.ts';
import { type VirtualTenant, virtual } from '../transaction/virtual.ts';
import { api, compact, copiesIn, load, lot, lots } from './kit.ts';

const hourMs = 3_600_000;
const other = (n: number, keys = `t${n}/`) =>
  table(keys, { columns: { n: { type: 'number', default: n } } });

/** The rows of the leader's only copy. */
const rowsIn = (tenant: VirtualTenant) =>
  tenant.members.sql(tenant.members.leader() as number).all(`SELECT row FROM ${copiesIn(tenant)}`);

const machineOf = ({ members }: VirtualTenant) =>
  Object(runningMemberOf(members.instance(members.leader() as number))).machine;

virtual('only a query writes a copy, and only at the leader', async (tenant) => {
  const { db } = tenant;
  await load(db, 10);
  expect([1, 2, 3].flatMap((slot) => copiesIn(tenant, slot))).toEqual([]);
  await db.select(lots);
  await db.put('lots/new', lot('a'));
  expect([1, 2, 3].flatMap((slot) => copiesIn(tenant, slot))).toHaveLength(1);
  expect(rowsIn(tenant)).toHaveLength(10);
});

virtual(
  'a copy outlives a restart, and the order of its columns does not matter',
  async (tenant) => {
    await load(tenant.db, 10);
    await tenant.db.select(lots);
    const before = copiesIn(tenant);
    await tenant.db.put('lots/new', lot('a'));
    tenant.members.stop(tenant.members.leader() as number);
    const columns = { qty: 'number', expires: { type: 'string' }, sku: 'string' } as const;
    const same = table('lots/*', { columns, indexes: [['sku', 'expires']] });
    expect((await tenant.db.aggregate(same)).count).toBe(11);
    expect(copiesIn(tenant)).toEqual(before);
  },
);

virtual("a physical compaction leaves no erased field in any member's copy", async (tenant) => {
  const { db, members } = tenant;
  await db.put('lots/a', lot('secret'));
  for (const to of [2, 3]) {
    await api(tenant, 'POST', '/v1/leader', { to });
    await db.select(lots);
  }
  await db.delete('lots/a');
  await compact(tenant);
  expect([members.leader(), copiesIn(tenant)]).toEqual([3, []]);
  await tenant.sleep(5_000);
  expect(copiesIn(tenant, 2)).toEqual([]);
});

virtual('a build and a scan outlast compactions and writes between their steps', async (tenant) => {
  const { db, members } = tenant;
  await load(db, 5_000);
  members.overrides = () => ({ yieldTurn: () => tenant.sleep(100) });
  tenant.restart();
  let isDone = false;
  const query = db
    .aggregate(lots, { where: { sku: { not: 'moved' } } }, { timeout: '1m' })
    .finally(() => (isDone = true));
  const revisions: number[] = [];
  while (!isDone) {
    revisions.push((await db.put(`lots/${100_000 + 7 * revisions.length}`, lot('moved'))).revision);
    await compact(tenant, false);
  }
  const { count, revision, rowsRead } = await query;
  expect(revisions.filter((each) => each > revision).length).toBeGreaterThan(1);
  expect([count, rowsRead]).toEqual([
    5_000 - revisions.filter((each) => each <= revision).length,
    5_000,
  ]);
  expect(machineOf(tenant).copies.builtRowsAt(Date.now())).toBe(10_000);
  await tenant.sleep(15_000);
  expect(machineOf(tenant).hasUnusedRows).toBe(false);
});

virtual('a resent query continues its scan', async (tenant) => {
  await load(tenant.db, 9_000);
  await tenant.db.select(lots, { limit: 1 });
  tenant.members.overrides = () => ({ yieldTurn: () => tenant.sleep(100) });
  tenant.restart();
  await tenant.db.get('any');
  tenant.requests.length = 0;
  const hasty = tenant.client({ attemptTimeout: '200ms', breaker: false });
  expect(await hasty.aggregate(lots)).toMatchObject({ count: 9_000, rowsRead: 9_000 });
  expect(tenant.requests.length).toBeGreaterThan(1);
});

virtual('builds stop at the daily budget, and continue on the next day', async (tenant) => {
  const { db } = tenant;
  await load(db, 300);
  tenant.restart({ buildRowsMax: 500 });
  for (let attempt = 0; attempt < 2; attempt++) {
    await expect(db.select(lots)).rejects.toThrow(/table-limit.*500 rows.*TABLE_BUILD_ROWS/);
    expect(rowsIn(tenant).length).toBeLessThanOrEqual(250);
    tenant.members.stop(tenant.members.leader() as number);
  }
  await tenant.sleep(24 * hourMs);
  expect((await db.aggregate(lots)).count).toBe(300);
  // Catching up is no build.
  await load(db, 1_000);
  expect((await db.aggregate(lots)).count).toBe(1_000);
});

virtual(
  'a table replaces the least recently used of 32, but none that is in use',
  async (tenant) => {
    for (let n = 0; n < 32; n++) await tenant.db.select(other(n));
    await expect(tenant.db.select(lots)).rejects.toThrow(/table-limit.*32 tables/);
    await tenant.sleep(61_000);
    await tenant.db.select(lots);
    expect(copiesIn(tenant)).toHaveLength(32);
  },
);

virtual(
  'earlier definitions are dropped after an hour, and unused copies after three days',
  async (tenant) => {
    for (let n = 0; n < 5; n++) await tenant.db.select(other(n, 'lots/'));
    await tenant.sleep(2 * hourMs);
    await tenant.db.select(lots);
    expect(copiesIn(tenant)).toHaveLength(2);
    await tenant.sleep(73 * hourMs);
    await tenant.db.put('any', '');
    await tenant.sleep(1_000);
    expect([1, 2, 3].flatMap((slot) => copiesIn(tenant, slot))).toEqual([]);
  },
);

const wide = table('lots/', {
  columns: { a: 'string', b: { type: 'string', from: 'a' } },
  indexes: [['a'], ['b'], ['a', 'b'], ['b', 'a']],
});
const wideRecord = (n: number) => ({ a: `${n}`.padEnd(4_000, '.') });

virtual('copies do not count toward the quota, but have a limit of their own', async (tenant) => {
  const { db } = tenant;
  tenant.restart({ quotaBytes: 4 << 20 });
  await load(db, 100, wideRecord);
  expect((await db.aggregate(wide)).count).toBe(100);
  expect(machineOf(tenant).copies.bytes).toBeGreaterThan(4 << 20);
  await load(db, 450, wideRecord);
  await expect(db.aggregate(wide)).rejects.toThrow(/table-limit.*16777216 bytes/);
  await db.put('still', 'writable');
});

virtual('a table that is too large to build stops no other', async (tenant) => {
  const { db } = tenant;
  tenant.restart({ quotaBytes: 4 << 20 });
  await db.aggregate(other(1));
  await load(db, 450, wideRecord);
  await expect(db.aggregate(wide)).rejects.toMatchObject({ code: 'table-limit' });
  await db.put('t1/a', {});
  expect((await db.aggregate(other(1))).count).toBe(1);
});

virtual(
  'DELETE /v1/copies drops the copies of every member, and a large one in steps',
  async (tenant) => {
    const { db, members } = tenant;
    await load(db, 700, wideRecord);
    await db.aggregate(other(1));
    await api(tenant, 'POST', '/v1/leader', { to: ((members.leader() as number) % 3) + 1 });
    await db.aggregate(wide);
    const sizes = new Set<number>();
    const { copies } = machineOf(tenant);
    members.onStep = () => void sizes.add(copies.bytes);
    expect(await api(tenant, 'DELETE', '/v1/copies')).toEqual({
      status: 200,
      json: { members: [1, 2, 3] },
    });
    members.onStep = () => {};
    expect(sizes.size).toBeGreaterThan(3);
    expect([1, 2, 3].flatMap((slot) => copiesIn(tenant, slot))).toEqual([]);
    expect((await db.aggregate(other(1, 'lots/'))).count).toBe(700);

    const follower = ((members.leader() as number) % 3) + 1;
    members.drop = ({ to }) => to === follower;
    expect((await api(tenant, 'DELETE', '/v1/copies')).status).toBeGreaterThanOrEqual(500);
  },
);

virtual('more than 10,000 groups can be paged, and sorted by a total', async ({ db }) => {
  await load(db, 10_050, (n) => lot(`s${(n * 7_919) % 10_050}`, '', n));
  const query = { groupBy: ['sku'], sum: ['qty'] } as const;
  await expect(db.aggregate(lots, query)).rejects.toThrow(/query-too-large.*10000 groups/);
  const first = await db.aggregate(lots, { ...query, limit: 10_000 });
  const rest = await db.aggregate(lots, { ...query, cursor: first.cursor });
  expect(new Set([...first.groups, ...rest.groups].map(({ group }) => group.sku)).size).toBe(
    10_050,
  );
  const top = await db.aggregate(lots, { ...query, orderBy: { sum: { qty: 'desc' } }, limit: 2 });
  expect(top.groups.map(({ sum }) => sum.qty)).toEqual([10_049, 10_048]);
});
