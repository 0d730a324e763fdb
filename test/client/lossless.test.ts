// biome-ignore-all lint/suspicious/noExplicitAny: these are the values of JavaScript programs
/** A write keeps all of a value's content, or fails and names the field that it would lose. */
import * as fc from 'fast-check';
import * as v from 'valibot';
import { describe, expect, test } from 'vitest';
import type { Client } from '../../client/index.ts';
import { toJson } from '../../client/procedure/json.ts';
import { inProcess } from './in-process.ts';

type Options = { schema?: any };

/** Each one stores a value under a new key, and returns what a later read gets. */
const roundTrips: Record<string, (db: Client, key: string, value: any, options: Options) => any> = {
  async put(db, key, value, options) {
    await db.put(key, value, options as object);
    return read(db, key, options);
  },
  async update(db, key, value, options) {
    await db.update(key, () => value, options as object);
    return read(db, key, options);
  },
  async transaction(db, key, value, options) {
    await db.transaction((tx) => tx.put(key, value, options as object));
    return read(db, key, options);
  },
  async remember(db, key, value, options) {
    await db.remember(key, () => value, options as object);
    return db.remember(key, () => expect.unreachable('the work runs once'), options as object);
  },
};

async function read(db: Client, key: string, options: Options): Promise<unknown> {
  const item = await db.get(key, options as object);
  return options.schema ? item?.value : item?.json();
}

class Basket {
  readonly #lines = ['tea'];
  get lines() {
    return this.#lines;
  }
}
class OwnedBasket extends Basket {
  owner = 'ann';
}
class Tags extends Set {
  owner = 'ann';
}
class Point {
  x = 1;
  get double() {
    return 2 * this.x;
  }
}
class Money {
  readonly #cents = 5;
  toJSON() {
    return { cents: this.#cents };
  }
}

/** A value, what a read without a schema returns for it, and a schema that restores it. */
interface Sample {
  readonly value: unknown;
  readonly json: unknown;
  readonly schema: v.GenericSchema;
  /** What a read with the schema returns. */
  readonly typed: unknown;
}

const plain = (value: unknown, schema: v.GenericSchema, json = value): Sample => ({
  value,
  json,
  schema,
  typed: json,
});

const leaves = fc.oneof(
  fc.string({ unit: 'grapheme', maxLength: 6 }).map((text) => plain(text, v.string())),
  fc.constantFrom('12', 'null', '9007199254740993').map((text) => plain(text, v.string())),
  fc
    .oneof(fc.double({ noNaN: true, noDefaultInfinity: true }), fc.maxSafeInteger())
    .map((number) => plain(number + 0, v.number())),
  fc.constantFrom(2 ** 53, 2 ** 63, 1e20, 1e21).map((number) => plain(number, v.number())),
  fc.boolean().map((flag) => plain(flag, v.boolean())),
  fc.constant(plain(null, v.null())),
  fc.constant(plain(new Point(), v.object({ x: v.number() }), { x: 1 })),
  fc.constant(plain(new Money(), v.any(), { cents: 5 })),
  fc
    .date({ min: new Date(0), max: new Date('2100-01-01'), noInvalidDate: true })
    .map((value): Sample => ({ value, json: value.toJSON(), schema: v.date(), typed: value })),
);

function recordOf(samples: Record<string, Sample>): Sample {
  const each = (part: keyof Sample): any =>
    Object.fromEntries(Object.entries(samples).map(([name, sample]) => [name, sample[part]]));
  const schema = v.object(each('schema'));
  return { value: each('value'), json: each('json'), schema, typed: each('typed') };
}

function tupleOf(samples: Sample[]): Sample {
  const each = (part: keyof Sample): any => samples.map((sample) => sample[part]);
  const schema = v.tuple(each('schema'));
  return { value: each('value'), json: each('json'), schema, typed: each('typed') };
}

const names = fc.constantFrom('a', 'b', 'id', 'größe');
const { record: documents } = fc.letrec<Record<'part' | 'record', Sample>>((tie) => ({
  part: fc.oneof(
    { maxDepth: 3 },
    leaves,
    tie('record'),
    fc.array(tie('part'), { maxLength: 3 }).map(tupleOf),
  ),
  record: fc.dictionary(names, tie('part'), { maxKeys: 3 }).map(recordOf),
}));

const lossy: unknown[] = [
  Number.NaN,
  Number.POSITIVE_INFINITY,
  1n,
  Symbol('a'),
  () => 1,
  new Date(Number.NaN),
  new Map([[1, 2]]),
  new Tags(['a']),
  /a/,
  Promise.resolve(1),
  new Basket(),
  new OwnedBasket(),
  Object.assign(new Error('declined'), { code: 7 }),
  Object.assign([1], { total: 1 }),
  Uint8Array.of(1, 2),
  Buffer.of(1, 2),
  Float32Array.of(1),
];

const paths = fc.array(fc.constantFrom('x', 'y', '0'), { maxLength: 3 });
const nest = (path: string[], value: unknown) =>
  path.reduceRight((inner, name) => (name === '0' ? [inner] : { [name]: inner }), value);

describe.each(Object.entries(roundTrips))('%s', (_, roundTrip) => {
  test('returns what was written, with and without a schema', async () => {
    const { db } = inProcess();
    let count = 0;
    const property = fc.property(documents, async ({ value, json, schema, typed }) => {
      expect(await roundTrip(db, `${count++}`, value, {})).toEqual(json);
      expect(await roundTrip(db, `${count++}`, value, { schema })).toEqual(typed);
    });
    await fc.assert(property, { numRuns: 40 });
  });

  test('refuses a part that would be lost, names it, and stores nothing', async () => {
    const { db } = inProcess();
    const refuses = async (rest: Sample, path: string[], part: unknown, options: Options) => {
      const value = { rest: rest.value, lost: nest(path, part) };
      await expect(roundTrip(db, 'k', value, options)).rejects.toMatchObject({
        message: expect.stringContaining(`"${['lost', ...path].join('.')}"`),
        ...(roundTrip !== roundTrips.remember && { code: 'invalid-value' }),
      });
      expect(await db.get('k')).toBeNull();
    };
    const options = fc.constantFrom<Options>({}, { schema: v.any() });
    for (const part of lossy)
      await fc.assert(fc.property(documents, paths, fc.constant(part), options, refuses), {
        numRuns: 3,
      });
  });

  test('names the bytes that would be lost, and not a date beside them', async () => {
    const value = { at: new Date(0), photo: Uint8Array.of(1, 2) };
    await expect(roundTrip(inProcess().db, 'k', value, { schema: v.any() })).rejects.toThrow(
      '"photo" would no longer be bytes',
    );
  });
});

const visit = (old: any) => ({ ...old, visits: old.visits + 1 });

/** Each one reads the key `k` with a schema, and writes back the result of `change`. */
const rewrites: Record<string, (db: Client, schema: any, change: (old: any) => any) => any> = {
  update: (db, schema, change) => db.update('k', change, { schema }),
  'tx.get and tx.put': (db, schema, change) =>
    db.transaction(async (tx) => {
      tx.put('k', change((await tx.get('k', { schema }))?.value), { schema });
    }),
  'tx.list and a tx.put without the schema': (db, schema, change) =>
    db.transaction(async (tx) => {
      tx.put('k', change((await tx.list({ prefix: 'k' }, { schema })).items[0]?.value));
    }),
};

describe.each(Object.entries(rewrites))('%s', (_, rewrite) => {
  const visits = v.number();
  const inUnits = v.pipe(
    v.number(),
    v.transform((cents) => cents / 100),
  );

  test('keeps the fields that the schema omits, and those that it restores', async () => {
    const { db } = inProcess();
    const property = fc.property(documents, documents, async (hidden, seen) => {
      await db.put('k', { hidden: hidden.value, seen: seen.value, visits: 0 });
      await rewrite(db, v.object({ seen: seen.schema, visits }), visit);
      expect((await db.get('k'))?.json()).toEqual({
        hidden: hidden.json,
        seen: seen.json,
        visits: 1,
      });
    });
    await fc.assert(property, { numRuns: 40 });
  });

  test('keeps the stored form of an unchanged field that the schema transforms', async () => {
    const { db } = inProcess();
    await db.put('k', { price: 2000, visits: 0 });
    const schema = v.object({ price: inUnits, visits });
    await rewrite(db, schema, visit);
    const asInput = (old: any) => ({ ...old, price: old.price * 100 });
    await expect(rewrite(db, schema, asInput)).rejects.toThrow('"price"');
    expect((await db.get('k'))?.json()).toEqual({ price: 2000, visits: 1 });
  });

  test.each([
    [2000, inUnits],
    [0, inUnits],
    [2000, v.pipe(v.number(), v.integer(), inUnits)],
    [2000, v.pipe(v.number(), v.maxValue(10_000), inUnits, v.transform(Math.round))],
    [2000, v.pipe(v.number(), inUnits, v.transform(Math.ceil))],
    [0, v.pipe(v.number(), inUnits, inUnits, v.transform(Math.floor))],
  ])('refuses an edit that could be input or output (%#)', async (price, field) => {
    const { db } = inProcess();
    await db.put('k', { item: { price } });
    const schema = v.object({ item: v.object({ price: field }) });
    const raise = (old: any) => ({ item: { price: old.item.price + 1 } });
    await expect(rewrite(db, schema, raise)).rejects.toThrow('"item.price" would be read back as');
    expect((await db.get('k'))?.json()).toEqual({ item: { price } });
    await rewrite(db, v.object({ item: v.object({ price: v.number() }) }), raise);
    expect((await db.get('k'))?.json()).toEqual({ item: { price: price + 1 } });
  });

  test('accepts an edit whose transformation changes the type, trims or changes the case', async () => {
    const { db } = inProcess();
    await db.put('k', { name: ' Ann ', tags: ['C'], day: '2026-01-01' });
    const schema = v.object({
      name: v.pipe(v.string(), v.trim()),
      tags: v.array(v.pipe(v.string(), v.toLowerCase())),
      day: v.pipe(
        v.string(),
        v.isoDate(),
        v.transform((text) => new Date(text)),
      ),
    });
    const edited = { name: ' Bob ', tags: ['C', 'B', 'A'], day: '2026-01-02' };
    await rewrite(db, schema, () => edited);
    expect((await db.get('k'))?.json()).toEqual(edited);
  });

  const mapped = (schema: v.GenericSchema, change: (input: any) => unknown) =>
    v.pipe(schema, v.transform(change));
  const numbers = v.array(v.number());
  const lastThree = mapped(numbers, (all) => all.slice(-3));
  const events = v.array(v.object({ at: v.date(), name: v.string() }));

  test('accepts the input of an array that the schema joins', async () => {
    const { db } = inProcess();
    await db.put('k', { field: ['ab'] });
    const schema = v.object({ field: mapped(v.array(v.string()), (all) => all.join()) });
    await rewrite(db, schema, () => ({ field: ['ab', 'cd'] }));
    expect((await db.get('k'))?.json()).toEqual({ field: ['ab', 'cd'] });
  });

  let clock = 1000;

  test('accepts what the schema generates on each run', async () => {
    const { db } = inProcess();
    await db.put('k', { hidden: 1, visits: 0 });
    const fields = v.object({ id: v.optional(v.string(), () => crypto.randomUUID()), visits });
    const schema = mapped(fields, (input) => ({ ...input, readAt: clock++ }));
    await rewrite(db, schema, visit);
    expect((await db.get('k'))?.json()).toEqual({ hidden: 1, visits: 1, id: expect.any(String) });
  });

  test.each([
    ['adds the time', mapped(v.number(), (ttl) => ttl + clock++), 5],
    ['reverses', mapped(numbers, (all) => all.toReversed()), [1, 2]],
    ['divides and shortens', mapped(v.array(inUnits), (all) => all.slice(-1)), [21, 22]],
    ['clamps', v.pipe(v.number(), v.toMinValue(0)), -5],
    ['rounds', mapped(v.number(), Math.floor), 0.5],
    ['keeps the last elements', lastThree, [1, 2, 3, 4]],
    ['filters', mapped(numbers, (all) => all.filter(Boolean)), [0, 0, 1]],
    [
      'sorts records',
      mapped(events, (all) => all.toSorted((a: any, b: any) => b.at - a.at)),
      [1, 2].map((at) => ({ at: new Date(at), name: `event ${at}` })),
    ],
    ['falls back', v.fallback(v.number(), 0), 'many'],
  ])('refuses an edit whose schema %s', async (_, field, edited) => {
    const { db } = inProcess();
    await db.put('k', {});
    const schema = v.object({ field: v.optional(field) });
    await expect(rewrite(db, schema, () => ({ field: edited }))).rejects.toThrow(
      /"field.*" would be read back as/,
    );
  });

  test('deletes a field that the caller has removed', async () => {
    const { db } = inProcess();
    await db.put('k', { email: 'a@example.com', note: 'old', visits: 0 });
    await rewrite(db, v.object({ note: v.optional(v.string()), visits }), () => ({ visits: 1 }));
    expect((await db.get('k'))?.json()).toEqual({ email: 'a@example.com', visits: 1 });
  });

  /** A schema that reads the record `roles` as something else. */
  const rolesAs = (convert: (roles: Record<string, boolean>) => unknown) =>
    v.object({ roles: v.pipe(v.record(v.string(), v.boolean()), v.transform(convert)) });
  const demote = () => ({ roles: { dev: true } });

  test.each([
    ['Map', (roles: object) => new Map(Object.entries(roles))],
    ['Set', (roles: object) => new Set(Object.keys(roles))],
    ['array', Object.entries],
    ['cycle', (roles: any) => Object.assign(roles, { all: roles })],
    [
      'Map with objects as keys',
      (roles: object) => new Map(Object.keys(roles).map((name) => [{ name }, true])),
    ],
  ])('deletes an entry that the caller has seen in a %s', async (_, convert) => {
    const { db } = inProcess();
    await db.put('k', { roles: { admin: true, dev: true }, email: 'a@example.com' });
    await rewrite(db, rolesAs(convert), demote);
    expect((await db.get('k'))?.json()).toEqual({ ...demote(), email: 'a@example.com' });
  });

  test("refuses to lose the hidden fields of a Map's values", async () => {
    const { db } = inProcess();
    await db.put('k', { ann: { visits: 0, note: 'a' }, bob: { visits: 0, note: 'b' } });
    const schema = v.pipe(
      v.record(v.string(), v.object({ visits })),
      v.transform((users) => new Map(Object.entries(users))),
    );
    const edit = (users: any) => ({ ann: visit(users.get('ann')) });
    await expect(rewrite(db, schema, edit)).rejects.toThrow('"ann.note"');
  });

  class Roles {
    readonly kind = 'roles';
    readonly #roles: object;
    constructor(roles: object) {
      this.#roles = roles;
    }
    has(role: string) {
      return role in this.#roles;
    }
  }

  test.each([
    ['private fields', (roles: object) => new Roles(roles)],
    ['a built-in class', (roles: any) => new URLSearchParams(roles)],
    ['a closure', (roles: object) => ({ has: (role: string) => role in roles })],
    ['an object with toJSON', (roles: object) => ({ ...roles, toJSON: () => ({}) })],
    ['a single value from toJSON', (roles: object) => ({ ...roles, toJSON: () => 'redacted' })],
    ['an instance in a Map', (roles: object) => new Map([['all', new Roles(roles)]])],
  ])('restores no field that the caller may have seen through %s', async (_, convert) => {
    const { db } = inProcess();
    const stored = { roles: { admin: true, dev: true } };
    await db.put('k', stored);
    await expect(rewrite(db, rolesAs(convert), demote)).rejects.toThrow('"roles.admin"');
    expect((await db.get('k'))?.json()).toEqual(stored);

    const edited = { roles: { admin: false, dev: true } };
    await rewrite(db, rolesAs(convert), () => edited);
    expect((await db.get('k'))?.json()).toEqual(edited);
  });

  test('restores no field that the caller may have seen under another name', async () => {
    const { db } = inProcess();
    await db.put('k', { visits: 0, password: 'a' });
    const schema = v.pipe(
      v.object({ visits, password: v.optional(v.string()) }),
      v.transform(({ visits, password }) => ({ visits, secret: { reveal: () => password } })),
    );
    await expect(rewrite(db, schema, () => ({ visits: 1 }))).rejects.toThrow('"password"');
  });

  test('keeps an omitted field beside an instance', async () => {
    const { db } = inProcess();
    const stored = { ...demote(), name: ' Ann ', email: 'a@example.com', visits: 0 };
    await db.put('k', stored);
    const name = v.pipe(v.string(), v.trim());
    const schema = v.object({ ...rolesAs((roles) => new Roles(roles)).entries, name, visits });
    await rewrite(db, schema, (old) => visit({ ...old, ...demote() }));
    expect((await db.get('k'))?.json()).toEqual({ ...visit(stored), name: 'Ann' });
  });

  test('refuses to lose the omitted fields of a record that the schema renames', async () => {
    const { db } = inProcess();
    const stored = { user_info: { name: 'Ann', email: 'a@example.com' }, visits: 0 };
    await db.put('k', stored);
    const schema = v.pipe(
      v.object({ user_info: v.object({ name: v.string() }), visits }),
      v.transform(({ user_info, visits }) => ({ user: user_info, visits })),
    );
    const edit = ({ user, visits }: any) => visit({ user_info: user, visits });
    await expect(rewrite(db, schema, edit)).rejects.toThrow('"user_info.email"');
  });

  test('keeps an omitted field beside a computed time', async () => {
    const { db } = inProcess();
    await db.put('k', { visits: 0, email: 'a@example.com' });
    const schema = v.pipe(
      v.object({ visits }),
      v.transform((old) => ({ ...old, due: Temporal.Instant.fromEpochMilliseconds(old.visits) })),
    );
    await rewrite(db, schema, () => ({ visits: 1 }));
    expect((await db.get('k'))?.json()).toEqual({ visits: 1, email: 'a@example.com' });
  });

  test('refuses an edit of a JSON string in an array, whose fields the schema omits', async () => {
    const { db } = inProcess();
    await db.put('k', { lines: ['{"visits":0,"note":"a"}'] });
    const line = v.pipe(v.string(), v.parseJson(), v.object({ visits }));
    const edit = () => ({ lines: ['{"visits":1}'] });
    await expect(rewrite(db, v.object({ lines: v.array(line) }), edit)).rejects.toThrow(
      '"lines.0.note"',
    );
  });

  test.each([
    [
      ['a', 'b'],
      v.pipe(
        v.array(v.string()),
        v.transform((tags) => new Set(tags)),
      ),
    ],
    [[' a', 'b'], v.array(v.pipe(v.string(), v.trim()))],
  ])('replaces an element of %j, which hides nothing', async (tags, schema) => {
    const { db } = inProcess();
    await db.put('k', { tags });
    await rewrite(db, v.object({ tags: schema }), () => ({ tags: ['b', 'c'] }));
    expect((await db.get('k'))?.json()).toEqual({ tags: ['b', 'c'] });
  });

  test("keeps the hidden fields of an array's elements, or throws", async () => {
    const { db } = inProcess();
    const lines = [1, 2].map((n) => ({ n, note: `note ${n}` }));
    await db.put('k', { lines });
    const schema = v.object({ lines: v.array(v.object({ n: v.number() })) });
    await rewrite(db, schema, (old) => old);
    const add = (old: any) => ({ lines: [{ n: 3 }, ...old.lines] });
    await expect(rewrite(db, schema, add)).rejects.toThrow('"lines.1.note"');
    expect((await db.get('k'))?.json()).toEqual({ lines });
  });

  test.each([v.looseObject({ visits }), v.object({ visits })])(
    'does not change a 64-bit ID (%#)',
    async (schema) => {
      const { db } = inProcess();
      const stored = '{"id":9007199254740993,"visits":0}';
      await db.put('k', stored);
      await expect(rewrite(db, schema, visit)).rejects.toMatchObject({ code: 'invalid-value' });
      expect((await db.get('k'))?.text()).toBe(stored);
    },
  );
});

test('a transaction that writes with a newer schema keeps the fields that both omit', async () => {
  const { db } = inProcess();
  await db.put('k', { name: 'Ann', email: 'a@example.com' });
  await db.transaction(async (tx) => {
    const old = await tx.get('k', { schema: v.object({ name: v.string() }) });
    tx.put(
      'k',
      { names: [String(old?.value.name)] },
      { schema: v.object({ names: v.array(v.string()) }) },
    );
  });
  expect((await db.get('k'))?.json()).toEqual({ names: ['Ann'], email: 'a@example.com' });
});

test('json() refuses an integer that JavaScript would change, and rounds decimals', async () => {
  const { db } = inProcess();
  const parse = async (text: string) => {
    await db.put('k', text);
    return (await db.get('k'))?.json();
  };
  for (const text of ['9007199254740993', '{"ids":[-9007199254740993]}'])
    await expect(parse(text)).rejects.toThrow('read it with text()');
  expect(await parse('[0.12345678901234567891,"9007199254740993",9007199254740992]')).toEqual([
    0.12345678901234568,
    '9007199254740993',
    2 ** 53,
  ]);
});

test("a procedure's error names the type of what JSON would change", () => {
  const items = [1];
  const withGetter = {
    get items() {
      return [...items];
    },
  };
  expect(() => toJson({ a: 1n }, 'the input', 100)).toThrow('"a" is a BigInt');
  expect(toJson(withGetter, 'the input', 100)).toBe('{"items":[1]}');
});
