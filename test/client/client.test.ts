// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Tests each call of the library against the whole router and a real state machine. */
import { describe, expect, test } from 'vitest';
import { type ClientEvent, Conflict, QuorateError } from '../../client/index.ts';
import { fakeService, problem } from './fake.ts';
import { inProcess, until } from './in-process.ts';

const encoder = new TextEncoder();
const binary = new Uint8Array([0, 255, 128, 10]);

describe('keys and values', () => {
  test.each<[string, string | Uint8Array]>([
    ['a path', 'flags/new.checkout'],
    ['spaces and letters', 'naïve key/ü+%2F?#'],
    ['dots that a URL would resolve', 'a/../b'],
    ['a dot', '.'],
    ['a slash at its end', 'a//'],
    ['bytes', binary],
  ])('a key with %s can be written, read, listed and deleted', async (_, key) => {
    const { db } = inProcess();
    expect(await db.put(key, 'x')).toMatchObject({ created: true });
    const item = await db.get(key);
    expect(item?.text()).toBe('x');
    expect(item?.keyBytes).toEqual(typeof key === 'string' ? encoder.encode(key) : key);
    expect((await db.list({ prefix: key })).items.map((entry) => entry.keyBytes)).toEqual([
      item?.keyBytes,
    ]);
    expect(await db.delete(key)).toMatchObject({ deleted: 1 });
    expect(await db.get(key)).toBeNull();
  });

  test('strings, bytes and JSON are returned as they were stored', async () => {
    const { db } = inProcess();
    await db.put('text', '\ufeffhé\u2028');
    expect((await db.get('text'))?.text()).toBe('\ufeffhé\u2028');
    await db.put('bytes', binary);
    expect((await db.get('bytes'))?.bytes).toEqual(binary);
    await db.put('buffer', binary.buffer);
    expect((await db.get('buffer'))?.bytes).toEqual(binary);
    await db.put('view', new DataView(binary.buffer, 1, 2));
    expect((await db.get('view'))?.bytes).toEqual(binary.subarray(1, 3));
    await db.put('data', { on: true, list: [1, null] });
    expect((await db.get('data'))?.json()).toEqual({ on: true, list: [1, null] });
  });

  test('an item has its revision, version and lease', async () => {
    const { db } = inProcess();
    const { revision } = await db.put('a', '1');
    const put = await db.put('a', '2', { ttl: '60s' });
    const item = await db.get('a');
    expect(item).toMatchObject({ createRevision: revision, revision: put.revision, version: 2 });
    expect(item?.lease).toBe(put.lease);
    expect((await db.get('a', { revision }))?.text()).toBe('1');
  });
});

describe('conditions', () => {
  test('ifRevision writes only if the key is unchanged, and throws Conflict otherwise', async () => {
    const { db } = inProcess();
    const { revision } = await db.put('a', '1', { ifRevision: 0 });
    await db.put('a', '2', { ifRevision: revision });
    const error = await db.put('a', '3', { ifRevision: revision }).catch((caught) => caught);
    expect(error).toBeInstanceOf(Conflict);
    expect(error).toMatchObject({ code: 'precondition-failed', revision: revision + 1 });
    expect(error.item.text()).toBe('2');
    await expect(db.delete('a', { ifRevision: revision })).rejects.toBeInstanceOf(Conflict);
    await expect(db.put('none', '1', { ifRevision: 5 })).rejects.toMatchObject({
      revision: 0,
      item: null,
    });
  });

  test('concurrent updates are each applied exactly once', { tags: 'long' }, async () => {
    const { db } = inProcess();
    const add = () => db.update('visits', (n: number = 0) => n + 1);
    await Promise.all(Array.from({ length: 12 }, add));
    expect((await db.get('visits'))?.json()).toBe(12);
    expect(await db.update('visits', () => undefined)).toBe(12);
  });

  test('update refuses to round a number that it would write back', async () => {
    const { db } = inProcess();
    await db.put('a', '{"id":1234567890123456789,"n":1}');
    await expect(db.update('a', (value) => value)).rejects.toThrow("use as: 'text'");
  });

  test("update stores plain text with as: 'text'", async () => {
    const { db } = inProcess();
    await db.put('greeting', 'hello');
    await expect(db.update('greeting', (text) => text)).rejects.toThrow('not JSON');
    await db.update('greeting', (text: string = '') => `${text}!`, { as: 'text' });
    expect((await db.get('greeting'))?.text()).toBe('hello!');
  });
});

describe('lists', () => {
  test('return all keys at one revision, across several pages', { tags: 'long' }, async () => {
    const { db, requests } = inProcess();
    const ops = (from: number) =>
      Array.from({ length: 100 }, (_, n) => {
        const key = `k/${String(from + n).padStart(4, '0')}`;
        return { type: 'put', key, value: 'x' } as const;
      });
    for (let from = 0; from < 1_100; from += 100) await db.txn({ then: ops(from) });
    const { items, cursor } = await db.list({ prefix: 'k/' });
    expect([items.length, cursor]).toEqual([1_100, null]);
    expect(requests.filter((entry) => entry.startsWith('GET')).length).toBe(2);
    const some = await db.list({ prefix: 'k/' }, { limit: 3, keysOnly: true });
    const next = await db.list({ prefix: 'k/' }, { limit: 3, cursor: some.cursor ?? '' });
    expect([...some.items, ...next.items].map(({ key }) => key)).toEqual(
      items.slice(0, 6).map(({ key }) => key),
    );
    expect((await db.delete({ prefix: 'k/' })).deleted).toBe(1_100);
  });

  test('select a range by start and end', async () => {
    const { db } = inProcess();
    for (const key of ['a', 'b', 'c']) await db.put(key, key);
    const keysOf = async (range: Parameters<typeof db.list>[0]) =>
      (await db.list(range)).items.map(({ key }) => key).join('');
    expect(await keysOf({ start: 'b' })).toBe('bc');
    expect(await keysOf({ end: 'b' })).toBe('a');
    expect(await keysOf({ start: 'a', end: 'c' })).toBe('ab');
  });
});

test('a list can truncate values, and still reports their full size', async () => {
  const { db } = inProcess();
  await db.put('a', 'hello');
  const sizes = async (options: object) => {
    const { items } = await db.list({ prefix: '' }, options);
    return items.map((item) => [item.text(), item.size]);
  };
  expect(await sizes({})).toEqual([['hello', 5]]);
  expect(await sizes({ valueBytes: 2 })).toEqual([['he', 5]]);
  expect(await sizes({ keysOnly: true })).toEqual([['', undefined]]);
  expect((await db.get('a'))?.size).toBe(5);
});

describe('history', () => {
  async function all<T>(loop: AsyncIterable<T>): Promise<T[]> {
    const found: T[] = [];
    for await (const entry of loop) found.push(entry);
    return found;
  }

  test('an invalid date is rejected', async () => {
    const { db } = inProcess();
    await db.put('a', '1');
    await expect(db.get('a', { at: new Date('?') })).rejects.toThrow('invalid Date');
  });

  test('changes are yielded newest first, each revision once across all pages', async () => {
    const { db, requests } = inProcess();
    await db.put('other', '1');
    const then = Array.from({ length: 120 }, (_, n) => ({
      ...({ type: 'put', key: `k/${n}`, value: `${n}` } as const),
    }));
    const { revision } = await db.txn({ then });
    await db.delete('k/7');
    const changes = await all(db.changes({ prefix: 'k/', limit: 2 }));
    expect(changes.map((change) => [change.revision, change.events.length])).toEqual([
      [revision + 1, 1],
      [revision, 120],
    ]);
    expect(changes[0]?.events).toMatchObject([{ type: 'delete', key: 'k/7' }]);
    const [event] = changes[1]?.events.filter(({ key }) => key === 'k/7') ?? [];
    expect(event?.type === 'put' && event.item.text()).toBe('7');
    expect(JSON.parse(JSON.stringify(changes[0]))).toEqual({
      revision: revision + 1,
      time: expect.stringMatching(/^20.*Z$/),
      who: '',
      events: [{ type: 'delete', key: 'k/7', mod_revision: revision + 1 }],
    });
    expect(requests.filter((entry) => entry.includes('/v1/changes')).length).toBe(2);
    expect(await all(db.changes({ prefix: 'k/', limit: 1 }))).toEqual(changes.slice(0, 1));
  });

  test('changes() returns the compact revision if older changes are compacted', async () => {
    const { db, compact } = inProcess();
    await db.put('a', '1');
    const { revision } = await db.put('a', '2');
    const loop = () => db.changes({ key: 'a' });
    const whole = loop();
    const ends = [await whole.next(), await whole.next(), await whole.next()];
    expect(ends.at(-1)).toEqual({ done: true, value: null });
    await compact(revision);
    const rest = loop();
    expect((await rest.next()).value).toMatchObject({ revision });
    expect(await rest.next()).toEqual({ done: true, value: revision });
  });

  test('changes() can list a revision range in ascending order without values', async () => {
    const { db } = inProcess();
    const { revision: from } = await db.put('a', '1');
    for (const value of ['2', '3', '4']) await db.put('a', value);
    const range = { key: 'a', from: from + 1, to: from + 2, order: 'asc', keysOnly: true } as const;
    const changes = await all(db.changes(range));
    expect(changes.map(({ revision }) => revision)).toEqual([from + 1, from + 2]);
    expect(changes[0]?.events).toMatchObject([{ type: 'put', key: 'a' }]);
    expect(changes[0]?.events[0]?.type === 'put' && changes[0].events[0].item.text()).toBe('');
  });

  test('reads and changes accept a time as a Date or a string', async () => {
    const { db, sent } = fakeService([problem(404, 'key-not-found')]);
    const at = new Date(Date.UTC(2026, 11, 21, 10));
    expect(await db.get('a', { at })).toBeNull();
    expect(await db.get('a', { at: '2026-12-21T11:00+01:00' })).toBeNull();
    await db.list({ prefix: 'a' }, { at: '2h' }).catch(() => {});
    await db
      .changes({ prefix: '', from: at, to: '10m' })
      .next()
      .catch(() => {});
    const queries = sent.map(({ path }) => new URL(path, 'http://quorate').searchParams);
    expect(queries.map((query) => query.get('at') ?? query.get('from'))).toEqual([
      ...['2026-12-21T10:00:00.000Z', '2026-12-21T11:00+01:00', '2h', '2026-12-21T10:00:00.000Z'],
    ]);
  });
});

describe('listing locks and leases', () => {
  test('locks include their holder and waiters', async () => {
    const { db } = inProcess();
    const stop = new AbortController();
    await db.withLock(
      'locks/jobs/a',
      async ({ token }) => {
        const options = { owner: 'b', signal: stop.signal };
        const waits = db.withLock('locks/jobs/a', () => {}, options).catch(({ code }) => code);
        await expect.poll(async () => (await db.locks())[0]?.waiting).toBe(1);
        const [lock, ...others] = await db.locks({ prefix: 'locks/jobs/' });
        expect(lock).toMatchObject({
          name: 'locks/jobs/a',
          token,
          owner: 'a',
          queue: [{ owner: 'b' }],
        });
        expect(lock?.expiresIn).toBeGreaterThan(0);
        expect(others).toEqual([]);
        expect(await db.locks({ prefix: 'other/' })).toEqual([]);
        stop.abort();
        expect(await waits).toBe('aborted');
      },
      { owner: 'a' },
    );
    expect(await db.locks()).toEqual([]);
  });

  test('leases include their keys on request', async () => {
    const { db } = inProcess();
    const lease = await db.leases.grant('1h');
    await db.put('a', '1', { lease });
    await db.put(binary, '1', { lease });
    const { id } = lease;
    expect(await db.leases.list()).toEqual([{ id, ttl: expect.any(Number), grantedTtl: 3_600 }]);
    const [{ keys = [] } = {}] = await db.leases.list({ keys: true });
    expect(keys).toEqual([binary, 'a']);
    await db.txn({ then: [{ type: 'put', key: 'a', value: '2', lease: 'keep' }] });
    await db.txn({ then: [{ type: 'put', key: 'b', value: '2', lease: id }] });
    expect((await db.leases.list({ keys: true }))[0]?.keys).toEqual([binary, 'a', 'b']);
    await lease.end();
    expect(await db.leases.list()).toEqual([]);
  });

  test('all pages are read, including empty ones', async () => {
    const lease = (id: string) => ({ id, ttl: 5, granted_ttl: 9 });
    const page = (ids: string[], next_cursor: string | null) => () =>
      Response.json({ leases: ids.map(lease), next_cursor, revision: 9 });
    const { db, sent } = fakeService([page(['1', '2'], '2'), page([], '7'), page(['8'], null)]);
    expect((await db.leases.list()).map(({ id }) => id)).toEqual(['1', '2', '8']);
    const cursors = sent.map(({ path }) => new URL(path, 'http://a').searchParams.get('cursor'));
    expect(cursors).toEqual([null, '2', '7']);
  });
});

describe('me()', () => {
  test("returns the client's identity and permissions", async () => {
    const { db } = inProcess();
    const all = [{ prefix: '' }];
    expect(await db.me()).toEqual({
      tenant: 'default',
      who: '',
      scope: 'operator',
      read: all,
      write: all,
      expiresAt: null,
    });
  });

  test('returns the ranges of a restricted token, including binary keys', async () => {
    const read = [
      { key: 'a' },
      { start: 'b', end: null },
      { start: '/w==', end: null, key_encoding: 'base64' },
    ];
    const expires_at = '2027-01-21T10:00:00.000Z';
    const me = { tenant: 'acme', who: 'token:shop', scope: 'read', read, write: [], expires_at };
    const { db } = fakeService([() => Response.json(me)]);
    expect(await db.me()).toEqual({
      tenant: 'acme',
      who: 'token:shop',
      scope: 'read',
      write: [],
      read: [{ key: 'a' }, { start: 'b' }, { start: new Uint8Array([255]) }],
      expiresAt: new Date(expires_at),
    });
  });
});

describe('transactions', () => {
  test('read and write at one revision, including binary keys and values', async () => {
    const { db } = inProcess();
    const { succeeded, results } = await db.txn({
      compare: [{ key: 'a', target: 'version', value: 0 }],
      then: [
        { type: 'put', key: 'a', value: binary },
        { type: 'put', key: binary, value: { on: true } },
        { type: 'get', key: 'a' },
        { type: 'list', prefix: '' },
      ],
    });
    expect([succeeded, results.map(({ type }) => type).join()]).toEqual([true, 'put,put,get,list']);
    const [, , got] = results;
    expect(got?.type === 'get' && got.item?.bytes).toEqual(binary);
    expect((await db.get(binary))?.json()).toEqual({ on: true });
    const other = await db.txn({
      compare: [{ key: 'a', target: 'value', op: '!=', value: binary }],
      else: [{ type: 'delete', key: 'a' }],
    });
    expect(other).toMatchObject({ succeeded: false, results: [{ type: 'delete', deleted: 1 }] });
  });
});

describe('leases', () => {
  test('a key is deleted when its lease is revoked', async () => {
    const { db } = inProcess();
    const lease = await db.leases.grant('30s');
    await db.put('worker/7', 'up', { lease });
    expect((await db.get('worker/7'))?.lease).toBe(lease.id);
    await lease.end();
    expect(await db.get('worker/7')).toBeNull();
    expect(lease.signal.aborted).toBe(false);
  });
});

const isOpen = (event: ClientEvent) => event.type === 'watch' && event.state === 'open';

describe('locks', () => {
  test('holders run one at a time, and their writes are fenced', async () => {
    const { db } = inProcess();
    const order: string[] = [];
    const work = (name: string) =>
      db.withLock('locks/report', async (lock) => {
        order.push(`${name} in`);
        await lock.put('report', name);
        await lock.update('count', (n: number = 0) => n + 1);
        order.push(`${name} out`);
        return lock.token;
      });
    const tokens = await Promise.all([work('a'), work('b'), work('c')]);
    expect(new Set(tokens).size).toBe(3);
    expect(order.map((entry) => entry.split(' ')[1]).join()).toBe('in,out,in,out,in,out');
    expect((await db.get('count'))?.json()).toBe(3);
  });

  test('a waiting client keeps its position in the queue across lost connections', async () => {
    const { db, cut, events } = inProcess();
    const order: string[] = [];
    const open = Promise.withResolvers<void>();
    const work = (name: string) => db.withLock('locks/l', () => order.push(name), { owner: name });
    const first = db.withLock('locks/l', () => open.promise);
    const waiting: Promise<unknown>[] = [];
    for (const name of ['a', 'b', 'c']) {
      waiting.push(work(name));
      const queueLength = async () => (await db.list({ prefix: 'locks/l/' })).items.length;
      await expect.poll(queueLength).toBe(waiting.length + 1);
    }
    const queue = (await db.list({ prefix: 'locks/l/' })).items.map(({ key }) => key);
    await until('all watch', () => events.filter(isOpen).length === 3);
    cut();
    await until('all are back', () => events.filter(isOpen).length === 6);
    expect((await db.list({ prefix: 'locks/l/' })).items.map(({ key }) => key)).toEqual(queue);
    open.resolve();
    await Promise.all([first, ...waiting]);
    expect(order).toEqual(['a', 'b', 'c']);
    expect((await db.list({ prefix: 'locks/l/' })).items).toEqual([]);
  });

  test('a client that stops waiting leaves the queue immediately', async () => {
    const { db } = inProcess();
    const stop = new AbortController();
    await db.withLock('locks/l', async () => {
      const waits = db.withLock('locks/l', () => {}, { signal: stop.signal });
      const keys = async () => (await db.list({ prefix: 'locks/l/' })).items.length;
      await expect.poll(keys).toBe(2);
      stop.abort();
      await expect(waits).rejects.toMatchObject({ code: 'aborted' });
      const late = db.withLock('locks/l', () => {}, { wait: '300ms' });
      await expect(late).rejects.toMatchObject({ code: 'lock-held' });
      expect(await keys()).toBe(1);
    });
  });

  test('a held lock fails with lock-held when the wait times out', async () => {
    const { db } = inProcess();
    await db.withLock(
      'locks/l',
      async () => {
        const refusal = await db
          .withLock('locks/l', () => {}, { wait: '0s' })
          .catch((error) => error);
        expect(refusal).toBeInstanceOf(QuorateError);
        expect(refusal).toMatchObject({ code: 'lock-held', details: { holder: { owner: 'me' } } });
      },
      { owner: 'me' },
    );
    expect(await db.withLock('locks/l', () => 'free', { wait: '0s' })).toBe('free');
  });

  test('a late write of an earlier holder is refused', async () => {
    const { db } = inProcess();
    const late = await db.withLock('locks/l', (lock) => lock);
    await expect(late.put('a', 'late')).rejects.toMatchObject({ code: 'fenced-out' });
    expect(await db.get('a')).toBeNull();
  });

  test("a holder cannot write keys under the lock's name", async () => {
    const { db } = inProcess();
    await db.withLock('locks/report', async (lock) => {
      await expect(lock.put('locks/report/1', 'x')).rejects.toThrow('reserved for the lock');
      await expect(lock.update('locks/report/1', () => 1)).rejects.toThrow('reserved for the lock');
      await lock.put('reports/1', 'x');
    });
    expect(await db.withLock('locks/report', () => 'free', { wait: '0s' })).toBe('free');
  });

  test('the lock is released after an error, which is rethrown', async () => {
    const { db } = inProcess();
    const failing = db.withLock('locks/l', () => Promise.reject(new Error('mine')));
    await expect(failing).rejects.toThrow('mine');
    expect(await db.withLock('locks/l', () => 'free', { wait: '0s' })).toBe('free');
  });
});

describe('elections', () => {
  test('each iteration is one term, and leaving the loop resigns', async () => {
    const { db } = inProcess();
    const election = db.elect('locks/scheduler', 'node-7');
    expect(await election.leader()).toBeNull();
    const tokens: number[] = [];
    for await (const term of election) {
      expect(await election.leader()).toEqual({ value: 'node-7', token: term.token });
      await term.put('plan', 'x');
      tokens.push(term.token);
      if (tokens.length === 2) break;
    }
    expect(tokens[1]).toBeGreaterThan(tokens[0] ?? 0);
    expect(await election.leader()).toBeNull();
  });

  test('leaving the loop cancels a waiting campaign', async () => {
    const { db } = inProcess();
    await db.withLock('locks/scheduler', async () => {
      const terms = db.elect('locks/scheduler', 'a')[Symbol.asyncIterator]();
      const next = terms.next();
      const keys = async () => (await db.list({ prefix: 'locks/scheduler/' })).items.length;
      await expect.poll(keys).toBe(2);
      await terms.return?.();
      expect(await next).toEqual({ done: true, value: undefined });
      expect(await keys()).toBe(1);
    });
  });

  test('aborting the signal stops the campaign and the term', async () => {
    const { db } = inProcess();
    const stop = new AbortController();
    let terms = 0;
    for await (const term of db.elect('locks/scheduler', 'a', { signal: stop.signal })) {
      terms += 1;
      stop.abort();
      expect(term.signal.aborted).toBe(true);
    }
    expect(terms).toBe(1);
    expect(await db.elect('locks/scheduler', 'a').leader()).toBeNull();
  });
});
