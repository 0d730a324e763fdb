/** Concurrent calls share a request, and each has the result that it would have alone. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { BatchResults } from '../../src/router/rest/batch-results.ts';
import { problem } from '../../src/router/routing/problems.ts';
import { Fleet } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { Random } from '../support/random.ts';
import { seedsFor } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';
import { sharingBinding } from '../support/sharing-binding.ts';

type Serve = (url: string, init: RequestInit) => Promise<Response>;
type Gateway = (url: string, init: RequestInit, serve: Serve) => Promise<Response>;

afterEach(() => void Reflect.deleteProperty(performance, 'now'));

const times = <T>(length: number, call: (at: number) => T) =>
  Array.from({ length }, (_, at) => call(at));
const isBatch = (url: string, { body }: RequestInit) =>
  url.endsWith('/v1/batch') && body !== '{"calls":[]}';

/** Returns a client that has had a burst, and so knows whether it can send batches. */
async function start(options: ConnectOptions = {}, isShared = true) {
  beginIsolate();
  const fleet = new Fleet(1);
  performance.now = Date.now;
  const serve: Serve = (url, init) => fleet.stream(new Request(url, init));
  const site = {
    gateway: ((url, init) => serve(url, init)) as Gateway,
    /** The number of calls in each request. */
    requests: [] as number[],
    inFlight: { now: 0, most: 0 },
  };
  const fetch: Serve = async (url, init) => {
    site.requests.push(
      url.endsWith('/v1/batch') ? JSON.parse(init.body as string).calls.length : 1,
    );
    site.inFlight.most = Math.max(site.inFlight.most, ++site.inFlight.now);
    return site.gateway(url, init, serve).finally(() => site.inFlight.now--);
  };
  const db = connect(isShared ? sharingBinding(fetch) : { fetch }, { token: 'secret', ...options });
  const all = <T>(calls: readonly Promise<T>[]) => fleet.world.settle(Promise.all(calls));
  await all(times(4, () => db.get('warm')));
  site.requests.length = 0;
  return Object.assign(site, {
    fleet,
    db,
    all,
    direct: connect({ fetch: serve }, { token: 'secret' }),
  });
}

const outcomeOf = (call: Promise<unknown>) =>
  call.then(
    () => 'ok',
    ({ code, outcome }) => `${code} ${outcome}`,
  );

test('small calls share a request, apart from reads and writes, and a lone or large call goes alone', async () => {
  const { db, all, requests } = await start();
  await all([db.put('a', 1)]);
  expect(requests.splice(0)).toEqual([1]);
  const bytes = Uint8Array.of(0, 255);
  await all<unknown>([
    db.put('ü ?#/..', bytes),
    db.delete('a'),
    db.increment('n'),
    db.txn({}),
    db.get('x'),
    db.get('y'),
    db.put('large', 'x'.repeat(9_000)),
  ]);
  expect(requests.length).toBe(3);
  expect(requests).toContain(1);
  const [item, missing] = await all([db.get('ü ?#/..'), db.get('a')]);
  expect([item?.bytes, missing]).toEqual([bytes, null]);
});

test("another binding gets each call's own request, because it may add that call's credentials", async () => {
  const { db, all, requests } = await start({}, false);
  await all(times(8, (at) => db.get(`k${at}`)));
  expect(requests).toEqual(Array(8).fill(1));
});

test('calls with different tokens share no request', async () => {
  let token = 'secret';
  const { db, all } = await start({ token: () => token });
  const calls = times(4, (at) => {
    token = at % 2 ? 'wrong' : 'secret';
    return outcomeOf(db.put(`k${at}`, 1));
  });
  expect(await all(calls)).toEqual([
    'ok',
    'unauthenticated not-applied',
    'ok',
    'unauthenticated not-applied',
  ]);
});

test('`concurrency` limits calls, and the default limits requests', async () => {
  const limited = await start({ concurrency: 5 });
  await limited.all(times(40, (at) => limited.db.put(`k${at}`, 1)));
  expect(Math.max(...limited.requests)).toBe(5);
  const site = await start();
  await site.all(times(1_000, (at) => site.db.put(`k${at}`, 1)));
  expect(site.requests.length).toBeLessThan(500);
  site.gateway = async (url, init, serve) =>
    isBatch(url, init) ? new Response('', { status: 403 }) : serve(url, init);
  await site.all(times(1_000, (at) => site.db.put(`k${at}`, 2)));
  expect(site.inFlight.most).toBe(64);
});

test('a slow call delays no other of its batch', async () => {
  const site = await start();
  const held = Promise.withResolvers<Response>();
  const missing = () => problem('key-not-found', 'the key does not exist');
  site.gateway = () => new BatchResults([held.promise, missing()]).response();
  const slow = site.db.get('a');
  expect(await site.db.get('b')).toBeNull();
  held.resolve(missing());
  expect([await slow, site.requests]).toEqual([null, [2]]);
});

describe('a gateway that refuses batches', () => {
  const refusals: Record<string, () => Response> = {
    'a 403': () => new Response('Forbidden', { status: 403 }),
    'the 404 of an older server': () =>
      Response.json(
        { code: 'not-found', detail: '', retryable: false, outcome: 'not-applied' },
        { status: 404 },
      ),
  };
  const cors = () => {
    throw new TypeError('Failed to fetch');
  };

  test.each(Object.entries({ ...refusals, CORS: cors }))(
    'with %s from the start sees one empty batch',
    async (_, refuse) => {
      const site = await start({ once: false });
      const fetch: Serve = async (url, init) => {
        if (!url.endsWith('/v1/batch')) return site.fleet.stream(new Request(url, init));
        batches.push(init.body);
        return refuse();
      };
      const batches: unknown[] = [];
      const db = connect(sharingBinding(fetch), { token: 'secret', once: false });
      for (const _ of times(2, String)) await site.all(times(8, () => db.increment('n')));
      expect(batches).toEqual(['{"calls":[]}']);
      expect((await site.all([db.get('n')]))[0]?.json()).toBe(16);
    },
  );

  test.each(Object.entries(refusals))(
    'with %s later on fails no write, and repeats none',
    async (_, refuse) => {
      const site = await start({ once: false });
      site.gateway = async (url, init, serve) => (isBatch(url, init) ? refuse() : serve(url, init));
      for (const _ of times(2, String)) await site.all(times(8, () => site.db.increment('n')));
      expect(site.requests).toEqual([8, ...Array(16).fill(1)]);
      expect((await site.all([site.db.get('n')]))[0]?.json()).toBe(16);
    },
  );
});

test('a lost batch counts once for the circuit breaker', async () => {
  const events: string[] = [];
  const site = await start({ onEvent: ({ type }) => events.push(type) });
  let lost = 0;
  site.gateway = async (url, init, serve) => {
    if (!isBatch(url, init)) return serve(url, init);
    lost += 1;
    throw new Error('connection lost');
  };
  await site.all(times(24, () => site.db.increment('n')));
  expect(lost).toBeGreaterThan(0);
  expect(events).not.toContain('circuit');
});

const faults = [
  'none',
  'lost request',
  'lost response',
  'cut response',
  '502',
  '503 after',
  'hang',
  'abort',
] as const;

/** Each call has its own key, so that the order of the calls does not matter. */
const operations: readonly ((
  db: Client,
  key: string,
  options: { once: boolean; signal: AbortSignal },
) => Promise<unknown>)[] = [
  (db, key, { signal }) => db.get(key, { signal }).then((item) => item?.text()),
  (db, key, { signal }) => db.get(`${key}-missing`, { signal }),
  (db, key, options) => db.put(key, 'new', options).then(({ created }) => created),
  (db, key, options) => db.put(key, 'new', { ...options, ifRevision: 0 }),
  (db, key, options) => db.put(key, 'new', { ...options, lease: '7' }),
  (db, key, options) => db.delete(key, options).then(({ deleted }) => deleted),
  (db, key, options) => db.increment(key, options).then(({ value }) => value),
  (db, key, options) => db.increment(key, { ...options, max: 1 }).then(({ exceeded }) => exceeded),
  (db, key, options) =>
    db
      // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
      .txn({ then: [{ type: 'put', key, value: 'txn' }] }, options)
      .then(({ succeeded }) => succeeded),
];

/** The first attempt of every call meets the same fault. Returns each call's result, and its key's final value. */
async function runCalls(seed: number, isShared: boolean) {
  const random = new Random(seed);
  const site = await start({ breaker: false }, isShared);
  const keys = times(8, (at) => `k${at}`);
  await site.all(keys.map((key) => site.direct.put(key, 1)));
  const fault = faults[seed % faults.length];
  const controller = new AbortController();
  const startMs = Date.now();
  site.gateway = async (url, init, serve) => {
    if (Date.now() > startMs || fault === 'none') return serve(url, init);
    if (fault === '502') return new Response('Bad gateway', { status: 502 });
    if (fault === 'lost request') throw new Error('connection lost');
    const response = await serve(url, { ...init, signal: null });
    await response.text();
    if (fault === '503 after') return new Response('Unavailable', { status: 503 });
    if (fault === 'lost response') throw new Error('connection lost');
    if (fault === 'cut response')
      return new Response(
        new ReadableStream({ pull: (stream) => stream.error(new Error('cut')) }),
        response,
      );
    if (fault === 'abort') void site.fleet.sleep(500).then(() => controller.abort());
    return new Promise(() => {});
  };
  const results = await site.all(
    keys.map((key) =>
      random
        .pick(operations)(site.db, key, { once: random.next() < 0.6, signal: controller.signal })
        .catch(({ code, outcome, retryable }) => ({ code, outcome, retryable })),
    ),
  );
  const values = await site.all(keys.map(async (key) => (await site.direct.get(key))?.text()));
  expect(Math.max(...site.requests) > 1).toBe(isShared);
  return { fault, results, values };
}

test.each(seedsFor(scaled(400)))(
  'calls have the same results shared and alone (seed %i)',
  { tags: 'scaled' },
  async (seed) => {
    expect(await runCalls(seed, true)).toEqual(await runCalls(seed, false));
  },
);

test.each(['application/x-ndjson; charset=utf-8', 'application/json'])(
  'a gateway that changes the type of the results to %s fails no write',
  async (type) => {
    const site = await start({ once: false });
    site.gateway = async (url, init, serve) => {
      const response = await serve(url, init);
      return new Response(response.body, { ...response, headers: { 'content-type': type } });
    };
    const outcomes = await site.all(times(8, () => outcomeOf(site.db.increment('n'))));
    expect([outcomes, site.requests]).toEqual([Array(8).fill('ok'), [8]]);
  },
);

test.each([1, 2])('requests of %i calls that never end return their permits', async (calls) => {
  const site = await start({ breaker: false });
  const { gateway } = site;
  site.gateway = () => new Promise(() => {});
  for (const _ of times(64, String))
    await site.all(times(calls, () => outcomeOf(site.db.get('a', { timeout: '50ms' }))));
  site.gateway = gateway;
  expect(await site.all([outcomeOf(site.db.get('a'))])).toEqual(['ok']);
});

test("calls that time out in the client's queue do not open the circuit", async () => {
  const events: string[] = [];
  const site = await start({ onEvent: ({ type }) => events.push(type) });
  site.gateway = (url, init, serve) => site.fleet.sleep(3_000).then(() => serve(url, init));
  const large = times(64, (at) => site.db.put(`k${at}`, 'x'.repeat(9_000)));
  const outcomes = new Set<string>();
  for (const _ of times(12, String))
    for (const outcome of await site.all([outcomeOf(site.db.get('a', { timeout: '100ms' }))]))
      outcomes.add(outcome);
  await site.all(large);
  expect([...outcomes]).toEqual(['queue-full not-applied']);
  expect(events).not.toContain('circuit');
});

test('a wrapper of fetch gets each call in its own context, so one render does not interrupt another', async () => {
  const { fleet, all } = await start();
  const render = new AsyncLocalStorage<'static' | 'dynamic'>();
  const fetch: Serve = async (url, init) => {
    if (render.getStore() === 'static')
      throw Object.assign(new Error('Dynamic server usage'), { digest: 'DYNAMIC_SERVER_USAGE' });
    return fleet.stream(new Request(url, init));
  };
  vi.stubGlobal('fetch', fetch);
  onTestFinished(() => void vi.unstubAllGlobals());
  const db = connect('http://next.test', { token: 'secret' });
  await all(times(4, () => db.get('warm')));
  const getIn = (kind: 'static' | 'dynamic') =>
    render.run(kind, () => db.get('a').catch(({ digest }) => digest));
  expect(await all([getIn('static'), getIn('dynamic')])).toEqual(['DYNAMIC_SERVER_USAGE', null]);
});
