/** How a live store recovers from faults, and how it follows a page's user. */
import { describe, expect, test, vi } from 'vitest';
import { hang, refused } from '../fake.ts';
import { openPage } from '../promises/browser.ts';
import { behindGateway, type Site } from '../promises/gateway.ts';
import { type LiveSite, observe, onTransport, summaryOf, transports } from './support.ts';

/** A key is read again after a lost connection, whereas a whole prefix replays its changes. */
const observeBoth = ({ db }: Pick<LiveSite, 'db'>) => {
  const stores = [observe(db.live({ key: 'a' })), observe(db.live({ prefix: 'a' }))];
  return () => [...new Set(stores.map(({ now }) => summaryOf(now())))].join(' | ');
};

describe.each(transports)('on %s, a store', (transport) => {
  const following = (run: (site: LiveSite, shown: () => string) => Promise<void>) =>
    onTransport(transport, async (site) => {
      await site.direct.put('a', 1);
      const shown = observeBoth(site);
      await site.sleep(2_000);
      expect(shown()).toBe('live: a=1');
      await run(site, shown);
      await site.direct.put('a', 'next');
      await site.sleep(500);
      expect(shown()).toBe('live: a=next');
    });

  test.each([false, true])(
    'keeps its data in an outage, and catches up (compacted: %s)',
    (isCompacted) =>
      following(async ({ direct, sleep, beginOutage, compact }, shown) => {
        const endOutage = beginOutage();
        await direct.put('a', 2);
        if (isCompacted) await compact();
        await sleep(120_000);
        expect(shown()).toBe('stale (not-quorate): a=1');
        endOutage();
        await sleep(35_000);
        expect(shown()).toBe('live: a=2');
      }),
  );

  test.each([false, true])('returns to the data of a restore (during an outage: %s)', (isDown) =>
    following(async ({ direct, sleep, beginOutage, backUp }, shown) => {
      const restore = await backUp();
      await direct.put('a', 2);
      await sleep(500);
      const endOutage = isDown ? beginOutage() : undefined;
      await restore();
      endOutage?.();
      await sleep(10_000);
      expect(shown()).toBe('live: a=1');
    }),
  );

  test.each([0, 5])(
    'discards the data of an emptied tenant that has had %i writes since',
    (writes) =>
      following(async ({ direct, sleep, beginOutage, empty }, shown) => {
        const endOutage = beginOutage();
        await empty();
        for (let at = 0; at < writes; at++) await direct.put('b', at);
        endOutage();
        await sleep(10_000);
        expect(shown()).toBe('live:');
      }),
  );

  test('replaces initial data from before the tenant was deleted, despite its higher revision', () =>
    onTransport(transport, async ({ db, direct, sleep, api }) => {
      for (const value of [1, 2, 3]) await direct.put('a', value);
      const initial = await direct.live({ key: 'a' }).load();
      await api('DELETE', '/admin/tenants/default');
      await direct.put('a', 'new');
      const { now } = observe(db.live({ key: 'a' }, { initial }));
      await sleep(500);
      expect(summaryOf(now())).toBe('live: a=new');
      expect(now().revision).toBeLessThan(initial.revision);
    }));

  test('does not slow down if a proxy keeps closing its quiet connection', () =>
    following(async ({ sleep, cut }, shown) => {
      for (let round = 0; round < 10; round++) {
        cut();
        await sleep(3_000);
        expect(shown()).toBe('live: a=1');
      }
    }));
});

const inPage = (run: (site: Site, page: ReturnType<typeof openPage>) => Promise<void>) =>
  behindGateway((site) => run(site, openPage(site)));

/** Creates a tenant whose key `a` has the tenant's name, and returns a token for it. */
async function signUp({ api, client }: Site, tenant: string): Promise<string> {
  await api('PUT', `/admin/tenants/${tenant}`, {});
  await client({ tenant }).put('a', tenant);
  return (await api('POST', `/t/${tenant}/v1/tokens`, { scope: 'read' })).json.token;
}

test('a page that starts offline reports that, and loads as soon as it comes online', () =>
  inPage(async ({ direct, sleep, fail, repair }, page) => {
    await direct.put('a', 1);
    fail(/^/, refused);
    const db = page.connect();
    const shown = observeBoth({ db });
    await sleep(100);
    expect(shown()).toBe('stale (unreachable):');
    await sleep(300_000);
    repair();
    page.comeOnline();
    await sleep(500);
    expect(shown()).toBe('live: a=1');
    expect((await db.get('a'))?.text()).toBe('1');
  }));

test('a store is stale if its reconnection hangs', () =>
  behindGateway(async (site) => {
    const shown = observeBoth(site);
    await site.sleep(500);
    site.fail(/^/, hang);
    site.proxy.cut();
    await site.sleep(3_000);
    expect(shown()).toBe('stale (unreachable):');
  }));

test('a store notices a silent connection', () =>
  inPage(async ({ direct, sleep }, page) => {
    const shown = observeBoth({ db: page.connect() });
    await sleep(2_000);
    for (const socket of page.sockets) socket.isStalled = true;
    await direct.put('a', 1);
    await sleep(35_000);
    expect(shown()).toBe('live: a=1');
  }));

test.each(['token', 'cookie'])("with a %s, a page's stores share one socket", (kind) =>
  inPage(async ({ direct, sleep }, page) => {
    page.cookie = 'secret';
    const db = page.connect({ token: kind === 'token' ? () => 'secret' : undefined });
    const stores = [];
    for (const keys of ['ab', 'c', 'd']) {
      for (const key of keys) stores.push(observe(db.live({ key })));
      await sleep(500);
    }
    for (const key of 'abcd') await direct.put(key, key);
    await sleep(500);
    expect(stores.map(({ now }) => now().value).join('')).toBe('abcd');
    expect(page.sockets).toHaveLength(1);
    for (const { stop } of stores) stop();
    await sleep(35_000);
    expect([page.openSockets(), page.listenerCount()]).toEqual([[], 0]);
  }),
);

test("a sign-out clears the data until the next sign-in, and the next user's data replaces it", () =>
  inPage(async (site, page) => {
    const [ann, bob] = [await signUp(site, 'ann'), await signUp(site, 'bob')];
    const shown = observeBoth({ db: page.connect({ token: undefined }) });
    /** A grant's end closes the socket. */
    const useCookie = async (cookie: string) => {
      page.cookie = cookie;
      for (const socket of page.sockets) socket.close();
      await site.sleep(35_000);
      return shown();
    };
    expect(await useCookie(ann)).toBe('live: a=ann');
    expect(await useCookie('')).toBe('stale (unauthenticated):');
    expect(await useCookie(ann)).toBe('live: a=ann');
    expect(await useCookie(bob)).toBe('live: a=bob');
  }));

test.each([
  [401, 'stale (not-quorate):'],
  [403, 'stale (not-quorate):'],
  [404, 'stale (not-quorate): a=1'],
])("after the application's own %i, a store shows %s", (status, expected) =>
  behindGateway(async (site) => {
    await site.direct.put('a', 1);
    const shown = observeBoth(site);
    await site.sleep(500);
    site.fail(/^/, () => new Response('Sign in', { status }));
    site.proxy.cut();
    await site.sleep(2_000);
    expect(shown()).toBe(expected);
  }),
);

test.each(['revoked', 'deleted', 'suspended'])(
  'a connected store loses its data when it is %s',
  (how) =>
    inPage(async (site, page) => {
      const { api, sleep } = site;
      const shown = observeBoth({ db: page.connect({ token: await signUp(site, 'ann') }) });
      await sleep(500);
      expect(shown()).toBe('live: a=ann');
      const [{ id }] = (await api('GET', '/t/ann/v1/tokens')).json.tokens;
      if (how === 'revoked') await api('DELETE', `/t/ann/v1/tokens/${id}`);
      else if (how === 'deleted') await api('DELETE', '/admin/tenants/ann');
      else await api('PATCH', '/admin/tenants/ann', { state: 'suspended' });
      await sleep(2_000);
      expect(shown()).toMatch(/^stale \([\w-]+\):$/);
    }),
);

test("a connected store discards its data when the token function returns another user's token", () =>
  inPage(async (site, page) => {
    const [ann, bob] = [await signUp(site, 'ann'), await signUp(site, 'bob')];
    let token: string | undefined = ann;
    let calls = 0;
    const db = page.connect({
      token() {
        calls += 1;
        return token;
      },
    });
    const { seen, stop } = observe(db.live({ key: 'a' }));
    for (token of [ann, bob, undefined, ann]) await site.sleep(6_000);
    expect(seen.map(summaryOf).slice(0, 6)).toEqual([
      ...['loading:', 'live: a=ann'],
      ...['loading:', 'live: a=bob'],
      ...['loading:', 'stale (unauthenticated):'],
    ]);
    expect(seen.map(summaryOf).at(-1)).toBe('live: a=ann');
    stop();
    const callsBefore = calls;
    await site.sleep(60_000);
    expect(calls).toBe(callsBefore);
  }));

test.each([false, true])(
  "after a new cookie, a new store never shows the previous user's data, and moves the other stores (hidden IDs: %s)",
  (hidesIds) =>
    inPage(async (site, page) => {
      const [ann, bob] = [await signUp(site, 'ann'), await signUp(site, 'bob')];
      if (hidesIds)
        site.fail(/^GET \/v1\/kv/, async (_, forward) => {
          const response = await forward();
          response.headers.delete('kv-cluster-id');
          return response;
        });
      page.cookie = ann;
      const db = page.connect({ token: undefined });
      const old = observe(db.live({ key: 'a' }));
      await site.sleep(500);
      await site.client({ tenant: 'ann' }).put('a', 'ann again');
      const initial = await site.client({ tenant: 'bob' }).live({ key: 'a' }).load();
      page.cookie = bob;
      const stores = [{}, { initial }].map((options) => observe(db.live({ key: 'a' }, options)));
      await site.sleep(5_000);
      await site.client({ tenant: 'bob' }).put('a', 'bob again');
      await site.sleep(500);
      expect(stores.flatMap(({ seen }) => seen.map(summaryOf)).join()).not.toContain('ann');
      for (const { now } of [old, ...stores]) expect(summaryOf(now())).toBe('live: a=bob again');
      expect(page.openSockets()).toHaveLength(1);
    }),
);

test('a store stays stale while its reads work and its watch does not', () =>
  behindGateway(async ({ client, direct, fail, repair, sleep }) => {
    await direct.put('a', 1);
    fail(/\/watch/, () => new Response('', { status: 502 }));
    const { seen } = observe(client().live({ key: 'a' }));
    await sleep(60_000);
    expect(seen.map(({ status }) => status)).toEqual(['loading', 'live', 'stale']);
    repair();
    await sleep(35_000);
    expect(seen.at(-1)?.status).toBe('live');
  }));

test.each([
  ['http/1.1', 5],
  ['h2', 8],
])('without a socket, a page on %s has streams for %i of eight stores', (nextHopProtocol, count) =>
  behindGateway(async (site) => {
    const page = openPage(site);
    page.blocksSockets = true;
    const now = performance.now.bind(performance);
    vi.stubGlobal('performance', { now, getEntriesByType: () => [{ nextHopProtocol }] });
    const db = page.connect();
    const stores = Array.from({ length: 8 }, () => observe(db.live({ key: 'a' })));
    const liveCount = () => stores.filter(({ now }) => now().status === 'live').length;
    await site.sleep(10_000);
    await site.direct.put('a', 1);
    await site.sleep(35_000);
    expect(stores.map(({ now }) => now().value)).toEqual(Array(8).fill('1'));
    expect(liveCount()).toBe(count);
    page.blocksSockets = false;
    await site.sleep(300_000);
    expect(liveCount()).toBe(8);
  }),
);

test('a store receives no changes while its token function throws', () =>
  behindGateway(async (site) => {
    await site.direct.put('a', 1);
    let isSignedOut = false;
    const token = () => {
      if (isSignedOut) throw new Error('login_required');
      return 'secret';
    };
    const shown = observeBoth({ db: openPage(site).connect({ token }) });
    await site.sleep(2_000);
    isSignedOut = true;
    await site.sleep(6_000);
    await site.direct.put('a', 2);
    await site.sleep(20_000);
    expect(shown()).toBe('stale (unreachable): a=1');
    isSignedOut = false;
    await site.sleep(35_000);
    expect(shown()).toBe('live: a=2');
  }));

test("a loader's older result does not replace the data of a store that has stopped", () =>
  behindGateway(async ({ client, direct, sleep }) => {
    await direct.put('a', 1);
    const db = client();
    const initial = await db.live({ key: 'a' }).load();
    const { stop } = observe(db.live({ key: 'a' }, { initial }));
    await direct.put('a', 2);
    await sleep(2_000);
    stop();
    await sleep(2_000);
    expect(db.live({ key: 'a' }, { initial }).getSnapshot().value).toBe('2');
  }));
