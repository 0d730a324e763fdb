/** What docs/develop/queries.md promises about tables, conditions, pages and totals. */
import { expect, test } from 'vitest';
import { skip, type Table, table } from '../../../client/index.ts';
import { tableOf } from '../../../src/common/tables/table.ts';
import { virtual } from '../transaction/virtual.ts';
import { api, importPage, keysOf, load, lot, lots } from './kit.ts';

const page = await importPage('queries');

virtual("the manual's code runs unchanged", async ({ db }) => {
  await page.receive(db, 'a/1', { sku: 'A1', name: 'Crème', qty: 5, expires: '2027-03-31' });
  await page.receive(db, '2', { sku: 'A1', name: 'Milk', qty: 7, expires: '2027-03-01' });
  await db.put('lots/3', {
    sku: 'B',
    name: 'Tea',
    qty: 0,
    expires: '2026-01-05',
    status: 'blocked',
  });
  const found = async (...filters: unknown[]) =>
    (await page.findLots(db, ...filters)).lots.map(({ name }: { name: string }) => name);
  expect([await found(), await found('A1', 'CREME'), await found('B')]).toEqual([
    ['Milk', 'Crème'],
    ['Crème'],
    [],
  ]);
  expect(await page.reserve(db, { sku: 'A1', units: 13 })).toContain('Not enough');
  expect(await Array.fromAsync(page.expiredKeys(db))).toEqual(['lots/3']);
  expect(await page.report(db)).toEqual({
    lots: 2,
    units: 12,
    firstExpiry: '2027-03-01T00:00:00.000Z',
    largest: [
      { group: { sku: 'A1' }, count: 2, sum: { qty: 12 } },
      { group: { sku: 'B' }, count: 1, sum: { qty: 0 } },
    ],
    monthly: [
      { group: { expires: '2026-01' }, count: 1 },
      { group: { expires: '2027-03' }, count: 2 },
    ],
  });
  expect(await page.reserve(db, { sku: 'A1', units: 8 })).toBe('Reserved');
  expect((await page.findLots(db)).lots).toMatchObject([{ name: 'Crème', qty: 4 }]);
});

const many = (count: number) => Array.from({ length: count }, (_, at) => `c${at}`);
const numbers = (count: number) => Object.fromEntries(many(count).map((name) => [name, 'number']));

test.for<[string, object]>([
  ...['', 'a', 'a/b*', 'a/*b', 'a/*/', 'a/**', '*', 'a/*:b'].map((keys): [string, object] => [
    keys,
    {},
  ]),
  ['a/', { colums: {} }],
  ['a/', { columns: [] }],
  ['a/', { columns: numbers(33) }],
  ['a/', { columns: { OR: 'string' } }],
  ...[
    'integer',
    { type: 'string', length: 7 },
    { type: 'string', optional: 1 },
    { type: 'string', from: [] },
    { type: 'string', from: 'a..b' },
    { type: 'string', from: many(5) },
    { type: 'string', default: 1 },
    { type: 'string', default: null },
    { type: 'number', default: 0, optional: true },
    { type: 'date', default: 'March' },
    { type: 'date', default: 1_800_000_000 },
  ].map((a): [string, object] => ['a/', { columns: { a } }]),
  ...[['c0'], [[]], [['nope']], [['c0', 'c0']], [many(5)], Array(9).fill(['c0'])].map(
    (indexes): [string, object] => ['a/', { columns: numbers(5), indexes }],
  ),
])('the client and the service both refuse the table %j with %j', ([keys, options]) => {
  const refusal = expect.objectContaining({ code: 'bad-query' });
  expect(() => table(keys, { columns: {}, ...options })).toThrow(refusal);
  expect(() => tableOf({ keys, columns: {}, ...options })).toThrow(refusal);
});

virtual('an invalid query is refused, and its error names the cause', async ({ db }) => {
  const selects: [object, string][] = [
    [{ where: undefined }, 'skip'],
    [{ where: null }, 'object'],
    [{ where: { sku: undefined } }, 'where.sku is undefined'],
    [{ where: { OR: [{ qty: { gt: undefined } }] } }, 'where.OR[0].qty.gt'],
    [{ where: { sku: { in: [undefined] } } }, 'where.sku.in[0]'],
    [{ where: { qty: Number.NaN } }, 'NaN'],
    [{ where: { qty: 1n } }, 'BigInt'],
    [{ where: { qty: { gt: '6' } } }, 'string, not number'],
    [{ where: { expires: { lt: new Date() } } }, 'Date'],
    [{ where: { nope: 1 } }, '"nope"'],
    [{ where: { sku: {} } }, 'empty'],
    [{ where: { sku: null } }, 'null'],
    [{ where: { sku: { like: 'a' } } }, '`like`'],
    [{ where: { qty: { contains: 1 } } }, 'strings'],
    [{ orderBy: { sku: 'asc', qty: 'asc' } }, 'array'],
    [{ orderBy: { sku: 'up' } }, '"asc"'],
    [{ limit: 1_001 }, '1000'],
    [{ limit: null }, '1000'],
    [{ cursor: 'x' }, 'cursor'],
    [{ after: 'x' }, '"after"'],
  ];
  const aggregates: [object, string][] = [
    [{ sum: ['sku'] }, 'string column'],
    [{ groupBy: [] }, 'group by'],
    [{ limit: 1 }, 'group by'],
    [{ groupBy: [{ sku: 'day' }] }, 'date'],
    [{ groupBy: ['sku'], orderBy: { sum: { qty: 'asc' } } }, 'part of their result'],
  ];
  for (const [kind, cases] of [
    ['select', selects],
    ['aggregate', aggregates],
  ] as const)
    for (const [query, cause] of cases)
      await expect((db[kind] as typeof db.select)(lots, query), cause).rejects.toMatchObject({
        code: 'bad-query',
        message: expect.stringContaining(cause),
      });
  await expect(db.select('lots/' as never)).rejects.toThrow('table()');
});

virtual('skip leaves out a condition, but 0 and false do not', async ({ db }) => {
  await load(db, 3, (n) => lot('a', '', n));
  const wheres = [
    skip,
    { qty: skip },
    { qty: { gt: skip } },
    { NOT: { qty: skip } },
    { OR: [{ qty: skip }, skip] },
    { OR: [{ sku: skip }, { qty: 1 }] },
    { qty: 0 },
    { qty: { gt: 0, lt: skip } },
    { OR: [] },
    { qty: { in: [] } },
  ] as const;
  const counts = [];
  for (const where of wheres) counts.push((await db.aggregate(lots, { where })).count);
  expect(counts).toEqual([3, 3, 3, 3, 3, 1, 1, 2, 0, 0]);
});

virtual('NOT excludes only the rows that pass all its conditions', async ({ db }) => {
  await load(db, 3, (n) => lot('a', '', n));
  const one = await db.aggregate(lots, { where: { NOT: { sku: 'a', qty: 1 } } });
  const each = await db.aggregate(lots, { where: { NOT: { OR: [{ sku: 'a' }, { qty: 1 }] } } });
  expect([one.count, each.count]).toEqual([2, 0]);
});

virtual("only a prefix's direct children, or a pattern's keys, are rows", async ({ db }) => {
  const keys = [
    'd/',
    'd/1',
    'd/1/',
    'd/1/h/1',
    'd/1/h/1/x',
    'd/1/p',
    'd/1:2',
    'd//h/1',
    'd:1/2',
    'd:1:2',
  ];
  for (const key of keys) await db.put(key, {});
  const rowsOf = async (keys: string) => keysOf(await db.select(table(keys, { columns: {} })));
  expect(await rowsOf('d/')).toEqual(['d/1', 'd/1:2']);
  expect(await rowsOf('d/*/h/*')).toEqual(['d/1/h/1']);
  expect(await rowsOf('d/*/*')).toEqual(['d/1/p']);
  expect(await rowsOf('d/*/p')).toEqual(['d/1/p']);
  expect(await rowsOf('d:')).toEqual(['d:1/2']);
});

virtual('a bad record fails exactly the queries that it could affect', async ({ db }) => {
  await db.put('lots/a', lot('a'));
  const faults: [string, object | string, string][] = [
    ['lots/b', { ...lot('b'), qty: '5' }, '"qty" is of type string'],
    ['lots/b', { sku: 'b', expires: '' }, '"qty" is missing'],
    ['lots/b', '{"sku":"b","qty":9007199254740993}', 'too large'],
    ['lots/b', 'text', 'not a JSON object'],
    ['lots/b', lot('x'.repeat(4_097)), '4096 characters'],
    [`lots/${'k'.repeat(5_000)}`, lot('b'), '4096 bytes'],
  ];
  for (const [at, [key, value, cause]] of faults.entries()) {
    await db.put(key, value);
    await expect(db.aggregate(lots, { groupBy: ['sku'], sum: ['qty'] })).rejects.toMatchObject({
      code: 'bad-record',
      message: expect.stringContaining(cause),
      details: { key: expect.stringContaining(key.slice(0, 100)) },
    });
    const ofOther = db.aggregate(lots, { where: { sku: 'a' }, sum: ['qty'] });
    expect(
      await ofOther.then(
        ({ sum }) => sum.qty,
        ({ code }) => code,
      ),
    ).toBe(at < 3 ? 1 : 'bad-record');
    await db.delete(key);
  }
  expect((await db.aggregate(lots)).count).toBe(1);
});

virtual('a day, month or year is a whole period in UTC', async ({ db }) => {
  const deals = table('d/', {
    columns: { at: { type: 'date', optional: true } },
    indexes: [['at']],
  });
  const dates = [
    '2026-02-28',
    '2026-03-31',
    '2026-03-31T23:59:59.9999Z',
    '2026-03-31T23:00-05:00',
    Date.UTC(2027, 0),
    null,
  ];
  for (const [n, at] of dates.entries()) await db.put(`d/${n}`, { at });
  const found = async (at: unknown) =>
    keysOf(await db.select(deals as Table, { where: { at } as never }))
      .join('')
      .replaceAll('d/', '');
  expect(await found({ lte: '2026-03-31' })).toBe('012');
  expect(await found({ lt: '2026-03-31' })).toBe('0');
  expect(await found({ gt: '2026-03' })).toBe('34');
  expect(await found('2026-03-31')).toBe('12');
  expect(await found({ not: '2026' })).toBe('45');
  expect(await found({ gte: new Date('2026-04-01T04:00:00Z') })).toBe('34');
  const groupsBy = async (at: 'day' | 'month' | 'year') =>
    (await db.aggregate(deals, { groupBy: [{ at }] })).groups.map(
      (one) => `${one.group.at} ${one.count}`,
    );
  expect(await groupsBy('day')).toEqual([
    'null 1',
    '2026-02-28 1',
    '2026-03-31 2',
    '2026-04-01 1',
    '2027-01-01 1',
  ]);
  expect(await groupsBy('year')).toEqual(['null 1', '2026 4', '2027 1']);
  for (const at of ['2026-02-30', '2026-03-31T10:00', '31/03/2026', 1_800_000_000]) {
    await expect(found(at)).rejects.toMatchObject({ code: 'bad-query' });
    await db.put('d/bad', { at });
    await expect(found('2026')).rejects.toMatchObject({ code: 'bad-record' });
  }
});

virtual('text ignores case and accents, and cannot be grouped', async ({ db }) => {
  const people = table('p/', { columns: { name: 'text' }, indexes: [['name']] });
  const names = {
    muller: 'Müller',
    lodz: 'Łódź',
    STRASSE: 'Straße',
    Oresund: 'ØRESUND',
    οδοσ: 'ΟΔΌΣ',
    fin: 'ﬁn',
  };
  for (const name of Object.values(names)) await db.put(`p/${name}`, { name });
  for (const [name, stored] of Object.entries(names))
    expect(keysOf(await db.select(people, { where: { name } }))).toEqual([`p/${stored}`]);
  // @ts-expect-error: a text column has no value to show.
  await expect(db.aggregate(people, { groupBy: ['name'] })).rejects.toThrow('string column');
});

virtual('a column reads the first of its paths that has a value', async ({ db }) => {
  const renamed = table('r/', {
    columns: { qty: { type: 'number', from: ['n.qty', 'quantity'] } },
  });
  await load(
    db,
    3,
    (n) => [{ n: { qty: 1 }, quantity: 50 }, { quantity: 2 }, { n: null, quantity: 4 }][n] ?? {},
    'r/',
  );
  const { revision } = await db.put('other', '');
  expect(await db.aggregate(renamed, { sum: ['qty'] })).toEqual({
    count: 3,
    sum: { qty: 7 },
    revision,
    rowsRead: 3,
  });
});

virtual('without a limit, a query returns every row or throws', async (tenant) => {
  const { db } = tenant;
  await load(db, 1_001);
  await expect(db.select(lots)).rejects.toMatchObject({ code: 'query-too-large' });
  const body = { table: { keys: 'lots/', columns: {} } };
  expect((await api(tenant, 'POST', '/v1/select', body)).json.code).toBe('query-too-large');
  const keys = keysOf(await db.list({ prefix: 'lots/' }));
  expect(keysOf({ items: await Array.fromAsync(db.select(lots)) })).toEqual(keys);
  expect(await Array.fromAsync(db.select(lots, { limit: 3 }))).toHaveLength(3);
  await db.delete(keys[0] as string);
  expect(await db.select(lots)).toMatchObject({ items: { length: 1_000 }, cursor: null });
});

virtual('a loop that changes the sort values gets each row once', async ({ db }) => {
  await load(db, 1_001, () => lot('a'));
  const keys: string[] = [];
  for await (const { key } of db.select(lots, { orderBy: { sku: 'asc' } }))
    if (keys.push(key) <= 3) await db.put(key, lot('b'));
  expect(keys).toEqual(keysOf(await db.list({ prefix: 'lots/' })));
});

virtual(
  'pages lose no row that keeps its sort value, and refuse the cursor of another order',
  async ({ db }) => {
    await load(db, 9, () => lot('a'));
    const query = { where: { sku: 'a' }, orderBy: { expires: 'desc' }, limit: 4 } as const;
    const first = await db.select(lots, { ...query, cursor: null });
    await db.delete('lots/100005');
    await db.put('lots/100004', lot('a', '2027', 9));
    const { cursor } = first;
    expect(keysOf(await db.select(lots, { ...query, cursor }))).toEqual(
      [4, 3, 2, 1].map((n) => `lots/10000${n}`),
    );
    await expect(db.select(lots, { cursor })).rejects.toMatchObject({ code: 'bad-query' });
  },
);

virtual('the client warns once about the index that a page lacks', async ({ db, warnings }) => {
  await load(db, 1_100);
  const indexed = await db.select(lots, {
    where: { sku: 's1' },
    orderBy: { expires: 'desc' },
    limit: 5,
  });
  expect([indexed.rowsRead, warnings]).toEqual([6, []]);
  for (const qty of [1, 2])
    await db.select(lots, { where: { qty }, orderBy: { expires: 'asc' }, limit: 5 });
  expect(warnings).toEqual([
    expect.stringContaining("read 1100 rows to return 5; add the index ['qty', 'expires']"),
  ]);
});

virtual('a query sees expiry, reverts and the writes before a failover', async (tenant) => {
  const { db, members } = tenant;
  const count = async () => (await db.aggregate(lots)).count;
  const { revision } = await db.put('lots/a', lot('a'));
  await db.put('lots/b', lot('b'), { ttl: '1s' });
  expect((await db.select(lots)).items[1]?.expiresAt).toBeInstanceOf(Date);
  await tenant.sleep(1_000);
  expect(await count()).toBe(1);
  await db.delete('lots/a');
  expect(await count()).toBe(0);
  await db.revert({ prefix: 'lots/', at: revision });
  const leader = members.leader() as number;
  await api(tenant, 'POST', '/v1/leader', { to: (leader % 3) + 1 });
  await db.put('lots/c', lot('c'));
  expect(await count()).toBe(2);
  await api(tenant, 'POST', '/v1/leader', { to: leader });
  expect(await count()).toBe(2);
});

virtual('only a caller that may write every key can query', async (tenant) => {
  const outcomeFor = async (rights: object) => {
    const { json } = await api(tenant, 'POST', '/v1/tokens', { name: 'test', ...rights });
    const query = tenant.client({ token: json.token }).aggregate(lots);
    return query.then(
      () => 'ok',
      ({ message }) => /permission-denied.*write all/.test(message) || message,
    );
  };
  expect(await outcomeFor({ scope: 'write' })).toBe('ok');
  expect(await outcomeFor({ scope: 'admin' })).toBe('ok');
  expect(await outcomeFor({ scope: 'read' })).toBe(true);
  expect(await outcomeFor({ scope: 'write', prefixes: ['lots/'] })).toBe(true);
});
