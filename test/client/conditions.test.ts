// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction; nobody awaits it.
/** A write respects a condition in `openStore`'s spelling, or warns that it cannot. */
import { beforeEach, expect, onTestFinished, test, vi } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import { kvNamespace } from '../../client/entries/kv.ts';
import { fixedWindow, rateLimiter } from '../../client/entries/rate-limit.ts';
import { type Client, Conflict } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

let db: Client;
let revision: number;

beforeEach(async () => {
  ({ db } = inProcess());
  ({ revision } = await db.put('k', '1'));
});

/** The client's types have only its own spellings. */
type Write = (
  keys: Pick<Client, 'put' | 'touch' | 'delete' | 'increment' | 'update' | 'txn' | 'transaction'>,
  options: object,
) => Promise<unknown>;

const writes = {
  put: (keys, options) => keys.put('k', '2', options),
  touch: (keys, options) => keys.touch('k', { ttl: '1h', ...options }),
  delete: (keys, options) => keys.delete('k', options),
  range: (keys, options) => keys.delete({ prefix: 'k' }, options),
  increment: (keys, options) => keys.increment('k', options),
  txn: (keys, options) => keys.txn({ then: [{ type: 'put', key: 'k', value: '2' }] }, options),
  update: (keys, options) => keys.update('k', () => 2, options),
  transaction: (keys, options) => keys.transaction((tx) => tx.put('k', '2'), options),
} satisfies Record<string, Write>;
type Name = keyof typeof writes;

const isUnchanged = async () => (await db.get('k'))?.revision === revision;
const refusal = (text: string) => ({
  code: 'invalid-value',
  message: expect.stringContaining(text),
});

function spyOnWarnings() {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  return warn;
}

test.each<Name>(['put', 'touch', 'delete'])(
  '%s respects if_match and if_none_match',
  async (name) => {
    const warn = spyOnWarnings();
    for (const options of [
      { if_none_match: '*' },
      { if_none_match: revision },
      { if_match: 1 },
      { if_match: 0 },
    ])
      await expect(writes[name](db, options)).rejects.toBeInstanceOf(Conflict);
    expect(await isUnchanged()).toBe(true);
    await writes[name](db, { if_match: revision, if_none_match: 1 });
    expect(await isUnchanged()).toBe(false);
    expect(warn).not.toHaveBeenCalled();
  },
);

test('* requires that the key exists, or that it does not', async () => {
  const put = (options: object) => db.put('new', '1', options);
  await expect(put({ if_match: '*' })).rejects.toBeInstanceOf(Conflict);
  expect(await put({ if_none_match: '*' })).toMatchObject({ created: true });
  expect(await put({ if_match: '*' })).toMatchObject({ created: false });
});

test.each(Object.keys(writes) as Name[])('%s respects kv_fence', async (name) => {
  const { token } = await db.acquireLock('größe');
  await expect(writes[name](db, { kv_fence: `größe=${token + 1}` })).rejects.toMatchObject({
    code: 'fenced-out',
  });
  expect(await isUnchanged()).toBe(true);
  await writes[name](db, { kv_fence: `größe=${token}` });
  expect(await isUnchanged()).toBe(false);
});

test.each<Name>(['put', 'touch', 'delete', 'range', 'increment', 'txn'])(
  '%s respects idempotency_key',
  async (name) => {
    await writes[name](db, { idempotency_key: 'order 17' });
    ({ revision } = await db.put('k', '5'));
    for (const options of [{ idempotency_key: 'order 17', once: true }, { once: 'order 17' }])
      await writes[name](db, options);
    expect(await isUnchanged()).toBe(true);
  },
);

test('a write warns of a condition that it cannot apply, and runs as released', async () => {
  const warn = spyOnWarnings();
  const fetch = async () => Response.json({ name: 'a', id: 'a', revision: 8, state: 'active' });
  const { tenants } = connectAdmin({ fetch });
  const limiter = rateLimiter(db, { limits: { all: fixedWindow({ limit: 1, per: '1m' }) } });
  const attempts: [string, (options: object) => Promise<unknown>][] = [
    ...(['range', 'increment', 'txn', 'update'] as const).flatMap((name) =>
      ['if_match', 'if_none_match'].map((condition): (typeof attempts)[number] => [
        condition,
        (options) => writes[name](db, options),
      ]),
    ),
    ['idempotency_key', (options) => writes.update(db, options)],
    ['kv_fence', (options) => db.delete({ prefix: 'k', ...options })],
    ['kv_fence', (options) => db.revert({ key: 'k', at: revision }, options)],
    ['idempotency_key', (options) => db.remember('r', () => 1, options)],
    ['if_none_match', (options) => kvNamespace(db).put('k', '2', options)],
    ['if_none_match', (options) => tenants.create('acme', {}, options)],
    ['idempotency_key', (options) => tenants.update('acme', {}, options)],
    ['idempotency_key', async (options) => (await db.leases.grant('10s', options)).end()],
    ['kv_fence', (options) => db.withLock('l', () => {}, options)],
    ['idempotency_key', (options) => db.acquireLock('l', options)],
    ['idempotency_key', (options) => limiter.consume('ann', options)],
    ['kv_fence', (options) => limiter.reset('ann', options)],
  ];
  for (const [condition, attempt] of attempts) {
    warn.mockClear();
    await attempt({ [condition]: 1 });
    expect(warn.mock.calls).toEqual([[expect.stringContaining(`option "${condition}"`)]]);
  }
  await expect(writes.transaction(db, { if_match: 1 })).rejects.toMatchObject(refusal('if_match'));
});

test('a write warns of an idempotency key or a second fence that it cannot send', async () => {
  const warn = spyOnWarnings();
  for (const idempotency_key of ['größe', '{"order":1}', 'x'.repeat(256), true])
    await writes.increment(db, { idempotency_key });
  for (const idempotency_key of ['b', 'c'])
    await writes.increment(db, { once: 'a', idempotency_key });
  await writes.increment(db.heldLock(await db.acquireLock('l')), { kv_fence: 'other=1' });
  expect((await db.get('k'))?.text()).toBe('7');
  expect(warn).toHaveBeenCalledTimes(3);
});

test("a tenant's update sends if_match", async () => {
  const fetch = vi.fn(async (_url: string, _init?: RequestInit) =>
    Response.json({ name: 'a', id: 'a', revision: 8, state: 'active' }),
  );
  await connectAdmin({ fetch }).tenants.update('a', {}, { if_match: 7 } as object);
  expect(new Headers(fetch.mock.calls[0]?.[1]?.headers).get('if-match')).toBe('"7"');
});

test('two spellings of a condition must agree', async () => {
  const held = db.heldLock(await db.acquireLock('l'));
  for (const options of [
    { ifRevision: revision, if_match: revision + 1 },
    { ifRevision: revision, if_none_match: '*' },
    { ifRevision: 0, if_match: '*' },
  ])
    await expect(writes.put(held, options)).rejects.toMatchObject(refusal('conflicts with'));
  expect(await isUnchanged()).toBe(true);
  const same = { once: 'a', idempotency_key: 'a', kv_fence: `l=${held.token}` };
  await writes.put(held, { ifRevision: revision, if_match: revision, ...same });
  await db.put('new', '1', { ifRevision: 0, if_none_match: '*' } as object);
});

test('false and an empty string request no condition', async () => {
  spyOnWarnings();
  await writes.put(db, { if_match: '', if_none_match: '', kv_fence: '' });
  await writes.put(db, { if_none_match: false, idempotency_key: '' });
  expect((await db.get('k'))?.text()).toBe('2');
});

test('any other unknown option, and a condition of a read, only logs a warning', async () => {
  const warn = spyOnWarnings();
  await writes.put(db, { if_unmodified: true });
  expect((await db.get('k', { kv_fence: 'l=1' } as object))?.text()).toBe('2');
  expect(warn).toHaveBeenCalledTimes(2);
});
