/** `update` on a slow link, and behind gateways that hide the tenant's ID. */
import { expect, test } from 'vitest';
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

/** The next tenant has the same name, and the same revisions. */
async function replace({ api, direct }: Simulated, n: number): Promise<void> {
  expect((await api('DELETE', '/admin/tenants/default')).status).toBeLessThan(300);
  await direct.put('n', n);
}

/** A gateway that forwards no optional header in either direction. It fails after the requests that `fails` selects. */
function behindGateway({ serve }: Simulated, fails = (_count: number) => false) {
  let count = 0;
  const fetch = async (url: string, init: RequestInit = {}) => {
    const headers = new Headers(init.headers);
    headers.delete('prefer');
    const { body, status } = await serve(url, { ...init, headers });
    return fails(++count) ? new Response('', { status: 502 }) : new Response(body, { status });
  };
  return { db: connect({ fetch }, { token: 'secret' }), requests: () => count };
}

test('without headers, update outlasts a lost response, and otherwise takes two requests', () =>
  simulated(async (site) => {
    await replace(site, 0);
    const { db, requests } = behindGateway(site, (count) => count === 2);
    expect([await db.update('n', addOne), requests()]).toEqual([1, 3]);
    expect([await db.update('n', addOne), requests()]).toEqual([2, 5]);
  }));

test.each([0, 1])(
  'without headers, update writes nothing of one tenant to the next, after %d earlier ones',
  (earlier) =>
    simulated(async (site) => {
      if (earlier) await replace(site, 0);
      else await site.direct.put('n', 0);
      const seen: unknown[] = [];
      const change = async (n: unknown) => {
        if (seen.push(n) === 1) await replace(site, 50);
        return addOne(n);
      };
      expect(await behindGateway(site).db.update('n', change)).toBe(51);
      expect(seen).toEqual([0, 50]);
    }),
);

test('update outlasts the lowest rate limit', () =>
  simulated(async ({ api, db }) => {
    await db.put('n', 0);
    await api('PATCH', '/admin/tenants/default', { requests_per_second: 1 });
    for (const expected of [1, 2, 3]) expect(await db.update('n', addOne)).toBe(expected);
  }));

test('the error for plain text names the option that reads it', () =>
  simulated(async ({ db }) => {
    await db.put('state', 'open');
    await expect(db.update('state', () => 'closed')).rejects.toThrow("pass { as: 'text' }");
    expect(await db.update('state', (text) => `${text}ed`, { as: 'text' })).toBe('opened');
  }));
