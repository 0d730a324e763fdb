/** What a live store shows, and when it sends requests. recovery.test.ts has the faults. */
import * as v from 'valibot';
import { expect, expectTypeOf, onTestFinished, test, vi } from 'vitest';
import { connect, type Schema } from '../../../client/index.ts';
import { asJson, type LiveSite, observe, onTransport, summaryOf } from './support.ts';

const onSite = (run: (site: LiveSite) => Promise<void>) => onTransport('a stream', run);
const watchCount = ({ fleet }: LiveSite) => fleet.group('default').status(1).watches.watches;

test('a key is followed through writes, a delete and an expiry, as its stored text', () =>
  onSite(async ({ db, direct, sleep }) => {
    await direct.put('version', '1.10');
    const { seen } = observe(db.live({ key: 'version' }));
    await sleep(500);
    await direct.put('versions', 'another key');
    await direct.delete('version');
    await direct.put('version', '{"a": 1}', { ttl: '2s' });
    await sleep(10_000);
    expect(seen.map(({ status, value }) => [status, value])).toEqual([
      ['loading', undefined],
      ['live', '1.10'],
      ['live', undefined],
      ['live', '{"a": 1}'],
      ['live', undefined],
    ]);
  }));

test("a prefix and a configuration list their keys in the service's order", () =>
  onSite(async ({ db, direct, sleep }) => {
    await direct.put('p/m', 1);
    const ascending = observe(db.live({ prefix: 'p/' }));
    const descending = observe(db.live({ prefix: 'p/' }, { order: 'desc' }));
    const config = await db.config('p/');
    await sleep(500);
    for (const key of ['p/😀', 'p/\ue000', Uint8Array.of(112, 47, 255), 'p/ab', 'p/a', 'p/m'])
      await direct.put(key, 2);
    await sleep(500);
    const keysOf = ({ items }: { items: Iterable<{ key: string }> }) =>
      [...items].map(({ key }) => key);
    const expected = keysOf(await direct.list({ prefix: 'p/' }));
    expect(expected).toEqual(['p/a', 'p/ab', 'p/m', 'p/\ue000', 'p/😀', 'cC//']);
    expect(keysOf(ascending.now())).toEqual(expected);
    expect(keysOf(descending.now())).toEqual(expected.toReversed());
    expect(keysOf({ items: config.items.values() })).toEqual(expected);
    expect(Object.keys(config.values).slice(0, 3)).toEqual(['a', 'ab', 'm']);
    config.close();
  }));

test('a key that one transaction writes and then deletes is in no store and no configuration', () =>
  onSite(async ({ db, direct, sleep }) => {
    await direct.put('p/a', 1);
    const { now } = observe(db.live({ prefix: 'p/' }));
    const config = await db.config('p/');
    await sleep(500);
    await direct.txn({
      compare: [{ key: 'p/a', target: 'version', value: 0 }],
      else: [
        { type: 'put', key: 'p/b', value: '2' },
        { type: 'delete', start: 'p/b' },
      ],
    });
    await direct.put('p/z', 9);
    await sleep(500);
    expect(summaryOf(now())).toBe('live: p/a=1 p/z=9');
    expect(config.values).toEqual({ a: 1, z: 9 });
    config.close();
  }));

test('a snapshot and its items keep their identity until their content changes', () =>
  onSite(async ({ db, direct, sleep, cut, beginOutage }) => {
    for (const key of 'abc') await direct.put(`p/${key}`, 1);
    const { seen, now } = observe(db.live({ prefix: 'p/' }, { limit: 2 }));
    await sleep(500);
    const first = now();
    await direct.put('p/c', 2);
    await sleep(60_000);
    expect([seen.length, now() === first]).toEqual([2, true]);

    cut();
    await sleep(5_000);
    expect([seen.length, now() === first]).toEqual([2, true]);

    const endOutage = beginOutage();
    await sleep(1_000);
    endOutage();
    await sleep(5_000);
    expect(seen.map(({ status }) => status)).toEqual(['loading', 'live', 'stale', 'live']);
    expect(now()).toEqual(first);
    expect(now().items).toBe(first.items);

    const { revision } = await direct.put('p/b', 2);
    await sleep(500);
    expect(now().items[0]).toBe(first.items[0]);
    expect(now()).toMatchObject({ revision, items: [{}, { key: 'p/b', value: '2', revision }] });
    expect(summaryOf(first)).toBe('live: p/a=1 p/b=1');
  }));

test('a store sends nothing until it has a subscriber, and stops after the last one', () =>
  onSite(async (site) => {
    const { db, direct, sleep, sent } = site;
    const { subscribe, getSnapshot } = db.live({ key: 'a' });
    getSnapshot();
    // Svelte does this while it renders on a server.
    subscribe(() => {})();
    await sleep(60_000);
    expect(sent()).toEqual([]);

    const listener = vi.fn();
    const [first, second] = [subscribe(listener), subscribe(listener)];
    await sleep(500);
    first();
    first();
    await direct.put('a', 1);
    await sleep(500);
    expect(listener.mock.lastCall).toMatchObject([{ value: '1' }]);
    expect([sent().length, watchCount(site)]).toEqual([2, 1]);

    second();
    await direct.put('a', 2);
    await sleep(60_000);
    expect([sent().length, watchCount(site)]).toEqual([2, 0]);
    expect(summaryOf(getSnapshot())).toBe('loading: a=1');
    subscribe(listener);
    await sleep(500);
    expect(summaryOf(getSnapshot())).toBe('live: a=2');
  }));

test("a listener's exception is reported, and stops neither the store nor other listeners", () =>
  onSite(async ({ db, direct, sleep }) => {
    const reported: unknown[] = [];
    const { queueMicrotask: queue } = globalThis;
    vi.stubGlobal('queueMicrotask', (run: () => void) =>
      queue(() => {
        try {
          run();
        } catch (error) {
          reported.push(error);
        }
      }),
    );
    onTestFinished(() => void vi.unstubAllGlobals());
    const store = db.live({ key: 'a' });
    store.subscribe(({ value }) => {
      if (value === '1') throw new Error('a bug');
    });
    const { seen } = observe(store);
    await sleep(500);
    for (const value of [1, 2]) await direct.put('a', value);
    await sleep(500);
    expect(seen.map(({ value }) => value).slice(-2)).toEqual(['1', '2']);
    expect(reported).toEqual([new Error('a bug')]);
  }));

const post = v.object({ at: v.date() });

test("a server's data passes as JSON, and a page without a connection renders it at once", () =>
  onSite(async ({ db, direct, sent }) => {
    for (const day of [1, 2, 3]) await direct.put(`p/${day}`, { at: new Date(day) });
    const options = { order: 'desc', limit: 2, schema: post } as const;
    const onServer = db.live({ prefix: 'p/' }, options);
    const initial = await onServer.load();
    expect([asJson(initial), initial.items.length, sent().length]).toStrictEqual([initial, 2, 1]);

    const inPage = connect('/kv').live({ prefix: 'p/' }, { ...options, initial: asJson(initial) });
    const snapshot = inPage.getSnapshot();
    expect(snapshot.items.map(({ value }) => value.at)).toEqual([new Date(3), new Date(2)]);
    expect(snapshot).toEqual(onServer.getSnapshot());
    expect(snapshot).toMatchObject({ status: 'loading', revision: initial.revision });
  }));

test('the server snapshot stays that of `initial`, although another store has newer data', () =>
  onSite(async ({ db, direct, sleep }) => {
    await direct.put('a', 1);
    const initial = await direct.live({ key: 'a' }).load();
    observe(db.live({ key: 'a' }, { initial }));
    await direct.put('a', 2);
    await sleep(500);
    const late = db.live({ key: 'a' }, { initial });
    const first = late.getServerSnapshot();
    expect([first.value, late.getSnapshot().value]).toEqual(['1', '2']);
    observe(late);
    await sleep(500);
    expect(late.getServerSnapshot()).toBe(first);
  }));

test('initial data of other keys, or of another shape, is ignored with a warning', () =>
  onSite(async ({ db, direct }) => {
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    await direct.put('a', 1);
    const initial = await db.live({ key: 'a' }).load();
    const stores = [
      db.live({ key: 'b' }, { initial }),
      db.live({ prefix: 'a' }, { initial }),
      db.live({ key: 'a' }, { initial: { ...initial, items: undefined as never } }),
    ];
    expect(stores.map((store) => store.getSnapshot().revision)).toEqual([0, 0, 0]);
    expect(warn.mock.calls).toEqual([[expect.stringContaining('ignores its `initial`')]]);
  }));

test("a loader's older result does not replace newer data, and its newer result shows at once", () =>
  onSite(async ({ db, direct, sleep, beginOutage }) => {
    const load = async (value: number) => {
      await direct.put('a', value);
      return direct.live({ key: 'a' }).load();
    };
    const first = observe(db.live({ key: 'a' }, { initial: await load(1) }));
    const overtaken = await load(2);
    // React may create the next store well before it subscribes.
    const next = db.live({ key: 'a' }, { initial: overtaken });
    await direct.put('a', 3);
    await sleep(500);
    first.stop();
    const second = observe(next);
    await sleep(500);
    expect(second.seen.map(summaryOf)).toEqual(['loading: a=3', 'live: a=3']);

    const endOutage = beginOutage();
    const third = observe(db.live({ key: 'a' }, { initial: await load(4) }));
    second.stop();
    await sleep(1_000);
    endOutage();
    await sleep(10_000);
    expect(third.seen.map(summaryOf)).toEqual([
      'loading: a=4',
      'stale (not-quorate): a=4',
      'live: a=4',
    ]);
  }));

test('a slow `load` does not replace the result of a later one', () =>
  onSite(async ({ db, direct, sleep, fail }) => {
    const store = db.live({ key: 'a' });
    fail(/^GET/, async (_, forward) => (await Promise.all([forward(), sleep(2_000)]))[0], 1);
    const slow = store.load();
    await sleep(500);
    await direct.put('a', 1);
    await Promise.all([store.load(), slow]);
    expect(store.getSnapshot().value).toBe('1');
  }));

test('an invalid value is reported, and hides no other', () =>
  onSite(async ({ db, direct, sleep }) => {
    const schema = v.pipe(
      v.number(),
      v.transform((count) => count.toFixed(count)),
    );
    for (const [key, value] of Object.entries({ a: 1, b: 'many', c: 2, d: 1_000 }))
      await direct.put(`p/${key}`, value);
    const all = observe(db.live({ prefix: 'p/' }, { schema }));
    const one = observe(db.live({ key: 'p/b' }, { schema }));
    await sleep(500);
    expect(summaryOf(all.now())).toBe('live (invalid-value): p/a=1.0 p/c=2.00');
    expect(all.now().invalid).toMatchObject([
      { key: 'p/b', value: 'many', error: all.now().error },
      {
        key: 'p/d',
        value: '1000',
        error: { code: 'invalid-value', cause: expect.any(RangeError) },
      },
    ]);
    expect(one.now()).toMatchObject({ value: undefined, error: { code: 'invalid-value' } });
    await direct.put('p/b', 3);
    await direct.delete('p/d');
    await sleep(500);
    expect(summaryOf(all.now())).toBe('live: p/a=1.0 p/b=3.000 p/c=2.00');
    expect(one.now()).toMatchObject({ value: '3.000', invalid: [], error: null });
  }));

test('a slow schema does not let an older value replace a newer one', () =>
  onSite(async ({ db, direct, sleep }) => {
    const validate = (value: unknown) => sleep(Number(value)).then(() => ({ value }));
    const schema: Schema<unknown> = { '~standard': { version: 1, vendor: 'test', validate } };
    await direct.put('a', 10);
    const store = db.live({ key: 'a' }, { schema });
    await store.load();
    const { seen } = observe(store);
    await sleep(500);
    for (const ms of [3_000, 20]) await direct.put('a', ms);
    await sleep(5_000);
    expect(seen.map(summaryOf)).toEqual(['loading: a=10', 'live: a=10', 'live: a=20']);
  }));

async function fill({ direct }: LiveSite, from: number, to: number): Promise<void> {
  for (let start = from; start < to; start += 100) {
    const then = Array.from({ length: Math.min(100, to - start) }, (_, at) => {
      return { type: 'put', key: `p/${String(start + at).padStart(5, '0')}`, value: '' } as const;
    });
    await direct.txn({ then });
  }
}

test('a window replaces deleted keys, and its traffic after an outage is that of its own keys', () =>
  onSite(async (site) => {
    const { db, direct, sleep, sent, fail, beginOutage } = site;
    await fill(site, 0, 300);
    const { seen, now } = observe(db.live({ prefix: 'p/' }, { limit: 2 }));
    await sleep(500);
    await direct.delete('p/00000');
    await sleep(500);
    expect([summaryOf(now()), sent().length]).toEqual(['live: p/00001= p/00002=', 2]);
    await direct.delete({ prefix: 'p/000' });
    await sleep(500);
    expect([summaryOf(now()), sent().length]).toEqual(['live: p/00100= p/00101=', 3]);
    expect(seen.slice(1).map(({ items }) => items.length)).toEqual([2, 2, 2]);

    const endOutage = beginOutage();
    await fill(site, 99, 1_000);
    let bytes = 0;
    fail(/^GET/, async (_, forward) => {
      const response = await forward();
      const counter = new TransformStream<Uint8Array>({
        transform(chunk, controller) {
          bytes += chunk.length;
          controller.enqueue(chunk);
        },
      });
      return new Response(response.body?.pipeThrough(counter), response);
    });
    endOutage();
    await sleep(10_000);
    expect(summaryOf(now())).toBe('live: p/00099= p/00100=');
    expect(bytes).toBeLessThan(3_000);
  }));

test('a prefix with more than 10,000 keys is an error until it shrinks', { tags: 'long' }, () =>
  onSite(async (site) => {
    const { db, direct, sleep } = site;
    await fill(site, 0, 10_000);
    const { now } = observe(db.live({ prefix: 'p/' }));
    const expectError = async (code: string | undefined) => {
      await sleep(2_000);
      expect([now().status, now().items.length, now().error?.code]).toEqual(['live', 10_000, code]);
    };
    await expectError(undefined);
    await fill(site, 10_000, 10_100);
    await expectError('too-many-keys');
    const initial = await db.live({ prefix: 'p/' }).load();
    expect(db.live({ prefix: 'p/' }, { initial }).getSnapshot().error?.code).toBe('too-many-keys');
    await direct.delete({ prefix: 'p/000' });
    await expectError(undefined);
  }),
);

test.each([
  [{ key: undefined }, {}],
  [{ key: '' }, {}],
  [{ key: 'a', prefix: 'a' }, {}],
  [{ start: 'a' }, {}],
  [{ prefix: undefined }, {}],
  [{ prefix: 'a', limit: 1 }, {}],
  [{ prefix: 'a' }, { limti: 1 }],
  [{ key: 'a' }, { limit: 1 }],
  [{ key: 5 }, {}],
  ['a', {}],
  [undefined, {}],
  [{ prefix: 'a' }, { limit: 0 }],
  [{ prefix: 'a' }, { limit: 1.5 }],
  [{ prefix: 'a' }, { limit: '5' }],
  [{ prefix: 'a' }, { order: 'down' }],
  [{ prefix: 'a' }, { schema: {} }],
])('every client refuses live(%j, %j)', (range, options) => {
  const create = () => connect('https://kv.example').live(range as never, options as never);
  expect(create).toThrow(expect.objectContaining({ code: 'invalid-value' }));
});

test("a value's type is text, or the schema's output", () => {
  const db = connect('https://kv.example');
  expectTypeOf(db.live({ key: 'a' }).getSnapshot().value).toEqualTypeOf<string | undefined>();
  const { items } = db.live({ prefix: 'a' }, { schema: post }).getSnapshot();
  expectTypeOf(items[0]?.value).toEqualTypeOf<{ at: Date } | undefined>();
  expect(items).toEqual([]);
});
