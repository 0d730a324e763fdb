/** Tests the manual's promises about watches, on each kind of connection to the real router. */
import { describe, expect, test } from 'vitest';
import type { Client, ConnectOptions } from '../../../client/index.ts';
import { follow } from '../../support/follow.ts';
import { hang, refused } from '../fake.ts';
import { openPage } from './browser.ts';
import { errorOf, failures } from './failures.ts';
import { behindGateway, type Site } from './gateway.ts';

const all = { prefix: '' };
const newToken = async ({ api }: Site, more = {}) =>
  (await api('POST', '/v1/tokens', { scope: 'read', ...more })).json;
const watchCount = ({ fleet }: Site) => fleet.group('default').status(1).watches.watches;

describe.each(['a stream', "a page's socket"])('a watch on %s', (kind) => {
  interface Connection {
    readonly db: Client;
    client(options: ConnectOptions): Client;
    cut(): void;
  }
  const watching = (run: (site: Site & Connection) => Promise<void>) =>
    behindGateway((site) => {
      const page = kind === 'a stream' ? undefined : openPage(site);
      const client = page?.connect ?? site.client;
      const cut = () => {
        site.proxy.cut();
        for (const socket of page?.sockets ?? []) socket.close();
      };
      return run({ ...site, db: client(), client, cut });
    });

  test('starts now or at `from`, and resumes without a gap, even before its first event', () =>
    watching(async ({ db, direct, cut, sleep }) => {
      const { revision } = await direct.put('a', 1);
      const watches = [undefined, revision, revision + 2].map((from) =>
        follow(db.watch({ ...all, from })),
      );
      for (const key of 'bcd') {
        await sleep(2_000);
        cut();
        await direct.put(key, 1);
      }
      await sleep(1_000);
      expect(watches.map(({ keys, error }) => error ?? keys.join(''))).toEqual([
        'bcd',
        'abcd',
        'cd',
      ]);
    }));

  test("reports its client's next write, however long it takes to connect", () =>
    watching(async ({ db, direct, fail, sleep }) => {
      await direct.put('earlier', 1);
      fail(/\/v1\/(watch|tickets)/, (_, forward) => sleep(500).then(forward));
      const watch = follow(db.watch(all));
      await db.put('a', 1);
      await db.put('b', 1);
      await sleep(3_000);
      expect(watch.error ?? watch.keys).toEqual(['a', 'b']);
    }));

  test('loses the rights of the previous user within seconds', () =>
    watching(async (site) => {
      const { client, direct, sleep } = site;
      const ann = await newToken(site, { prefixes: ['ann/', 'all/'] });
      const bob = await newToken(site, { prefixes: ['all/'] });
      let { token } = ann;
      const db = client({ token: () => token });
      const watches = ['ann/', 'all/'].map((prefix) => follow(db.watch({ prefix })));
      await sleep(1_000);
      await direct.put('ann/before', 1);
      ({ token } = bob);
      await sleep(6_000);
      for (const key of ['ann/after', 'all/after']) await direct.put(key, 1);
      await sleep(1_000);
      expect(watches).toMatchObject([
        { keys: ['ann/before'], error: 'permission-denied' },
        { keys: ['all/after'], error: null },
      ]);
    }));

  test('selects keys and events, and reports previous values on request', () =>
    watching(async (site) => {
      const { db, direct } = site;
      const { revision: from } = await direct.put('ab', 'one');
      await direct.put('a', 'two');
      await direct.delete('ab');
      await direct.put('a', 'three');
      await direct.put(Uint8Array.of(255), 'four');
      for (const [options, expected] of [
        [{ prefix: 'a' }, 'put ab'],
        [{ key: 'a' }, 'put a'],
        [{ start: 'a', end: 'ab' }, 'put a'],
        [{ key: Uint8Array.of(255) }, 'put /w=='],
        [{ ...all, only: 'delete' }, 'delete ab'],
        [{ ...all, only: 'delete', previous: true }, 'delete ab one'],
        [{ ...all, only: 'put', previous: true, from: from + 2 }, 'put a two'],
      ] as const) {
        const watch = db.watch({ from, ...options });
        const [event] = (await watch.next()).value?.events ?? [];
        expect([event?.type, event?.key, event?.previous?.text()].join(' ').trim()).toBe(expected);
        expect(JSON.stringify(event)).not.toContain('keyBytes');
        await watch.return();
      }
      await site.sleep(1_000);
      expect(watchCount(site)).toBe(0);
    }));

  test(
    'stays connected while it is idle, and then resumes after a compaction',
    { tags: 'long' },
    () =>
      watching(async ({ db, direct, api, cut, sleep, takeStates }) => {
        const watch = follow(db.watch({ key: 'a' }));
        await sleep(500);
        await direct.put('b', 1);
        const { revision } = await direct.put('b', 2);
        await api('POST', '/v1/compact', { revision });
        await sleep(50_000);
        cut();
        await direct.put('a', 1);
        await sleep(500);
        expect(watch).toEqual({ keys: ['a'], error: null });
        expect(takeStates('watch')).toEqual(['open', 'lost', 'open']);
        expect(await errorOf(db.watch({ ...all, from: 1 }).next())).toMatchObject({
          code: 'compacted',
          message: expect.stringContaining(`${revision}; list the keys again`),
          retryable: false,
          details: { compact_revision: revision },
        });
      }),
  );

  test('throws if it is invalid or not permitted, and disturbs no other watch', () =>
    watching(async (site) => {
      const db = site.client({ token: (await newToken(site, { prefixes: ['a'] })).token });
      const ranges = [{ key: 'a' }, { key: 'b' }, { start: 'az', end: 'a' }];
      const watches = ranges.map((range) => follow(db.watch(range)));
      await site.sleep(500);
      await site.direct.put('a', 1);
      await site.sleep(500);
      expect(watches.map(({ keys, error }) => error ?? keys.join())).toEqual([
        'a',
        'permission-denied',
        'bad-request',
      ]);
      expect(site.takeStates('watch')).not.toContain('lost');
    }));

  test('ends when its token is revoked, unless the token function has a new one', () =>
    watching(async (site) => {
      const first = await newToken(site);
      let current = first;
      const tokens = [first.token, () => first.token, () => current.token];
      const watches = tokens.map((token) => follow(site.client({ token }).watch(all)));
      await site.sleep(500);
      current = await newToken(site);
      await site.api('DELETE', `/v1/tokens/${first.id}`);
      await site.direct.put('a', 1);
      await site.sleep(2_000);
      const denied = { keys: [], error: 'unauthenticated' };
      expect(watches).toEqual([denied, denied, { keys: ['a'], error: null }]);
    }));

  test.each([0, 3])(
    'throws if its store was emptied, and has had %i writes since',
    { tags: 'long' },
    (writes) =>
      watching(async ({ db, direct, api, cut, fail, repair, sleep }) => {
        await direct.put('old', 1);
        const watch = follow(db.watch(all));
        await sleep(500);
        fail(/^/, refused);
        cut();
        expect((await api('POST', '/admin/tenants/default/replace', {})).status).toBeLessThan(300);
        for (let count = 0; count < writes; count++) await direct.put('new', 1);
        repair();
        await sleep(30_000);
        expect(watch).toEqual({ keys: [], error: 'history-replaced' });
      }),
  );
});

describe('a stream', () => {
  test('outlasts every failure but a refusal of the caller or the request', () =>
    behindGateway(async ({ db, fail }) => {
      const { revision } = await db.put('a', 1);
      for (const { name, respond, code } of failures) {
        const isRefusal = /401|403|413|bad-request|unauthenticated|suspended|quota/.test(name);
        fail(/watch/, respond, 1);
        const watch = db.watch({ key: 'a', from: revision });
        const result = await watch.next().then(
          ({ value }) => value?.revision,
          (error) => error.code,
        );
        expect(result, name).toEqual(isRefusal ? expect.stringMatching(code) : revision);
        await watch.return();
      }
    }));

  const text = (body: string) => new TextEncoder().encode(body);
  test.each<[string, (chunk: Uint8Array) => Uint8Array[]]>([
    ['arrives byte by byte', (chunk) => Array.from(chunk, (byte) => Uint8Array.of(byte))],
    ['is repeated', (chunk) => [chunk, chunk]],
    ['stalls', () => []],
    ['is damaged', () => [text('id: 2\nevent: change\ndata: {}\n\n')]],
  ])('yields a change once if it %s', (_, rewrite) =>
    behindGateway(async ({ db, fail, sleep }) => {
      const { revision } = await db.put('größe', 1);
      const rewriting = new TransformStream<Uint8Array, Uint8Array>({
        transform(chunk, to) {
          for (const piece of rewrite(chunk)) to.enqueue(piece);
        },
      });
      fail(
        /watch/,
        async (_, forward) => {
          const response = await forward();
          return new Response(response.body?.pipeThrough(rewriting), response);
        },
        1,
      );
      const watch = follow(db.watch({ ...all, from: revision }));
      await sleep(45_000);
      expect(watch).toEqual({ keys: ['größe'], error: null });
    }),
  );

  test('that breaks before its first revision does not replay the history', () =>
    behindGateway(async ({ db, fail, sleep }) => {
      await db.put('old', 1);
      const headers = { 'content-type': 'text/event-stream' };
      fail(/watch/, () => new Response('retry: 2000\n\n', { headers }), 1);
      const watch = follow(db.watch(all));
      await sleep(1_000);
      await db.put('new', 1);
      await sleep(100);
      expect(watch.keys).toEqual(['new']);
    }));

  test('ends without an error if it is aborted while it connects', () =>
    behindGateway(async ({ db, fail, takeStates }) => {
      const stop = new AbortController();
      fail(/^/, hang);
      setTimeout(() => stop.abort(), 100);
      expect((await db.watch({ ...all, signal: stop.signal }).next()).done).toBe(true);
      expect(takeStates('watch')).toEqual([]);
    }));
});

describe('a page', () => {
  const inPage = (run: (site: Site, page: ReturnType<typeof openPage>) => Promise<void>) =>
    behindGateway((site) => run(site, openPage(site)));

  test('shares one socket between its watches, and closes it after the last', () =>
    inPage(async ({ sleep, sent }, page) => {
      const [db, stop] = [page.connect(), new AbortController()];
      for (const keys of ['ab', 'cd']) {
        for (const key of keys) follow(db.watch({ key, signal: stop.signal }));
        await sleep(20_000);
      }
      expect([page.sockets.length, page.openSockets().length, sent(/watch/)]).toEqual([1, 1, []]);
      stop.abort();
      await sleep(20_000);
      expect([page.openSockets(), page.listenerCount()]).toEqual([[], 0]);
    }));

  test.each([
    ['{"op":"progress","receipt":"r"}', null, 1],
    ['{"op":"canceled","id":ID}', null, 1],
    ['{"op":"denied","id":ID,"code":"too-stale"}', null, 1],
    ['{"op":"too-large","id":ID,"revision":2}', 'too-large', 1],
    ['{"op":"denied","id":ID,"code":"tenant-not-found"}', 'tenant-not-found', 2],
    ['{"op":"error"}', null, 2],
    ['<html>', null, 2],
  ])('after %s, has the error %s and uses socket %i', (message, error, count) =>
    inPage(async ({ direct, sleep }, page) => {
      const db = page.connect();
      const first = follow(db.watch(all));
      await sleep(500);
      const [socket] = page.sockets;
      socket?.onmessage?.({ data: message.replace('ID', Object(socket.sent.at(-1)).id) });
      const second = follow(db.watch(all));
      await sleep(1_000);
      await direct.put('a', 1);
      await sleep(500);
      expect([first, second.keys]).toEqual([{ error, keys: error ? [] : ['a'] }, ['a']]);
      expect(page.sockets).toHaveLength(count);
      if (message.includes('receipt'))
        expect(socket?.sent).toContainEqual({ op: 'ack', receipt: 'r' });
    }),
  );

  test.each([
    ['by itself', 35_000],
    ['when it comes online', 1_000],
  ])('replaces a stalled socket %s', (when, ms) =>
    inPage(async ({ direct, sleep }, page) => {
      const watch = follow(page.connect().watch(all));
      await sleep(500);
      for (const socket of page.sockets) socket.isStalled = true;
      await direct.put('a', 1);
      if (when !== 'by itself') page.comeOnline();
      await sleep(ms);
      expect([watch.keys, page.openSockets().length]).toEqual([['a'], 1]);
    }),
  );

  test(
    'backs off while it is offline, and reconnects as soon as it comes online',
    { tags: 'long' },
    () =>
      inPage(async ({ direct, fail, repair, sent, sleep }, page) => {
        const { revision } = await direct.put('a', 1);
        fail(/^/, refused);
        const watch = follow(page.connect().watch({ ...all, from: revision }));
        await sleep(60_000);
        expect(sent().length).toBeLessThan(30);
        repair();
        page.comeOnline();
        await sleep(200);
        expect(watch.keys).toEqual(['a']);
      }),
  );

  test.each([1, 6])(
    'tries a blocked socket ever less often, and then moves %i streams to it',
    { tags: 'long' },
    (count) =>
      inPage(async ({ direct, sent, sleep, takeStates }, page) => {
        page.blocksSockets = true;
        const db = page.connect();
        const watches = Array.from({ length: count }, () => follow(db.watch(all)));
        const attempts: number[] = [];
        for (const ms of [2_500, 27_500])
          await sleep(ms).then(() => attempts.push(page.sockets.length));
        expect(attempts).toEqual([1, expect.toSatisfy((total) => total > 1 && total < 6)]);
        // Six streams leave no connection for the request for a ticket, so they have to pause.
        expect(sent(/watch/).length > count).toBe(count === 6);
        page.blocksSockets = false;
        await sleep(20_000);
        await direct.put('a', 1);
        await sleep(500);
        expect(watches).toEqual(Array(count).fill({ keys: ['a'], error: null }));
        expect(page.openSockets()).toHaveLength(1);
        expect(sent(/watch/).filter(({ signal }) => !signal.aborted)).toEqual([]);
        expect(takeStates('watch')).not.toContain('lost');
      }),
  );

  test.each([true, false])(
    'stops receiving a large backlog only if its reader is slow: %s',
    (isSlow) =>
      inPage(async ({ direct, sleep }, page) => {
        const watch = page.connect().watch(all);
        await Promise.all([watch.next(), sleep(500).then(() => direct.put('a', 1))]);
        if (!isSlow) follow(watch);
        const [socket] = page.sockets;
        const data = JSON.stringify({
          op: 'change',
          id: Object(socket?.sent.at(-1)).id,
          revision: 2,
        }).padEnd(1024 * 1024);
        for (let count = 0; count < 9; count++)
          await sleep(1).then(() => socket?.onmessage?.({ data }));
        expect(socket?.sent.at(-1)).toMatchObject({ op: isSlow ? 'cancel' : 'watch' });
      }),
  );

  test("does not start at the previous store's revision if the server reports no cluster IDs", () =>
    inPage(async ({ api, sleep }, page) => {
      page.rewrite = (text) => text.replace(/,"cluster_id":"\d+"/, '');
      page.cookie = 'secret';
      const db = page.connect({ token: undefined });
      follow(db.watch({ key: 'a' }));
      await api('PUT', '/admin/tenants/acme', {});
      await api('PUT', '/t/acme/v1/kv/old', {});
      page.cookie = (await api('POST', '/t/acme/v1/tokens', { scope: 'read' })).json.token;
      const watch = follow(db.watch(all));
      await sleep(500);
      await api('PUT', '/t/acme/v1/kv/new', {});
      await sleep(500);
      expect(watch.keys).toEqual(['new']);
    }));

  test('stops trying a blocked socket after its last watch', () =>
    inPage(async ({ sleep }, page) => {
      page.blocksSockets = true;
      const watch = page.connect().watch(all);
      follow(watch);
      await sleep(500);
      await watch.return();
      await sleep(30_000);
      expect(page.sockets).toHaveLength(1);
    }));

  test.each(['token', 'cookie', 'token, with sockets blocked'])(
    'gives all watches the permissions of a new %s',
    (kind) =>
      inPage(async (site, page) => {
        let token: string | undefined;
        const signIn = async (...prefixes: string[]) => {
          const issued = (await newToken(site, { prefixes })).token;
          if (kind === 'cookie') page.cookie = issued;
          else token = issued;
        };
        const db = page.connect({ token: () => token });
        await signIn('ann', 'both');
        const watches = ['ann', 'both'].map((key) => follow(db.watch({ key })));
        await site.sleep(500);
        await signIn('bob', 'both');
        page.blocksSockets = kind.endsWith('blocked');
        watches.push(follow(db.watch({ key: 'bob' })));
        await site.sleep(1_500);
        for (const key of ['ann', 'both', 'bob']) await site.direct.put(key, 1);
        await site.sleep(500);
        expect(watches).toEqual([
          { keys: [], error: 'permission-denied' },
          { keys: ['both'], error: null },
          { keys: ['bob'], error: null },
        ]);
        expect(page.openSockets()).toHaveLength(page.blocksSockets ? 0 : 1);
      }),
  );

  test.each([
    [{ jti: 'next' }, 60, 1],
    [{ jti: 'next' }, -60, 2],
    [{ sub: 'bob' }, 60, 2],
  ])('with a new JWT that has %j and %i s left, has opened %i sockets', (change, left, count) =>
    inPage(async ({ fail, sleep }, page) => {
      const claims = { sub: 'ann', exp: Date.now() / 1_000 + left };
      fail(/tickets/, ({ headers }, forward) => {
        headers.set('authorization', 'Bearer secret');
        return forward();
      });
      const db = page.connect({
        token: () => `eyJhbGciOiJFUzI1NiJ9.${btoa(JSON.stringify(claims))}.c2ln`,
      });
      for (const key of 'ab') {
        follow(db.watch({ key }));
        await sleep(500);
        Object.assign(claims, change);
      }
      expect([page.sockets.length, page.openSockets().length]).toEqual([count, 1]);
    }),
  );
});
