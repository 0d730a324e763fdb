/** What the client refuses before it sends anything, because the call would run without a guard. */
// biome-ignore-all lint/suspicious/noThenProperty: `then` is a field of a transaction
// biome-ignore-all lint/suspicious/noExplicitAny: these are the calls of JavaScript programs
import * as v from 'valibot';
import { afterEach, expect, test, vi } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import { connect } from '../../client/index.ts';
import { fakeService, json, problem } from './fake.ts';
import { inProcess } from './in-process.ts';

type Call = (client: any) => Promise<unknown>;
const none = undefined;
const badDate = new Date(Number.NaN);
const put = { type: 'put', key: 'k', value: 1 };
const inTxn = (step: object) => (db: any) => db.txn({ then: [step] });
const inTransaction = (work: (tx: any) => unknown) => (db: any) => db.transaction(work);
const refusal = (text: string) => ({
  code: 'invalid-value',
  outcome: 'not-applied',
  message: expect.stringContaining(text),
});

const reached = async () => problem(400, 'reached')(undefined as never);

afterEach(() => vi.restoreAllMocks());
const warnings = () => vi.spyOn(console, 'warn').mockImplementation(() => {});

/** Each call with a part of its message. */
const mistakes: [string, Call][] = [
  ['?? 0', (db) => db.put('k', 1, { ifRevision: none })],
  ['?? 0', (db) => db.delete('k', { ifRevision: none })],
  ['?? 0', (db) => db.delete({ prefix: 'k' }, { ifRevision: none })],
  ['?? 0', (db) => db.touch('k', { ttl: '1m', ifRevision: none })],
  ['empty "once"', (db) => db.increment('k', { once: none })],
  ['empty "once"', (db) => db.put('k', 1, { once: '' })],
  ['empty "once"', (db) => db.txn({ then: [put] }, { once: null })],
  ['option "once"', (db) => db.put('k', 1, { once: 0 })],
  ...Object.entries({
    if_match: 'use ifRevision',
    if_none_match: 'use ifRevision: 0',
    idempotency_key: 'use once',
    kv_fence: 'write through heldLock()',
  }).map(([name, advice]): [string, Call] => [
    `no option "${name}"; ${advice}`,
    (db) => db.put('k', 1, { [name]: '1' }),
  ]),
  [
    'no option "kv_fence"',
    (db) => db.transaction((tx: any) => tx.put('k', 1), { kv_fence: 'a=1' }),
  ],
  ['no option "dry_run"', (db) => db.revert({ key: 'k', at: 1, dry_run: true })],
  ["start: '\\0'", (db) => db.revert({ prefix: '', at: 1 })],
  ...['<', '>'].map((op): [string, Call] => [
    'compares values as text',
    (db) => db.txn({ compare: [{ key: 'k', target: 'value', op, value: 10 }], then: [put] }),
  ]),
  ...['then', 'else'].flatMap((branch) =>
    [{ min: 0 }, { max: 9 }].map((limit): [string, Call] => [
      'needs "all_or_nothing"',
      (db) => db.txn({ [branch]: [{ type: 'increment', key: 'n', ...limit }, put] }),
    ]),
  ),
  ...[-1, 1.5, '3'].map((from): [string, Call] => [
    'option "from"',
    (db) => db.watch({ key: 'k', from }).next(),
  ]),
  ['option "only"', (db) => db.watch({ key: 'k', only: 'puts' }).next()],
  ["such as '60s'", (db) => db.put('k', 1, { ttl: 60 })],
  ...['by', 'min', 'max'].flatMap((name): [string, Call][] => [
    [`empty "${name}"`, (db) => db.increment('k', { [name]: none })],
    [`empty "${name}"`, inTxn({ type: 'increment', key: 'k', [name]: none })],
    [`empty "${name}"`, inTransaction((tx) => tx.increment('k', { [name]: none }))],
  ]),
  ["start: '\\0'", (db) => db.delete({ prefix: '' })],
  ["start: '\\0'", (db) => db.delete({ prefix: new Uint8Array() })],
  ["start: '\\0'", (db) => db.delete({ start: '' })],
  ["start: '\\0'", (db) => db.delete({ start: 'a', end: '' })],
  ["start: '\\0'", inTxn({ type: 'delete', prefix: '' })],
  ["start: '\\0'", (db) => db.txn({ else: [{ type: 'delete', start: '' }] })],
  ['empty "prefix"', (db) => db.delete({ prefix: none, end: 'z' })],
  ['empty "prefix"', inTxn({ type: 'delete', prefix: none, end: 'z' })],
  ['empty "prefix"', (db) => db.revert({ prefix: none, end: 'z', at: 1 })],
  ['empty "compare"', (db) => db.txn({ compare: none, then: [put] })],
  ['empty "all_or_nothing"', (db) => db.txn({ then: [put], all_or_nothing: none })],
  ['option "lease"', inTxn({ ...put, lease: null })],
  ['empty "dryRun"', (db) => db.revert({ prefix: 'k', at: 1, dryRun: none })],
  ['empty "dryRun"', (db) => db.revert({ prefix: 'k', at: 1 }, { dryRun: null })],
  ['empty "unchangedSince"', (db) => db.revert({ prefix: 'k', at: 1, unchangedSince: none })],
  ['empty "unchangedSince"', (db) => db.revert({ key: 'k', at: 1, unchangedSince: Number.NaN })],
  ['no option "dryRun"', (db) => db.delete({ prefix: 'k' }, { dryRun: true })],
  ['no option "dryRun"', (db) => db.delete({ prefix: 'k', dryRun: true })],
  ['no option "dryRun"', (db) => db.delete('k', Object.create({ dryRun: true }))],
  ['no option "ifRevision"', (db) => db.increment('k', { ifRevision: 1 })],
  ['no option "ifRevision"', (db) => db.update('k', () => 1, { ifRevision: none })],
  ['no option "ifRevision"', (db) => db.txn({ then: [put] }, { ifRevision: 1 })],
  ['no option "ifRevision"', inTxn({ ...put, ifRevision: none })],
  ['no option "ifRevision"', inTransaction((tx) => tx.put('k', 1, { ifRevision: none }))],
  ['it accepts ttl, lease, schema, ifRevision, once', (db) => db.put('k', 1, { tll: '1m' })],
  ['in place of an object', (db) => db.put('k', 1, '1m')],
  ['option "ttl"', (db) => db.increment('k', { ttl: 60_000 })],
  ['not a duration', (db) => db.remember('k', () => 1, { wait: 5 })],
  ['must be a string', (db) => db.withLock(none, () => {})],
  ['must be a string', (db) => db.acquireLock(null)],
  ['must be a string', (db) => db.elect(none, '').leader()],
  ['invalid Date', (db) => db.put('k', badDate)],
  ['invalid Date', (db) => db.put('k', { days: [badDate] })],
  ['invalid Date', (db) => db.put('k', { at: badDate }, { schema: v.any() })],
  ['invalid Date', inTxn({ ...put, value: { at: badDate } })],
  ['invalid Date', inTransaction((tx) => tx.put('k', [badDate]))],
  ['invalid Date', (db) => db.get('k', { at: badDate })],
];

test.each(mistakes)('the client refuses with %s: %s', async (text, call) => {
  const { db, sent } = fakeService([json({})]);
  await expect(call(db)).rejects.toMatchObject(refusal(text));
  expect(sent).toEqual([]);
});

test('a limit needs no all_or_nothing beside reads, and both of its values are accepted', async () => {
  const { db } = inProcess();
  const debit = { type: 'increment', key: 'a', by: -50, min: 0 } as const;
  await db.txn({ then: [debit, { type: 'get', key: 'b' }] });
  const then = [debit, { type: 'increment', key: 'b', by: 50 }] as const;
  expect(await db.txn({ then, all_or_nothing: true })).toMatchObject({ exceeded: true });
  expect(await db.get('b')).toBeNull();
  await db.txn({ then, all_or_nothing: false });
  expect((await db.get('b'))?.json()).toBe(50);
});

const adminMistakes: [string, Call][] = [
  ['empty "id"', ({ tenants }) => tenants.delete('a', { purge: true, id: none })],
  ['only with purge: true', ({ tenants }) => tenants.delete('a', { id: '_1' })],
  ['empty "ifRevision"', ({ tenants }) => tenants.update('a', {}, { ifRevision: none })],
  ['empty "jurisdiction"', ({ tenants }) => tenants.create('a', { jurisdiction: none })],
  ['empty "jurisdiction"', ({ tenants }) => tenants.create('a', { jurisdiction: null })],
  ['option "size"', ({ tenants }) => tenants.create('a', { size: null })],
  ['empty "label"', ({ tenants }) => tenants.list({ label: none }).next()],
  ['no option "dryRun"', ({ tenants }) => tenants.erase({ id: '_1' }, { dryRun: true })],
  ['no option "dryRun"', ({ tenants }) => tenants.erase({ id: '_1', dryRun: true })],
  ['as an array', ({ tokens }) => tokens.create('a', { scope: 'read', prefixes: 'a/' as never })],
  ...[none, null, [], ['a/', '']].map((prefixes): [string, Call] => [
    'empty "prefixes"',
    ({ tokens }) => tokens.create('a', { scope: 'read', prefixes }),
  ]),
];

test.each(adminMistakes)('the admin client refuses with %s: %s', async (text, call) => {
  const fetch = vi.fn(reached);
  await expect(call(connectAdmin({ fetch }))).rejects.toMatchObject(refusal(text));
  expect(fetch).not.toHaveBeenCalled();
});

test('the admin client can reset limits and remove labels', async () => {
  const tenant = { name: 'a', id: '_1', revision: 1, state: 'active' };
  const fetch = vi.fn(async (_: string, _init?: any) => Response.json(tenant));
  const change = {
    quota_bytes: null,
    history: null,
    labels: { plan: null },
    regions: ['weur'],
  } as const;
  await connectAdmin({ fetch }).tenants.update('a', change);
  expect(JSON.parse(fetch.mock.calls[0]?.[1].body)).toEqual(change);
});

test.each([{ tenant: none }, { tenant: '' }, { strict: false }, { once: 'key' }, { tokn: 'a' }])(
  'a client cannot be created with %o',
  (options: any) => {
    const [name] = Object.keys(options);
    expect(() => connect('http://kv', options)).toThrow(`"${name}"`);
  },
);

test('strict: true is still accepted', async () => {
  expect(await inProcess({ strict: true }).db.get('k')).toBeNull();
  expect(() => connectAdmin('http://kv', { strict: true })).not.toThrow();
});

test('an admin client has no default for once', () => {
  const options: any = { once: true };
  expect(() => connectAdmin('http://kv', options)).toThrow('no option "once"');
});

test('every method reports a refusal through its promise or iterator', async () => {
  const db: any = inProcess().db;
  const wrong = { colour: 'red' };
  const range = { prefix: 'k' };
  const lease = await db.leases.grant('1m');
  const held = db.heldLock(await db.acquireLock('locks/lock'));
  const results = [
    db.get('k', wrong),
    db.getMany([], wrong),
    db.list(range, wrong),
    db.list(range, wrong)[Symbol.asyncIterator]().next(),
    db.watch(range, wrong).next(),
    db.changes(range, wrong).next(),
    db.revert({ ...range, at: 1 }, wrong),
    db.transaction(() => {}, wrong),
    db.config('k', wrong),
    db.config('k', { ...wrong, maxAge: '1s' }),
    db.remember('k', () => 1, wrong),
    db.locks(wrong),
    db.me(wrong),
    db.withLock('locks/other', () => {}, wrong),
    db.elect('locks/other', '', wrong).leader(),
    db.elect('locks/other', '', wrong)[Symbol.asyncIterator]().next(),
    db.leases.list(wrong),
    db.leases.grant('1m', wrong),
    lease.end(wrong),
    held.put('k', 1, wrong),
    held.renew(wrong),
    held.release(wrong),
  ];
  expect(await Promise.allSettled(results)).toMatchObject(
    results.map(() => ({ reason: refusal('no option "colour"') })),
  );
  await lease.end();
});

test('a client stores no invalid Date from update or remember', async () => {
  const { db } = inProcess();
  await expect(db.update('k', () => [badDate])).rejects.toMatchObject(refusal('invalid Date'));
  await expect(db.remember('k', () => badDate)).rejects.toThrow('invalid Date');
  expect(await db.get('k')).toBeNull();
});

test.each<Call>([
  (db) => db.put(none, 1),
  (db) => db.put('k', none),
  (db) => db.list({ prefix: none }),
  (db) => db.delete({ prefix: none }),
  (db) => db.delete({}),
  inTxn({ type: 'delete' }),
  ...[Number.NaN, 0, null].map((ttl) => (db: any) => db.put('k', 1, { ttl })),
  ...[new Map([[1, 2]]), 1n, Number.NaN, Promise.resolve()].map(
    (part) => (db: any) => db.put('k', { part }),
  ),
  inTransaction((tx) => void tx.get('k')),
])('a call that cannot work throws, and changes nothing (%#)', async (call) => {
  const { db } = inProcess();
  const { revision } = await db.put('other', 1);
  await expect(call(db)).rejects.toMatchObject({ outcome: 'not-applied' });
  expect(await db.list({ prefix: '' })).toMatchObject({ revision });
});

test('options that programs forward may be undefined', async () => {
  const warn = warnings();
  const { db } = inProcess({ token: none, after: null, timeout: none });
  await db.put('users/undefined', { at: new Date(0) }, { ttl: none, lease: none, signal: none });
  await db.txn({ compare: [], then: [{ type: 'put', key: 'k', value: null, ttl: none }] });
  await db.update('k', () => 1, { ttl: null });
  const first = await db.list({ start: '', end: none }, { limit: none, cursor: none });
  expect(first.items.map(({ key }) => key)).toEqual(['k', 'users/undefined']);
  expect(await db.list({ prefix: '' }, { cursor: first.cursor as never })).toEqual(first);
  expect(await db.delete({ start: '\0' })).toMatchObject({ deleted: 2 });
  expect(warn).not.toHaveBeenCalled();
});

test("the client's own calls work", async () => {
  const warn = warnings();
  const { db } = inProcess();
  const { revision } = await db.put('n', 1, { ttl: '1h' });
  const add = (n = 0) => n + 1;
  await db.update('n', add);
  await db.withLock('locks/lock', async (lock) => {
    await lock.update('n', add);
    await lock.transaction((tx) => {
      tx.increment('n');
      tx.increment('n', { max: 10 });
    });
  });
  const all = await db.transaction(async (tx) => (await tx.list({ prefix: '' })).items);
  expect(all.map((item) => item.json())).toEqual([5]);
  expect(await db.remember('once', () => 1)).toBe(1);
  for await (const term of db.elect('locks/leader', 'me')) {
    await term.touch('n', { ttl: '1h' });
    break;
  }
  expect((await db.config('', { maxAge: '1s' })).get('n')).toBe(5);
  await db.revert({ start: '\0', at: revision });
  expect(await db.get('once')).toBeNull();
  expect(warn).not.toHaveBeenCalled();
});
