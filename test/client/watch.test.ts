/** Watches and configurations deliver every change exactly once, even across lost connections. */
import * as v from 'valibot';
import { describe, expect, test } from 'vitest';
import type { Change } from '../../client/index.ts';
import { inProcess, until } from './in-process.ts';

function collect(changes: AsyncIterable<Change>) {
  const received: Change[] = [];
  const ended = (async () => {
    for await (const change of changes) received.push(change);
  })();
  return { received, ended, revisions: () => received.map(({ revision }) => revision) };
}

describe('a watch', () => {
  test('yields each revision once and in order, across lost connections', async () => {
    const { db, cut, events } = inProcess();
    const { revision: from } = await db.put('k/0', '0');
    const stop = new AbortController();
    const watched = collect(db.watch({ prefix: 'k/', from, signal: stop.signal }));
    let last = from;
    for (let round = 0; round < 4; round++) {
      for (let n = 0; n < 5; n++) last = (await db.put(`k/${n}`, String(round))).revision;
      cut();
    }
    await until('all are told', () => watched.revisions().at(-1) === last);
    const expected = Array.from({ length: last - from + 1 }, (_, n) => from + n);
    expect(watched.revisions()).toEqual(expected);
    expect(events.some((entry) => entry.type === 'watch' && entry.state === 'lost')).toBe(true);
    stop.abort();
    await watched.ended;
  });

  test('yields all events of one revision together', async () => {
    const { db } = inProcess();
    await db.put('a', '1');
    const stop = new AbortController();
    const range = { prefix: '', from: 3, previous: true, signal: stop.signal };
    const watched = collect(db.watch(range));
    const then = [
      { type: 'delete', key: 'a' },
      { type: 'put', key: 'b', value: '2' },
    ] as const;
    await db.txn({ then });
    await until('it is told', () => watched.received.length === 1);
    const [{ events = [] } = {}] = watched.received;
    expect(events.map(({ type, key }) => `${type} ${key}`)).toEqual(['delete a', 'put b']);
    expect(events[0]?.previous?.text()).toBe('1');
    stop.abort();
    await watched.ended;
  });

  test('reports the deadline of a previous value', async () => {
    const { db } = inProcess();
    const first = await db.put('a', '1', { ttl: '1h' });
    const second = await db.put('a', '2', { ttl: '2h' });
    await db.delete('a');
    const stop = new AbortController();
    const range = { prefix: '', from: second.revision, previous: true, signal: stop.signal };
    const watched = collect(db.watch(range));
    await until('both changes have arrived', () => watched.received.length === 2);
    const deadlines = watched.received.map(({ events }) => events[0]?.previous?.expiresAt);
    expect(deadlines).toEqual([first.expiresAt, second.expiresAt]);
    stop.abort();
    await watched.ended;
  });

  test('delivers values with any line separator', async () => {
    const { db } = inProcess();
    const text = 'a\u2028b\u2029c\u0085d\r\ne\n\nf:g';
    const { revision: from } = await db.put('a', text);
    const { value } = await db.watch({ key: 'a', from }).next();
    expect(value?.events[0]).toMatchObject({ type: 'put', item: { revision: from } });
    expect(value?.events[0]?.type === 'put' && value.events[0].item.text()).toBe(text);
  });

  test('stops immediately on return(), even if no event arrives', async () => {
    const { db, events } = inProcess();
    const watch = db.watch({ prefix: '' });
    const next = watch.next();
    await until('it is open', () => events.some((entry) => entry.type === 'watch'));
    expect(await watch.return()).toEqual({ done: true, value: undefined });
    expect(await next).toEqual({ done: true, value: undefined });
  });

  test('from a compacted revision fails with advice', async () => {
    const { db, compact } = inProcess();
    for (let n = 0; n < 5; n++) await db.put('a', String(n));
    await compact(4);
    await expect(db.watch({ key: 'a', from: 2 }).next()).rejects.toMatchObject({
      code: 'compacted',
      message: expect.stringContaining('list the keys again, then watch'),
      details: { compact_revision: 4 },
    });
  });
});

const schema = v.object({ beta: v.boolean(), limit: v.optional(v.number(), 10) });

describe('a configuration', () => {
  test('is replaced as a whole, and its listeners are called once per version', async () => {
    const { db, cut } = inProcess();
    await db.put('flags/beta', 'false');
    const flags = await db.config('flags/', { schema });
    const versions: string[] = [];
    flags.on('change', (now, before) => versions.push(JSON.stringify([before, now])));
    expect([flags.get('beta'), flags.get('limit')]).toEqual([false, 10]);
    const then = [
      { type: 'put', key: 'flags/beta', value: true },
      { type: 'put', key: 'flags/limit', value: 20 },
    ] as const;
    await db.txn({ then });
    await until('it is new', () => flags.get('beta'));
    cut();
    await db.delete('flags/limit');
    await until('it is gone', () => flags.get('limit') === 10);
    expect(versions).toEqual([
      '[{"beta":false,"limit":10},{"beta":true,"limit":20}]',
      '[{"beta":true,"limit":20},{"beta":true,"limit":10}]',
    ]);
    flags.close();
  });

  test('clears its error as soon as the watch reconnects, even if nothing has changed', async () => {
    const { db, cut, events } = inProcess();
    await db.put('flags/a', 1);
    const flags = await db.config('flags/');
    const versions: object[] = [];
    flags.on('change', (now) => versions.push(now));
    await until('it watches', () => events.some((entry) => entry.type === 'watch'));
    cut();
    await until('the watch is lost', () => flags.error !== null);
    await until('the watch is back', () => flags.error === null);
    expect(versions).toEqual([]);
    flags.close();
  });

  test.each([
    ['1234567890123456789', '1234567890123456789'],
    ['-0.12345678901234567891', '-0.12345678901234567891'],
    ['1e400', '1e400'],
    ['{"id":1234567890123456789,"n":12}', { id: '1234567890123456789', n: 12 }],
    ['{"text":"\\"1234567890123456789 \\\\"}', { text: '"1234567890123456789 \\' }],
    ['[0.1,100,1.50,1E3,-0,1e21]', [0.1, 100, 1.5, 1_000, -0, 1e21]],
    ['version 1234567890123456789', 'version 1234567890123456789'],
  ])('keeps all digits of %s', async (text, value) => {
    const { db } = inProcess();
    await db.put('flags/a', text);
    const flags = await db.config('flags/');
    expect(flags.get('a')).toEqual(value);
    flags.close();
  });

  test('keeps the last version that matches its schema', async () => {
    const { db } = inProcess();
    await expect(db.config('flags/', { schema })).rejects.toThrow(
      'flags/ does not match the schema: beta',
    );
    await db.put('flags/beta', true);
    const flags = await db.config('flags/', { schema });
    await db.put('flags/beta', 'maybe');
    await until('it is refused', () => flags.error !== null);
    expect([flags.get('beta'), flags.error?.code]).toEqual([true, 'invalid-value']);
    await db.put('flags/beta', false);
    await until('it fits', () => flags.error === null);
    expect(flags.get('beta')).toBe(false);
    flags.close();
  });

  test('misses no deletion when the history that it needs is compacted', async () => {
    const connection = inProcess();
    const { db } = connection;
    await db.put('flags/a', 1);
    await db.put('flags/b', 2);
    const flags = await db.config('flags/');
    await until('it watches', () =>
      connection.requests.some((entry) => entry.includes('/v1/watch')),
    );
    const versions: object[] = [];
    flags.on('change', (now) => versions.push(now));
    // All of this happens before the watch reconnects, 100 ms later.
    connection.cut();
    await db.delete('flags/a');
    const { revision } = await db.put('else', 'x');
    await connection.compact(revision);
    await until('it knows', () => !('a' in flags.values));
    expect(flags.values).toEqual({ b: 2 });
    expect(versions).toEqual([{ b: 2 }]);
    flags.close();
  });

  test('stays readable while the service is unreachable, and loads its saved copy after a restart', async () => {
    const connection = inProcess();
    await connection.db.put('flags/a', 1);
    let text: string | null = null;
    const keep = {
      read: () => text,
      write: (given: string) => {
        text = given;
      },
    };
    const flags = await connection.db.config('flags/', { keep });
    await until('it is kept', () => text !== null);
    connection.isDown = true;
    connection.cut();
    await until('it is stale', () => flags.error !== null);
    expect(flags.get('a')).toBe(1);
    flags.close();
    const again = await connection.db.config('flags/', { keep, timeout: '200ms' });
    expect([again.get('a'), again.error?.code]).toEqual([1, 'unreachable']);
    expect(again.staleMs).toBeGreaterThan(0);
    connection.isDown = false;
    await connection.db.put('flags/a', 2);
    await until('it is live', () => again.get('a') === 2 && again.error === null);
    again.close();
  });
});
