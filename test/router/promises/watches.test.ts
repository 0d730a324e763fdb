/** The messages of /v1/watch and of an election's observer, as docs/reference/rest.md describes them. */
import { beforeEach, describe, expect, test } from 'vitest';
import { type Simulated, simulated } from '../../client/simulated.ts';
import { acceptSockets, type ClientSocket, socketOf } from '../../sim/client-socket.ts';

beforeEach(acceptSockets);

const get = ({ serve }: Simulated, path: string, headers = {}, init: RequestInit = {}) =>
  serve(`https://quorate/v1/${path}`, {
    headers: { authorization: 'Bearer secret', ...headers },
    ...init,
  });
const watchCount = ({ fleet }: Simulated) => fleet.group('default').status(1).watches.watches;
const upgrade = { upgrade: 'websocket' };
const events = { accept: 'text/event-stream' };

async function newReader({ api }: Simulated) {
  const { json } = await api('POST', '/v1/tokens', { scope: 'read', prefixes: ['a'] });
  const revoke = () => api('DELETE', `/v1/tokens/${json.id}`);
  return { headers: { authorization: `Bearer ${json.token}` }, revoke };
}

describe('a WebSocket', () => {
  async function open(site: Simulated, headers = {}) {
    const socket = socketOf(await get(site, 'watch', { ...upgrade, ...headers })) as ClientSocket;
    /** Sends the messages, and returns all that have arrived since the last call. */
    const exchange = async (...messages: (object | string)[]) => {
      for (const message of messages) {
        const isRaw = typeof message === 'string' || message instanceof Uint8Array;
        socket.send(isRaw ? message : JSON.stringify(message));
      }
      await site.fleet.sleep(200);
      return socket.received.splice(0).map((text) => JSON.parse(String(text)));
    };
    return { socket, exchange };
  }
  const watch = { op: 'watch', id: 1, key: 'a' };

  test('accepts only its own subprotocol', () =>
    simulated(async (site) => {
      for (const [offered, status, chosen] of [
        [undefined, 101, null],
        ['kv.v1', 101, 'kv.v1'],
        ['other, kv.v1', 101, 'kv.v1'],
        ['other', 400, null],
      ]) {
        const name = 'sec-websocket-protocol';
        const response = await get(site, 'watch', {
          ...upgrade,
          ...(offered && { [name]: offered }),
        });
        expect([response.status, response.headers.get(name)]).toEqual([status, chosen]);
      }
    }));

  test('responds to each message, and keeps its watches apart', () =>
    simulated(async (site) => {
      const { socket, exchange } = await open(site);
      const created = { op: 'created', revision: 1, cluster_id: expect.stringMatching(/^\d+$/) };
      expect(await exchange({ op: 'progress' }, { op: 'ack' })).toEqual([{ op: 'progress' }]);
      for (const id of [1, 'two'])
        expect(await exchange({ ...watch, id })).toEqual([{ ...created, id }]);
      expect(await exchange({ op: 'cancel', id: 1 })).toEqual([{ op: 'canceled', id: 1 }]);
      await site.direct.put('a', 'x');
      expect(await exchange()).toMatchObject([
        { op: 'change', id: 'two', revision: 2, events: [{ value: 'x' }] },
      ]);
      expect(await exchange({ op: 'progress' })).toEqual([{ op: 'progress', revision: 2 }]);
      socket.close();
      await site.fleet.sleep(1_000);
      expect(watchCount(site)).toBe(0);
    }));

  test('frees an ID however its watch has ended', () =>
    simulated(async (site) => {
      await site.direct.put('a', 1);
      await site.api('POST', '/v1/compact', { revision: 2 });
      const { exchange } = await open(site, (await newReader(site)).headers);
      const cancel = { op: 'cancel', id: 1 };
      expect(await exchange({ ...watch, from: 1 })).toContainEqual({
        op: 'compacted',
        id: 1,
        compact_revision: 2,
      });
      expect(await exchange({ ...watch, key: 'b' })).toEqual([
        { op: 'denied', id: 1, code: 'permission-denied' },
      ]);
      expect(await exchange(watch)).toMatchObject([{ op: 'created' }]);
      expect(await exchange(cancel, watch)).toMatchObject([{ op: 'canceled' }, { op: 'created' }]);
      expect(await exchange(cancel)).toEqual([{ op: 'canceled', id: 1 }]);
    }));

  test('reports an invalid message, and closes only after many', () =>
    simulated(async (site) => {
      const { socket, exchange } = await open(site);
      await exchange(watch);
      for (const [message, id] of [
        [watch, 1],
        [{ op: 'cancel', id: 2 }, 2],
        [{ op: 'watch', id: 2, start: 'b', end: 'a' }, 2],
        [{ ...watch, id: 2, key: '' }, 2],
        [{ ...watch, id: 2, key: 'x'.repeat(70_000) }],
        [new TextEncoder().encode('{"op":"progress"}')],
        ['hello'],
      ] as const)
        expect(await exchange(message)).toEqual([
          { op: 'error', id, code: 'bad-request', detail: expect.any(String) },
        ]);
      expect(socket.isOpen).toBe(true);
      await exchange(...Array(50).fill('hello'));
      expect(socket.isOpen).toBe(false);
    }));

  test('reports a revision that is too large', { tags: 'nightly' }, () =>
    simulated(async (site) => {
      for (let at = 0; at < 20; at++) await site.direct.put(`a${at}`, 'x'.repeat(1_000_000));
      const { revision } = await site.direct.delete({ prefix: 'a' });
      const { exchange } = await open(site);
      const messages = await exchange({
        op: 'watch',
        id: 1,
        prefix: 'a',
        from: revision,
        prev: true,
      });
      expect(messages.at(-1)).toEqual({ op: 'too-large', id: 1, revision });
      expect(await exchange(watch)).toMatchObject([{ op: 'created' }]);
    }),
  );

  test.each([true, false])(
    'overflows after 32 MiB, unless it is acknowledged: %s',
    { tags: 'nightly' },
    (acknowledges) =>
      simulated(async (site) => {
        const { socket, exchange } = await open(site);
        await site.direct.put('a', 'x'.repeat(1024 * 1024));
        let last: { op: string; receipt?: string } | undefined;
        for (let id = 0; id < 34 && socket.isOpen; id++) {
          last = (await exchange({ ...watch, id, from: 2 })).at(-1);
          if (acknowledges && last?.receipt) await exchange({ op: 'ack', receipt: last.receipt });
        }
        expect([last?.op, socket.isOpen]).toEqual([
          acknowledges ? 'change' : 'overflow',
          acknowledges,
        ]);
      }),
  );
});

describe('a stream', () => {
  function read({ body }: Response) {
    const stop = new AbortController();
    const stream = { text: '', hasEnded: false, cancel: () => stop.abort() };
    const sink = new WritableStream({
      write(chunk) {
        stream.text += Buffer.from(chunk);
      },
      close() {
        stream.hasEnded = true;
      },
    });
    body?.pipeTo(sink, stop).catch(() => {});
    return stream;
  }

  describe.each(['watch?key=a', 'elections/a/observe'])('of %s', (path) => {
    test('sends heartbeats, and frees its watch when the client leaves', () =>
      simulated(async (site) => {
        const response = await get(site, path, events);
        expect(response.headers.get('content-type')).toBe(events.accept);
        const stream = read(response);
        await site.fleet.sleep(31_000);
        expect([stream.text.match(/^: /gm)?.length, watchCount(site)]).toEqual([2, 1]);
        stream.cancel();
        await site.fleet.sleep(1_000);
        expect(watchCount(site)).toBe(0);
      }));

    test('ends when its token is revoked', () =>
      simulated(async (site) => {
        const { headers, revoke } = await newReader(site);
        const stream = read(await get(site, path, headers));
        await site.fleet.sleep(500);
        await revoke();
        await site.fleet.sleep(500);
        expect(stream.hasEnded).toBe(true);
        expect((await get(site, path, headers)).status).toBe(401);
      }));
  });

  test('repeats its progress only on request, every ten minutes', () =>
    simulated(async (site) => {
      const plain = read(await get(site, 'watch?key=a'));
      const verbose = read(await get(site, 'watch?key=a&progress=1'));
      await site.direct.put('b', 1);
      await site.fleet.sleep(640_000);
      const progress = (revision: number) => JSON.stringify({ event: 'progress', revision });
      expect([plain, verbose].map(({ text }) => text.match(/.+/g))).toEqual([
        [progress(1)],
        [progress(1), progress(2)],
      ]);
    }));

  test('that no member serves returns 503, except to an EventSource that is reconnecting', () =>
    simulated(async (site) => {
      site.fleet.group('default').drop = () => true;
      const sinceMs = Date.now();
      const resuming = { 'last-event-id': '1' };
      const clients = [events, resuming, { ...events, ...resuming }];
      const responses = await Promise.all(clients.map((each) => get(site, 'watch?key=a', each)));
      expect(responses.map(({ status }) => status)).toEqual([503, 503, 200]);
      expect(Date.now() - sinceMs).toBeLessThan(11_000);
      expect(await responses[0]?.json()).toMatchObject({ code: 'not-ready' });
      expect(responses[2]?.headers.get('content-type')).toBe(events.accept);
      expect(await responses[2]?.text()).toMatch(/^retry: \d+\n\n$/);
    }));

  test('returns 503 if a member accepts the socket, but never the watch', () =>
    simulated(async (site) => {
      site.fleet.group('default').instance(1).member.onWatchMessage = () => {};
      const response = await Promise.race([get(site, 'watch?key=a'), site.fleet.sleep(11_000)]);
      expect(response).toMatchObject({ status: 503 });
    }));

  test('frees its watch when its request is aborted', () =>
    simulated(async (site) => {
      const stop = new AbortController();
      await get(site, 'watch?key=a', {}, { signal: stop.signal });
      stop.abort();
      await site.fleet.sleep(1_000);
      expect(watchCount(site)).toBe(0);
    }));

  test("of an etcd client's observer ends with an error at its deadline", () =>
    simulated(async ({ direct, serve }) => {
      await direct.acquireLock('a', { anyName: true });
      const response = await serve('https://quorate/v3/election/observe', {
        method: 'POST',
        headers: { authorization: 'Bearer secret', 'grpc-timeout': '2S' },
        body: JSON.stringify({ name: btoa('a') }),
      });
      expect(await response.text()).toMatch(/"result".*"error".*deadline/s);
    }));

  test('of an election reports each leader and value once, and no waiter', () =>
    simulated(async (site) => {
      const { direct, api, fleet } = site;
      const stream = read(await get(site, 'elections/a/observe'));
      const expected: object[] = [];
      for (const owners of [['ann', 'bob'], ['eve']]) {
        const turns = owners.map((owner, at) =>
          fleet.sleep(100 + at * 50).then(() => direct.acquireLock('a', { anyName: true, owner })),
        );
        for (const [at, turn] of turns.entries()) {
          const handle = await turn;
          const { token, lease } = handle;
          for (const value of ['ready', 'busy']) {
            await fleet.sleep(200);
            await api('PUT', '/v1/elections/a', { value }, { 'if-match': `"${token}"` });
          }
          expect(watchCount(site)).toBe(owners.length - at);
          await direct.heldLock(handle).release();
          expected.push(...[owners[at], 'ready', 'busy'].map((value) => ({ value, token, lease })));
        }
      }
      await direct.put('a/data', 'secret');
      await fleet.sleep(200);
      expected.push({ value: null, lease: null, blocked_by: { key: 'a/data' } });
      const leaders = stream.text.match(/(?<=^data: ).*/gm)?.map((text) => JSON.parse(text)) ?? [];
      expect(leaders).toMatchObject(expected);
      const revisions = leaders.map(({ revision }) => revision);
      expect(revisions).toEqual([...new Set(revisions)].sort((a, b) => a - b));
    }));
});
