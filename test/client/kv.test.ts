// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** How the KV wrapper coexists with other clients. test/methods/runtimes compares it with Workers KV. */
import { describe, expect, test } from 'vitest';
import { metadataKeyOf } from '../../client/adapters/metadata.ts';
import { kvNamespace } from '../../client/entries/kv.ts';
import type { Client } from '../../client/index.ts';
import { inProcess } from './in-process.ts';

function open() {
  const connection = inProcess({ consistency: 'serializable' });
  const kv: KVNamespace = kvNamespace(connection.db, { prefix: 'ns/' });
  /** The metadata of `a`, from a get and from a list. */
  const metadata = async () => [
    (await kv.getWithMetadata('a')).metadata,
    (await kv.list()).keys[0]?.metadata ?? null,
  ];
  return { ...connection, kv, metadata };
}

test('a value is an ordinary key, and a delete leaves nothing behind', async () => {
  const { db, kv } = open();
  await kv.put('a', 'hello', { metadata: 'm' });
  expect((await db.get('ns/a'))?.value).toBe('hello');
  await kv.delete('a');
  expect((await db.list({ prefix: '' })).items).toEqual([]);
});

test("each call takes one request, and ignores the client's weaker consistency", async () => {
  const { kv, metadata, requests } = open();
  await kv.put('a', '1', { metadata: 'm' });
  await Promise.all([kv.get('a'), kv.get(['a', 'b']), metadata()]);
  expect(requests).toHaveLength(5);
  expect(requests.join()).not.toContain('serializable');
});

test.each<[string, (db: Client) => Promise<unknown>]>([
  ['a put of the same value', (db) => db.put('ns/a', '1')],
  ['an increment', (db) => db.increment('ns/a')],
  ['a delete and a put', (db) => db.delete('ns/a').then(() => db.put('ns/a', '1'))],
  ['damage to the companion', (db) => db.put(metadataKeyOf('ns/a'), 'null')],
])('%s by another client removes the metadata', async (_, write) => {
  const { db, kv, metadata } = open();
  await kv.put('a', '1', { metadata: 'm' });
  expect(await metadata()).toEqual(['m', 'm']);
  await write(db);
  expect(await metadata()).toEqual([null, null]);
});

const touchOf = (name: string) => ({ type: 'touch', key: `ns/${name}`, ttl: '1h' }) as const;
const count = { type: 'increment', key: 'count', ttl: '5m' } as const;
const never = [{ key: 'ns/a', target: 'version', value: 0 }] as const;

describe.each<[string, (db: Client) => Promise<unknown>]>([
  ['a touch', (db) => db.touch('ns/a', { ttl: '1h' })],
  ['a touch in a txn', (db) => db.txn({ then: [touchOf('a')] })],
  [
    'a touch in the second branch of a txn',
    (db) => db.txn({ compare: never, then: [touchOf('b'), count], else: [count, touchOf('a')] }),
  ],
  [
    "a touch in a lock's txn",
    (db) => db.withLock('locks/a', (lock) => lock.txn({ then: [touchOf('a')] })),
  ],
])('%s', (_, touch) => {
  test('keeps the metadata, which then expires with the key', async () => {
    const { db, kv, metadata } = open();
    await kv.put('a', '1', { metadata: 'm', expirationTtl: 60 });
    await touch(db);
    expect(await metadata()).toEqual(['m', 'm']);
    const [value, companion] = await db.getMany(['ns/a', metadataKeyOf('ns/a')]);
    expect(Number(companion?.expiresAt) - Number(value?.expiresAt)).toBe(1_000);
  });

  test.each([1, 5_000])(
    'does not revive the metadata of an earlier value of %i bytes',
    async (size) => {
      const { db, kv, metadata } = open();
      await kv.put('a', 'x'.repeat(size), { metadata: 'm' });
      expect(await metadata()).toEqual(['m', 'm']);
      await db.put('ns/a', 'y'.repeat(size));
      await touch(db);
      expect(await metadata()).toEqual([null, null]);
    },
  );

  test.each([true, false])(
    'does not revive it for the same bytes (deleted: %s)',
    async (deletes) => {
      const { db, kv, metadata } = open();
      await kv.put('a', '1', { metadata: 'm' });
      if (deletes) await db.delete('ns/a');
      await db.put('ns/a', '1');
      await touch(db);
      expect(await metadata()).toEqual([null, null]);
    },
  );
});

test('concurrent touches keep the metadata', async () => {
  const { db, kv, metadata } = open();
  await kv.put('a', '1', { metadata: 'm' });
  await Promise.all([1, 2, 3].map(() => db.touch('ns/a', { ttl: '1h' })));
  expect(await metadata()).toEqual(['m', 'm']);
});

describe('update', () => {
  const next = (n = 0) => n + 1;

  test.each([undefined, '1h', null] as const)(
    'with the TTL %s keeps the metadata, which expires with the key',
    async (ttl) => {
      const { db, kv, metadata } = open();
      await kv.put('a', '9', { metadata: 'm', expirationTtl: 60 });
      await Promise.all([db.update('ns/a', next, { ttl }), db.update('ns/a', next, { ttl })]);
      expect([await kv.get('a'), ...(await metadata())]).toEqual(['11', 'm', 'm']);
      const [value, companion] = await db.getMany(['ns/a', metadataKeyOf('ns/a')]);
      const gapMs = Number(companion?.expiresAt) - Number(value?.expiresAt);
      expect(gapMs).toBe(ttl === null ? 0 : 1_000);
    },
  );

  test('revives no outdated metadata', async () => {
    const { db, kv, metadata } = open();
    await kv.put('a', '1', { metadata: 'm' });
    await db.put('ns/a', '1');
    await db.update('ns/a', next);
    expect(await metadata()).toEqual([null, null]);
  });
});

test('a txn with a touch has one result for each of its own steps', async () => {
  const { db, kv } = open();
  await kv.put('a', '1', { metadata: 'm' });
  const { results } = await db.txn({ then: [touchOf('a'), count, { type: 'get', key: 'ns/a' }] });
  expect(results).toMatchObject([{ type: 'put' }, { value: 1 }, { item: { key: 'ns/a' } }]);
});

test("a txn that touches a key can also write that key's metadata", async () => {
  const { db, kv, metadata } = open();
  const key = metadataKeyOf('ns/a');
  for (const [step, expected] of [
    [{ type: 'touch', key, ttl: '2h' }, 'm'],
    [{ type: 'delete', key }, null],
    [{ type: 'delete', prefix: 'ns/a\0' }, null],
  ] as const) {
    await kv.put('a', '1', { metadata: 'm' });
    await db.txn({ then: [touchOf('a'), step] });
    expect(await metadata()).toEqual([expected, expected]);
  }
});

describe('a txn without room for the metadata', () => {
  const names = ['a', ...Array.from({ length: 126 }, (_, i) => `k${i}`)];
  const then = [...names.map(touchOf), count];

  async function prepared() {
    const connection = open();
    for (const name of names) await connection.kv.put(name, '1', { metadata: 'm' });
    return connection;
  }

  test('keeps the metadata of every key', async () => {
    const { db, kv } = await prepared();
    expect((await db.txn({ compare: never, else: then })).results).toHaveLength(128);
    expect((await kv.list()).keys.map(({ metadata }) => metadata)).toEqual(names.map(() => 'm'));
  });

  test('revives no outdated metadata, not even in a retry', async () => {
    const { db, kv, metadata } = await prepared();
    await db.put('ns/a', '1');
    for (const _ of [1, 2]) await db.txn({ then }, { once: 'renewal' });
    expect(await metadata()).toEqual([null, null]);
    expect((await kv.getWithMetadata('k1')).metadata).toBe('m');
  });

  test('returns its first response to a retry, which leaves later values alone', async () => {
    const { db, kv } = await prepared();
    const first = await db.txn({ then }, { once: 'renewal' });
    await kv.put('a', '2', { metadata: 'n' });
    expect(await db.txn({ then }, { once: 'renewal' })).toMatchObject({ revision: first.revision });
    expect((await db.get(metadataKeyOf('ns/a')))?.expiresAt).toBeFalsy();
    expect((await db.get('count'))?.text()).toBe('1');
  });
});

test('a revert restores metadata only to the value that had it', async () => {
  const { db, kv, metadata } = open();
  const history: [number, string | null][] = [];
  for (const [value, given] of [
    ['1', 'x'],
    ['2', 'x'],
    ['2', 'y'],
    ['3', null],
  ] as const) {
    await (given ? kv.put('a', value, { metadata: given }) : db.put('ns/a', value));
    history.push([db.revision, given]);
  }
  await kv.delete('a');
  for (const [at, given] of [...history, ...history.slice(0, 1), ...history.slice(3)]) {
    await db.revert({ prefix: 'ns/', at });
    expect(await metadata()).toEqual([given, given]);
  }
});

test('metadata is visible for exactly as long as its value, and then expires too', async () => {
  const { db, kv, metadata, group } = open();
  await kv.put('a', '1', { metadata: 'm', expirationTtl: 60 });
  group.host.nowMs += 59_999;
  expect(await metadata()).toEqual(['m', 'm']);
  group.host.nowMs += 1;
  expect([await kv.get('a'), ...(await metadata())]).toEqual([null, null, null]);
  group.host.nowMs += 1_000;
  expect((await db.list({ prefix: '' }, { consistency: 'linearizable' })).items).toEqual([]);
});

test('a list skips keys that KV cannot name, and its cursor survives a compaction', async () => {
  const { db, kv, compact } = open();
  const orphans = Array.from({ length: 50 }, (_, i) => metadataKeyOf(`ns/a${i}`));
  const keys = ['ns/', 'ns/a', ...orphans, Buffer.from('ns/a\x80', 'latin1'), 'ns/c', 'other'];
  const then = keys.map((key) => ({ type: 'put', key, value: '' }) as const);
  await db.txn({ then });
  const first = await kv.list({ limit: 1 });
  expect(first).toMatchObject({ keys: [{ name: 'a' }], list_complete: false });
  await kv.put('b', '');
  await compact(db.revision);
  const { cursor } = first as { cursor: string };
  expect((await kv.list({ cursor })).keys).toEqual([{ name: 'b' }, { name: 'c' }]);
  await expect(kv.list({ cursor, prefix: 'c' })).rejects.toThrow('another prefix');
  await expect(kv.list({ cursor: 'nonsense' })).rejects.toThrow('cursor is invalid');
  await expect(kv.put(metadataKeyOf('a'), '')).rejects.toThrow('NUL');
});
