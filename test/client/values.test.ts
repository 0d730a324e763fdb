// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Schemas, undefined options, `getMany` and reverse lists, against the real router. */
import * as v from 'valibot';
import { beforeEach, expect, expectTypeOf, test, vi } from 'vitest';
import { inProcess } from './in-process.ts';

beforeEach(() => {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  return () => warn.mockRestore();
});

const at = new Date(0);
const bytes = v.instance(Uint8Array);
const dated = v.object({ at: v.date(), text: v.string() });
const both = { at, text: at.toJSON() };
type Case = [string, v.GenericSchema, unknown];

test.each<Case>([
  ['a date', v.date(), at],
  ['dates beside strings that look like them', v.array(dated), Array(300).fill(both)],
  ['a date in a union', v.union([v.number(), dated]), both],
  ['a URL', v.object({ url: v.instance(URL) }), { url: new URL('https://a.example/') }],
  ['bytes that are JSON', bytes, Uint8Array.of(49)],
  ['no bytes', bytes, new Uint8Array()],
  ['bytes that are not text', v.union([v.string(), bytes]), Uint8Array.of(255)],
  ['an ArrayBuffer', v.instance(ArrayBuffer), Uint8Array.of(255).buffer],
  ['nested bytes', v.tuple([bytes, v.instance(Buffer)]), [Uint8Array.of(1), Buffer.of(2)]],
  ['undefined in an array', v.array(v.optional(v.number())), [1, undefined]],
  ['a string that is JSON', v.string(), '2'],
  ['a string that is almost JSON', v.string(), ' 1.2.3'],
  ['null', v.null(), null],
])('every read returns what put accepted: %s', async (_, schema, value) => {
  const { db } = inProcess();
  await db.put('p/a', value, { schema });
  const whole = { schema: v.object({ a: schema }) };
  const live = await db.config('p/', whole);
  live.close();
  const reads = [
    live.get('a'),
    await db.update('p/a', (old) => old, { schema }),
    (await db.get('p/a', { schema }))?.value,
    (await db.getMany(['p/a'], { schema }))[0]?.value,
    (await db.list({ prefix: 'p/' }, { schema })).items[0]?.value,
    (await db.config('p/', { ...whole, maxAge: '1s' })).get('a'),
  ];
  for (const read of reads) expect(read).toStrictEqual(value);
  expect(console.warn).not.toHaveBeenCalled();
});

class Point {
  x = 1;
}

test('put refuses a value that its schema could not read back', async () => {
  const { db } = inProcess();
  await expect(db.put('a', new Point(), { schema: v.instance(Point) })).rejects.toThrow(
    'could not be read back',
  );
  expect(await db.get('a')).toBeNull();
});

const lenient = v.object({ n: v.optional(v.number()) });

test.each<Case>([
  ['text', lenient, 'hello'],
  ['bytes', lenient, Uint8Array.of(255)],
  ['a date', v.object({ at: v.date(), text: lenient }), both],
  ['a URL', v.object({ host: v.string() }), 'https://a.example/'],
])('%s is not revived to satisfy a schema for plain objects', async (_, schema, value) => {
  const { db } = inProcess();
  await db.put('a', value as object);
  await expect(db.get('a', { schema })).rejects.toThrow('does not match the schema');
});

test('update validates and types its result', async () => {
  const { db } = inProcess();
  const schema = v.pipe(v.number(), v.maxValue(1));
  const add = () => db.update('n', (n = 0) => n + 1, { schema });
  expectTypeOf(await add()).toEqualTypeOf<number | undefined>();
  await expect(add()).rejects.toThrow('does not match');
  expect((await db.get('n'))?.value).toBe('1');
});

test('an undefined option is absent, but never widens a delete', async () => {
  const { db } = inProcess();
  const none = undefined as never;
  await db.put('a', 1, { ttl: undefined });
  const open = { start: 'a', end: none };
  await expect(db.delete({ prefix: none })).rejects.toThrow('empty "prefix"');
  await expect(db.delete({ prefix: 5 as never })).rejects.toThrow('must be a string');
  await expect(db.delete(open)).rejects.toThrow('is undefined');
  await expect(db.revert({ ...open, at: 1 })).rejects.toThrow('is undefined');
  await expect(db.txn({ then: [{ type: 'delete', ...open }] })).rejects.toThrow('"end"');
  expect((await db.list(open)).items).toHaveLength(1);
  expect((await db.txn({ then: [{ type: 'list', ...open }] })).results).toMatchObject([
    { count: 1 },
  ]);
  (await db.config('', { maxAge: undefined } as object)).close();
  expect(console.warn).not.toHaveBeenCalled();
});

test('getMany reads at one revision, even in several requests', async () => {
  const { db } = inProcess();
  await db.put('a', 'old');
  const txn = db.txn.bind(db);
  vi.spyOn(db, 'txn').mockImplementation((...args) =>
    txn(...args).finally(() => db.put('a', 'new')),
  );
  const items = await db.getMany([Uint8Array.of(255), ...Array(200).fill('a')]);
  expect(items.map((item) => item?.text() ?? null)).toEqual([null, ...Array(200).fill('old')]);
  expect(await db.getMany([])).toEqual([]);
});

test('a list in reverse order continues from its cursor', async () => {
  const { db } = inProcess();
  for (const key of 'abc') await db.put(key, '');
  const first = await db.list({ prefix: '' }, { order: 'desc', limit: 2 });
  const rest = await db.list({ prefix: '' }, { cursor: first.cursor ?? undefined });
  expect([...first.items, ...rest.items].map(({ key }) => key)).toEqual(['c', 'b', 'a']);
});
