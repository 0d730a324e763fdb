// biome-ignore-all lint/suspicious/noExplicitAny: these are the values of JavaScript programs
/**
 * Seeded write-backs with Zod and Valibot. Each kind of field states how a caller edits its output, and, separately,
 * what that edit means for the stored data. A write must store that result, or throw and store nothing.
 */
import * as fc from 'fast-check';
import * as v from 'valibot';
import { describe, expect, test } from 'vitest';
import * as z from 'zod';
import type { Client } from '../../client/index.ts';
import { scaled } from '../support/settings.ts';
import { inProcess } from './in-process.ts';

type Change = (value: any) => any;

const zod = {
  number: z.number() as any,
  integer: z.int() as any,
  string: z.string() as any,
  date: z.date() as any,
  trimmed: z.string().trim() as any,
  lowercase: z.string().toLowerCase() as any,
  coerced: z.coerce.number() as any,
  literal: (value: string): any => z.literal(value),
  object: (fields: any): any => z.object(fields),
  loose: (fields: any): any => z.looseObject(fields),
  array: (element: any): any => z.array(element),
  record: (key: any, value: any): any => z.record(key, value),
  union: (...members: any[]): any => z.union(members),
  optional: (schema: any): any => schema.optional(),
  withDefault: (schema: any, value: unknown): any => schema.default(value),
  fallback: (schema: any, value: unknown): any => schema.catch(value),
  map: (schema: any, change: Change): any => schema.transform(change),
  preprocess: (change: Change, schema: any): any => z.preprocess(change, schema),
};
type Library = typeof zod;

const valibot: Library = {
  number: v.number(),
  integer: v.pipe(v.number(), v.integer()),
  string: v.string(),
  date: v.date(),
  trimmed: v.pipe(v.string(), v.trim()),
  lowercase: v.pipe(v.string(), v.toLowerCase()),
  coerced: v.pipe(v.unknown(), v.toNumber()),
  literal: v.literal,
  object: v.object,
  loose: v.looseObject,
  array: v.array,
  record: v.record,
  union: (...members) => v.union(members),
  optional: v.optional,
  withDefault: v.optional,
  fallback: v.fallback,
  map: (schema, change) => v.pipe(schema, v.transform(change)),
  preprocess: (change, schema) => v.pipe(v.unknown(), v.transform(change), schema),
};

interface Field {
  readonly schema: (library: Library) => any;
  /** `extra` is empty, or has a field that no schema declares. */
  readonly stored: (n: number, extra: object) => unknown;
  /** Changes the schema's output. */
  readonly edit: Change;
  /** What `edit` means for the stored value. */
  readonly edited: Change;
  /** What the stored value becomes if the caller returns its output. Default: it stays. */
  readonly unedited?: Change;
  /** Converts an output that JSON cannot store to the schema's input. */
  readonly input?: Change;
}

const both = (edit: Change) => ({ edit, edited: edit });
const next: Change = (n) => n + 1;
const nextN: Change = (old) => ({ ...old, n: old.n + 1 });
const row = (l: Library) => l.object({ n: l.number });
const rows = (n: number, extra: object) => [{ n, ...extra }, { n: n + 5 }];
const day = (n: number) => new Date(n * 86_400_000);
const date = {
  stored: (n: number) => day(n).toJSON(),
  edit: (old: Date) => new Date(+old + 1),
  edited: (old: string) => new Date(Date.parse(old) + 1).toJSON(),
};
const record = { stored: (n: number, extra: object) => ({ n, ...extra }), ...both(nextN) };

const ordinary: Record<string, Field> = {
  number: { schema: (l) => l.number, stored: (n) => n, ...both(next) },
  removed: { schema: (l) => l.optional(l.number), stored: (n) => n, ...both(() => undefined) },
  date: { schema: (l) => l.date, ...date },
  stripped: { schema: row, ...record },
  loose: { schema: (l) => l.loose({ n: l.number }), ...record },
  reordered: { schema: (l) => l.array(row(l)), stored: rows, ...both((all) => all.toReversed()) },
  moved: {
    schema: (l) => l.object({ todo: l.array(row(l)), done: l.array(row(l)) }),
    stored: (n, extra) => ({ todo: rows(n, extra), done: [] }),
    ...both(({ todo }) => ({ todo: todo.slice(1), done: todo.slice(0, 1) })),
  },
  renamedEntry: {
    schema: (l) => l.record(l.string, row(l)),
    stored: (n, extra) => ({ ann: { n, ...extra } }),
    ...both(({ ann }) => ({ anna: ann })),
  },
  copied: {
    schema: (l) => l.object({ ship: row(l), bill: row(l) }),
    stored: (n, extra) => ({ ship: { n, ...extra }, bill: { n: 0 } }),
    ...both(({ ship }) => ({ ship, bill: ship })),
  },
  withDefault: {
    schema: (l) => l.withDefault(l.number, 7),
    stored: (n) => (n % 2 ? n : undefined),
    edit: next,
    edited: (n = 7) => n + 1,
    unedited: (n = 7) => n,
  },
  newWithDefault: {
    schema: (l) => l.array(l.object({ n: l.number, size: l.withDefault(l.number, 1) })),
    stored: (n, extra) => [{ n, size: 2, ...extra }],
    edit: (all) => [...all, { n: 0 }],
    edited: (all) => [...all, { n: 0, size: 1 }],
  },
  trimmed: {
    schema: (l) => l.trimmed,
    stored: (n) => ` ${n} `,
    edit: (text) => `${text}! `,
    edited: (text) => `${text.trim()}! `,
    unedited: (text) => text.trim(),
  },
  coerced: {
    schema: (l) => l.coerced,
    stored: String,
    edit: next,
    edited: (text) => +text + 1,
    unedited: Number,
  },
  fallback: {
    schema: (l) => l.fallback(l.number, 0),
    stored: (n) => (n % 2 ? n : 'unlimited'),
    ...both(() => -1),
  },
  dateWithFallback: { schema: (l) => l.fallback(l.date, null), ...date },
  unionByDate: {
    schema: (l) => l.union(l.object({ n: l.number, at: l.date }), row(l)),
    stored: (n, extra) => ({ n, at: day(n).toJSON(), ...extra }),
    ...both(nextN),
  },
  failingMember: {
    schema: (l) => l.union(l.object({ note: l.string, other: l.number }), row(l)),
    ...record,
  },
};

const cents = (l: Library, number = l.number) => l.map(number, (n) => n / 100);
const price = { stored: (n: number) => n * 101, edit: next, edited: (n: number) => n + 100 };
const spread: Change = (input) => ({ ...input });

const transforming: Record<string, Field> = {
  cents: { schema: cents, ...price },
  wholeCents: { schema: (l) => cents(l, l.integer), ...price },
  centsInside: {
    schema: (l) => l.object({ n: l.number, price: cents(l) }),
    ...record,
    stored: (n, extra) => ({ n, price: 250, ...extra }),
  },
  masked: {
    schema: (l) => l.map(l.string, (text) => `****${text.slice(-2)}`),
    stored: (n) => `4242${n}`,
    ...both(() => '****xx'),
  },
  rounded: {
    schema: (l) => l.map(l.number, Math.round),
    stored: (n) => n + 0.25,
    ...both(() => -1),
  },
  split: {
    schema: (l) => l.map(l.string, (text) => text.split(',')),
    stored: (n) => `a,${n}`,
    edit: (parts) => [...parts, 'b'].join(),
    edited: (text) => `${text},b`,
  },
  upgraded: {
    schema: (l) =>
      l.union(
        l.object({ cents: l.number }),
        l.map(l.number, (n) => ({ cents: n * 100 })),
      ),
    stored: (n) => n,
    edit: ({ cents }) => ({ cents: cents + 1 }),
    edited: (n) => ({ cents: n * 100 + 1 }),
    unedited: (n) => ({ cents: n * 100 }),
  },
  hashed: {
    schema: (l) =>
      l.union(
        l.object({ hash: l.string }),
        l.map(l.object({ password: l.string }), () => ({ hash: '#' })),
      ),
    stored: (n, extra) => ({ password: `${n}`, ...extra }),
    edit: () => ({ hash: '##' }),
    edited: ({ password: _, ...rest }) => ({ ...rest, hash: '##' }),
    unedited: ({ password: _, ...rest }) => ({ ...rest, hash: '#' }),
  },
  centsInPlace: {
    schema: (l) => l.preprocess((it) => Object.assign(it, { n: it.n / 100 }), row(l)),
    stored: (n, extra) => ({ n: n * 100, ...extra }),
    edit: nextN,
    edited: (old) => ({ ...old, n: old.n + 100 }),
  },
  spread: { schema: (l) => l.preprocess(spread, row(l)), ...record },
  asNumber: { schema: (l) => l.map(row(l), ({ n }) => n), ...record, edit: (n) => ({ n: n + 1 }) },
  asEntries: {
    schema: (l) => l.map(l.record(l.string, row(l)), Object.entries),
    stored: (n, extra) => ({ ann: { n, ...extra } }),
    edit: (entries) => ({ ann: nextN(entries[0][1]) }),
    edited: ({ ann }) => ({ ann: nextN(ann) }),
  },
  asMap: {
    schema: (l) => l.map(l.array(row(l)), (all) => new Map(all.map((each: any) => [each.n, each]))),
    stored: rows,
    input: (map) => [...map.values()],
    edit: (map) => [{ n: -1 }, ...map.values()],
    edited: (all) => [{ n: -1 }, ...all],
  },
  renamed: {
    schema: (l) => l.map(l.object({ rows: l.array(row(l)) }), ({ rows }) => ({ lines: rows })),
    stored: (n, extra) => ({ rows: rows(n, extra) }),
    edit: ({ lines }) => ({ rows: lines.toReversed() }),
    edited: ({ rows }) => ({ rows: rows.toReversed() }),
  },
  filtered: {
    schema: (l) => l.map(l.array(row(l)), (all) => all.filter(({ n }: any) => n % 2)),
    stored: rows,
    ...both((all) => [...all, { n: 1 }]),
  },
  lowercaseKeys: {
    schema: (l) => l.record(l.lowercase, l.number),
    stored: (n) => ({ Ann: n }),
    edit: (votes) => ({ ...votes, Bob: 1 }),
    edited: ({ Ann }) => ({ ann: Ann, Bob: 1 }),
    unedited: ({ Ann }) => ({ ann: Ann }),
  },
};

/** A schema for the whole value, in which `visits` is an ordinary number. */
interface Root {
  readonly schema: (library: Library, fields: object) => any;
  /** The stored form of `visits`, which a write replaces. */
  readonly name?: string;
}

const ordinaryRoots: Root[] = [
  { schema: (l, fields) => l.object(fields) },
  { schema: (l, fields) => l.loose(fields) },
  { schema: (l, fields) => l.fallback(l.object(fields), { visits: -1 }) },
  {
    schema: (l, fields) =>
      l.union(l.object({ kind: l.literal('other'), note: l.string }), l.object(fields)),
  },
];
const transformingRoots: Root[] = [
  { schema: (l, fields) => l.object(fields) },
  { schema: (l, fields) => l.preprocess(spread, l.object(fields)) },
  {
    name: 'hits',
    schema: (l, fields) =>
      l.preprocess(({ hits, ...rest }) => ({ visits: hits, ...rest }), l.object(fields)),
  },
];

const writers: ((db: Client, schema: any, change: Change) => Promise<unknown>)[] = [
  (db, schema, change) => db.update('k', change, { schema }),
  (db, schema, change) =>
    db.transaction(async (tx) =>
      tx.put('k', change((await tx.get('k', { schema }))?.value), { schema }),
    ),
];

function casesOf(kinds: Record<string, Field>, roots: Root[]) {
  const field = fc.record({
    kind: fc.constantFrom(...Object.keys(kinds)),
    n: fc.integer({ min: 1, max: 500 }),
    hasUnknown: fc.boolean(),
    isEdited: fc.boolean(),
  });
  return fc.record({
    library: fc.constantFrom('zod', 'valibot'),
    root: fc.nat(roots.length - 1),
    writer: fc.nat(writers.length - 1),
    hasUnknown: fc.boolean(),
    fields: fc.uniqueArray(field, { minLength: 1, maxLength: 3, selector: ({ kind }) => kind }),
  });
}

describe.each([
  ['ordinary', ordinary, ordinaryRoots],
  ['transforming', transforming, transformingRoots],
] as const)('with %s schemas', (family, kinds, roots) => {
  test('a write-back stores what the caller means, or throws', { tags: 'scaled' }, async () => {
    const { db } = inProcess();
    const property = fc.property(casesOf(kinds, roots), async (sample) => {
      const library = sample.library === 'zod' ? zod : valibot;
      const root = roots[sample.root] as Root;
      const unknown = (has: boolean) => (sample.hasUnknown && has ? { note: 'x' } : {});
      const fields = sample.fields.map((each) => ({ ...each, ...(kinds[each.kind] as Field) }));
      const each = (part: (field: (typeof fields)[number]) => unknown) =>
        Object.fromEntries(fields.map((field) => [field.kind, part(field)]));
      const schema = root.schema(library, {
        visits: library.number,
        ...each(({ schema }) => schema(library)),
      });
      const parts = each(({ stored, n, hasUnknown }) => stored(n, unknown(hasUnknown)));
      const before = json({ ...parts, ...unknown(true), [root.name ?? 'visits']: 0 });
      const meant = each(({ kind, isEdited, edited, unedited = same }) =>
        (isEdited ? edited : unedited)(parts[kind]),
      );
      const change = (old: any) => ({
        ...old,
        ...each(({ kind, isEdited, edit, input = same }) => (isEdited ? edit : input)(old[kind])),
        visits: old.visits + 1,
      });

      await db.put('k', before);
      const error = await writers[sample.writer]?.(db, schema, change).then(() => undefined, same);
      const after = (await db.get('k'))?.json();
      expect(after).toEqual(error ? before : json({ ...meant, ...unknown(true), visits: 1 }));
      if (!error) return;
      expect(error).toMatchObject({
        code: 'invalid-value',
        message: expect.stringMatching(/the field ".*loose schema|match the schema: wholeCents/),
      });
      // Only unknown data below the top level, or a transformation that could run twice, justifies a refusal.
      const mayRefuse = fields.some(({ kind, isEdited, input }) => {
        const hidesData = JSON.stringify(parts[kind] ?? null).includes('note');
        if (hidesData && (isEdited || input || family === 'transforming')) return true;
        return isEdited && /cents|filtered/i.test(kind);
      });
      expect(mayRefuse, error.message).toBe(true);
    });
    await fc.assert(property, { numRuns: scaled(300) });
  });
});

const same: Change = (value) => value;
const json: Change = (value) => JSON.parse(JSON.stringify(value));
