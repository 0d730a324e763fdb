/** Watches and candidates outlast what a proxy or the DNS does during a deployment. */
import { describe, expect, test } from 'vitest';
import { connect } from '../../client/index.ts';
import { follow } from '../support/follow.ts';
import { simulated } from './simulated.ts';

const page = (status: number) => () => new Response('<p>Back soon', { status });
const outages = {
  404: page(404),
  408: page(408),
  'a maintenance page': page(200),
  ENOTFOUND: () => {
    throw new TypeError('fetch failed', { cause: { code: 'ENOTFOUND' } });
  },
};
const onlyWatches = (respond: () => Response) => (url: string) =>
  url.includes('/v1/watch') ? respond() : undefined;

describe.each(Object.entries(outages))('%s', (_, outage) => {
  test('ends neither a watch nor a candidacy', () =>
    simulated(async ({ db, direct, proxy, fleet, events }) => {
      const leader = await direct.acquireLock('locks/job');
      const watch = follow(db.watch({ key: 'a' }));
      const term = db.elect('locks/job', 'standby')[Symbol.asyncIterator]().next();
      await fleet.sleep(2_000);
      proxy.answer = outage;
      proxy.cut();
      await direct.put('a', 1);
      await direct.heldLock(leader).release();
      await fleet.sleep(3_000);
      proxy.answer = undefined;
      await fleet.sleep(7_000);
      expect(watch).toEqual({ keys: ['a'], error: null });
      expect((await term).value?.isHeld).toBe(true);
      const reported = events.filter((event) => 'error' in event && !event.error?.retryable);
      expect(reported.map(({ type }) => type)).toEqual(expect.arrayContaining(['watch', 'retry']));
    }));

  test('fails both at once if the URL has never worked', async () => {
    const db = connect({ fetch: async () => outage() });
    await expect(db.watch({ key: 'a' }).next()).rejects.toThrow();
    await expect(db.elect('locks/job', '')[Symbol.asyncIterator]().next()).rejects.toThrow();
  });
});

test('a leader steps down during an outage, and campaigns again', () =>
  simulated(async ({ db, proxy, fleet }) => {
    const terms = db.elect('locks/job', '', { ttl: '3s' })[Symbol.asyncIterator]();
    const first = await terms.next();
    proxy.answer = outages[404];
    await fleet.sleep(3_000);
    expect(first.value?.signal.aborted).toBe(true);
    const second = terms.next();
    await fleet.sleep(3_000);
    proxy.answer = undefined;
    expect((await second).value?.isHeld).toBe(true);
  }));

const denial = { code: 'permission-denied', detail: '', outcome: 'not-applied', retryable: false };
const stream = (text: string) => () =>
  new Response(`retry: 2000\n\n${text}`, { headers: { 'content-type': 'text/event-stream' } });

test.each([
  ['refused by a proxy', outages[404]],
  ['refused by the service', () => Response.json(denial, { status: 403 })],
  ['denied after it has opened', stream(`event: denied\ndata: ${JSON.stringify(denial)}\n\n`)],
  ['closed at once', stream('')],
])('a configuration backs off if its watch is %s', (_, respond) =>
  simulated(async ({ db, proxy, fleet, requests }) => {
    proxy.answer = onlyWatches(respond);
    const config = await db.config('flags/');
    await fleet.sleep(20_000);
    config.close();
    expect(requests.length).toBeLessThan(20);
  }),
);

test('a configuration polls if a gateway forwards no watches', () =>
  simulated(async ({ db, proxy, fleet }) => {
    proxy.answer = onlyWatches(outages[404]);
    const config = await db.config('flags/');
    await db.put('flags/a', 1);
    await fleet.sleep(2_000);
    config.close();
    expect(config.values).toEqual({ a: 1 });
  }));

test('a watch survives the revocation of a token only if that was replaced', () =>
  simulated(async ({ direct, api, proxy, fleet }) => {
    const issue = async (name: string) =>
      (await api('POST', '/v1/tokens', { name, scope: 'read' })).json;
    const [first, second] = [await issue('first'), await issue('second')];
    let current = first;
    const watch = follow(connect(proxy, { token: () => current.token }).watch({ key: 'a' }));
    await fleet.sleep(500);
    current = second;
    for (const { id } of [first, second]) {
      await api('DELETE', `/v1/tokens/${id}`);
      await direct.put('a', 1);
      await fleet.sleep(2_000);
    }
    expect(watch).toEqual({ keys: ['a'], error: 'unauthenticated' });
  }));

describe('a watch that has never opened', () => {
  const redirect = () => Response.redirect('https://id.example/login');

  test.each([page(404), page(405), page(200), redirect])(
    'throws after 20 s of refusals (%#)',
    (refusal) =>
      simulated(async ({ db, proxy, fleet }) => {
        await db.get('a');
        proxy.answer = onlyWatches(refusal);
        const watches = [{ key: 'a' }, { prefix: '' }].map((range) => follow(db.watch(range)));
        await fleet.sleep(19_900);
        expect(watches.map(({ error }) => error)).toEqual([null, null]);
        await fleet.sleep(1_000);
        expect(watches.map(({ error }) => error)).toEqual(['not-quorate', 'not-quorate']);
      }),
  );

  test.each([onlyWatches(page(502)), onlyWatches(page(429)), page(404), redirect])(
    'outlasts an outage (%#)',
    (outage) =>
      simulated(async ({ db, proxy, fleet }) => {
        await db.put('a', 1);
        proxy.answer = outage;
        const watch = follow(db.watch({ key: 'a', from: 1 }));
        await fleet.sleep(120_000);
        // Reads return a little before watches do.
        proxy.answer = onlyWatches(page(404));
        await fleet.sleep(19_000);
        proxy.answer = undefined;
        await fleet.sleep(30_000);
        expect(watch).toEqual({ keys: ['a'], error: null });
      }),
  );
});

test('a watch that has opened outlasts any number of refusals', () =>
  simulated(async ({ db, proxy, fleet }) => {
    const watch = follow(db.watch({ key: 'a' }));
    await fleet.sleep(500);
    proxy.answer = onlyWatches(page(404));
    proxy.cut();
    await fleet.sleep(120_000);
    expect(watch.error).toBeNull();
  }));

test('a watch throws behind a gateway that routes only the paths of keys', () =>
  simulated(async ({ db, proxy }) => {
    await db.get('a');
    proxy.answer = (url) => (url.includes('/v1/kv/flags/') ? undefined : page(404)());
    await expect(db.watch({ prefix: 'flags/' }).next()).rejects.toMatchObject({ status: 404 });
  }));

test.each([
  [404, page(404)],
  [502, page(502)],
  [405, onlyWatches(page(405))],
  [503, onlyWatches(page(503))],
])("a wait for a lock names a gateway's %d as its cause", (status, answer) =>
  simulated(async ({ db, direct, proxy, fleet }) => {
    await direct.acquireLock('locks/job');
    const waiting = db.acquireLock('locks/job', { wait: '5s' }).catch((error) => error);
    await fleet.sleep(500);
    proxy.answer = answer;
    proxy.cut();
    expect(await waiting).toMatchObject({
      code: 'lock-held',
      cause: { code: 'not-quorate', status },
    });
  }),
);
