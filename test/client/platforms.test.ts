// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** What proxies, frameworks and runtimes do to the library, and how it works all the same. */
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { connect } from '../../src/client/index.ts';
import { type Answer, fakeService, fakeTime, hang, json, pass, settled } from './fake.ts';
import { inProcess } from './in-process.ts';

afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

const item = { key: 'a', value: '1', mod_revision: 7, create_revision: 7, version: 1, lease: null };
const held = { token: 5, lease: '1', expires_in: 30 };

describe('an answer that is not for this call is not believed', () => {
  const calls = {
    get: (db) => db.get('a'),
    put: (db) => db.put('a', '1'),
    delete: (db) => db.delete('a'),
    list: (db) => db.list({ prefix: '' }),
    txn: (db) => db.txn({ then: [{ type: 'put', key: 'a', value: '1' }] }),
    'leases.grant': (db) => db.leases.grant('30s'),
    withLock: (db) => db.withLock('l', () => expect.unreachable('nobody has the lock')),
    leader: (db) => db.elect('l', 'me').leader(),
    watch: (db) => db.watch({ key: 'a' }).next(),
  } satisfies Record<string, (db: ReturnType<typeof connect>) => Promise<unknown>>;
  const answers: Record<string, unknown> = {
    'an empty object': {},
    null: null,
    'a status': { status: 'ok', code: 200 },
    'a lock that somebody else holds': { held: 'true', ...held },
    'a problem with status 200': { code: 'lock-held', detail: '', outcome: 'not-applied' },
  };
  test.each(
    Object.entries(calls).flatMap(([name, call]) =>
      Object.entries(answers).map(([what, body]) => [name, what, call, body] as const),
    ),
  )('%s: %s', async (_, __, call, body) => {
    const { db, sent } = fakeService([() => Response.json(body)]);
    await expect(call(db)).rejects.toMatchObject({ code: 'not-quorate' });
    expect(sent.length).toBe(1);
  });
});

describe('a redirect', () => {
  /** Everything below `/old` is moved. `serve` gets the rest. */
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
  const asked: string[] = [];
  const serve: RequestListener = ({ method = '', url = '' }, response) => {
    asked.push(method);
    const isLock = url.includes('/locks/');
    const put = { revision: 8, created: false };
    const body = isLock ? held : method === 'GET' ? item : put;
    response.setHeader('content-type', 'application/json');
    response.end(JSON.stringify(body));
  };

  test.each([301, 302, 303])('%i never makes a GET of a lock', async (status) => {
    asked.length = 0;
    await redirecting(status, serve, async (url) => {
      const taken = connect(url).withLock('l', () => expect.unreachable('nobody has the lock'));
      await expect(taken).rejects.toThrow(/redirects to http.*\/new, so use that URL/);
    });
    expect(asked).toEqual([]);
  });

  test.each([
    [301, ['GET', 'PUT']],
    [307, ['GET', 'PUT', 'POST', 'DELETE']],
    [308, ['GET', 'PUT', 'POST', 'DELETE']],
  ])('%i is followed where the request stays what it is', async (status, methods) => {
    asked.length = 0;
    await redirecting(status, serve, async (url) => {
      const db = connect(url);
      expect((await db.get('a'))?.text()).toBe('1');
      expect(await db.put('a', '1')).toMatchObject({ revision: 8 });
      if (status > 303) expect(await db.withLock('l', ({ token }) => token)).toBe(5);
    });
    expect(asked).toEqual(methods);
  });

  test.each([
    ['307 or 308', held, 'done'],
    ['301, 302 or 303', { held: 'true', ...held }, 'not-quorate'],
  ])('a page follows it and looks at the answer: %s', async (_, answer, outcome) => {
    vi.stubGlobal('location', {});
    const redirects: (string | undefined)[] = [];
    vi.stubGlobal('fetch', async (_: string, { method, redirect }: RequestInit) => {
      if (method === 'POST') redirects.push(redirect);
      // What a page gets has status 0, as `Response.error()` has.
      return redirect === 'manual' ? Response.error() : Response.json(answer);
    });
    const work = () => 'done';
    const said = connect('http://quorate')
      .withLock('l', work)
      .catch(({ code }) => code);
    expect(await said).toBe(outcome);
    expect(redirects).toEqual(['manual', 'follow']);
  });
});

describe('long times', () => {
  const days = 24 * 3_600_000;

  test('beyond 24.8 days are as long as they say', async () => {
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

  test('a call waits so long for its turn', async () => {
    fakeTime();
    const slow: Answer = async (sent) => {
      await new Promise((resolve) => setTimeout(resolve, 1_000));
      return json(item)(sent);
    };
    const { db } = fakeService([slow], { concurrency: 1, timeout: '30d' });
    const both = Promise.all([db.get('a'), db.get('b')]);
    expect((await settled(both)).length).toBe(2);
  });

  test('a lease of months is held until a renewal fails for as long', async () => {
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

test('no timer has a negative time, of which Node warns', async () => {
  const timers = vi.spyOn(globalThis, 'setTimeout');
  const { db } = fakeService([hang]);
  const failure = { code: 'no-answer' };
  await expect(db.get('a', { timeout: '0ms' })).rejects.toMatchObject(failure);
  const times = timers.mock.calls.map(([, ms]) => ms ?? 0);
  timers.mockRestore();
  expect(times.length).toBeGreaterThan(0);
  expect(Math.min(...times)).toBeGreaterThanOrEqual(0);
});

describe('frameworks', () => {
  test('keep no answer, because each request says so', async () => {
    const inits: RequestInit[] = [];
    const fetch = async (_: string, init: object = {}) => {
      inits.push(init);
      return Response.json(item);
    };
    await connect({ fetch }).get('a');
    // Workers of an early compatibility date.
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

  test('put a Proxy around everything', async () => {
    const behind = <T extends object>(target: T): T => new Proxy(target, {});
    const { db: own } = inProcess();
    const db = behind(own);
    const { revision: from } = await db.put('flags/a', '1');
    const read = behind((await db.get('flags/a')) ?? {}) as typeof item & { text(): string };
    expect([read.text(), JSON.parse(JSON.stringify(read)).value]).toEqual(['1', '1']);
    const watch = behind(db.watch({ prefix: 'flags/', from }));
    for await (const change of watch) {
      expect(behind(change).events[0]).toMatchObject({ key: 'flags/a' });
      break;
    }
    const flags = behind(await db.config('flags/'));
    expect([flags.get('a'), flags.error]).toEqual([1, null]);
    flags.close();
    await db.withLock('l', async (lock) => {
      await behind(lock).put('b', '1');
      expect(behind(lock).isHeld).toBe(true);
    });
    const lease = behind(await db.leases.grant('30s'));
    await lease.end();
  });
});

test.each([
  ['Node', 'bad port', undefined],
  ['a page', undefined, {}],
])('a port that fetch refuses is named at once: %s', async (_, why, location) => {
  if (location) vi.stubGlobal('location', location);
  const cause = why === undefined ? undefined : new Error(why);
  const fetch = vi.fn().mockRejectedValue(new TypeError('fetch failed', { cause }));
  vi.stubGlobal('fetch', fetch);
  await expect(connect('http://127.0.0.1:6000').put('a', '1')).rejects.toMatchObject({
    message: expect.stringContaining('fetch blocks port 6000'),
    outcome: 'not-applied',
    retryable: false,
  });
  expect(fetch).toHaveBeenCalledOnce();
});
