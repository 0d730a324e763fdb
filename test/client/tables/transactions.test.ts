/** Queries in transactions: what they see, and which changes are conflicts. */
import { expect } from 'vitest';
import { type Client, type Transaction, table } from '../../../client/index.ts';
import { baseRulesVersion, guardRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { thisCode } from '../../../src/node-do/platform.ts';
import { all, type VirtualTenant, virtual } from '../transaction/virtual.ts';
import { api, compact, keysOf, load, lot, lots } from './kit.ts';

type Meanwhile = (db: Client, tenant: VirtualTenant) => Promise<unknown>;

/** Runs `meanwhile` between a transaction's query and its commit. */
async function runsOf(
  tenant: VirtualTenant,
  read: (tx: Transaction) => Promise<unknown>,
  meanwhile: Meanwhile,
) {
  let runs = 0;
  const work = async (tx: Transaction) => {
    await read(tx);
    if (++runs === 1) await meanwhile(tenant.db, tenant);
    tx.put('out', runs);
  };
  await tenant.db.transaction(work, { timeout: '5m' });
  return runs;
}

const where = { sku: 'a', qty: { gt: 0 } };
const orderBy = { expires: 'asc' } as const;

/** Reads `a2` and `a3`, on a page that follows `a1`. `a4` shows that there is more. */
async function runsOfPage(tenant: VirtualTenant, meanwhile: Meanwhile) {
  const { db } = tenant;
  for (const n of [0, 1, 2, 3, 4, 5]) await db.put(`lots/a${n}`, lot('a', `202${n}`));
  await db.put('lots/b', lot('b', '2022'));
  const { cursor } = await db.select(lots, { where, orderBy, limit: 2 });
  await db.put('lots/a2', lot('a', '2022'), { ttl: '1m' });
  return runsOf(tenant, (tx) => tx.select(lots, { where, orderBy, limit: 2, cursor }), meanwhile);
}

for (const [title, meanwhile] of Object.entries<Meanwhile>({
  'a record that enters the result conflicts': (db) => db.put('lots/b', lot('a', '2022')),
  'a new record in the result conflicts': (db) => db.put('lots/new', lot('a', '2021')),
  'a record that leaves the result conflicts': (db) => db.put('lots/a2', lot('b')),
  'a change of a field that is no column conflicts': (db) =>
    db.put('lots/a3', { ...lot('a', '2023'), x: 1 }),
  'a deleted record conflicts': (db) => db.delete('lots/a3'),
  'a deleted record that ended the page conflicts': (db) => db.delete('lots/a4'),
  'an expired record conflicts': (_, tenant) => tenant.sleep(61_000),
  'a compaction conflicts': (_, tenant) => compact(tenant),
  'a history of over 10,000 changes conflicts': (db) => load(db, 10_001, () => ({}), 'noise/'),
}))
  virtual(title, async (tenant) => {
    expect(await runsOfPage(tenant, meanwhile)).toBe(2);
  });

for (const [title, meanwhile] of Object.entries<Meanwhile>({
  'another SKU causes no conflict': async (db) => [
    await db.put('lots/c', lot('c', '2022')),
    await db.delete('lots/b'),
  ],
  'a record outside a range causes no conflict': (db) => db.put('lots/new', lot('a', '2022', 0)),
  'a record before the cursor causes no conflict': (db) => db.delete('lots/a0'),
  'a record beyond the page causes no conflict': (db) => db.put('lots/a5', lot('a', '2030')),
  'a deeper key causes no conflict': (db) => db.put('lots/a2/note', 'text'),
  'a record that came and went causes no conflict': async (db) => [
    await db.put('lots/x', lot('a', '2022')),
    await db.delete('lots/x'),
  ],
  'a new leader causes no conflict': async (_, tenant) => {
    for (const to of [2, 3]) await api(tenant, 'POST', '/v1/leader', { to });
  },
}))
  virtual(title, async (tenant) => {
    expect(await runsOfPage(tenant, meanwhile)).toBe(1);
  });

for (const value of ['text', { qty: 1 }])
  virtual(
    `a bad record fails the transaction that it could affect: ${JSON.stringify(value)}`,
    async (tenant) => {
      const runs = runsOfPage(tenant, (db) => db.put('lots/bad', value));
      await expect(runs).rejects.toMatchObject({
        code: 'bad-record',
        details: { key: 'lots/bad' },
      });
    },
  );

virtual(
  'a guard reads defaults, dates and missing values as its query does, and ignores text',
  async (tenant) => {
    const deals = table('d/', {
      columns: {
        at: { type: 'date', from: ['closed', 'at'] },
        state: { type: 'string', default: 'open' },
        due: { type: 'number', optional: true },
        name: 'text',
      },
    });
    const read = (tx: Transaction) =>
      tx.aggregate(deals, {
        where: { at: '2027-03', state: { not: 'paid' }, due: { lt: 5 }, name: 'e' },
      });
    const deal = { at: '2027-03-31T23:00:00Z', due: 1, name: 'É' };
    const runs = [];
    for (const [n, change] of [
      {},
      { name: 'x' },
      { closed: '2027-04-01' },
      { state: 'paid' },
      { due: null },
    ].entries())
      runs.push(await runsOf(tenant, read, (db) => db.put(`d/${n}`, { ...deal, ...change })));
    expect(runs).toEqual([2, 2, 1, 1, 1]);
  },
);

virtual('a query under a lock is protected', async ({ db }) => {
  let runs = 0;
  await db.withLock('locks/a', (lock) =>
    lock.transaction(async (tx) => {
      const { count } = await tx.aggregate(lots);
      if (++runs === 1) await db.put('lots/a', lot('a'));
      tx.put('out', count);
    }),
  );
  expect((await db.get('out'))?.text()).toBe('1');
});

virtual("a query sees its transaction's snapshot and own writes", async ({ db }) => {
  for (const id of 'abc') await db.put(`lots/${id}`, lot('a', id));
  const seen = db.transaction(async (tx) => {
    await tx.get('any');
    await db.delete('lots/a');
    await db.put('lots/d', lot('a', 'd'));
    await db.select(lots);
    tx.delete('lots/b');
    tx.put('lots/e', lot('a', '0'));
    tx.increment('lots/e/views');
    throw keysOf(await tx.select(lots, { orderBy }));
  });
  await expect(seen).rejects.toEqual(['lots/e', 'lots/a', 'lots/c']);
});

virtual('reads and queries that start together share one revision', async (tenant) => {
  const { db } = tenant;
  let count = 0;
  const gateway = async (send: () => Promise<Response>) => {
    const response = await tenant.sleep(50 * count++).then(send);
    await db.put(`lots/${crypto.randomUUID()}`, lot('a'));
    return response;
  };
  const results = await tenant
    .client({ gateway })
    .transaction((tx) =>
      Promise.all([tx.aggregate(lots), tx.aggregate(lots), tx.list({ prefix: 'lots/' })]),
    );
  expect(results).toMatchObject([{ count: 0 }, { count: 0 }, { items: [] }]);
});

virtual("a snapshot's query shows no record that was overdue", async (tenant) => {
  const { db } = tenant;
  await db.put('lots/a', lot('a'), { ttl: '1s' });
  let runs = 0;
  const count = await db.transaction(async (tx) => {
    await tx.get('any');
    if (++runs === 1) await tenant.sleep(1_100);
    return (await tx.aggregate(lots)).count;
  });
  expect([count, runs]).toEqual([0, 2]);
});

virtual(
  'racers that create the next number all succeed, in about two runs each',
  async ({ db }) => {
    let runs = 0;
    const next = async (tx: Transaction) => {
      runs += 1;
      const qty = 1 + ((await tx.aggregate(lots, { max: ['qty'] })).max.qty ?? 0);
      tx.create(`lots/${qty}`, lot('a', '', qty));
      return qty;
    };
    expect(new Set(await all(20, () => db.transaction(next))).size).toBe(20);
    expect(runs).toBeLessThan(50);
  },
);

const countAndPut = async (tx: Transaction) => tx.put('out', (await tx.aggregate(lots)).count);

virtual(
  'only a commit after a query adopts the new rules, once every member has them',
  async (tenant) => {
    const { db, members } = tenant;
    await db.put('lots/a', lot('a'));
    await db.transaction((tx) => tx.select(lots));
    expect(await tenant.rules()).toBe(baseRulesVersion);
    const old = ((members.leader() as number) % 3) + 1;
    members.codeOf = (slot) => (slot === old ? { ...thisCode, rules: baseRulesVersion } : thisCode);
    members.stop(old);
    await db.put('any', '');
    await tenant.sleep(1_000);
    await expect(db.transaction(countAndPut)).rejects.toMatchObject({
      code: 'upgrade-required',
      outcome: 'not-applied',
      message: expect.stringContaining('reachable and upgraded'),
    });
    members.codeOf = () => thisCode;
    tenant.restart();
    await db.transaction(countAndPut);
    expect(await tenant.rules()).toBe(guardRulesVersion);
  },
);

virtual(
  'a guard needs the permission of a query, and an invalid one never holds',
  async (tenant) => {
    const tokenOf = async (rights: object) =>
      (await api(tenant, 'POST', '/v1/tokens', { name: 'test', scope: 'write', ...rights })).json
        .token;
    const body = { table: { keys: 'lots/', columns: {} }, writes: [] };
    const { guard } = (await api(tenant, 'POST', '/v1/select', body)).json;
    const commit = async (value: string, token: string) => {
      const then = [{ type: 'put', key: 'lots/a/out', value: '' }] as const;
      const compare = [{ prefix: 'lots/', target: 'guard', value }] as never;
      return (await tenant.client({ token }).txn({ compare, then })).succeeded;
    };
    await expect(commit(guard, await tokenOf({ prefixes: ['lots/'] }))).rejects.toMatchObject({
      code: 'permission-denied',
    });
    expect(await tenant.rules()).toBe(baseRulesVersion);
    const token = await tokenOf({});
    const future = JSON.stringify({ ...JSON.parse(guard), since: 1e9 });
    expect([
      await commit(guard, token),
      await commit('{}', token),
      await commit(future, token),
    ]).toEqual([true, false, false]);
    await tenant.client({ token }).transaction(countAndPut);
  },
);

virtual('a cursor is refused if a guard could not express its bound', async ({ db }) => {
  const pageAfter = (qty: string) => {
    const cursor = Buffer.from(`["lots/*,-qty,-",${qty},"lots/z"]`).toString('base64url');
    return db.transaction((tx) => tx.select(lots, { orderBy: { qty: 'desc' }, cursor }));
  };
  expect((await pageAfter('1e99')).items).toEqual([]);
  await expect(pageAfter('1e999')).rejects.toMatchObject({ code: 'bad-query' });
});
