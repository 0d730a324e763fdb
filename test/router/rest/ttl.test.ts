// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** TTLs and counters' limits, through the router and a group of three members in virtual time. */
import { beforeEach, describe, expect, test } from 'vitest';
import { thisCode } from '../../../src/node-do/platform.ts';
import type { Cluster } from '../../sim/cluster.ts';
import { Fleet } from '../../sim/fleet.ts';
import { machineAt } from '../../sim/support.ts';

let fleet: Fleet;
/** The slot that runs version 0.3.0, or 0. */
let oldSlot: number;
beforeEach(() => {
  oldSlot = 0;
  const codeOf = (slot: number) => (slot === oldSlot ? { ...thisCode, rules: 16 } : thisCode);
  fleet = new Fleet(1, {}, { groups: { codeOf } });
});

async function send(method: string, path: string, body?: unknown, headers = {}) {
  const text = typeof body === 'string' ? body : JSON.stringify(body);
  const all = { authorization: 'Bearer secret', accept: 'application/json', ...headers };
  const response = await fleet.fetch(`/v1/${path}`, { method, headers: all, body: text });
  return JSON.parse(new TextDecoder().decode(response?.body));
}
const call = (...request: Parameters<typeof send>) => fleet.world.settle(send(...request));
const get = (key: string) => call('GET', `kv/${key}`);
const txn = (body: object, headers = {}) => call('POST', 'txn', body, headers);
const increment = (key: string, body: object, headers = {}) =>
  call('POST', `increment/${key}`, body, headers);
const leases = async () => (await call('GET', 'leases')).leases;
const pass = (ms: number) => fleet.world.pass(ms);
const group = () => fleet.groups.get('default') as Cluster;
const missing = { code: 'key-not-found' };
const once = { 'idempotency-key': 'a' };
const fence = async () => ({ 'kv-fence': `job=${(await call('POST', 'locks/job')).token}` });

describe('a TTL', () => {
  test.each([
    ['plain', () => ({}), 1],
    ['large', () => ({}), 70_000],
    ['conditional', () => ({ 'if-none-match': '*' }), 1],
    ['idempotent', () => once, 1],
    ['fenced', fence, 1],
  ])('of a %s put is a deadline, which items show', async (_, headers, size) => {
    const put = await call('PUT', 'kv/a?ttl=250ms', 'x'.repeat(size), await headers());
    expect(put).toMatchObject({ created: true, ttl: 0.25, expires_at: expect.any(String) });
    const item = { lease: put.lease, expires_at: put.expires_at, mod_revision: put.revision };
    for (const query of ['', '&keys_only=1', '&value_bytes=1', '&delimiter=/'])
      expect((await call('GET', `kv?prefix=a${query}`)).items).toMatchObject([item]);
    await pass(150);
    expect(await get('a')).toMatchObject(item);
    await pass(100);
    expect(await get('a')).toMatchObject(missing);
  });

  test('is not extended by an idempotent retry', async () => {
    const put = () => call('PUT', 'kv/a?ttl=10s', 'x', once);
    const first = await put();
    for (const _ of [1, 2]) {
      await pass(5_000);
      expect(await put()).toEqual(first);
    }
    expect(await get('a')).toMatchObject(missing);
  });

  test('is replaced by a touch, which keeps the value and leaves one lease', async () => {
    const touch = (key: string, headers = {}) => call('POST', `touch/${key}`, { ttl: 10 }, headers);
    await call('PUT', 'kv/a?ttl=1s', 'x');
    const { expires_at, lease } = await touch('a');
    expect(await touch('b')).toMatchObject(missing);
    expect(await touch('a', { 'if-match': '"2"' })).toMatchObject({ status: 412 });
    expect(await leases()).toMatchObject([{ id: lease }]);
    await pass(9_000);
    expect(await get('a')).toMatchObject({ value: 'x', version: 2, expires_at });
    await pass(1_000);
    expect(await touch('a')).toMatchObject(missing);
  });

  test('applies to the right put of a transaction, and is undone with it', async () => {
    await call('PUT', 'kv/old', 'x');
    const put = (key: string, ttl?: string) => ({ type: 'put', key, value: 'v', ttl });
    const { results } = await txn(
      {
        compare: [{ key: 'old', target: 'version', value: 0 }],
        then: [put('a', '1h')],
        else: [
          { type: 'increment', key: 'n' },
          put('a'),
          put('b', '1s'),
          { type: 'touch', key: 'old', ttl: 1 },
          { type: 'get', key: 'b' },
        ],
      },
      await fence(),
    );
    expect(results[4].item).toEqual(await get('b'));
    expect(await txn({ then: [put('b', '1h'), { type: 'increment', key: 'old' }] })).toMatchObject({
      code: 'not-an-integer',
    });
    expect(await txn({ then: [{ ...put('b', '1h'), lease: 'keep' }] })).toMatchObject({
      status: 400,
    });
    await pass(1_000);
    for (const key of ['b', 'old']) expect(await get(key)).toMatchObject(missing);
    for (const key of ['a', 'n']) expect(await get(key)).toMatchObject({ lease: null });
  });

  test("survives an update, a revert, and the console's move and Undo", async () => {
    const { lease, expires_at } = await call('PUT', 'kv/a?ttl=10s', 'x');
    await txn({ then: [{ type: 'put', key: 'a', value: 'y', lease: 'keep' }] });
    await call('DELETE', 'kv/a');
    await call('POST', 'revert', { at: 3, prefix: '' });
    expect(await get('a')).toMatchObject({ value: 'y', expires_at });
    for (const [from, key] of [
      ['a', 'b'],
      ['b', 'a'],
      ['a', 'c'],
    ] as const) {
      await txn({
        then: [
          { type: 'delete', key: from },
          { type: 'put', key, value: 'y', lease },
        ],
      });
      expect(await get(key)).toMatchObject({ expires_at });
    }
    await pass(10_000);
    expect((await call('GET', 'kv?prefix=')).items).toEqual([]);
  });

  test('adopts no rules for a caller without permission', async () => {
    const { token } = await call('POST', 'tokens', { name: 'reader', scope: 'read' });
    const reader = { authorization: `Bearer ${token}` };
    for (const headers of [reader, { ...reader, ...once }])
      expect(await call('PUT', 'kv/a?ttl=1', 'x', headers)).toMatchObject({ status: 403 });
    expect(machineAt(group(), 1).rulesVersion).toBe(14);
  });
});

describe('a counter', () => {
  test('admits exactly its limit in each window of one second', async () => {
    await get('rate');
    for (let second = 0; second < 10; second++) {
      const all = Array.from({ length: 8 }, () =>
        send('POST', 'increment/rate', { ttl: 1, max: 5 }),
      );
      const results = await fleet.world.settle(Promise.all(all));
      expect(results.filter(({ exceeded }) => exceeded === false)).toHaveLength(5);
      await pass(1_000);
    }
  });

  test('does not fall below min, but may rise towards it', async () => {
    expect(await increment('n', { by: -1, min: 0 })).toMatchObject({ value: 0, exceeded: true });
    expect(await get('n')).toMatchObject(missing);
    expect(await increment('n', { by: 9, min: 20 })).toMatchObject({ value: 9, exceeded: false });
    expect(await increment('n', { by: -10, min: 0 })).toMatchObject({ value: 9, exceeded: true });
    expect(await increment('n', { by: -9, min: 0 })).toMatchObject({ value: 0, exceeded: false });
  });

  test.each([
    ['0', '', 5, true],
    ['-1', '', 5, true],
    ['1', '', 5, false],
    ['0', '', undefined, false],
    ['0', '?ttl=1h', 5, false],
  ])('at %s%s with max %s opens a window: %s', async (value, query, max, opens) => {
    await call('PUT', `kv/n${query}`, value);
    expect(await increment('n', { ttl: 1, max })).toMatchObject({
      value: Number(value) + 1,
      created: false,
    });
    await pass(1_000);
    expect(await get('n')).toMatchObject(opens ? missing : { version: 2 });
  });

  test.each([false, true])(
    'stops a transaction with all_or_nothing (fenced: %s)',
    async (isFenced) => {
      const headers = isFenced ? await fence() : {};
      await increment('from', { by: 3 });
      const then = [
        { type: 'put', key: 'log', value: 'x' },
        { type: 'increment', key: 'to', by: 2, ttl: 60 },
        { type: 'increment', key: 'from', by: -2, min: 0 },
      ];
      const body = { all_or_nothing: true, then, else: [{ type: 'increment', key: 'to', max: 0 }] };
      const first = await txn(body, headers);
      expect(first).toMatchObject({ succeeded: true, exceeded: false });
      const results = [
        { value: 2, exceeded: false, resets_in_ms: expect.any(Number) },
        { value: 1, exceeded: true },
      ];
      for (const more of [{}, once, once])
        expect(await txn(body, { ...headers, ...more })).toMatchObject({
          succeeded: false,
          exceeded: true,
          revision: first.revision,
          results,
        });
      expect(await get('log')).toMatchObject({ version: 1 });
    },
  );
});

describe('a lease that a new TTL has ended', () => {
  const touch = (key: string) => call('POST', `touch/${key}`, { ttl: '1h' });

  test('is shown on later pages of a list, and at its revision', async () => {
    await call('PUT', 'kv/a?ttl=1h', 'x');
    const { expires_at, revision } = await call('PUT', 'kv/b?ttl=1h', 'x');
    const { next_cursor } = await call('GET', 'kv?prefix=&limit=1');
    await pass(1_000);
    await touch('b');
    const { items } = await call('GET', `kv?prefix=&limit=1&cursor=${next_cursor}`);
    expect(items).toMatchObject([{ key: 'b', expires_at }]);
    expect(await get(`b?revision=${revision}`)).toMatchObject({ expires_at });
  });

  test('is granted by a second revert, and only that adopts rules 18', async () => {
    const { revision, expires_at } = await call('PUT', 'kv/a?ttl=1h', 'good');
    await call('PUT', 'kv/a', 'mistake');
    for (let n = 0; n < 10; n += 1) await call('PUT', 'kv/other', 'x');
    for (const rules of [17, 18]) {
      await call('POST', 'revert', { key: 'a', at: revision });
      expect(await get('a')).toMatchObject({ value: 'good', expires_at });
      expect(machineAt(group(), 1).rulesVersion).toBe(rules);
      await touch('a');
      await call('PUT', 'kv/a', 'mistake');
    }
  });
});

test('all_or_nothing refuses to delete a counter before it checks its limit', async () => {
  await increment('z', { by: 100 });
  const remove = { type: 'delete', start: 'm' };
  const debit = { type: 'increment', key: 'z', by: -50, min: 0 };
  const transfer = (...then: object[]) =>
    txn({ all_or_nothing: true, then: [...then, { type: 'increment', key: 'a', by: 50 }] });
  expect(await transfer(remove, debit)).toMatchObject({ status: 400 });
  expect(await get('a')).toMatchObject(missing);
  expect(await transfer(debit, remove)).toMatchObject({ succeeded: true });
});

describe('while a member runs version 0.3.0', () => {
  beforeEach(() => {
    oldSlot = 3;
  });

  test('a TTL is an ordinary lease, and new operations are refused', async () => {
    expect(await call('PUT', 'kv/a?ttl=500ms', 'x')).toEqual({
      revision: 2,
      created: true,
      lease: expect.any(String),
      ttl: 2,
    });
    expect(await call('PUT', 'kv/a?ttl=9', 'x', { 'if-match': '"1"' })).toMatchObject({
      status: 412,
    });
    expect(await leases()).toHaveLength(1);
    expect((await increment('n', { ttl: 5 })).resets_in_ms).toBeGreaterThan(5_000);
    for (const refused of [
      await call('POST', 'touch/a', { ttl: 5 }),
      await increment('n', { by: -5, min: 0 }),
      await txn({ then: [{ type: 'put', key: 'a', value: '', ttl: 5 }] }),
      await txn({ all_or_nothing: true, then: [{ type: 'increment', key: 'n' }] }),
    ])
      expect(refused).toMatchObject({ code: 'not-ready', outcome: 'not-applied' });
    expect(machineAt(group(), 1).rulesVersion).toBe(16);
  });

  test('concurrent writes with a TTL fall back without trying other members', async () => {
    await increment('n', {});
    const before = fleet.world.now;
    const writes = [
      send('PUT', 'kv/a?ttl=9', 'x'),
      send('PUT', 'kv/b?ttl=9', 'x'),
      send('PUT', 'kv/c?ttl=9', 'x', once),
      send('POST', 'increment/d', { ttl: 9 }),
    ];
    expect(await fleet.world.settle(Promise.all(writes))).toMatchObject(
      writes.map(() => ({ created: true })),
    );
    // In virtual time, a call takes 2 ms.
    expect(fleet.world.now - before).toBeLessThan(100);
  });

  test('only the first put with a TTL waits for the version of an unreachable member', async () => {
    await call('PUT', 'kv/a', 'x');
    group().stopAll();
    group().drop = ({ from, to }) => from === 3 || to === 3;
    await call('PUT', 'kv/a?ttl=60', 'x');
    expect(await call('PUT', 'kv/a?ttl=60&timeout=500ms', 'x')).toMatchObject({ ttl: 60 });
  });

  test('an idempotent write gets its result again after the upgrade', async () => {
    const put = () => call('PUT', 'kv/a?ttl=60', 'x', once);
    const add = () => increment('n', { ttl: 60 }, { 'idempotency-key': 'b' });
    const first = await put();
    expect(await put()).toEqual(first);
    await add();
    oldSlot = 0;
    group().stopAll();
    expect(await call('PUT', 'kv/b?ttl=60', 'x')).toHaveProperty('expires_at');
    expect(await put()).toEqual(first);
    expect(await add()).toMatchObject({ value: 1, revision: 3 });
    expect(await get('a')).not.toHaveProperty('expires_at');
  });
});
