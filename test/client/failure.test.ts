// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/**
 * Tests calls while the service is unreachable, slow, full or overloaded, as in the table in
 * docs/develop/client.md.
 */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { type CallOptions, type Client, Conflict, type QuorateError } from '../../client/index.ts';
import {
  fakeService,
  fakeTime,
  hang,
  json,
  lost,
  pass,
  problem,
  type Responder,
  refused,
  settled,
} from './fake.ts';

beforeEach(fakeTime);
afterEach(() => {
  vi.useRealTimers();
});

const item = { key: 'a', value: '1', mod_revision: 7, create_revision: 7, version: 1, lease: null };
const written = json({ revision: 8, created: false });
const page: Responder = () => new Response('<html>', { status: 502 });
const failed = (promise: Promise<unknown>) =>
  settled(
    promise.then(
      () => expect.unreachable('it has to fail'),
      (error) => error as QuorateError,
    ),
  );

describe('a read', () => {
  test.each<[string, Responder]>([
    ['a lost connection', lost],
    ['no answer', hang],
    ['503', problem(503, 'no-leader')],
    ['429', problem(429, 'overloaded')],
    ["a proxy's error page", page],
  ])('is retried after %s', async (_, fault) => {
    const { db, sent } = fakeService([fault, fault, json(item)]);
    expect((await settled(db.get('a')))?.text()).toBe('1');
    expect(sent.length).toBe(3);
  });

  test.each([
    [400, 'bad-request'],
    [401, 'unauthenticated'],
    [403, 'permission-denied'],
    [410, 'compacted'],
  ])('is not retried after %i %s', async (status, code) => {
    const { db, sent } = fakeService([problem(status, code)]);
    expect(await failed(db.get('a'))).toMatchObject({ code, status, retryable: false });
    expect(sent.length).toBe(1);
  });
});

describe('a write without an idempotency key', () => {
  test.each<[string, Responder]>([
    ['a lost connection', lost],
    ['no answer', hang],
    ["a proxy's error page", page],
    ["a proxy's 429", () => new Response('slow down', { status: 429 })],
    ['504', problem(504, 'commit-timeout', { outcome: 'unknown' })],
  ])('is not retried after %s, and reports an unknown outcome', async (_, fault) => {
    const { db, sent } = fakeService([fault, written]);
    const error = await failed(db.put('a', '1', { once: false }));
    expect(error).toMatchObject({ outcome: 'unknown', retryable: false });
    expect(sent.length).toBe(1);
  });

  test.each<[string, Responder]>([
    ['a service that refuses connections', refused],
    ['503 that says that nothing was written', problem(503, 'overloaded')],
    ["Quorate's 429", problem(429, 'rate-limited')],
  ])('is retried after %s', async (_, fault) => {
    const { db, sent } = fakeService([fault, written], { once: false });
    expect(await settled(db.put('a', '1'))).toMatchObject({ revision: 8 });
    expect(sent.length).toBe(2);
  });
});

describe('a compare-and-swap', () => {
  test('is retried with the same idempotency key, so that it does not conflict with itself', async () => {
    const { db, sent } = fakeService([lost, page, written]);
    await settled(db.put('a', '2', { ifRevision: 7 }));
    const keys = sent.map(({ headers }) => headers.get('idempotency-key'));
    expect(keys).toEqual([keys[0], keys[0], keys[0]]);
    expect(keys[0]).toMatch(/^"[0-9a-f]{32}"$/);
  });

  test.each([
    [401, 'unauthenticated'],
    [403, 'permission-denied'],
    [507, 'space-quota'],
  ])('keeps an unknown outcome when a retry gets %i %s', async (status, code) => {
    const { db } = fakeService([lost, problem(status, code)]);
    const error = await failed(db.put('a', '2', { ifRevision: 7, timeout: '3s' }));
    expect(error).toMatchObject({ code, outcome: 'unknown', retryable: false });
  });

  test('is settled by a conflict, which includes the current item', async () => {
    const conflict = problem(412, 'precondition-failed', { current_revision: 9 });
    const { db } = fakeService([lost, conflict, json({ ...item, mod_revision: 9 })]);
    const error = await failed(db.put('a', '2', { ifRevision: 7 }));
    expect(error).toBeInstanceOf(Conflict);
    expect(error).toMatchObject({ outcome: 'not-applied', revision: 9 });
    expect((error as Conflict).item?.text()).toBe('1');
  });

  test('omits a large value from the conflict', async () => {
    const large: Responder = () => {
      const body = JSON.stringify({ ...item, value: 'x'.repeat(20_000) });
      return new Response(body, { headers: { 'content-length': String(body.length) } });
    };
    const conflict = problem(412, 'precondition-failed', { current_revision: 9 });
    const error = await failed(fakeService([conflict, large]).db.put('a', '2', { ifRevision: 7 }));
    expect(error).toMatchObject({ revision: 9, item: undefined });
  });
});

test.each<[number, string, string?]>([
  ...[408, 499, 521, 523, 525, 526].map((status): [number, string] => [status, 'unknown']),
  [302, 'unknown', 'https://status.example/down'],
  [302, 'not-applied', 'https://new.example/v1/increment/n'],
  [403, 'not-applied'],
])(
  "after a proxy's %i, a plain write is %s and is not retried",
  async (status, outcome, location) => {
    const headers = location ? { location } : {};
    const { db, sent } = fakeService([() => new Response('', { status, headers })]);
    expect(await failed(db.increment('n', { once: false }))).toMatchObject({
      outcome,
      retryable: false,
    });
    expect(sent.length).toBe(1);
  },
);

describe('deadlines', () => {
  const never = () => new Promise<never>(() => {});
  const schema = { '~standard': { version: 1, vendor: 'test', validate: never } } as const;
  const client = (options = {}) => fakeService([json(item)], options).db;
  const endless: Responder = async () => {
    await new Promise((resolve) => setTimeout(resolve, 300));
    return Response.json({ items: [item], revision: 7, next_cursor: 'more' });
  };

  test.each<[string, (limits: CallOptions) => Promise<unknown>]>([
    ['a token', (limits) => client({ token: never }).put('a', 1, limits)],
    [
      "a cache's token",
      (limits) => client({ token: never }).config('', { ...limits, maxAge: '1s' }),
    ],
    ['keep', (limits) => client().config('', { ...limits, keep: { read: never, write: never } })],
    ['a schema', (limits) => client().put('a', 1, { ...limits, schema })],
    [
      'a change',
      (limits) =>
        fakeService([json({ revision: 7, succeeded: true, results: [] })]).db.update(
          'a',
          never,
          limits,
        ),
    ],
    ['all pages', (limits) => fakeService([endless]).db.list({ prefix: '' }, limits)],
  ])('timeout and signal cover %s', async (_, call) => {
    const outcome = 'not-applied';
    expect(await failed(call({ timeout: '1s' }))).toMatchObject({ code: 'no-answer', outcome });
    const stop = new AbortController();
    setTimeout(() => stop.abort(), 500);
    expect(await failed(call({ signal: stop.signal }))).toMatchObject({ code: 'aborted', outcome });
  });

  /** Each page takes 2 s, and has one key. */
  const slowPages =
    (count: () => number): Responder =>
    async ({ path }) => {
      await new Promise((resolve) => setTimeout(resolve, 2_000));
      const n = Number(/cursor=(\d+)/.exec(path)?.[1] ?? 0) + 1;
      const next_cursor = n < count() ? `${n}` : null;
      const [items, leases] = [
        [{ ...item, key: `${n}` }],
        [{ id: `${n}`, ttl: 1, granted_ttl: 1 }],
      ];
      return Response.json({ items, leases, count: count(), revision: 7, next_cursor });
    };

  test.each<[string, (db: Client) => Promise<number>]>([
    ['a list', async (db) => (await db.list({ prefix: '' })).items.length],
    ['the leases', async (db) => (await db.leases.list()).length],
    ['a cached configuration', async (db) => (await db.config('', { maxAge: '1s' })).items.size],
    [
      'a configuration',
      async (db) => {
        const config = await db.config('');
        config.close();
        return config.items.size;
      },
    ],
  ])('only an explicit timeout limits all pages of %s together', async (_, count) => {
    const pages = [slowPages(() => 20)];
    expect(await settled(count(fakeService(pages).db), 500)).toBe(20);
    expect(await failed(count(fakeService(pages, { timeout: '5s' }).db))).toMatchObject({
      code: 'no-answer',
    });
  });

  test('a cached configuration that takes over 3 s to load is updated in the background', async () => {
    let count = 2;
    const { db } = fakeService([slowPages(() => count)]);
    const size = async () => (await settled(db.config('', { maxAge: '1m' }))).items.size;
    expect(await size()).toBe(2);
    count = 3;
    await pass(30_000);
    expect(await size()).toBe(2);
    for (let i = 0; i < 20; i++) await pass(500);
    expect(await size()).toBe(3);
  });

  test('a call fails at its timeout, even if its attempts hang', async () => {
    const { db, sent } = fakeService([hang]);
    const startMs = performance.now();
    const error = await failed(db.get('a', { timeout: '20s' }));
    expect(error).toMatchObject({ code: 'no-answer', retryable: true });
    expect(performance.now() - startMs).toBeLessThanOrEqual(20_100);
    expect(sent.length).toBeGreaterThan(2);
  });

  test("the service gets a deadline that is earlier than the attempt's", async () => {
    const { db, sent } = fakeService([hang], { attemptTimeout: '2s', timeout: '4s' });
    await failed(db.get('a'));
    expect(sent[0]?.path).toBe('/v1/kv/a?timeout=2000ms');
    expect((sent[1]?.atMs ?? 0) - (sent[0]?.atMs ?? 0)).toBeGreaterThan(2_000);
  });

  test("the caller's signal aborts a call, and the outcome of a sent write is unknown", async () => {
    const { db } = fakeService([hang]);
    const stop = new AbortController();
    setTimeout(() => stop.abort(new Error('enough')), 500);
    const error = await failed(db.put('a', '1', { signal: stop.signal }));
    expect(error).toMatchObject({ code: 'aborted', outcome: 'unknown', cause: stop.signal.reason });
    const next = await failed(db.put('a', '1', { signal: stop.signal }));
    expect(next).toMatchObject({ code: 'aborted', outcome: 'not-applied' });
  });
});

describe('retry delays', () => {
  test('double from 100 ms to 30 s, with jitter', async () => {
    const { db, events } = fakeService([lost], { breaker: false });
    await failed(db.get('a', { timeout: '5m' }));
    const pauses = events.flatMap((event) => (event.type === 'retry' ? [event.waitMs] : []));
    expect(pauses.length).toBeGreaterThan(9);
    pauses.forEach((waitMs, index) => {
      const longest = Math.min(30_000, 200 * 2 ** index);
      expect(waitMs).toBeGreaterThanOrEqual(longest / 2);
      expect(waitMs).toBeLessThanOrEqual(longest);
    });
  });

  test('honor Retry-After', async () => {
    const busy = problem(503, 'overloaded', {}, { 'retry-after': '7' });
    const { db, sent } = fakeService([busy, json(item)]);
    await settled(db.get('a'));
    expect((sent[1]?.atMs ?? 0) - (sent[0]?.atMs ?? 0)).toBeGreaterThanOrEqual(7_000);
  });
});

describe('the queue', () => {
  test('limits concurrency, and runs the other calls in order', async () => {
    let running = 0;
    let most = 0;
    const slow: Responder = async () => {
      most = Math.max(most, ++running);
      await new Promise((resolve) => setTimeout(resolve, 100));
      running -= 1;
      return Response.json(item);
    };
    const { db, sent } = fakeService([slow], { concurrency: 3 });
    const names = Array.from({ length: 10 }, (_, index) => `k${index}`);
    await settled(Promise.all(names.map((name) => db.get(name))));
    expect(most).toBe(3);
    expect(sent.map(({ path }) => path.slice(7))).toEqual(names);
  });

  test('rejects a call if it is full, or if the call times out while queued', async () => {
    const { db, sent } = fakeService([hang], { concurrency: 1, queue: 1 });
    const first = failed(db.get('a'));
    const second = failed(db.put('b', '1', { timeout: '1s' }));
    const refusal = { code: 'queue-full', retryable: true, outcome: 'not-applied' };
    expect(await failed(db.put('c', '1'))).toMatchObject(refusal);
    expect(await second).toMatchObject(refusal);
    await first;
    expect(new Set(sent.map(({ path }) => path[7]))).toEqual(new Set(['a']));
  });
});

describe('the circuit breaker', () => {
  test('opens when half of the calls fail, sends single probes, and closes on the first success', async () => {
    let isUp = false;
    const { db, sent, events } = fakeService(
      [(request) => (isUp ? json(item)(request) : lost(request))],
      { once: false },
    );
    for (let n = 0; n < 10; n++) await failed(db.put(`k${n}`, '1'));
    expect(events.at(-1)).toMatchObject({ type: 'circuit', state: 'open' });
    const count = sent.length;
    expect(await failed(db.get('a'))).toMatchObject({ code: 'circuit-open', retryable: true });
    expect(sent.length).toBe(count);
    await pass(1_000);
    const probes = await Promise.all([failed(db.put('a', '1')), failed(db.put('b', '1'))]);
    expect(probes.map(({ code }) => code)).toEqual(['unreachable', 'circuit-open']);
    isUp = true;
    await pass(5_000);
    expect((await settled(db.get('a')))?.text()).toBe('1');
    expect(events.at(-1)).toMatchObject({ type: 'circuit', state: 'closed' });
  });

  test("does not take an older request's failure for the probe's", async () => {
    const [old, probe] = [Promise.withResolvers<Response>(), Promise.withResolvers<Response>()];
    const failures = Array<Responder>(10).fill(lost);
    const responders = [() => old.promise, ...failures, () => probe.promise, json(item)];
    const { db, events } = fakeService(responders, { once: false });
    const oldPut = db.put('old', '1').catch(() => {});
    for (const _ of failures) await failed(db.put('a', '1'));
    await pass(1_000);
    const probing = db.get('a');
    await pass(1);
    old.reject(new TypeError('fetch failed'));
    await settled(oldPut);
    probe.resolve(Response.json(item));
    await settled(probing);
    const states = events.flatMap((event) => (event.type === 'circuit' ? event.state : []));
    expect(states).toEqual(['open', 'closed']);
  });

  test('does not mark an increment as retryable if it may have taken effect', async () => {
    const { db } = fakeService([lost]);
    const calls = Array.from({ length: 20 }, () =>
      db.increment('n', { once: true, timeout: '3s' }),
    );
    const errors = await Promise.all(calls.map(failed));
    expect(errors.map(({ code }) => code)).toContain('circuit-open');
    for (const error of errors)
      expect(error).toMatchObject({ outcome: 'unknown', retryable: false });
  });

  test('stays closed on client errors', async () => {
    const { db } = fakeService([problem(400, 'bad-request')]);
    for (let n = 0; n < 30; n++)
      expect(await failed(db.get('a'))).toMatchObject({ code: 'bad-request' });
  });
});

describe('no timer is left running', () => {
  const stream: Responder = () => {
    const headers = { 'content-type': 'text/event-stream' };
    return new Response(new ReadableStream({ start: (to) => to.enqueue(ping) }), { headers });
  };
  const ping = new TextEncoder().encode(': ping\n\n');

  test('after a watch was aborted', async () => {
    const { db } = fakeService([stream]);
    const stop = new AbortController();
    const next = db.watch({ prefix: '', signal: stop.signal }).next();
    await pass(100);
    stop.abort();
    expect(await settled(next)).toEqual({ done: true, value: undefined });
    expect(vi.getTimerCount()).toBe(0);
  });

  test('after a lock was released', async () => {
    const { db } = fakeService([json({ token: 5, lease: '1', expires_in: 30 })]);
    await settled(db.withLock('locks/l', () => pass(15_000)));
    expect(vi.getTimerCount()).toBe(0);
  });
});

describe('a lock', () => {
  const held = json({ token: 5, lease: '1', expires_in: 30 });

  test.each<[string, Responder]>([
    ['somebody holds it', problem(409, 'lock-held', { retryable: true })],
    ['the service is away', refused],
    ['the answer was lost', lost],
    ['its place in the queue was lost', problem(412, 'lock-lost')],
  ])('is still awaited when %s', async (_, fault) => {
    const { db } = fakeService([fault, fault, held]);
    expect(await settled(db.withLock('locks/l', ({ token }) => token))).toBe(5);
  });

  test.each<[string, Responder]>([
    ['bad-request', problem(400, 'bad-request')],
    ['unauthenticated', problem(401, 'unauthenticated')],
    ['space-quota', problem(507, 'space-quota')],
  ])('is not awaited after %s', async (code, fault) => {
    const { db, sent } = fakeService([fault]);
    expect(await failed(db.withLock('locks/l', () => {}))).toMatchObject({ code });
    expect(sent.length).toBe(1);
  });

  test('keeps its position in the queue for as long as the holder works', async () => {
    const other = { ...item, key: 'locks/l/1', lease: '1', create_revision: 5, mod_revision: 5 };
    const own = { ...item, key: 'locks/l/7', create_revision: 8, mod_revision: 8 };
    let sendEvent = (_: string) => {};
    const stream = () => {
      const start = (to: ReadableStreamDefaultController) => {
        sendEvent = (text) => to.enqueue(new TextEncoder().encode(text));
      };
      const headers = { 'content-type': 'text/event-stream' };
      return new Response(new ReadableStream({ start }), { headers });
    };
    const service: Responder = (request) => {
      if (request.path.startsWith('/v1/watch')) return stream();
      if (request.path.startsWith('/v1/leases'))
        return json({ id: '7', ttl: 30, revision: 11 })(request);
      if (request.method === 'GET')
        return json({ items: [other, own], next_cursor: null, revision: 9 })(request);
      if (!request.body) return held(request);
      own.key = `locks/l/${BigInt(JSON.parse(request.body).lease).toString(16)}`;
      return json({ expires_in: 30 }, 202)(request);
    };
    const { db, sent } = fakeService([service]);
    const locked = db.withLock('locks/l', ({ token }) => token);
    for (let seconds = 0; seconds < 600; seconds += 10) {
      await pass(10_000);
      sendEvent(': ping\n\n');
    }
    const gone = { revision: 10, events: [{ type: 'delete', key: 'locks/l/1', mod_revision: 10 }] };
    sendEvent(`id: 10\nevent: change\ndata: ${JSON.stringify(gone)}\n\n`);
    expect(await settled(locked)).toBe(8);
    const count = (text: string) => sent.filter(({ path }) => path.startsWith(text)).length;
    expect([count('/v1/locks/locks%2Fl?'), count('/v1/watch')]).toEqual([1, 1]);
    expect(count('/v1/leases/')).toBeGreaterThan(50);
  });

  test('retries its release if the response was lost', async () => {
    const { db, sent } = fakeService([held, lost, json({ revision: 9 })]);
    await settled(db.withLock('locks/l', () => {}));
    expect(sent.map(({ method }) => method)).toEqual(['POST', 'DELETE', 'DELETE']);
  });
});

describe('lease renewal', () => {
  test('happens after each third of the TTL, and expiry counts from when the request was sent', async () => {
    const held = (): Response =>
      Response.json({ token: 5, lease: JSON.parse(sent[0]?.body ?? '').lease, expires_in: 30 });
    const { db, sent } = fakeService([held, held, held, lost]);
    const startMs = performance.now();
    const lostMs = settled(
      db.withLock('locks/l', async (lock) => {
        while (!lock.signal.aborted) await new Promise((resolve) => setTimeout(resolve, 10));
        expect(lock.isHeld).toBe(false);
        return performance.now() - startMs;
      }),
    );
    await lostMs;
    const renewals = sent.filter(({ path }) => path.includes('/renew'));
    expect(renewals.slice(0, 3).map(({ atMs }) => Math.round((atMs - startMs) / 1_000))).toEqual([
      10, 20, 30,
    ]);
    // The last successful renewal was sent after 20 s, so the lease may expire after 50 s.
    expect(await lostMs).toBeGreaterThan(48_000);
    expect(await lostMs).toBeLessThan(50_000);
  });
});

describe('invalid input and responses', () => {
  test.each([
    ['no url', 'is not an HTTP URL'],
    ['ftp://kv.example.com', 'is not an HTTP URL'],
    ['https://kv.example.com/v1', 'the URL must not include'],
    ['https://kv.example.com/?a=1', 'the URL must not include'],
  ])('connect(%j) throws an error that explains the expected URL', async (url, text) => {
    const { connect } = await import('../../client/index.ts');
    expect(() => connect(url)).toThrow(text);
  });

  test('a response from another server fails with not-quorate', async () => {
    const { db } = fakeService([() => new Response('<html>Log in')]);
    expect(await failed(db.get('a'))).toMatchObject({ code: 'not-quorate', retryable: false });
  });

  test.each([
    ['a function', () => {}],
    ['a BigInt', 1n],
    ['NaN', Number.NaN],
    ['half a surrogate pair', '\ud800'],
    ['a Promise that nobody awaited', Promise.resolve('a')],
    ['a Map', new Map([['a', 1]])],
  ])('%s is refused as a value, and nothing is sent', async (_, value) => {
    const { db, sent } = fakeService([written]);
    expect(await failed(db.put('a', value as never))).toMatchObject({ code: 'invalid-value' });
    expect(sent).toEqual([]);
  });

  test('an oversized value or transaction is rejected, and nothing is sent', async () => {
    const { db, sent } = fakeService([written]);
    const large = 'é'.repeat(768 * 1024);
    const error = await failed(db.put('a', `${large}.`));
    expect(error).toMatchObject({ code: 'value-too-large', outcome: 'not-applied' });
    const puts = ['a', 'b', 'c'].map((key) => ({ type: 'put', key, value: large }) as const);
    const refusal = { code: 'txn-too-large', outcome: 'not-applied' };
    expect(await failed(db.txn({ then: puts }))).toMatchObject(refusal);
    expect(sent).toEqual([]);
    expect(await settled(db.put('a', large))).toMatchObject({ revision: 8 });
  });

  test('a token that is invalid in a header is rejected without revealing it, and nothing is sent', async () => {
    const { db, sent } = fakeService([written], { token: 'sesame…' });
    const error = await failed(db.put('a', '1'));
    expect(error).toMatchObject({ code: 'invalid-value', outcome: 'not-applied' });
    expect(error.message).toMatch(/^the token has(?!.*sesame)/);
    expect(sent).toEqual([]);
  });

  test('a write is retried if the token function throws, because it was not sent', async () => {
    let calls = 0;
    const token = () => {
      calls += 1;
      if (calls === 1) throw new Error('the vault is away');
      return 'sesame';
    };
    const { db, sent, events } = fakeService([written], { token });
    expect(await settled(db.put('a', '1'))).toMatchObject({ revision: 8 });
    expect(sent.length).toBe(1);
    expect(events).toMatchObject([{ type: 'retry', error: { outcome: 'not-applied' } }]);
  });

  test('json() names the key whose value is not JSON', async () => {
    const { db } = fakeService([json({ ...item, value: 'hello' })]);
    const got = await settled(db.get('a'));
    expect(() => got?.json()).toThrow('the value of a is not JSON');
  });
});

test("a framework's interruption is passed on, unless it would hide an unknown outcome", async () => {
  const dynamic = Object.assign(new Error('dynamic'), { digest: 'DYNAMIC_SERVER_USAGE' });
  const interrupt = () => Promise.reject(dynamic);
  const { db, sent } = fakeService([interrupt]);
  for (let n = 0; n < 20; n++) expect(await failed(db.get('a'))).toBe(dynamic);
  expect(sent).toHaveLength(20);
  expect(await failed(db.config('', { maxAge: '1s' }))).toBe(dynamic);
  expect(await failed(db.watch({ key: 'a' }).next())).toBe(dynamic);
  expect(await failed(fakeService([written], { token: interrupt }).db.put('a', 1))).toBe(dynamic);
  const retried = fakeService([lost, interrupt]).db.put('a', 1, { once: true });
  expect(await failed(retried)).toMatchObject({ outcome: 'unknown', cause: dynamic });
});
