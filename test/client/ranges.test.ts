/** Lists of a part of a prefix, counts, and lists without values. */
import { expect, test } from 'vitest';
import { connect, type ListRange, type Transaction } from '../../client/index.ts';
import { simulated } from './simulated.ts';
import {
  any,
  sorted,
  state,
  transactionsOf,
  upTo,
  withDistantQuorum,
} from './transaction/procedure-kit.ts';
import { all, virtual } from './transaction/virtual.ts';

const keysOf = ({ items }: { items: readonly { key: string }[] }) =>
  items.map(({ key }) => key).join();

virtual('a prefix can be combined with a start and an end', async ({ db }) => {
  for (const key of ['a', 'b/1', 'b/2', 'b/3', 'b0', 'c']) await db.put(key, 1);
  const ranges: [ListRange, string][] = [
    [{ prefix: 'b/', start: undefined }, 'b/1,b/2,b/3'],
    [{ prefix: 'b/', start: 'b/2' }, 'b/2,b/3'],
    [{ prefix: 'b/', end: 'b/2' }, 'b/1'],
    [{ prefix: 'b/', start: 'b/2', end: 'b/3' }, 'b/2'],
    [{ prefix: 'b/', start: '', end: 'z' }, 'b/1,b/2,b/3'],
    [{ prefix: 'b/', end: '\0' }, 'b/1,b/2,b/3'],
    [{ prefix: 'b/', start: 'c' }, ''],
    [{ prefix: 'b/', end: 'a' }, ''],
    [{ prefix: '\0', start: 'a' }, ''],
    [{ prefix: '', start: 'c', end: 'a' }, ''],
    [{ prefix: '', start: 'b0' }, 'b0,c,warm'],
    [{ prefix: Uint8Array.of(0xff), start: 'a' }, ''],
  ];
  for (const [range, keys] of ranges) {
    const inTransaction = await db.transaction(async (tx) => {
      tx.put('a', 2);
      return keysOf(await tx.list(range));
    });
    const found = [keysOf(await db.list(range)), inTransaction, await db.count(range)];
    expect([range, ...found]).toEqual([range, keys, keys, keys ? keys.split(',').length : 0]);
  }
  const range = { prefix: 'b/', start: 'b/2' };
  const { cursor } = await db.list(range, { limit: 1 });
  expect(keysOf(await db.list(range, { cursor: String(cursor) }))).toBe('b/3');
});

virtual('a count takes the options of a read', async ({ db }) => {
  const { revision } = await db.put('a/1', 1);
  await db.put('a/2', 1);
  expect(await db.count({ prefix: 'a/' }, { revision })).toBe(1);
  expect(await db.count({ prefix: 'a/' }, { consistency: 'session' })).toBe(2);
  await expect(db.count({ prefix: undefined as never })).rejects.toThrow('count() got an empty');
});

virtual("a transaction's list without values hides none from a later get", async ({ db }) => {
  await db.put('a/1', 'stored');
  let runs = 0;
  const found = await db.transaction(async (tx) => {
    tx.put('a/2', 'written');
    const { items } = await tx.list({ prefix: 'a/' }, { keysOnly: true });
    if (++runs === 1) await db.put('a/3', 'late');
    return [...items, await tx.get('a/1')].map((item) => [item?.key, item?.value]);
  });
  expect(found).toEqual([
    ['a/1', undefined],
    ['a/2', undefined],
    ['a/3', undefined],
    ['a/1', 'stored'],
  ]);
});

withDistantQuorum('procedures list pending keys without their values', async (tenant) => {
  state.chosen = async (tx: Transaction, n) => {
    const { items } = await tx.list({ prefix: 'room/', start: 'room/0' }, { keysOnly: true });
    tx.put(`room/${n}`, 'booked');
    return items.filter(({ value }) => value === undefined).length;
  };
  const counts = await all(20, (n) => any(tenant.db, n) as Promise<number>);
  expect([sorted(counts), transactionsOf(tenant)]).toEqual([upTo(20), []]);
});

test('a token for a prefix can list any part of it', () =>
  simulated(async ({ api, serve, direct }) => {
    await direct.put('b/1', 1);
    const { json } = await api('POST', '/v1/tokens', { scope: 'read', prefixes: ['b/'] });
    const db = connect({ fetch: serve }, { token: json.token });
    const counts = [];
    for (const bounds of [{ start: 'a', end: 'z' }, { start: 'c' }, { end: 'a' }])
      counts.push(await db.count({ prefix: 'b/', ...bounds }));
    expect(counts).toEqual([1, 0, 0]);
  }));

test("a transaction's list without values does not transfer them", () =>
  simulated(async ({ serve, direct }) => {
    await direct.put('a/1', 'a long value');
    const bodies: string[] = [];
    const fetch = async (url: string, init?: RequestInit) => {
      const response = await serve(url, init);
      bodies.push(await response.clone().text());
      return response;
    };
    const db = connect({ fetch }, { token: 'secret' });
    await db.transaction((tx) => tx.list({ prefix: 'a/' }, { keysOnly: true }));
    expect(bodies.join()).toContain('a/1');
    expect(bodies.join()).not.toContain('a long value');
  }));
