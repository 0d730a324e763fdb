/** GET /v1/watch as server-sent events and as NDJSON, and long polling. */

import { afterEach, describe, expect, it, vi } from 'vitest';
import { memoryBudget } from '../../../src/common/memory/budget.ts';
import { bytes, compact, del, set, txn } from '../../kv/support.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from './group.ts';

const app = createRouter();
afterEach(() => {
  vi.useRealTimers();
});

async function get(group: Group, path: string, headers: Record<string, string> = {}) {
  return app.fetch(new Request(`http://quorate${path}`, { headers }), group.env);
}

const sse = { accept: 'text/event-stream' };

class Reader {
  private readonly reader: ReadableStreamDefaultReader<Uint8Array>;
  constructor(response: Response) {
    expect(response.status).toBe(200);
    this.reader = (response.body as ReadableStream<Uint8Array>).getReader();
  }

  /** Reads at least `count` messages, unless the stream ends. */
  async read(count: number): Promise<string[]> {
    const pieces: string[] = [];
    while (pieces.length < count) {
      const { value, done } = await this.reader.read();
      if (done) break;
      // One chunk may contain several messages.
      pieces.push(...new TextDecoder().decode(value).split(/(?<=\n\n)/));
    }
    return pieces;
  }

  close(): Promise<void> {
    return this.reader.cancel();
  }
}

const put = (key: string, value: string) => ({
  request: { case: 'requestPut' as const, value: { key: bytes(key), value: bytes(value) } },
});

describe('GET /v1/watch as server-sent events', () => {
  it('sends the start revision, and then one message with an ID per revision', async () => {
    const group = new Group();
    const response = await get(group, '/v1/watch?prefix=a', sse);
    expect(response.headers.get('content-type')).toBe('text/event-stream');
    const reader = new Reader(response);
    expect(await reader.read(2)).toEqual([
      'retry: 2000\n\n',
      'id: 1\nevent: progress\ndata: {"revision":1}\n\n',
    ]);
    await group.apply(txn({ success: [put('a', '1'), put('ab', '2'), put('b', '3')] }));
    const [change] = await reader.read(1);
    expect(change).toMatch(/^id: 2\nevent: change\ndata: /);
    expect(JSON.parse(change?.split('data: ')[1] ?? '')).toMatchObject({
      revision: 2,
      events: [
        { type: 'put', key: 'a', value: '1', version: 1, mod_revision: 2 },
        { type: 'put', key: 'ab', value: '2' },
      ],
    });
    await reader.close();
  });

  it('resumes after Last-Event-ID, which overrides from=', async () => {
    const group = new Group();
    for (let n = 0; n < 4; n += 1) await group.apply(set('a', String(n)));
    const response = await get(group, '/v1/watch?key=a&from=2', { ...sse, 'last-event-id': '3' });
    const reader = new Reader(response);
    const pieces = await reader.read(3);
    expect(pieces.map((piece) => piece.split('\n')[0])).toEqual(['retry: 2000', 'id: 4', 'id: 5']);
    await reader.close();
  });

  it.each<[string, Record<string, string>?]>([
    ['lastEventId=3'],
    ['last-event-id=3'],
    ['Last-Event-ID=3'],
    ['evs_buffer_size_limit=262144&evs_preamble=2056&evs_last_event_id=3'],
    ['lastEventId=3&r=0123456789'],
    ['lastEventId=2&lastEventId=3'],
    ['lastEventId=2', { 'last-event-id': '3' }],
    ['lastEventId=&lastEventId=3'],
  ])('resumes after the ID that an EventSource polyfill sends: %s', async (query, headers = {}) => {
    const group = new Group();
    for (let n = 0; n < 3; n += 1) await group.apply(set('a', String(n)));
    const response = await get(group, `/v1/watch?key=a&from=2&${query}`, { ...sse, ...headers });
    const reader = new Reader(response);
    const pieces = await reader.read(2);
    expect(pieces.map((piece) => piece.split('\n')[0])).toEqual(['retry: 2000', 'id: 4']);
    await reader.close();
  });

  it('starts at the current revision if the polyfill sends an empty ID', async () => {
    const group = new Group();
    await group.apply(set('a'));
    const reader = new Reader(await get(group, '/v1/watch?key=a&lastEventId=&r=01', sse));
    expect((await reader.read(2))[1]).toMatch('id: 2\nevent: progress');
    await reader.close();
  });

  it('advances the ID while idle, so that the client can resume after a compaction', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    const group = new Group();
    const reader = new Reader(await get(group, '/v1/watch?key=a&from=1', sse));
    await reader.read(1);
    for (let n = 0; n < 4; n += 1) await group.apply(set('b'));
    await group.apply(compact(5));
    await new Promise((resolve) => setTimeout(resolve, 20));
    vi.advanceTimersByTime(15_000);
    expect(await reader.read(2)).toEqual([': ping\n\n', 'id: 5\n\n']);
    await reader.close();
    const again = await get(group, '/v1/watch?key=a&from=1', { ...sse, 'last-event-id': '5' });
    await new Reader(again).close();
  });

  it('returns 410 and the compact revision if the start revision is compacted', async () => {
    const group = new Group();
    for (let n = 0; n < 4; n += 1) await group.apply(set('a'));
    await group.apply(compact(4));
    const response = await get(group, '/v1/watch?key=a&from=2', sse);
    expect(response.status).toBe(410);
    expect(await response.json()).toMatchObject({ code: 'compacted', compact_revision: 4 });
    const reader = new Reader(await get(group, '/v1/watch?key=a&from=4', sse));
    await reader.close();
  });

  it('sends `overflow` with the last sent revision to a client that does not read, and ends', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    const reader = new Reader(await get(group, '/v1/watch?key=a', sse));
    await reader.read(2);
    for (let n = 0; n < 60; n += 1) {
      await group.apply(set('a', 'x'.repeat(200_000)));
      group.host.nowMs += 10;
      await new Promise((resolve) => setImmediate(resolve));
    }
    const pieces: string[] = [];
    for (let next = await reader.read(1); next[0]; next = await reader.read(1))
      pieces.push(next[0]);
    const last = pieces.at(-2)?.split('\n')[0]?.slice(4);
    expect(pieces.at(-1)).toBe(`event: overflow\ndata: {"revision":${last}}\n\n`);
    expect(pieces.length).toBeLessThan(40);
  });

  it('sends the ID of a revision that is too large, so that the client resumes after it', {
    tags: 'long',
  }, async () => {
    const group = new Group();
    const keys = Array.from({ length: 17 }, (_, n) => `a${n}`);
    for (const key of keys) await group.apply(set(key, 'x'.repeat(1_000_000)));
    await group.apply(del({ key: bytes('a'), rangeEnd: bytes('b') }));
    await group.apply(set('a', 'after'));
    const from = keys.length + 2;
    const pending = await get(group, `/v1/watch?prefix=a&prev=1&from=${from}`, sse);
    const lastMessage = (await pending.text()).split('\n\n').at(-2);
    expect(lastMessage).toBe(`id: ${from}\nevent: too-large\ndata: {"revision":${from}}`);
    const again = { ...sse, 'last-event-id': String(from) };
    const reader = new Reader(await get(group, '/v1/watch?prefix=a&prev=1&from=2', again));
    const next = await reader.read(2);
    expect(next[1]).toMatch(`id: ${from + 1}\nevent: change`);
    await reader.close();
  });

  it('sends a ping every 15 s to detect disconnected clients', async () => {
    vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval'] });
    const group = new Group();
    const reader = new Reader(await get(group, '/v1/watch?key=a', sse));
    await reader.read(2);
    await new Promise((resolve) => setImmediate(resolve));
    vi.advanceTimersByTime(15_000);
    expect(await reader.read(1)).toEqual([': ping\n\n']);
    await reader.close();
  });
});

describe('GET /v1/watch as NDJSON', () => {
  it('sends one line per revision, with previous values on request', async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const response = await get(group, '/v1/watch?key=a&prev=1&from=2');
    expect(response.headers.get('content-type')).toBe('application/x-ndjson');
    const reader = new Reader(response);
    await group.apply(del({ key: bytes('a') }));
    const lines = (await reader.read(2)).map((line) => JSON.parse(line));
    expect(lines).toMatchObject([
      { event: 'change', revision: 2, events: [{ type: 'put', value: '1' }] },
      { event: 'change', revision: 3, events: [{ type: 'delete', previous: { value: '1' } }] },
    ]);
    await reader.close();
  });

  it('filters by event type with only=', async () => {
    const group = new Group();
    const reader = new Reader(await get(group, '/v1/watch?start=a&end=c&only=delete'));
    await reader.read(1);
    await group.apply(set('b'));
    await group.apply(del({ key: bytes('b') }));
    expect(JSON.parse((await reader.read(1))[0] ?? '')).toMatchObject({ revision: 3 });
    await reader.close();
  });
});

describe('an invalid watch request', () => {
  it.each([
    '',
    'key=',
    'key=a&prefix=b',
    'key=a&key64=YQ',
    'key64=*',
    'start=b&end=a',
    'start=a&end=',
    'key=a&from=0',
    'key=a&from=-1',
    'key=a&from=x',
    'key=a&from=99999999999999999',
    'key=a&only=both',
    'key=a&prev=perhaps',
    'key=a&key=b',
    'key=a&limit=3',
    'key=%',
  ])('returns 400: %j', async (query) => {
    const response = await get(new Group(), `/v1/watch?${query}`);
    expect(response.status).toBe(400);
    expect(response.headers.get('content-type')).toBe('application/problem+json');
  });

  it.each(['x', '-1', '1.5', '99999999999999999'])(
    'returns 400 for the Last-Event-ID %j',
    async (id) => {
      const response = await get(new Group(), '/v1/watch?key=a', { 'last-event-id': id });
      expect(response.status).toBe(400);
    },
  );

  it('returns 405 for another method', async () => {
    const request = new Request('http://quorate/v1/watch?key=a', { method: 'POST', body: '{}' });
    expect((await app.fetch(request, new Group().env)).status).toBe(405);
  });
});

/** Resolves once the member has registered a watch. */
async function waitForWatch(group: Group): Promise<void> {
  while (group.sizes.watches === 0) await new Promise((resolve) => setImmediate(resolve));
}

describe('a long poll', () => {
  const longPoll = (group: Group, wait = '30') =>
    get(group, '/v1/kv/a', { 'if-none-match': '"2"', prefer: `respond-async, wait=${wait}` });

  it('returns the new value when the key changes', async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const pending = longPoll(group);
    while (group.sizes.watches === 0) await new Promise((resolve) => setImmediate(resolve));
    await group.apply(set('b', 'x'));
    await group.apply(set('a', '2'));
    const response = await pending;
    expect([response.status, await response.text()]).toEqual([200, '2']);
    expect(response.headers.get('etag')).toBe('"4"');
    expect(response.headers.get('preference-applied')).toBe('wait=30');
    await new Promise((resolve) => setImmediate(resolve));
    await new Promise((resolve) => setImmediate(resolve));
    expect(group.sizes.sockets).toBe(0);
  });

  it('holds no memory for a large value that the client has already', async () => {
    const group = new Group();
    await group.apply(set('a', 'x'.repeat(200_000)));
    const pending = longPoll(group);
    await waitForWatch(group);
    expect(memoryBudget().responses.bytes).toBe(0);
    await group.apply(set('a', '2'));
    expect(await (await pending).text()).toBe('2');
  });

  it('misses no change between the read and the watch', async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const pending = longPoll(group);
    // The read has returned, but the watch has not started yet.
    await Promise.resolve();
    await group.apply(set('a', '2'));
    expect((await pending).status).toBe(200);
  });

  it('returns 304 when the wait expires', { tags: 'long' }, async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const response = await longPoll(group, '1');
    expect(response.status).toBe(304);
    expect(response.headers.get('preference-applied')).toBe('wait=1');
  });

  it("returns immediately if the client's copy is stale", async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    await group.apply(set('a', '2'));
    expect((await longPoll(group)).status).toBe(200);
  });

  it('returns 404 as soon as the key is deleted', async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const pending = longPoll(group);
    await waitForWatch(group);
    await group.apply(del({ key: bytes('a') }));
    const response = await pending;
    expect([response.status, response.headers.get('preference-applied')]).toEqual([404, 'wait=30']);
  });

  it.each([
    ['was never created', {}, false],
    ['was deleted', {}, true],
    ['was deleted, by a client with a copy', { 'if-none-match': '"2"' }, true],
    [
      'was never created, by a client with the tag of another server',
      { 'if-none-match': '""' },
      false,
    ],
  ])('waits for a key that %s', async (_, headers, wasThere) => {
    const group = new Group();
    if (wasThere) await group.apply(set('a', '1'));
    if (wasThere) await group.apply(del({ key: bytes('a') }));
    const pending = get(group, '/v1/kv/a', { ...headers, prefer: 'wait=30' });
    await waitForWatch(group);
    await group.apply(set('a', '2'));
    const response = await pending;
    expect([response.status, await response.text()]).toEqual([200, '2']);
  });

  it('keeps waiting if the key is deleted before it can be read', async () => {
    const group = new Group();
    const pending = get(group, '/v1/kv/a', { prefer: 'wait=30' });
    await waitForWatch(group);
    await group.apply(set('a', '1'));
    await group.apply(del({ key: bytes('a') }));
    await new Promise((resolve) => setTimeout(resolve, 50));
    await waitForWatch(group);
    await group.apply(set('a', '2'));
    expect(await (await pending).text()).toBe('2');
  });

  it('returns 404 when the wait for a missing key expires, also for HEAD', {
    tags: 'long',
  }, async () => {
    for (const method of ['GET', 'HEAD']) {
      const start = Date.now();
      const request = new Request('http://quorate/v1/kv/a', {
        method,
        headers: { prefer: 'wait=1' },
      });
      const response = await app.fetch(request, new Group().env);
      expect([response.status, Date.now() - start >= 990]).toEqual([404, true]);
      expect(response.headers.get('preference-applied')).toBe('wait=1');
    }
  });

  it('does not wait for a past revision', async () => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const headers = { prefer: 'wait=30' };
    expect((await get(group, '/v1/kv/b?revision=2', headers)).status).toBe(404);
  });

  it.each(['wait="1"', 'wait = 1', 'respond-async; x=1, WAIT=1'])(
    'understands %s',
    { tags: 'long' },
    async (prefer) => {
      const response = await get(new Group(), '/v1/kv/a', { prefer });
      expect(response.headers.get('preference-applied')).toBe('wait=1');
    },
  );

  it.each(['0', '-1', 'x', ''])('does not wait for %j', async (wait) => {
    const group = new Group();
    await group.apply(set('a', '1'));
    const response = await longPoll(group, wait);
    expect([response.status, response.headers.get('preference-applied')]).toEqual([304, null]);
  });
});
