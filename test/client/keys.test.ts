// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Counters, updates, items, schemas, lists and options, against the real router. */
import { inspect } from 'node:util';
import * as v from 'valibot';
import { expect, expectTypeOf, test } from 'vitest';
import type { Compare } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

test('increment takes one request, also for a binary key and in a transaction', async () => {
  const { db, requests } = inProcess();
  const key = Uint8Array.of(0xff);
  const first = await db.increment(key, { by: 2, ttl: '1h', max: 2 });
  expect(first).toMatchObject({ value: 2, exceeded: false, resetsInMs: expect.any(Number) });
  expect(requests).toHaveLength(1);
  const { results } = await db.txn({ then: [{ type: 'increment', key, ttl: '1h', max: 2 }] });
  expect(results).toEqual([{ ...first, type: 'increment', exceeded: true, created: false }]);
  await expect(db.increment('n', { by: 0.5 })).rejects.toThrow('safe integer');
});

test('a TTL keeps its milliseconds in put, touch and txn', async () => {
  const { db } = inProcess();
  expect(await db.touch('a', { ttl: '1m' })).toBeNull();
  const put = await db.put('a', 'x', { ttl: '60.25s' });
  expect(put).toMatchObject({ ttl: 60.25, expiresAt: expect.any(Date) });
  const touched = await db.touch('a', { ttl: '1h' });
  expect(await db.get('a')).toMatchObject({ value: 'x', expiresAt: touched?.expiresAt });
  await expect(db.touch('a', { ttl: '1h', ifRevision: put.revision })).rejects.toMatchObject({
    code: 'precondition-failed',
  });
  const key = Uint8Array.of(0xff);
  await db.txn({
    then: [
      { type: 'put', key, value: 1, ttl: '60.25s' },
      { type: 'touch', key: 'a', ttl: '1m' },
    ],
  });
  const [first, second] = await db.getMany([key, 'a']);
  expect(Number(first?.expiresAt) - Number(second?.expiresAt)).toBe(250);
});

test('a version compares as a number, and a value as text', async () => {
  const { db } = inProcess();
  await db.put('n', 9);
  const holds = async (part: Compare) => (await db.txn({ compare: [part] })).succeeded;
  expect(await holds({ key: 'n', target: 'version', op: '<', value: 10 })).toBe(true);
  expect(await holds({ key: 'n', target: 'value', value: 9 })).toBe(true);
  expect(await holds({ key: 'n', target: 'value', op: '>', value: '10' })).toBe(true);
  await expect(holds({ key: 'n', target: 'value', op: '>', value: 10 })).rejects.toThrow('as text');
});

test('update keeps the lease, unless ttl replaces or removes it', async () => {
  const { db } = inProcess();
  const { lease } = await db.put('n', 0, { ttl: '1m' });
  const add = (n = 0) => n + 1;
  await Promise.all([db.update('n', add), db.update('n', add)]);
  expect(await db.get('n')).toMatchObject({ value: '2', lease });
  await db.update('n', add, { ttl: '1h' });
  const leases = await db.leases.list({ keys: true });
  expect(leases.find(({ keys }) => keys?.includes('n'))?.grantedTtl).toBe(3_600);
  // @ts-expect-error A number is not a duration, and must not remove the lease.
  await expect(db.update('n', add, { ttl: 0 })).rejects.toMatchObject({ code: 'invalid-value' });
  await db.update('n', add, { ttl: null });
  expect(await db.get('n')).toMatchObject({ value: '4', lease: null });
});

test('every field that an item prints can be read', async () => {
  const { db } = inProcess();
  await db.put('a', 'hello');
  const item = await db.get('a');
  const printed = [...inspect(item).matchAll(/(\w+): ([^,\s]+)/g)];
  expect(printed.map(([, name]) => name)).toContain('value');
  for (const [, name = '', text] of printed)
    expect(inspect(Reflect.get(item ?? {}, name))).toBe(text);
  expect(item?.toJSON()).toMatchObject({ value: 'hello', mod_revision: 2 });
  await db.put('b', Uint8Array.of(0xff));
  expect((await db.get('b'))?.value).toEqual(Uint8Array.of(0xff));
});

test('a schema validates and types get and put', async () => {
  const { db } = inProcess();
  const schema = v.object({
    at: v.pipe(
      v.string(),
      v.transform((text) => new Date(text)),
    ),
  });
  await db.put('a', { at: '2026-01-01' }, { schema });
  // @ts-expect-error The schema takes a string.
  await expect(db.put('a', { at: 1 }, { schema })).rejects.toThrow('at: Invalid type');
  const item = await db.get('a', { schema });
  expectTypeOf(item?.value).toEqualTypeOf<{ at: Date } | undefined>();
  expect(item?.value).toEqual({ at: new Date('2026-01-01') });
  await expect(db.get('a', { schema: v.number() })).rejects.toThrow('does not match');
  for (const text of ['hello', '12345', '"quoted"', '']) {
    const options = { schema: v.union([v.number(), v.string()]) };
    await db.put('s', text, options);
    expect((await db.get('s', options))?.value).toBe(text);
  }
  await db.put('zip', '12345');
  expect((await db.get('zip', { schema: v.string() }))?.value).toBe('12345');
});

test('for await reads a list page by page, at one revision', { tags: 'long' }, async () => {
  const { db, requests } = inProcess();
  for (let from = 1_000; from < 2_100; from += 100) {
    const keys = Array.from({ length: 100 }, (_, i) => `k/${from + i}`);
    await db.txn({ then: keys.map((key) => ({ type: 'put', key, value: '' })) });
  }
  requests.length = 0;
  const keys: string[] = [];
  for await (const { key } of db.list({ prefix: 'k/' }, { limit: 1_050 })) {
    if (keys.push(key) > 1) continue;
    expect(requests).toHaveLength(1);
    await db.delete('k/2049');
  }
  expect([keys.length, keys.at(-1)]).toEqual([1_050, 'k/2049']);
  expect((await db.list({ prefix: 'k/' })).items).toHaveLength(1_099);
});

test('an unknown option is a type error, and is refused at run time', async () => {
  const { db } = inProcess();
  // @ts-expect-error The option is `ttl`.
  await expect(db.put('a', 1, { expirationTtl: 60 })).rejects.toThrow('"expirationTtl"');
  // @ts-expect-error `limit` belongs in the second argument.
  await expect(db.list({ prefix: '', limit: 1 })).rejects.toThrow('"limit"');
});
