/** `update` on a slow link, and behind gateways that hide the tenant's ID. */
import { describe, expect, test, vi } from 'vitest';
import { connect } from '../../client/index.ts';
import { type Simulated, simulated } from './simulated.ts';

const addOne = (n: unknown) => Number(n) + 1;

test.each([
  { timeout: '5s', stallMs: 1_500, roundTripMs: 0 },
  { timeout: '2s', stallMs: 0, roundTripMs: 400 },
] as const)('update retries one conflict with %j', ({ timeout, stallMs, roundTripMs }) =>
  simulated(async ({ direct, serve, fleet }) => {
    await direct.put('n', 0);
    let count = 0;
    const fetch = async (url: string, init?: RequestInit) => {
      if (++count === 2) await Promise.all([direct.put('n', 10), fleet.sleep(stallMs)]);
      await fleet.sleep(roundTripMs);
      return serve(url, init);
    };
    expect(await connect({ fetch }, { token: 'secret', timeout }).update('n', addOne)).toBe(11);
  }),
);

test('update sends a scripted fake only a get and a put', () =>
  simulated(async ({ direct }) => {
    await direct.put('n', 1);
    const script = [await direct.get('n'), { revision: 9, created: false }];
    const fetch = async () => Response.json(script.shift());
    expect(await connect({ fetch }).update('n', addOne)).toBe(2);
  }));

test.each([
  { timeout: '2s', GET: 750, POST: 750, PUT: 750, changeMs: 0, checks: 0 },
  { timeout: '2s', GET: 1_200, POST: 1_200, PUT: 0, changeMs: 0, checks: 0 },
  { timeout: '2s', GET: 0, POST: 60_000, PUT: 0, changeMs: 1_200, checks: 1 },
  { timeout: '2s', GET: 0, POST: 0, PUT: 0, changeMs: 0, checks: 1 },
] as const)('without headers, update checks the ID once, if it has time to spare: %j', (row) =>
  simulated(async ({ direct, serve, fleet }) => {
    await direct.put('n', 0);
    let checks = 0;
    const fetch = async (url: string, init: RequestInit = {}) => {
      if (init.method === 'POST') checks += 1;
      await fleet.sleep(row[init.method as 'GET']);
      const { body } = await serve(url, init);
      return new Response(body, { headers: { 'cache-control': 'no-store' } });
    };
    const db = connect({ fetch }, { token: 'secret', timeout: row.timeout });
    const change = (n: unknown) => fleet.sleep(row.changeMs).then(() => addOne(n));
    for (const expected of [1, 2]) expect(await db.update('n', change)).toBe(expected);
    expect(checks).toBe(row.checks);
  }),
);

/** The next tenant has a generated ID, and the same revisions. */
async function replace({ api, direct }: Simulated, n: number): Promise<void> {
  await api('DELETE', '/admin/tenants/default');
  await direct.put('n', n);
}

/** `statusFor` makes the gateway respond by itself. A 502 follows a request that it has forwarded. */
async function behindGateway(
  site: Simulated,
  dropped: RegExp,
  statusFor = (_method: string): number | undefined => undefined,
) {
  await replace(site, 0);
  const methods: string[] = [];
  const fetch = async (url: string, init: RequestInit = {}) => {
    methods.push(String(init.method));
    const own = statusFor(String(init.method));
    if (own === 502) await site.serve(url, init);
    if (own) return new Response('', { status: own });
    const { body, status, headers } = await site.serve(url, init);
    return new Response(body, {
      status,
      headers: [...headers].filter(([name]) => !dropped.test(name)),
    });
  };
  return { db: connect({ fetch }, { token: 'secret' }), methods };
}

test('update outlasts a lost response without headers, and then takes two requests', () =>
  simulated(async (site) => {
    const statuses = [502];
    const { db, methods } = await behindGateway(site, /^kv-/, (method) =>
      method === 'PUT' ? statuses.pop() : undefined,
    );
    expect(await db.update('n', addOne)).toBe(1);
    methods.length = 0;
    expect([await db.update('n', addOne), methods]).toEqual([2, ['POST', 'PUT']]);
  }));

describe.each([/^kv-/, /^kv-tenant-id/])('without the headers %s', (dropped) => {
  test('update outlasts the lowest rate limit, and still names its tenant', () =>
    simulated(async (site) => {
      const serve = vi.fn(site.serve);
      const { db } = await behindGateway({ ...site, serve }, dropped);
      await site.api('PATCH', '/admin/tenants/default', { requests_per_second: 1 });
      for (const expected of [1, 2, 3]) {
        expect(await db.update('n', addOne)).toBe(expected);
        expect(new Headers(serve.mock.lastCall?.[1]?.headers).get('prefer')).toMatch(
          /tenant-id=_\w/,
        );
      }
    }));

  test.each([0, 2])(
    'update writes nothing of one tenant to the next, after %d failed transactions',
    (failures) =>
      simulated(async (site) => {
        const statuses = Array(failures).fill(502);
        let isReplaced = false;
        const serve = async (url: string, init: RequestInit = {}) => {
          const isGuess = new Headers(init.headers).get('prefer') === 'tenant-id=_';
          if (init.method === 'PUT' && !isGuess && !isReplaced) {
            isReplaced = true;
            await replace(site, 50);
          }
          return site.serve(url, init);
        };
        const { db } = await behindGateway({ ...site, serve }, dropped, (method) =>
          method === 'POST' ? statuses.pop() : undefined,
        );
        expect(await db.update('n', addOne)).toBe(51);
      }),
  );

  test.each([undefined, 403, 404, 501])(
    'update calls its function once if transactions get %s',
    (status) =>
      simulated(async (site) => {
        const { db } = await behindGateway(site, dropped, (method) =>
          method === 'POST' ? status : undefined,
        );
        const change = vi.fn(addOne);
        expect(await db.update('n', change)).toBe(1);
        expect(change).toHaveBeenCalledOnce();
      }),
  );
});

test('update keeps to the concurrency limit without headers, and does not keep trying a refused route', () =>
  simulated(async ({ direct, serve, fleet }) => {
    const keys = [...'abcd'];
    for (const key of keys) await direct.put(key, 0);
    let [active, most, refusals] = [0, 0, 0];
    const fetch = async (url: string, init: RequestInit = {}) => {
      most = Math.max(most, ++active);
      await fleet.sleep(10);
      active -= 1;
      if (init.method !== 'POST')
        return new Response((await serve(url, init)).body, {
          headers: { 'cache-control': 'no-store' },
        });
      refusals += 1;
      return new Response('', { status: 404 });
    };
    const db = connect({ fetch }, { token: 'secret', concurrency: 1 });
    await db.get('a');
    await Promise.all(keys.map((key) => db.update(key, addOne)));
    expect([await db.update('a', addOne), most, refusals]).toEqual([2, 1, 1]);
  }));
