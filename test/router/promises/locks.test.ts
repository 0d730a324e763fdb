/** Tests the responses of the lock routes when the lock is lost, the member fails or the client leaves. */
import { describe, expect, test } from 'vitest';
import { type Simulated, simulated } from '../../client/simulated.ts';

const lock = '/v1/locks/job';
const revoke = ({ api }: Simulated, lease: string) => api('DELETE', `/v1/leases/${lease}`);

describe.each([
  ['POST', `${lock}/renew`, undefined],
  ['DELETE', lock, undefined],
  ['PUT', '/v1/elections/job', { value: 'new' }],
])('%s %s', (method, path, body) => {
  async function holder(site: Simulated) {
    const { token, lease } = await site.direct.acquireLock('job', { anyName: true });
    const send = (more = {}) => site.api(method, path, body, { 'if-match': `"${token}"`, ...more });
    return { lease, send };
  }

  test('needs the token and the lease of the holder', () =>
    simulated(async (site) => {
      const { lease, send } = await holder(site);
      expect((await send({ 'if-match': '*' })).json.code).toBe('bad-request');
      expect((await send({ 'if-match': '"99"' })).json.code).toBe('lock-lost');
      expect((await send({ prefer: 'lock-lease=7' })).json.code).toBe('lock-lost');
      const json = method === 'POST' ? { token: 2, lease, expires_in: 30 } : { revision: 3 };
      expect(await send({ prefer: `lock-lease=${lease}` })).toEqual({ status: 200, json });
    }));

  test('reports a lock that is lost just after the check', () =>
    simulated(async (site) => {
      const { lease, send } = await holder(site);
      site.fleet.latencyMs = () => 10;
      const response = send();
      await site.fleet.sleep(5);
      await revoke(site, lease);
      expect((await response).json).toMatchObject({ code: 'lock-lost', outcome: 'not-applied' });
    }));

  test.each([0, 1])('does not take an outage after %i calls for a lost lock', (calls) =>
    simulated(async (site) => {
      const { send } = await holder(site);
      let left = calls;
      site.fleet.group('default').dropResponse = () => left-- <= 0;
      const sinceMs = Date.now();
      const { status, json } = await send();
      expect([503, 504]).toContain(status);
      expect(json.outcome).toBe(calls > 0 && method !== 'POST' ? 'unknown' : 'not-applied');
      expect(Date.now() - sinceMs).toBeLessThan(11_000);
    }),
  );
});

describe('a request with `wait`', () => {
  async function waiting(site: Simulated, body: object = {}, token = 'secret') {
    const { direct, serve, fleet } = site;
    const holder = direct.heldLock(await direct.acquireLock('job', { anyName: true, ttl: '1h' }));
    const stop = new AbortController();
    const response = serve(`https://quorate${lock}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${token}` },
      body: JSON.stringify({ wait: '30s', ...body }),
      signal: stop.signal,
    });
    await fleet.sleep(500);
    const own = (await direct.list({ prefix: 'job/' })).items.find(
      ({ revision }) => revision > holder.token,
    );
    return {
      holder,
      stop,
      lease: String(own?.lease),
      result: response.then((each) => each.json()),
    };
  }

  test('outlasts its own TTL without polling, and renews nothing after its response', () =>
    simulated(async (site) => {
      const { holder, result } = await waiting(site, { ttl: 6 });
      const { traffic } = site.fleet.group('default');
      const before = traffic.length;
      await site.fleet.sleep(20_000);
      expect(traffic.length - before).toBeLessThan(20);
      await holder.release();
      expect(await result).toMatchObject({ token: holder.token + 1, expires_in: 6 });
      await site.fleet.sleep(8_000);
      expect((await site.api('GET', lock)).json).toEqual({ held: false });
      expect(site.fleet.group('default').status(1).watches.sockets).toBe(0);
    }));

  test('outlasts an outage at the hand-over', () =>
    simulated(async (site) => {
      const { holder, result } = await waiting(site);
      await holder.release();
      const untilMs = Date.now() + 12_000;
      site.fleet.group('default').refuse = () => Date.now() < untilMs;
      expect(await result).toMatchObject({ token: holder.token + 1 });
    }));

  test.each([
    ['its time is up', 'lock-held', 29_500],
    ['its client leaves', 'request-timeout', 0],
    ['its lease is revoked', 'lock-lost', 0],
  ])('leaves nothing behind if %s', (_, code, ms) =>
    simulated(async (site) => {
      const { holder, stop, lease, result } = await waiting(site);
      const sinceMs = Date.now();
      if (code === 'request-timeout') stop.abort();
      if (code === 'lock-lost') await revoke(site, lease).then(() => holder.release());
      expect(await result).toMatchObject({ code, outcome: 'not-applied' });
      expect(Date.now() - sinceMs).toBeCloseTo(ms, -3);
      await holder.release();
      expect(await site.direct.leases.list()).toEqual([]);
    }),
  );

  test('ends when its token is revoked', () =>
    simulated(async (site) => {
      const { json } = await site.api('POST', '/v1/tokens', { scope: 'write' });
      const { result } = await waiting(site, {}, json.token);
      const sinceMs = Date.now();
      await site.api('DELETE', `/v1/tokens/${json.id}`);
      expect(await result).toMatchObject({ code: 'unauthenticated', outcome: 'not-applied' });
      expect(Date.now() - sinceMs).toBeLessThan(10_000);
    }));
});

test('a repeated request with a lease keeps its position, and restarts its TTL', () =>
  simulated(async ({ api, direct, fleet }) => {
    for (const ms of [0, 10_000]) {
      await fleet.sleep(ms);
      for (const [lease, queue, status, json] of [
        ['7', false, 200, { token: 2, lease: '7', expires_in: 30 }],
        ['7', true, 200, { token: 2, lease: '7', expires_in: 30 }],
        ['8', true, 202, { lease: '8', expires_in: 30 }],
        ['9', false, 409, expect.objectContaining({ code: 'lock-held' })],
      ])
        expect(await api('POST', lock, { lease, queue, ttl: 30 })).toEqual({ status, json });
      expect((await direct.leases.list()).map(({ ttl }) => ttl >= 29)).toEqual([true, true]);
    }
  }));

test('the responses for a lock have the documented headers', () =>
  simulated(async ({ serve }) => {
    const send = async (method: string, path: string, body?: object, more = {}) => {
      const init = {
        method,
        headers: { authorization: 'Bearer secret', ...more },
        body: JSON.stringify(body),
      };
      return Object.fromEntries((await serve(`https://quorate${path}`, init)).headers);
    };
    for (const [token, body] of [
      [2, {}],
      [5, { lease: '7' }],
    ] as const) {
      const etag = `"${token}"`;
      const at = (step: number) => ({ 'kv-revision': String(token + step) });
      const own = { 'if-match': etag };
      expect(await send('POST', lock, body)).toMatchObject({ etag, ...at(0) });
      expect(await send('POST', lock)).toMatchObject({ 'retry-after': '5', ...at(0) });
      expect(await send('PUT', '/v1/elections/job', { value: 'a' }, own)).toMatchObject(at(1));
      expect(await send('DELETE', lock, undefined, own)).toMatchObject(at(2));
      expect(await send('DELETE', lock, undefined, own)).toMatchObject(at(2));
    }
  }));

test.each([[[{}, {}]], [[{ lease: '7' }, { lease: '8' }]]])(
  'of the simultaneous requests %j one wins, and a later one writes nothing',
  (bodies) =>
    simulated(async ({ api, fleet }) => {
      const responses = await Promise.all(bodies.map((body) => api('POST', lock, body)));
      expect(responses).toMatchObject([
        { status: 200 },
        { status: 409, json: { code: 'lock-held', ...bodies[1] } },
      ]);
      const before = fleet.group('default').appliedIndex(1);
      expect((await api('POST', lock, bodies[1])).status).toBe(409);
      expect(fleet.group('default').appliedIndex(1)).toBe(before);
    }),
);

describe("an etcd client's wait", () => {
  async function waiting({ api, direct, serve, fleet }: Simulated) {
    const holder = direct.heldLock(await direct.acquireLock('job', { anyName: true, ttl: '1h' }));
    await api('POST', '/v1/leases', { id: '7', ttl: '1h' });
    const stop = new AbortController();
    const response = serve('https://quorate/v3/lock/lock', {
      method: 'POST',
      headers: { authorization: 'Bearer secret' },
      body: JSON.stringify({ name: btoa('job'), lease: 7 }),
      signal: stop.signal,
    });
    await fleet.sleep(500);
    const failFor = (ms: number) => {
      const untilMs = Date.now() + ms;
      fleet.group('default').drop = () => Date.now() < untilMs;
    };
    return { holder, stop, failFor, text: response.then((each) => each.text()) };
  }

  test.each([
    ['its client leaves during an outage', 12_000],
    ['an outage lasts over a minute', 72_000],
  ])('frees the lock if %s', (reason, ms) =>
    simulated(async (site) => {
      const { holder, stop, failFor, text } = await waiting(site);
      await holder.release();
      failFor(ms);
      if (reason.includes('leaves')) setTimeout(() => stop.abort(), 1_000);
      expect(await text).not.toContain('"key"');
      expect((await site.api('GET', lock)).json).toEqual({ held: false });
    }),
  );
});
