// biome-ignore-all lint/suspicious/noExplicitAny: these are the values of JavaScript programs
/** Defaults, fallbacks and upgrades: what a schema adds to a value, or puts in its place. */
import * as v from 'valibot';
import { describe, expect, test } from 'vitest';
import * as z from 'zod';
import type { Client } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

/** Each one creates the key `k`, and returns what it has stored and what two callers receive. */
const writes: Record<string, (db: Client, value: any, schema: any) => Promise<any[]>> = {
  async put(db, value, schema) {
    await db.put('k', value, { schema });
    return [await stored(db), await read(db, schema), await read(db, schema)];
  },
  async update(db, value, schema) {
    const result = await db.update('k', () => value, { schema });
    return [await stored(db), result, await read(db, schema)];
  },
  async transaction(db, value, schema) {
    const result = await db.transaction(async (tx) => {
      tx.create('k', value, { schema });
      return (await tx.get('k', { schema }))?.value;
    });
    return [await stored(db), result, await read(db, schema)];
  },
  async remember(db, value, schema) {
    const call = () => db.remember('k', () => value, { schema });
    const results = [await call(), await call()];
    return [(await stored(db)).value, ...results];
  },
};

const stored = async (db: Client) => (await db.get('k'))?.json<any>();
const read = async (db: Client, schema: any) => (await db.get<any>('k', { schema }))?.value;

const id = z.string().default(() => crypto.randomUUID());
const cents = z.number().transform((n) => n / 100);
const until = new Date('2031-05-01');
const free = { plan: 'free', until: null };
const gold = { plan: 'gold', until };
const subscription = z.object({ plan: z.string(), until: z.date().nullable() });

describe.each(Object.entries(writes))('%s', (_, write) => {
  const text = expect.any(String);

  test.each<[string, any, unknown, unknown]>([
    ['a constant', z.object({ n: z.number().default(1) }), {}, { n: 1 }],
    [
      'an ID',
      z.object({ id, price: cents }),
      { price: 5, more: 1 },
      { id: text, price: 5, more: 1 },
    ],
    ['a date', z.object({ at: z.date().default(() => new Date()) }), {}, { at: text }],
    ["each element's ID", z.array(z.object({ id })), [{}, {}], [{ id: text }, { id: text }]],
    [
      'an ID for null',
      v.object({ id: v.nullish(v.string(), () => crypto.randomUUID()) }),
      { id: null },
      { id: text },
    ],
    [
      'an ID in an asynchronous schema',
      z.object({ id }).refine(async () => true),
      {},
      { id: text },
    ],
    [
      'an ID, but no computed field',
      z.object({ id }).transform((it) => ({ ...it, url: `/${it.id}`, n: 1 })),
      {},
      { id: text },
    ],
    [
      'no renamed field',
      z.object({ a: z.number() }).transform(({ a }) => ({ b: a })),
      { a: 1 },
      { a: 1 },
    ],
    ['no respelled key', z.record(z.string().toLowerCase(), z.number()), { A: 1 }, { A: 1 }],
    ['no coerced boolean', z.object({ on: z.coerce.boolean() }), { on: 'no' }, { on: 'no' }],
    ['no transformed constant', z.object({ price: cents.prefault(500) }), {}, {}],
  ])('stores the defaults: %s', async (_, schema, value, expected) => {
    const [json, first, second] = await write(inProcess().db, value, schema);
    expect(json).toEqual(expected);
    expect(second).toEqual(first);
  });

  test.each<[string, any, unknown]>([
    ['a generated default that is transformed', z.object({ n: cents.prefault(Math.random) }), {}],
    ['an invalid field with a fallback', z.object({ n: z.number().catch(0) }), { n: 'many' }],
    ['a fallback that looks like coercion', z.object({ n: z.boolean().catch(true) }), { n: 'no' }],
    ['a false fallback', z.object({ n: z.boolean().catch(false) }), { n: 0 }],
    [
      'a generated default that is renamed',
      z.object({ n: id }).transform((it) => ({ id: it.n })),
      {},
    ],
    ['an invalid value with a fallback', z.object({ n: z.int() }).catch({ n: 0 }), { n: 0.5 }],
    [
      'a URL that would be read as the fallback',
      z.object({ n: z.instanceof(URL).nullable().catch(null) }),
      { n: new URL('https://a.example/') },
    ],
  ])('refuses %s', async (_, schema, value) => {
    const { db } = inProcess();
    await expect(write(db, value, schema)).rejects.toThrow('the field "n"');
    expect(await db.get('k')).toBeNull();
  });

  const rows = z.array(z.object({ id, n: z.number() }));
  test.each<[string, any, unknown]>([
    ['sorted', rows.transform((all) => all.toSorted((a, b) => a.n - b.n)), [{ n: 2 }, { n: 1 }]],
    ['filtered', rows.transform((all) => all.filter(({ n }) => n > 1)), [{ n: 2 }, { n: 1 }]],
    [
      'renamed by Valibot',
      v.pipe(
        v.array(v.object({ id: v.optional(v.string(), () => crypto.randomUUID()) })),
        v.mapItems((it) => ({ key: it.id })),
      ),
      [{}],
    ],
    ['a tuple', z.tuple([z.number(), id]), [1]],
  ])('refuses a generated default in an array: %s', async (_, list, value) => {
    const written = write(inProcess().db, value, list);
    await expect(written).rejects.toThrow(/lacks the field "[01].*cannot be stored/);
  });

  test.each<[string, any, object]>([
    ['a fallback', subscription.catch(free), gold],
    [
      "a field's fallback",
      z.object({ plan: z.string(), until: z.date().nullable().catch(null) }),
      gold,
    ],
    ['a union', z.union([subscription, z.object({ plan: z.string() })]), gold],
    [
      'a fallback, beside a string that looks like a date',
      subscription.extend({ since: z.date(), text: z.string() }).catch(free as never),
      { ...gold, since: new Date(0), text: new Date(1).toJSON() },
    ],
  ])('a date is read back through %s', async (_, schema, value) => {
    expect((await write(inProcess().db, value, schema)).slice(1)).toEqual([value, value]);
  });
});

test('remember stores the default for an undefined result', async () => {
  const [json, first, second] = (await writes.remember?.(inProcess().db, undefined, id)) ?? [];
  expect([first, second]).toEqual([json, json]);
});

test('a repeated put names the default that has changed its body', async () => {
  const { db } = inProcess();
  const put = () => db.put('k', {}, { schema: z.object({ id }), once: 'order-1' });
  await put();
  const error = { code: 'idempotency-mismatch', message: expect.stringContaining('"id"') };
  await expect(put()).rejects.toMatchObject(error);
});

test('a stored date is not replaced by a fallback', async () => {
  const { db } = inProcess();
  const schema = subscription.catch(free);
  await db.put('k', gold);
  expect((await db.config('', { schema: z.object({ k: schema }), maxAge: '1s' })).get('k')).toEqual(
    gold,
  );
  await db.update('k', (old) => ({ ...old, plan: 'platinum' }) as never, { schema });
  expect(await stored(db)).toEqual({ plan: 'platinum', until: until.toJSON() });
});

const day = (text: string) => text.slice(0, 10);

test.each([
  z.union([z.string().transform(day), z.date()]),
  z.any().transform((at) => (typeof at === 'string' ? day(at) : at)),
])('a schema that transforms a date as a string receives the string (%#)', async (at) => {
  const { db } = inProcess();
  await db.put('k', { at: until });
  expect(await read(db, z.object({ at }))).toEqual({ at: day(until.toJSON()) });
});

test('a stored date is not replaced by a generated fallback', async () => {
  const { db } = inProcess();
  await db.put('k', { at: until });
  let runs = 0;
  const schema = z.object({ at: z.date().catch(() => new Date(runs++)) });
  expect(await read(db, schema)).toEqual({ at: until });
});

test('a schema that modifies its input does so once, although it omits a date', async () => {
  const { db } = inProcess();
  await db.put('k', { item: { price: 2000 }, until });
  const schema = z.preprocess(
    (it: any) => {
      it.item.price /= 100;
      return it;
    },
    z.object({ item: z.any() }),
  );
  expect(await read(db, schema)).toEqual({ item: { price: 20 } });
});

describe('a backfill', () => {
  const current = z.object({ total: z.object({ cents: z.number() }) });
  const first = z
    .object({ total: z.number() })
    .transform((old) => ({ total: { cents: old.total * 100 } }));
  const either = z.union([current, first]);
  const backfill = (db: Client, schema: any, options: object) =>
    db.transaction(async (tx) => tx.put('k', (await tx.get<any>('k', { schema }))?.value, options));

  test.each([
    [either, {}],
    [either, { schema: either }],
    [either, { schema: current }],
    [first, { schema: current }],
  ])('stores the upgraded value (%#)', async (schema, options) => {
    const { db } = inProcess();
    await db.put('k', { total: 12, note: 'x' });
    await backfill(db, schema, options);
    expect(await stored(db)).toEqual({ total: { cents: 1200 }, note: 'x' });
  });

  test('throws if it names no schema that accepts the new shape', async () => {
    const { db } = inProcess();
    await db.put('k', { total: 12 });
    await expect(backfill(db, first, {})).rejects.toThrow('does not match the schema: total');
  });
});

test('a put belongs to the read with the same schema', async () => {
  const { db } = inProcess();
  const schema = z.object({ n: z.number() });
  await db.put('k', { n: 1, note: 'x' });
  await db.transaction(async (tx) => {
    await tx.get('k', { schema });
    await tx.get('k', { schema: z.looseObject({}) });
    tx.put('k', { n: 2 }, { schema });
  });
  expect(await stored(db)).toEqual({ n: 2, note: 'x' });
});

describe('a key that a transaction has read with two schemas', () => {
  const [a, b] = [z.object({ a: z.number() }), z.object({ b: z.number() })];

  async function write(puts: (tx: any) => unknown) {
    const { db } = inProcess();
    await db.put('k', { a: 1, b: 1 });
    await db.transaction(async (tx) => {
      await tx.get('k', { schema: a });
      await tx.get('k', { schema: b });
      await puts(tx);
    });
    return stored(db);
  }

  test('loses no field to a put with a third schema', async () => {
    const put = (tx: any) => tx.put('k', { a: 2 }, { schema: a.partial() });
    await expect(write(put)).rejects.toThrow('the field "b" would be lost');
  });

  test("does not undo the transaction's previous put", async () => {
    const puts = (readsAgain: boolean) => async (tx: any) => {
      tx.put('k', { a: 2 }, { schema: a });
      tx.put('k', { a: 3 }, { schema: a });
      if (readsAgain) await tx.get('k', { schema: b });
      tx.put('k', { b: 2 }, { schema: b });
    };
    await expect(write(puts(false))).rejects.toThrow('the field "a" would lose the change');
    expect(await write(puts(true))).toEqual({ a: 3, b: 2 });
  });
});

describe('a 64-bit ID that the schema coerces to a number', () => {
  const schema = z.object({ id: z.coerce.number(), n: z.number() });
  const next = (old: any) => ({ ...old, n: old.n + 1 });

  test('keeps its digits when another field changes', async () => {
    const { db } = inProcess();
    await db.put('k', { id: '12345678901234567891', n: 1 });
    await db.update('k', next, { schema });
    expect(await stored(db)).toEqual({ id: '12345678901234567891', n: 2 });
  });

  test('is not rounded by a transaction if it is stored as a number', async () => {
    const { db } = inProcess();
    await db.put('k', '{"id":12345678901234567891,"n":1}');
    const write = db.transaction(async (tx) =>
      tx.put('k', next((await tx.get('k', { schema }))?.value), { schema }),
    );
    await expect(write).rejects.toThrow('12345678901234567891');
  });
});

describe.each<[string, any, unknown]>([
  ['masked', z.string().transform((s) => `****${s.slice(-4)}`), '4242424242421234'],
  ['rounded', z.number().transform(Math.round), 1.25],
  ['truncated', z.array(z.number()).transform((all) => all.slice(0, 1)), [1, 2]],
  ['coerced from padded digits', z.coerce.number(), '00123'],
  ['coerced from microseconds', z.coerce.date(), '2031-05-01T00:00:00.123456Z'],
  ['replaced by true', z.boolean().catch(true), 'never'],
])('a field that is %s', (_, field, part) => {
  const schema = z.object({ part: field, n: z.number() });

  test('keeps its stored form, so a write that changes nothing else throws', async () => {
    const { db } = inProcess();
    await db.put('k', { part, n: 1 });
    await db.update('k', (old: any) => ({ ...old, n: 2 }), { schema });
    const backfill = db.transaction(async (tx) =>
      tx.put('k', (await tx.get<any>('k', { schema }))?.value),
    );
    await expect(backfill).rejects.toThrow(/the field "part".*loose schema/);
    expect(await stored(db)).toEqual({ part, n: 2 });
  });

  test('is not overwritten by an edit beside it in the same top-level field', async () => {
    const { db } = inProcess();
    await db.put('k', { inner: { part, n: 1 } });
    const change = (old: any) => ({ inner: { ...old.inner, n: 2 } });
    const write = db.update('k', change, { schema: z.object({ inner: schema }) });
    await expect(write).rejects.toThrow(/the field "inner.part.*loose schema/);
  });
});

test('an update that changes nothing may be repeated beside a price in cents', async () => {
  const { db } = inProcess();
  await db.put('k', { price: 1250, isPaid: true });
  const schema = z.object({ price: z.number().transform((n) => n / 100), isPaid: z.boolean() });
  await db.update('k', (old: any) => ({ ...old, isPaid: true }), { schema });
  expect(await stored(db)).toEqual({ price: 1250, isPaid: true });
});

test('an edit throws if a fallback that looks like coercion would replace it', async () => {
  const { db } = inProcess();
  await db.put('k', { on: false });
  const schema = z.object({ on: z.boolean().catch(true) });
  const write = db.update('k', () => ({ on: 'no' }) as never, { schema });
  await expect(write).rejects.toThrow('the field "on"');
});
