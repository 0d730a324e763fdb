// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Tests that the library works despite the quirks of proxies, frameworks and runtimes. */
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import * as v from 'valibot';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { connect } from '../../client/index.ts';
import { fakeService, fakeTime, hang, json, pass, type Responder, settled } from './fake.ts';
import { inProcess } from './in-process.ts';

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

const item = { key: 'a', value: '1', mod_revision: 7, create_revision: 7, version: 1, lease: null };
const held = { token: 5, lease: '1', expires_in: 30 };

describe('a response with the wrong shape is rejected as not-quorate', () => {
  const calls = {
    get: (db) => db.get('a'),
    put: (db) => db.put('a', '1'),
    delete: (db) => db.delete('a'),
    list: (db) => db.list({ prefix: '' }),
    txn: (db) => db.txn({ then: [{ type: 'put', key: 'a', value: '1' }] }),
    'leases.grant': (db) => db.leases.grant('30s'),
    withLock: (db) => db.withLock('locks/l', () => expect.unreachable('nobody has the lock')),
    leader: (db) => db.elect('locks/l', 'me').leader(),
    watch: (db) => db.watch({ key: 'a' }).next(),
  } satisfies Record<string, (db: ReturnType<typeof connect>) => Promise<unknown>>;
  const bodies: Record<string, unknown> = {
    'an empty object': {},
    null: null,
    'a status': { status: 'ok', code: 200 },
    'a lock that somebody else holds': { held: 'true', ...held },
    'a problem with status 200': { code: 'lock-held', detail: '', outcome: 'not-applied' },
  };
  test.each(
    Object.entries(calls).flatMap(([name, call]) =>
      Object.entries(bodies).map(([what, body]) => [name, what, call, body] as const),
    ),
  )('%s: %s', async (_, __, call, body) => {
    const { db, sent } = fakeService([() => Response.json(body)]);
    await expect(call(db)).rejects.toMatchObject({ code: 'not-quorate' });
    expect(sent.length).toBe(1);
  });
});

describe('a redirect', () => {
  /** Redirects everything under `/old`, and passes other requests to `serve`. */
  async function redirecting<T>(status: number, serve: RequestListener, use: (url: string) => T) {
    const server = createServer((request, response) => {
      if (!request.url?.startsWith('/old')) return serve(request, response);
      response.writeHead(status, { location: request.url.replace('/old', '/new') }).end();
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    try {
      return await use(`${url}/old`);
    } finally {
      server.close();
      server.closeAllConnections();
    }
  }
  const seenMethods: string[] = [];
  const serve: RequestListener = ({ method = '', url = '' }, response) => {
    seenMethods.push(method);
    const isLock = url.includes('/locks/');
    const put = { revision: 8, created: false };
    const body = isLock ? held : method === 'GET' ? item : put;
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify(body));
  };

  test.each([301, 302, 303])(
    'with status %i never turns a lock request into a GET',
    async (status) => {
      seenMethods.length = 0;
      await redirecting(status, serve, async (url) => {
        const taken = connect(url).withLock('locks/l', () =>
          expect.unreachable('nobody has the lock'),
        );
        await expect(taken).rejects.toThrow(/redirects to http.*\/new, so use that URL/);
      });
      expect(seenMethods).toEqual([]);
    },
  );

  test.each([
    [301, ['GET', 'PUT']],
    [307, ['GET', 'PUT', 'POST', 'DELETE']],
    [308, ['GET', 'PUT', 'POST', 'DELETE']],
  ])('with status %i is followed if the method is preserved', async (status, methods) => {
    seenMethods.length = 0;
    await redirecting(status, serve, async (url) => {
      const db = connect(url);
      expect((await db.get('a'))?.text()).toBe('1');
      expect(await db.put('a', '1')).toMatchObject({ revision: 8 });
      if (status > 303) expect(await db.withLock('locks/l', ({ token }) => token)).toBe(5);
    });
    expect(seenMethods).toEqual(methods);
  });

  test.each([
    ['307 or 308', held, 'done'],
    ['301, 302 or 303', { held: 'true', ...held }, 'not-quorate'],
  ])('is followed in a browser, which then checks the response: %s', async (_, body, outcome) => {
    vi.stubGlobal('location', {});
    const redirects: (string | undefined)[] = [];
    vi.stubGlobal('fetch', async (_: string, { method, redirect }: RequestInit) => {
      if (method === 'POST') redirects.push(redirect);
      // A browser reports a manual redirect with status 0, as `Response.error()` does.
      return redirect === 'manual' ? Response.error() : Response.json(body);
    });
    const work = () => 'done';
    const result = connect('http://quorate')
      .withLock('locks/l', work)
      .catch(({ code }) => code);
    expect(await result).toBe(outcome);
    expect(redirects).toEqual(['manual', 'follow']);
  });
});

describe('long durations', () => {
  const days = 24 * 3_600_000;

  test('a timeout beyond 24.8 days does not fire early', async () => {
    fakeTime();
    const { db, sent } = fakeService([hang], { attemptTimeout: '40d', timeout: '90d' });
    const stop = new AbortController();
    const reading = db.get('a', { signal: stop.signal }).catch(({ code }) => code);
    await pass(39 * days);
    expect(sent.map(({ path }) => path)).toEqual(['/v1/kv/a?timeout=60000ms']);
    expect(sent[0]?.signal.aborted).toBe(false);
    stop.abort();
    expect(await settled(reading)).toBe('aborted');
    expect(vi.getTimerCount()).toBe(0);
  });

  test('a call with a 30-day timeout waits in the queue', async () => {
    fakeTime();
    const slow: Responder = async (sent) => {
      await new Promise((resolve) => setTimeout(resolve, 1_000));
      return json(item)(sent);
    };
    const { db } = fakeService([slow], { concurrency: 1, timeout: '30d' });
    const both = Promise.all([db.get('a'), db.get('b')]);
    expect((await settled(both)).length).toBe(2);
  });

  test('a 90-day lease is renewed after 30 days, and stays held', async () => {
    fakeTime();
    const grant = json({ id: '7', ttl: 90 * 86_400 }, 201);
    const { db, sent } = fakeService([grant]);
    const lease = await settled(db.leases.grant('90d'));
    await pass(29 * days);
    expect([lease.signal.aborted, sent.length]).toEqual([false, 1]);
    await pass(2 * days);
    expect([lease.signal.aborted, sent.length]).toEqual([false, 2]);
  });
});

test('no timer has a negative delay, which Node warns about', async () => {
  const timers = vi.spyOn(globalThis, 'setTimeout');
  const { db } = fakeService([hang]);
  const failure = { code: 'no-answer' };
  await expect(db.get('a', { timeout: '0ms' })).rejects.toMatchObject(failure);
  const times = timers.mock.calls.map(([, ms]) => ms ?? 0);
  timers.mockRestore();
  expect(times.length).toBeGreaterThan(0);
  expect(Math.min(...times)).toBeGreaterThanOrEqual(0);
});

describe('with frameworks', () => {
  test('requests disable caching, where the runtime supports that', async () => {
    const inits: RequestInit[] = [];
    const fetch = async (_: string, init: object = {}) => {
      inits.push(init);
      return Response.json(item);
    };
    await connect({ fetch }).get('a');
    // This simulates a Worker with an old compatibility date.
    vi.stubGlobal(
      'Request',
      class {
        constructor() {
          throw new Error("The 'cache' field on 'RequestInitializerDict' is not implemented.");
        }
      },
    );
    await connect({ fetch }).get('a');
    expect(inits.map(({ cache }) => cache)).toEqual(['no-store', undefined]);
  });

  test("a schema's output works behind a Proxy that also wraps nested objects, as Vue's does", async () => {
    const reactive = <T>(target: T): T =>
      typeof target === 'object' && target !== null
        ? new Proxy(target, { get: (...read) => reactive(Reflect.get(...read)) })
        : target;
    const { db } = inProcess();
    await db.put('user', { name: 'Ann' });
    const item = await db.get('user', { schema: v.object({ name: v.string() }) });
    expect(reactive(item)?.value.name).toBe('Ann');
  });

  test('objects work behind a Proxy', async () => {
    const proxied = <T extends object>(target: T): T => new Proxy(target, {});
    const { db: own } = inProcess();
    const db = proxied(own);
    const { revision: from } = await db.put('flags/a', '1');
    const read = proxied((await db.get('flags/a')) ?? {}) as typeof item & { text(): string };
    expect([read.text(), JSON.parse(JSON.stringify(read)).value]).toEqual(['1', '1']);
    const watch = proxied(db.watch({ prefix: 'flags/', from }));
    for await (const change of watch) {
      expect(proxied(change).events[0]).toMatchObject({ key: 'flags/a' });
      break;
    }
    const flags = proxied(await db.config('flags/'));
    expect([flags.get('a'), flags.error]).toEqual([1, null]);
    flags.close();
    await db.withLock('locks/l', async (lock) => {
      await proxied(lock).put('b', '1');
      expect(proxied(lock).isHeld).toBe(true);
    });
    const lease = proxied(await db.leases.grant('30s'));
    await lease.end();
  });
});

test.each([
  ['Node', 'bad port', undefined],
  ['a page', undefined, {}],
])('a port that fetch blocks is reported immediately: %s', async (_, reason, location) => {
  if (location) vi.stubGlobal('location', location);
  const cause = reason === undefined ? undefined : new Error(reason);
  const fetch = vi.fn().mockRejectedValue(new TypeError('fetch failed', { cause }));
  vi.stubGlobal('fetch', fetch);
  await expect(connect('http://127.0.0.1:6000').put('a', '1')).rejects.toMatchObject({
    message: expect.stringContaining('fetch blocks port 6000'),
    outcome: 'not-applied',
    retryable: false,
  });
  expect(fetch).toHaveBeenCalledOnce();
});
