/** A write has an idempotency key by default, but the adapters decide for themselves. */
// biome-ignore-all lint/suspicious/noThenProperty: `then` is a field of a transaction
import { expect, test, vi } from 'vitest';
import { quorateStorage } from '../../client/entries/better-auth.ts';
import { quorateStore } from '../../client/entries/hono-rate-limiter.ts';
import { kvNamespace } from '../../client/entries/kv.ts';
import { quorateProvider } from '../../client/entries/openfeature.ts';
import {
  fixedWindow,
  rateLimiter,
  slidingWindow,
  tokenBucket,
} from '../../client/entries/rate-limit.ts';
import { quorateDriver } from '../../client/entries/unstorage.ts';
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { lost } from './fake.ts';
import { inProcess } from './in-process.ts';

const put = { type: 'put', key: 'k', value: 1 } as const;

/** Records each request's idempotency key. */
function recorded(options: ConnectOptions = {}) {
  const service = inProcess();
  const keys: (string | null)[] = [];
  const faults = { losesResponse: false, resends: false };
  const fetch = async (url: string, init?: RequestInit) => {
    keys.push(new Headers(init?.headers).get('idempotency-key'));
    if (faults.resends) await service.fetch(url, init);
    const response = await service.fetch(url, init);
    if (!faults.losesResponse) return response;
    faults.losesResponse = false;
    return lost(undefined as never);
  };
  return { db: connect({ fetch }, options), keys, faults };
}

test('a write whose response is lost is retried, and counts once', async () => {
  const { db, faults } = recorded();
  faults.losesResponse = true;
  expect(await db.increment('n')).toMatchObject({ value: 1 });
  faults.losesResponse = true;
  await expect(db.increment('n', { once: false })).rejects.toMatchObject({ outcome: 'unknown' });
});

test('each write has a key of its own, unless the call names one', async () => {
  const { db, keys } = recorded();
  await db.put('k', 1);
  await db.touch('k', { ttl: '1h' });
  await db.increment('k');
  await db.txn({ then: [put] });
  await db.delete('k');
  await db.delete({ prefix: 'k' });
  await db.put('k', 1, { once: 'mine' });
  expect(new Set(keys.filter(Boolean)).size).toBe(7);
  expect(keys.at(-1)).toBe('"mine"');
});

test('a write that a browser or proxy resends is applied once', async () => {
  const { db, faults } = recorded();
  faults.resends = true;
  const debit = { type: 'increment', key: 'n', by: -10 } as const;
  expect(await db.increment('n', { by: -10 })).toMatchObject({ value: -10 });
  await db.txn({ then: [debit] });
  await db.txn({ then: [debit, { type: 'get', key: 'n' }] });
  expect((await db.get('n'))?.json()).toBe(-30);
});

test('a write whose response exceeds 16 KiB is refused, instead of being sent without a key', async () => {
  const { db } = recorded();
  const value = 'x'.repeat(20_000);
  await db.put('big', value, { once: false });
  await db.get('big');
  await db.getMany(['big']);
  await db.list({ prefix: '' });
  for (const read of [
    { type: 'get', key: 'big' },
    { type: 'list', prefix: 'big' },
    { type: 'put', key: 'big', value, prev: true },
    { type: 'delete', key: 'big', prev: true },
  ] as const) {
    const then = [read, { type: 'put', key: 'done', value: 1 }] as const;
    await db.delete('done');
    await expect(db.txn({ then })).rejects.toMatchObject({
      code: 'reply-too-large',
      outcome: 'not-applied',
      message: expect.stringContaining('once: false'),
    });
    expect(await db.get('done')).toBeNull();
    expect(JSON.stringify(await db.txn({ then }, { once: false }))).toContain(value);
  }
});

test('the response to the largest transaction of writes can be stored', async () => {
  const { db } = recorded();
  for (const step of [{ type: 'increment' }, put, { type: 'touch', ttl: '1h' }] as const) {
    const then = Array.from({ length: 128 }, (_, i) => ({ ...step, key: `${i}`.padEnd(500, 'k') }));
    expect((await db.txn({ then })).results).toHaveLength(128);
  }
});

const adapters: Record<string, (db: Client, prefix: string) => Promise<unknown>> = {
  async kvNamespace(db, prefix) {
    const kv = kvNamespace(db, { prefix });
    await kv.put('a', '1', { metadata: { b: 2 }, expirationTtl: 60 });
    await kv.put('b', '2');
    await kvNamespace(db, { prefix, once: true }).put('c', '3');
    await kv.delete('b');
    const { keys } = await kv.list();
    return [keys.map(({ name }) => name), await kv.get('a'), await kv.getWithMetadata(['a'])];
  },
  async unstorage(db, prefix) {
    const driver = quorateDriver(db, { prefix });
    for (const key of ['a', 'b', 'c:d']) await driver.setItem(key, '1');
    await driver.removeItem('b');
    await driver.clear('c:');
    const before = [await driver.getKeys(), await driver.getItems([{ key: 'a' }])];
    await driver.clear();
    expect(await driver.getKeys()).toEqual([]);
    return before;
  },
  async 'Better Auth'(db, prefix) {
    const storage = quorateStorage(db, { prefix });
    const session = JSON.stringify({ session: { token: 'a' } });
    await storage.set('a', session);
    await storage.get('a');
    await storage.set('a', session, 60);
    await storage.delete('b');
    return [await storage.increment('n', 60), await storage.getAndDelete('a')];
  },
  async 'hono-rate-limiter'(db, prefix) {
    const store = quorateStore(db, { prefix });
    const { totalHits } = await store.increment('a');
    await store.decrement('a');
    await store.resetKey('a');
    return [totalHits, await store.get('a')];
  },
  async rateLimiter(db, prefix) {
    const rate = { limit: 5, per: '1d' } as const;
    const limits = { a: fixedWindow(rate), b: slidingWindow(rate), c: tokenBucket(rate) };
    const limiter = rateLimiter(db, { prefix, limits });
    await limiter.consume('ann');
    const { result } = await limiter.guard('ann').put('k', 1, { ttl: undefined });
    const { remaining } = await limiter.peek('ann');
    await limiter.reset('ann');
    await rateLimiter(db, { prefix, limits: { a: limits.a } }).consume('bob');
    return [Boolean(result), remaining];
  },
  async OpenFeature(db, prefix) {
    await db.put(`${prefix}beta`, true, { once: false });
    return (await quorateProvider(db, { prefix }).resolveBooleanEvaluation('beta')).value;
  },
};

// The limiter's guarded put compares keys, so it has an idempotency key on both clients.
const puts: Record<string, number> = { kvNamespace: 2, unstorage: 3 };

test.each(Object.keys(adapters).flatMap((name) => ['', 'p/'].map((prefix) => [name, prefix])))(
  '%s with the prefix %j works as on any client, and only its puts follow `once`',
  async (name, prefix) => {
    const warn = vi.spyOn(console, 'warn');
    const outcomes = [];
    for (const { db, keys } of [recorded({ once: false }), recorded()])
      outcomes.push([await adapters[name]?.(db, prefix), keys.filter(Boolean).length]);
    const [result, keys] = outcomes[0] ?? [];
    expect(outcomes[1]).toEqual([result, Number(keys) + (puts[name] ?? 0)]);
    expect(warn).not.toHaveBeenCalled();
    warn.mockRestore();
  },
);

test("a lock's write names its lease, also with a chosen key that looks random", async () => {
  const { fetch } = inProcess();
  const spy = vi.fn(fetch);
  await connect({ fetch: spy }).withLock('locks/job', async (lock) => {
    await lock.put('k', 1, { once: 'a'.repeat(32) });
    const [, init] = spy.mock.calls.find(([url]) => url.endsWith('/v1/kv/k')) ?? [];
    expect(new Headers(init?.headers).get('prefer')).toMatch(/^lock-lease=-?\d+, key=chosen$/);
  });
});
