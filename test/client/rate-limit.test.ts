/** The rate limits, in virtual time. test/e2e/clients/rate-limiter.test.ts adds changes of leader. */
import * as v from 'valibot';
import { afterEach, describe, expect, expectTypeOf, test, vi } from 'vitest';
import { quorateStore } from '../../client/entries/hono-rate-limiter.ts';
import {
  fixedWindow,
  type Limit,
  rateLimiter,
  slidingWindow,
  tokenBucket,
} from '../../client/entries/rate-limit.ts';
import { connect, type Item } from '../../client/index.ts';
import { waits } from '../support/waits.ts';
import { inProcess } from './in-process.ts';

afterEach(() => void vi.useRealTimers());

let hours = 500_000;
const rate = { limit: 10, per: '10m' } as const;
const minute = 60_000;

/** Starts at the beginning of a window. */
function open(limits: Record<string, Limit>) {
  vi.useFakeTimers({ toFake: ['Date', 'performance'], now: ++hours * 60 * minute });
  const connection = inProcess();
  const prefix = `${hours}/`;
  /** The requests, except those that compare the clock. */
  const checks: unknown[] = [];
  const { txn, touch } = connection.db;
  connection.db.txn = function (this: unknown, ...args: Parameters<typeof txn>) {
    if (args[0].all_or_nothing) checks.push(args);
    return txn.apply(this, args);
  } as typeof txn;
  connection.db.touch = function (...args) {
    checks.push(args);
    return touch.apply(this, args);
  };
  const limiter = rateLimiter(connection.db, { limits, prefix, timeout: '1m' });
  const advance = (ms: number) => {
    connection.group.host.nowMs += ms;
    vi.advanceTimersByTime(connection.group.host.nowMs - Date.now());
  };
  const admitted = async (callers: number) => {
    const all = await Promise.all(Array.from({ length: callers }, () => limiter.consume('ann')));
    return all.filter(({ allowed }) => allowed).length;
  };
  return { ...connection, ...limiter, prefix, advance, admitted, checks };
}

test('a refusal is not repeated after a test has moved only `Date` forward', async () => {
  const { consume, group } = open({ a: fixedWindow(rate) });
  await consume('ann', { cost: 10 });
  expect(await consume('ann')).toMatchObject({ allowed: false });
  group.host.nowMs += 11 * minute;
  vi.setSystemTime(group.host.nowMs);
  expect(await consume('ann')).toMatchObject({ allowed: true });
});

describe.each<[string, Record<string, Limit>, number[]]>([
  ['a fixed window', { a: fixedWindow(rate) }, [10, 0, 10, 0]],
  ['a sliding window', { a: slidingWindow(rate) }, [10, 0, 0, 5]],
  ['a token bucket', { a: tokenBucket(rate) }, [10, 5, 5, 5]],
  ['a bucket and a window', { a: tokenBucket(rate), b: fixedWindow(rate) }, [10, 0, 10, 0]],
  [
    'two buckets and a sliding window',
    { a: tokenBucket(rate), b: tokenBucket({ ...rate, per: '1s' }), c: slidingWindow(rate) },
    [10, 0, 0, 5],
  ],
])('%s', (_, limits, counts) => {
  test('admits its budget of 64 concurrent callers every five minutes', {
    tags: ['long'],
  }, async () => {
    const { admitted, advance } = open(limits);
    for (const count of counts) {
      expect(await admitted(64)).toBe(count);
      // The simulated member's clock gains a few milliseconds under load.
      advance(5 * minute + 1_000);
    }
  });

  test('refuses until exactly the time to retry, with one request for each check', async () => {
    const { consume, advance, requests, checks } = open(limits);
    expect(await consume('ann', { cost: 7 })).toMatchObject({ allowed: true, remaining: 3 });
    for (const cost of [6, 5]) {
      const { retryInMs } = await consume('ann', { cost });
      advance(retryInMs - 1);
      expect(await consume('ann', { cost })).toMatchObject({ allowed: false, retryInMs: 1 });
      advance(1);
      expect(await consume('ann', { cost })).toMatchObject({ allowed: true, retryInMs: 0 });
    }
    // Once the key of the one-second bucket has expired, its guess is wrong.
    expect(checks.length).toBeLessThanOrEqual('c' in limits ? 9 : 7);
    // The clock is compared at the start, and at most every five minutes afterwards.
    expect(requests.length - checks.length).toBeLessThanOrEqual(3);
  });

  test.each([-60, -9, 9, 60])('ignores a clock that is off by %i minutes', async (minutes) => {
    const { consume, requests } = open(limits);
    await consume('ann', { cost: 5 });
    vi.setSystemTime(Date.now() + minutes * minute);
    expect(await consume('ann')).toMatchObject({ allowed: true, remaining: 4 });
    requests.length = 0;
    expect(await consume('ann')).toMatchObject({ allowed: true, remaining: 3 });
    expect(requests).toHaveLength(1);
    vi.setSystemTime(Date.now() - minutes * minute);
    expect(await consume('ann')).toMatchObject({ allowed: true, remaining: 2 });
  });

  test('runs a guarded operation once, and only if it is admitted', async () => {
    const { guard, db, checks } = open(limits);
    const ann = guard('ann');
    const put = await ann.put('s', { cart: [] }, { ttl: '30m' });
    const item = await db.get('s');
    expect(put).toMatchObject({
      allowed: true,
      remaining: 9,
      result: { revision: item?.revision },
    });
    expect(item).toMatchObject({ version: 1, expiresAt: expect.any(Date) });
    expect((await ann.get('s')).result).toStrictEqual(item);
    expect((await ann.delete('s')).result).toEqual({ deleted: 1, revision: db.revision });
    expect(await ann.get('s')).toMatchObject({ allowed: true, result: null });
    expect(checks).toHaveLength(4);

    const puts = await Promise.all(Array.from({ length: 9 }, () => ann.put('s', 'x')));
    expect(puts.filter(({ result }) => result)).toHaveLength(6);
    expect(await ann.delete('s')).toMatchObject({ allowed: false, result: undefined });
    expect(await db.get('s')).toMatchObject({ version: 6 });
  });

  test('runs no guarded operation in a round whose guess is wrong', async () => {
    const { guard, db, prefix } = open(limits);
    await rateLimiter(inProcess().db, { limits, prefix, timeout: '1m' }).consume('ann');
    const { result } = await guard('ann').all([
      { type: 'put', key: 's', value: 'x' },
      { type: 'get', key: 's' },
    ]);
    expect(result?.[1].item).toMatchObject({ version: 1, revision: db.revision });
  });

  test('sends one request a second for a flood, and then notices a reset', async () => {
    const { consume, admitted, advance, checks, db, prefix } = open(limits);
    await consume('ann', { cost: 10 });
    advance(1_001);
    const { retryInMs } = await consume('ann');
    checks.length = 0;
    for (let step = 0; step < 10; step++) {
      expect(await admitted(20)).toBe(0);
      advance(250);
    }
    expect(checks).toHaveLength(2);
    await db.delete({ prefix });
    const repeated = await consume('ann');
    expect(repeated).toMatchObject({ allowed: false, remaining: 0, error: null });
    expect(repeated.retryInMs).toBeCloseTo(retryInMs - 2_500, -2);
    advance(1_000);
    expect([await admitted(1), await admitted(1)]).toEqual([1, 1]);
  });

  test('peeks without a write, and says when the budget is whole again', async () => {
    const { consume, peek, advance, db } = open(limits);
    expect(await peek('ann')).toMatchObject({ allowed: true, remaining: 10, resetsInMs: 0 });
    const { resetsInMs } = await consume('ann', { cost: 7 });
    expect(resetsInMs).toBeGreaterThan(6 * minute);
    const { revision } = db;
    const seen = await peek('ann', { cost: 3 });
    expect(seen).toMatchObject({ allowed: true, remaining: 3, retryInMs: 0 });
    expect(seen.resetsInMs).toBeCloseTo(resetsInMs, -2);
    const { allowed, retryInMs } = await peek('ann', { cost: 4 });
    expect([allowed, db.revision]).toEqual([false, revision]);
    advance(1_000);
    expect((await consume('ann', { cost: 4 })).retryInMs).toBeCloseTo(retryInMs - 1_000, -2);
    advance(resetsInMs - 1_500);
    expect(await peek('ann', { cost: 10 })).toMatchObject({ allowed: false });
    advance(600);
    expect(await peek('ann')).toMatchObject({ remaining: 10, resetsInMs: 0 });
  });

  test('resets one ID, and forgets its refusals at every cost', async () => {
    const { consume, reset, advance } = open(limits);
    advance(10 * minute - 500);
    for (const id of ['ann', 'bob']) await consume(id, { cost: 10 });
    advance(600);
    for (const cost of [4, 6]) expect((await consume('ann', { cost })).allowed).toBe(false);
    await reset('ann');
    for (const cost of [4, 6]) expect((await consume('ann', { cost })).allowed).toBe(true);
    expect((await consume('bob')).allowed).toBe(false);
  });

  test('loses nothing when another limit refuses', async () => {
    const { consume, db } = open({ ...limits, all: fixedWindow({ limit: 1, per: '1d' }) });
    const ids = (id: string) => ({ a: id, b: id, c: id, all: '' });
    await consume(ids('ann'));
    const { revision } = db;
    for (const [id, remaining] of [
      ['ann', 9],
      ['bob', 10],
    ] as const)
      expect(await consume(ids(id))).toMatchObject({
        allowed: false,
        remaining: 0,
        limits: { a: { remaining, retryInMs: 0 } },
      });
    expect(db.revision).toBe(revision);
  });

  test('is not affected by the same keys in another tenant, and leaves no keys', async () => {
    const { consume, advance, prefix, db } = open(limits);
    await rateLimiter(inProcess().db, { limits, prefix, timeout: '1m' }).consume('ann', {
      cost: 10,
    });
    advance(10 * minute);
    expect(await consume('ann')).toMatchObject({ allowed: true, remaining: 9 });
    advance(60 * minute);
    expect((await db.list({ prefix })).items).toEqual([]);
  });
});

test('a bucket that is always in use is not refilled by the expiry of its key', async () => {
  const { consume, advance } = open({ a: tokenBucket(rate) });
  await consume('ann', { cost: 10 });
  for (let round = 0; round < 15; round++) {
    advance(9 * minute);
    expect(await consume('ann', { cost: 9 })).toMatchObject({ allowed: true, remaining: 0 });
  }
});

test('a bucket that an old client with a fast clock has closed opens again', async () => {
  const { consume, advance, db, prefix } = open({ a: tokenBucket(rate) });
  const nextYearUs = 1e15 + (Date.now() + 525_600 * minute) * 1_000;
  await db.put(`${prefix}a/bucket-60000000/ann`, nextYearUs, { ttl: '40m' });
  advance(30 * minute);
  const { allowed, retryInMs } = await consume('ann');
  expect([allowed, Math.round(retryInMs / minute)]).toEqual([false, 10]);
  advance(retryInMs);
  expect(await consume('ann')).toMatchObject({ allowed: true });
});

test('a very long ID takes no memory for guesses', async () => {
  const { consume, advance, checks } = open({ a: slidingWindow(rate) });
  const id = 'x'.repeat(1_000);
  await consume(id);
  advance(10 * minute);
  expect(await consume(id)).toMatchObject({ allowed: true, remaining: 8 });
  // The second check has to read the previous window.
  expect(checks).toHaveLength(3);
});

test('a reset can name some of the limits', async () => {
  const { consume, reset } = open({
    user: fixedWindow(rate),
    ip: tokenBucket({ ...rate, burst: 20 }),
  });
  const ids = { user: 'ann', ip: '::1' };
  await consume(ids, { cost: 10 });
  await consume(ids);
  await reset({ user: 'ann' });
  expect((await consume(ids)).limits).toMatchObject({
    user: { remaining: 9 },
    ip: { remaining: 9 },
  });
  for (const wrong of [{}, { usr: 'ann' }, { user: undefined }, undefined])
    await expect(reset(wrong as never)).rejects.toThrow('must be a string');
});

test('a Worker does not compare its clock', async () => {
  const { consume, requests } = open({ a: tokenBucket(rate) });
  using agent = vi.spyOn(navigator, 'userAgent', 'get');
  agent.mockReturnValue('Cloudflare-Workers');
  await consume('ann');
  expect(requests).toHaveLength(1);
});

test("raising a bucket's rate does not lock out those who used the old one", async () => {
  const { consume, db, prefix } = open({ a: tokenBucket(rate) });
  await consume('ann', { cost: 5 });
  const limits = { a: tokenBucket({ ...rate, per: '1s' }) };
  const decision = await rateLimiter(db, { limits, prefix, timeout: '1m' }).consume('ann');
  expect(decision).toMatchObject({ allowed: true, remaining: 9 });
});

test('a late request cannot use the budget of a sliding window that has ended', async () => {
  const { admitted } = open({ a: slidingWindow(rate) });
  expect(await admitted(8)).toBe(8);
  vi.setSystemTime(Date.now() - 5);
  expect(await admitted(8)).toBe(2);
});

describe('a small sliding window', () => {
  const small = (limit: number) => open({ a: slidingWindow({ limit, per: '10m' }) });

  test.each([
    [1, 1, 12],
    [2, 1, 5.5],
    [9, 3, 3.4],
  ])('of %i admits a cost of %i every %f minutes', async (limit, cost, minutes) => {
    const { guard, advance, checks } = small(limit);
    for (let count = 0; count < 12; count++) {
      expect(await guard('ann', { cost }).get('s')).toMatchObject({ allowed: true, result: null });
      advance(minutes * minute);
    }
    expect(checks).toHaveLength(12);
  });

  test.each([1, 2])('of %i admits no extra request after the end of a window', async (limit) => {
    const { admitted, consume, advance } = small(limit);
    advance(minute);
    if (limit > 1) expect(await admitted(1)).toBe(1);
    advance(7 * minute);
    expect(await admitted(4)).toBe(1);
    for (const dueMs of limit > 1 ? [3 * minute, 7 * minute] : [10 * minute]) {
      const { retryInMs } = await consume('ann');
      expect(retryInMs).toBeCloseTo(dueMs, -3);
      advance(retryInMs - 1);
      expect(await admitted(4)).toBe(0);
      advance(1);
      expect(await admitted(4)).toBe(1);
    }
  });

  test('resets a period after its last request, and leaves no times behind a reset', async () => {
    const { consume, reset, advance, db, prefix } = small(2);
    for (const _ of [1, 2]) {
      advance(6 * minute);
      expect((await consume('ann')).resetsInMs).toBe(10 * minute);
    }
    await reset('ann');
    expect((await db.list({ prefix: `${prefix}a/sliding` })).items).toEqual([]);
  });

  test("does not trust another tenant's times", async () => {
    const limits = { a: slidingWindow({ limit: 1, per: '10m' }) };
    const { admitted, advance, prefix } = open(limits);
    advance(8 * minute);
    expect(await admitted(1)).toBe(1);
    vi.setSystemTime(Date.now() - 500);
    await rateLimiter(inProcess().db, { limits, prefix, timeout: '1m' }).consume('ann');
    advance(10 * minute - 250);
    expect(await admitted(1)).toBe(0);
  });
});

test('onOutage decides during an outage, but does not hide a wrong token', async () => {
  const consume = (status: number, onOutage?: 'admit' | 'refuse') => {
    const db = connect({ fetch: async () => new Response('', { status }) });
    return rateLimiter(db, { limits: { a: fixedWindow(rate) }, onOutage }).consume('ann');
  };
  expect(await consume(504, 'admit')).toMatchObject({ allowed: true, error: { status: 504 } });
  expect(await consume(504, 'refuse')).toMatchObject({ allowed: false, retryInMs: 1_000 });
  await expect(consume(504)).rejects.toThrow('504');
  await expect(consume(401, 'admit')).rejects.toThrow('401');
});

describe('a remembered refusal', () => {
  const limits = { a: fixedWindow({ limit: 2, per: '10m' }) };
  const refused = {
    succeeded: false,
    exceeded: true,
    revision: 1,
    results: [{ type: 'increment', value: 2, exceeded: true, resets_in_ms: 60_000 }],
  };
  function refusingService() {
    vi.useFakeTimers({ toFake: ['performance'] });
    return vi.fn(async () => Response.json(refused));
  }

  test('applies only to the same store, token, limit, ID and cost', async () => {
    const [fetch, namespace] = [refusingService(), {}];
    const store = (tenant = 'a', owner = namespace) => ({ fetch, cacheKey: [owner, tenant] });
    const consumeAll = async () => {
      for (const db of [
        connect(store('b')),
        connect(store('a', namespace), { tenant: 'b' }),
        connect(store('a', fetch)),
        connect(store('c'), { token: async () => 'one' }),
      ])
        await rateLimiter(db, { limits }).consume('ann');
      const db = connect(store());
      await rateLimiter(db, { limits }).consume('ann');
      await rateLimiter(db, { limits }).consume('bob');
      await rateLimiter(db, { limits }).consume('ann', { cost: 2 });
      await rateLimiter(db, { limits, prefix: 'other/' }).consume('ann');
      await rateLimiter(db, { limits: { a: fixedWindow(rate) } }).consume('ann');
    };
    await consumeAll();
    expect(fetch).toHaveBeenCalledTimes(9);
    await consumeAll();
    expect(fetch).toHaveBeenCalledTimes(9);
    await rateLimiter(connect(store('c'), { token: () => 'two' }), { limits }).consume('ann');
    expect(fetch).toHaveBeenCalledTimes(10);
  });

  test('does not survive a reset that overtakes it, even one that throws', async () => {
    const fetch = refusingService();
    const db = connect({ fetch });
    const [limiter, store] = [rateLimiter(db, { limits }), quorateStore(db)];
    store.init({ windowMs: minute, limit: 1 });
    for (const [ask, reset, body] of [
      [limiter.consume, limiter.reset, refused],
      [store.increment, store.resetKey, { ...refused.results[0], created: false, revision: 1 }],
    ] as const) {
      const late = Promise.withResolvers<Response>();
      fetch.mockClear().mockReturnValueOnce(late.promise);
      fetch.mockResolvedValueOnce(new Response('', { status: 400 }));
      const asked = ask('ann');
      await vi.waitFor(() => expect(fetch).toHaveBeenCalled(), {
        timeout: waits.prompt,
        interval: 1,
      });
      await expect(reset('ann')).rejects.toThrow('400');
      late.resolve(Response.json(body));
      await asked;
      fetch.mockResolvedValueOnce(Response.json(body));
      await ask('ann');
      expect(fetch).toHaveBeenCalledTimes(3);
    }
  });

  test('is kept for each token', async () => {
    const fetch = refusingService();
    const binding = { fetch };
    for (const token of ['one', 'two', 'one', 'two'])
      await rateLimiter(connect(binding, { token }), { limits }).consume('ann');
    expect(fetch).toHaveBeenCalledTimes(2);
  });

  test('is not used by the parallel requests of a visitor who returns later', async () => {
    const { consume, admitted, advance, db, prefix } = open({ a: fixedWindow(rate) });
    expect(await admitted(11)).toBe(10);
    await db.delete({ prefix });
    advance(2_100);
    expect(await admitted(6)).toBe(6);
    expect(await consume('ann')).toMatchObject({ remaining: 3 });
  });

  test('takes bounded memory', { tags: 'long' }, async () => {
    const fetch = refusingService();
    const { consume } = rateLimiter(connect({ fetch }), { limits });
    for (let id = 0; id <= 1_000; id++) await consume(String(id));
    fetch.mockClear();
    for (const id of ['1000', '0', 'x'.repeat(3_000), 'x'.repeat(3_000)]) await consume(id);
    expect(fetch).toHaveBeenCalledTimes(3);
  });

  test('never comes from an outage, or waits for a request that hangs', async () => {
    const fetch = refusingService();
    const { consume } = rateLimiter(connect({ fetch }), { limits, onOutage: 'refuse' });
    fetch.mockResolvedValueOnce(new Response('', { status: 504 }));
    expect(await consume('ann')).toMatchObject({ error: { status: 504 } });
    expect(await consume('ann')).toMatchObject({ error: null, retryInMs: 60_000 });
    vi.advanceTimersByTime(1_000);
    const hanging = Promise.withResolvers<Response>();
    fetch.mockReturnValueOnce(hanging.promise);
    const probe = consume('ann');
    expect(await consume('ann')).toMatchObject({ retryInMs: 59_000 });
    hanging.resolve(Response.json(refused));
    await probe;
    expect(fetch).toHaveBeenCalledTimes(3);
  });
});

describe("hono-rate-limiter's store", () => {
  async function openStore(...limits: unknown[]) {
    const connection = open({ a: fixedWindow(rate) });
    const store = quorateStore(connection.db);
    for (const limit of limits) store.init({ windowMs: minute, limit });
    const hit = async () => (await store.increment('ann')).totalHits;
    for (const count of [1, 2, 3]) expect(await hit()).toBe(count);
    connection.requests.length = 0;
    return { ...connection, store, hit };
  }

  test('repeats a refusal until a refund, a reset or the end of the window', async () => {
    const { store, hit, requests, advance, db } = await openStore(2);
    await store.decrement('ann');
    await store.decrement('ann');
    expect([await hit(), await hit(), await hit()]).toEqual([2, 3, 3]);
    expect(requests).toHaveLength(4);
    await quorateStore(db).resetKey('ann');
    expect([await hit(), await hit()]).toEqual([1, 2]);
    advance(minute - 500);
    expect(await hit()).toBe(3);
    advance(501);
    expect(await hit()).toBe(1);
  });

  test('does not refund what it has not counted', async () => {
    const { store, hit, requests, advance } = await openStore(2);
    // With `skipSuccessfulRequests`, the middleware refunds each refusal.
    await store.decrement('ann');
    for (let count = 0; count < 25; count++) {
      expect(await hit()).toBe(3);
      await store.decrement('ann');
      advance(100);
    }
    expect(requests).toHaveLength(5);
  });

  test.each([[() => 2], [9, 2], []])(
    'counts each hit that might be admitted',
    async (...limits) => {
      expect(await (await openStore(...limits)).hit()).toBe(4);
    },
  );
});

test('a guarded get has a typed result, and does not return an expired key', async () => {
  const { guard, advance } = open({ a: fixedWindow(rate) });
  const ann = await Promise.resolve(guard('ann'));
  await ann.put('s', { count: 1 }, { ttl: '1m' });
  const { allowed, result } = await ann.get('s', { schema: v.object({ count: v.number() }) });
  if (allowed) expectTypeOf(result).toEqualTypeOf<Item<{ count: number }> | null>();
  else expectTypeOf(result).toBeUndefined();
  expect(result?.value).toEqual({ count: 1 });
  advance(minute + 100);
  expect(await ann.get('s')).toMatchObject({ allowed: true, result: null });
});

test('an outage gives a guarded operation no result, and without a key no second attempt', async () => {
  const fetch = vi.fn(async () => new Response('', { status: 504 }));
  const guard = (onOutage: 'admit' | 'refuse') =>
    rateLimiter(connect({ fetch }, { once: false }), {
      limits: { a: fixedWindow(rate) },
      onOutage,
    }).guard('ann');
  await expect(guard('admit').get('s')).rejects.toThrow('504');
  await expect(guard('refuse').put('s', 'x')).rejects.toMatchObject({ outcome: 'unknown' });
  expect(await guard('refuse').get('s')).toMatchObject({ allowed: false, error: { status: 504 } });
  expect(fetch).toHaveBeenCalledTimes(3);
});

test('a guard rejects operations and options that it does not support', async () => {
  const { guard, db } = open({ a: fixedWindow(rate) });
  for (const type of ['increment', 'touch'])
    await expect(guard('ann').all([{ type, key: 's' } as never])).rejects.toThrow(type);
  await expect(guard('ann').put('s', 'x', { ifRevision: 5 } as never)).rejects.toThrow(
    'ifRevision',
  );
  expect(await db.get('s')).toBeNull();
});

test('invalid arguments send nothing', async () => {
  const { consume, requests } = open({ a: tokenBucket({ ...rate, burst: 2 }) });
  for (const cost of [0, -1, 0.5, Number.NaN, 3])
    await expect(consume('ann', { cost })).rejects.toThrow('cost');
  await expect(consume(undefined as never)).rejects.toThrow('must be a string');
  expect(() => fixedWindow({ limit: 1, per: 60 as never })).toThrow('not a duration');
  expect(requests).toEqual([]);
});
