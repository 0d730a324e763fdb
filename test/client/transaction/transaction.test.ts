/** The behavior of `db.transaction` on a healthy service. */
import * as v from 'valibot';
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Client, Item, Transaction } from '../../../client/index.ts';
import { inProcess } from '../in-process.ts';

const invalid = { code: 'invalid-value', outcome: 'not-applied' };
const texts = (items: readonly (Item | null)[]) => items.map((item) => item?.text() ?? null);
const keysIn = async (db: Client) => (await db.list({ prefix: '' })).items.map(({ key }) => key);
const numbered = (count: number) => Array.from({ length: count }, (_, n) => `n/${1_000 + n}`);

async function fill(db: Client, keys: readonly string[], value = '1') {
  for (let at = 0; at < keys.length; at += 128)
    await db.transaction((tx) => {
      for (const key of keys.slice(at, at + 128)) tx.put(key, value);
    });
}

/** Runs `meanwhile` during the first attempt, after `read`. Returns the number of attempts. */
async function attemptsOf(
  db: Client,
  read: (tx: Transaction) => Promise<unknown>,
  meanwhile: () => Promise<unknown>,
) {
  let attempts = 0;
  await db.transaction(async (tx) => {
    await read(tx);
    if (++attempts === 1) await meanwhile();
    tx.put('done', attempts);
  });
  return attempts;
}

function warnings() {
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  return warn.mock.calls;
}

test('reading together and then writing takes two requests, and either alone takes one', async () => {
  const { db, requests } = inProcess();
  const counted = async (work: (tx: Transaction) => unknown) => {
    requests.length = 0;
    await db.transaction(work);
    return requests.length;
  };
  const read = (tx: Transaction) =>
    Promise.all([tx.get('a'), tx.getMany(['a', 'b']), tx.list({ prefix: 'c' })]);
  const write = (tx: Transaction) => [tx.put('a', 1), tx.delete('b'), tx.increment('c')];
  expect(await counted(() => {})).toBe(0);
  expect(await counted(write)).toBe(1);
  expect(await counted(read)).toBe(1);
  expect(await counted((tx) => read(tx).then(() => write(tx)))).toBe(2);
  expect(await counted((tx) => read(tx).then(() => tx.getMany(['a', 'b', 'c'])))).toBe(1);
  expect(await counted((tx) => read(tx).then(() => tx.get('d')))).toBe(2);
});

test('the writes share one revision, and the result is that of the last attempt', async () => {
  const { db } = inProcess();
  await db.put('a', 1);
  const result = await db.transaction(async (tx) => {
    const a = Number((await tx.get('a'))?.text());
    if (a === 1) await db.put('a', 5);
    tx.put('a', a + 1);
    tx.put('b', { a });
    return a;
  });
  expect(result).toBe(5);
  expect(await db.getMany(['a', 'b'])).toMatchObject([
    { value: '6', revision: 4 },
    { value: '{"a":5}', revision: 4 },
  ]);
});

test('reads see the earlier writes, and the last write of a key wins', async () => {
  const { db } = inProcess();
  await fill(db, ['a', 'b', 'c', 'd']);
  await db.transaction(async (tx) => {
    const before = Promise.all([tx.get('a'), tx.list({ prefix: '' }, { limit: 2 })]);
    tx.delete('a');
    tx.put('b', 'first');
    tx.delete('b');
    tx.delete('c');
    tx.put('c', 'new');
    tx.put('e', 'new');
    expect(await before).toMatchObject([{ key: 'a' }, { items: [{ key: 'a' }, { key: 'b' }] }]);
    expect(await tx.getMany(['a', 'c'])).toMatchObject([null, { value: 'new', revision: 0 }]);
    expect(texts((await tx.list({ prefix: '' }, { limit: 2 })).items)).toEqual(['new', '1']);
    expect(texts((await tx.list({ start: 'd' })).items)).toEqual(['1', 'new']);
    expect((await tx.list({ end: 'c' })).items).toEqual([]);
  });
  expect(await keysIn(db)).toEqual(['c', 'd', 'e']);
});

test('keys are matched and sorted as bytes, and a put copies its key and value', async () => {
  const { db } = inProcess();
  const binary = Uint8Array.of(0xff, 1);
  const listed = await db.transaction(async (tx) => {
    const [key, value, object] = [Buffer.from(binary), Buffer.from(binary), { n: 1 }];
    tx.put(key, value);
    tx.put('\u{1f600}', object);
    tx.put('\uffff', object, { schema: v.object({ n: v.number() }) });
    tx.put(new TextEncoder().encode('é'), new TextEncoder().encode('text'));
    key.fill(0);
    value.fill(0);
    object.n = 2;
    expect((await tx.get('é'))?.value).toBe('text');
    expect((await tx.list({ prefix: Uint8Array.of(0xff) })).items).toHaveLength(1);
    return (await tx.list({ prefix: '' })).items;
  });
  const shown = ({ key, keyBytes, value }: Item) => ({ key, keyBytes, value });
  expect(listed.map(({ value }) => value)).toEqual(['text', '{"n":1}', '{"n":1}', binary]);
  expect((await db.list({ prefix: '' })).items.map(shown)).toEqual(listed.map(shown));
  expect(
    await attemptsOf(
      db,
      (tx) => tx.get(binary),
      () => db.delete(binary),
    ),
  ).toBe(2);
});

test('a put removes the TTL unless it has `ttl` or `lease`', async () => {
  const { db } = inProcess();
  const { lease } = await db.put('kept', 1, { ttl: '1h' });
  for (const key of ['removed', 'deleted']) await db.put(key, 1, { ttl: '1h' });
  await db.transaction(async (tx) => {
    await tx.get('missing');
    tx.delete('deleted');
    tx.put('new', 1, { ttl: '1m' });
    for (const key of ['kept', 'new', 'missing', 'deleted']) tx.put(key, 2, { lease: 'keep' });
    tx.put('removed', 2);
    tx.put('shared', 2, { lease: { id: lease as string } });
  });
  const items = await db.getMany(['kept', 'shared', 'new', 'removed', 'missing', 'deleted']);
  const leases = [lease, lease, expect.any(String), null, null, null];
  expect(items).toMatchObject(leases.map((id) => ({ value: '2', lease: id })));
});

test('increments add up, cause no conflict, and have limits on their total', async () => {
  const { db } = inProcess();
  await db.put('credits', 10);
  const spend = (...amounts: number[]) =>
    db.transaction((tx) => {
      tx.increment('orders', { ttl: '1h' });
      for (const [at, by] of amounts.entries())
        tx.increment('credits', { by: -by, min: at === 0 ? 0 : -100 });
      tx.put(`spent/${amounts}`, true);
    });
  await expect(spend(6, 5)).rejects.toMatchObject({
    code: 'counter-limit',
    outcome: 'not-applied',
    retryable: false,
    details: { key: 'credits', value: 10 },
  });
  expect(await keysIn(db)).toEqual(['credits']);
  await spend(12, -3);
  expect(await db.getMany(['credits', 'orders'])).toMatchObject([
    { value: '1' },
    { value: '1', expiresAt: expect.any(Date) },
  ]);
  const increment = (tx: Transaction) => tx.get('other').then(() => tx.increment('credits'));
  expect(await attemptsOf(db, increment, () => db.increment('credits'))).toBe(1);
  expect((await db.get('credits'))?.value).toBe('3');
});

test('schemas parse what is read, and check what is written', async () => {
  const { db } = inProcess();
  const schema = v.object({ n: v.number() });
  await db.put('a', { n: 1 });
  const sum = await db.transaction(async (tx) => {
    tx.put('b', { n: 2 }, { schema });
    tx.put('text', '7', { schema: v.string() });
    const one = await tx.get('a', { schema });
    const [two] = await tx.getMany(['b'], { schema });
    const { items } = await tx.list({ end: 'c' }, { schema });
    return [one, two, ...items].reduce((total, item) => total + (item?.value.n ?? 0), 0);
  });
  expect(sum).toBe(6);
  expect((await db.get('text', { schema: v.string() }))?.value).toBe('7');
});

// biome-ignore lint/suspicious/noExplicitAny: these calls do not compile
const mistakes: Record<string, (tx: any) => unknown> = {
  'an unknown option of get': (tx) => tx.get('a', { consistency: 'serializable' }),
  'an unknown option of list': (tx) => tx.list({ prefix: '' }, { sort: 'mod' }),
  'an unknown option of put': (tx) => tx.put('a', 1, { ifRevision: 1 }),
  'an option of delete': (tx) => tx.delete('a', { ifRevision: 1 }),
  'an amount in place of the options': (tx) => tx.increment('a', -5),
  'a fractional amount': (tx) => tx.increment('a', { by: 0.5 }),
  'a range to delete': (tx) => tx.delete({ prefix: 'a' }),
  'a list without a range': (tx) => tx.list({}),
  'a list of a string': (tx) => tx.list('a'),
  'an empty end': (tx) => tx.list({ prefix: 'a', end: '' }),
  'a limit of 0': (tx) => tx.list({ prefix: 'a' }, { limit: 0 }),
  'keys that are no array': (tx) => tx.getMany('ab'),
  'an empty key': (tx) => tx.get(''),
  'an undefined value': (tx) => tx.put('a', undefined),
  'a promise as the value': (tx) => tx.put('a', Promise.resolve(1)),
  'a TTL without a unit': (tx) => tx.put('a', 1, { ttl: '5' }),
  'both a TTL and a lease': (tx) => tx.put('a', 1, { ttl: '5s', lease: 'keep' }),
  'a value that does not match its schema': (tx) => tx.put('a', 1, { schema: v.string() }),
  'a get after an increment': (tx) => tx.increment('a') ?? tx.get('a'),
  'a list after an increment': (tx) => tx.increment('a') ?? tx.list({ prefix: 'a' }),
  'a put after an increment': (tx) => tx.increment('a') ?? tx.put('a', 1),
  'an increment after a delete': (tx) => tx.delete('a') ?? tx.increment('a'),
};

test.each(Object.entries(mistakes))('%s writes nothing, even if it is caught', async (_, call) => {
  const { db, requests } = inProcess();
  const done = db.transaction(async (tx) => {
    tx.put('first', 1);
    await (async () => call(tx))().catch(() => {});
  });
  await expect(done).rejects.toMatchObject(invalid);
  expect(requests).toEqual([]);
});

test('a transaction needs a function, and accepts only `timeout` and `signal`', async () => {
  const { db } = inProcess();
  await expect(db.transaction({ compare: [] } as never)).rejects.toMatchObject(invalid);
  await expect(db.transaction(() => {}, { once: 'a' } as never)).rejects.toMatchObject(invalid);
});

test('an error of the callback is rethrown, and nothing is written', async () => {
  const { db } = inProcess();
  // The conflict of another transaction is not a reason to run this one again.
  const error = Object.assign(new Error('mine'), { code: 'txn-conflict' });
  const work = vi.fn(async (tx: Transaction) => {
    tx.put('a', 1);
    throw error;
  });
  await expect(db.transaction(work)).rejects.toBe(error);
  expect([work.mock.calls.length, await keysIn(db)]).toEqual([1, []]);
});

test.each(['stored', 'cached', 'written'])(
  'a forgotten await of a %s key commits nothing',
  async (key) => {
    const { db } = inProcess();
    let forgotten: Promise<unknown> = Promise.resolve();
    const done = db.transaction(async (tx) => {
      await tx.get('cached');
      tx.put('written', 1);
      forgotten = tx.get(key).then(() => tx.put('second', 1));
      forgotten.catch(() => {});
    });
    await expect(done).rejects.toMatchObject({
      ...invalid,
      message: expect.stringContaining('pending'),
    });
    await expect(forgotten).rejects.toMatchObject(invalid);
    expect(await keysIn(db)).toEqual([]);
  },
);

test('`tx` throws after its transaction', async () => {
  const { db } = inProcess();
  const tx = await db.transaction((own) => own);
  expect(() => tx.put('a', 1)).toThrow('has ended');
  await expect(tx.get('a')).rejects.toMatchObject(invalid);
});

test('a nested transaction is independent', async () => {
  const { db } = inProcess();
  const done = db.transaction(async (tx) => {
    tx.put('outer', 1);
    await db.transaction(async (inner) => inner.put('inner', await inner.get('outer')));
    throw new Error('undone');
  });
  await expect(done).rejects.toThrow('undone');
  expect(texts(await db.getMany(['outer', 'inner']))).toEqual([null, 'null']);
});

const list = (limit?: number) => (tx: Transaction) => tx.list({ prefix: 'k/' }, { limit });
const get = (key: string) => (tx: Transaction) => tx.get(key);

test.for([
  ['a changed key', get('k/2'), 'put', 'k/2'],
  ['a deleted key', get('k/2'), 'delete', 'k/2'],
  ['a created key', get('k/3'), 'put', 'k/3'],
  ['a key inserted into a list', list(), 'put', 'k/9'],
  ['a key deleted from a list', list(), 'delete', 'k/4'],
  ['a key inserted before the limit', list(2), 'put', 'k/3'],
  ['a key inserted into a list that is shorter than its limit', list(4), 'put', 'k/9'],
] as const)('%s is a conflict, and the event names it', async ([, read, method, key]) => {
  const { db, events } = inProcess();
  await fill(db, ['k/2', 'k/4', 'k/6']);
  const change = () => (method === 'put' ? db.put(key, 2) : db.delete(key));
  expect(await attemptsOf(db, read, change)).toBe(2);
  const error = { code: 'txn-conflict', message: expect.stringContaining(key), details: { key } };
  expect(events).toMatchObject([{ type: 'retry', failures: 1, error }]);
});

test('changes outside a range, or after the limit of a list, are no conflict', async () => {
  const { db } = inProcess();
  await fill(db, ['k/2', 'k/4', 'k/6']);
  expect(await attemptsOf(db, list(2), () => fill(db, ['k/40', 'k/6']))).toBe(1);
  expect(await attemptsOf(db, list(), () => fill(db, ['k', 'k0']))).toBe(1);
});

test('a conflict whose keys do not fit into the response is still retried', async () => {
  const { db, events } = inProcess();
  const long = `k/${'a'.repeat(20_000)}`;
  for (const read of [list(), get(long)])
    expect(await attemptsOf(db, read, () => db.put(long, 1))).toBe(2);
  const errors = events.map((event) => event.type === 'retry' && event.error);
  expect(errors).toMatchObject([{ code: 'txn-conflict' }, { code: 'txn-conflict' }]);
});

test('a commit has at most 1,000 comparisons and writes, and warns once near that limit', async () => {
  const { db } = inProcess();
  const warned = warnings();
  const run = (on: Pick<Client, 'transaction'>, reads: number, writes: number) =>
    on
      .transaction(async (tx) => {
        await tx.getMany(numbered(reads));
        for (const key of numbered(writes)) tx.put(key, 1);
      })
      .catch((error) => error.code);
  await run(db, 800, 1);
  expect(warned).toEqual([]);
  for (const [on, max] of [
    [db, 1_000],
    [db.heldLock(await db.acquireLock('locks/job')), 1_000],
  ] as const) {
    expect(await run(on, max, max)).toBeUndefined();
    expect(await run(on, max + 1, 1)).toBe('txn-too-large');
    expect(await run(on, 0, max + 1)).toBe('txn-too-large');
  }
  expect(warned).toEqual([[expect.stringContaining('1000 comparisons')]]);
  const read = (tx: Transaction) => tx.list({ prefix: 'n/' }, { limit: 127 });
  expect(await attemptsOf(db, read, () => db.put('n/1126', 2))).toBe(2);
});

// The previous test has used up the warning that this one would cause.
test('overlapping lists commit if a comparison for each key fits, although counts would not', async () => {
  const { db } = inProcess();
  await fill(db, numbered(36));
  const windows = Array.from({ length: 66 }, (_, n) => ({
    start: `n/${1_000 + (n >> 1)}`,
    end: `n/${1_002 + (n >> 1) + (n % 2)}`,
  }));
  const read = (tx: Transaction) => Promise.all(windows.map((range) => tx.list(range)));
  expect(await attemptsOf(db, read, async () => {})).toBe(1);
});

test('a commit can have 1.5 MiB, even of bytes that JSON would escape', {
  tags: 'long',
}, async () => {
  const { db } = inProcess();
  const zeros = new Uint8Array(1_000_000);
  const put = (...keys: string[]) =>
    db.transaction((tx) => {
      for (const key of keys) tx.put(key, zeros);
    });
  await put('a');
  expect((await db.get('a'))?.size).toBe(zeros.length);
  await expect(put('a', 'b')).rejects.toMatchObject({ code: 'value-too-large' });
});

test('a list is never truncated, and gets are unlimited without writes', {
  tags: 'long',
}, async () => {
  const { db } = inProcess();
  await fill(db, numbered(1_001));
  const count = (limit?: number, start = 'n/') =>
    db
      .transaction(async (tx) => (await tx.list({ start }, { limit })).items.length)
      .catch((error) => error.code);
  expect([await count(1_000), await count(undefined, 'n/1001')]).toEqual([1_000, 1_000]);
  expect([await count(), await count(1_001)]).toEqual(['txn-too-large', 'txn-too-large']);
  const items = await db.transaction((tx) => tx.getMany(numbered(1_002)));
  expect(items.map((item) => item?.key)).toEqual([...numbered(1_001), undefined]);
});

test("a lock's transaction is fenced, and cannot write under the lock's name", async () => {
  const { db } = inProcess();
  const lock = db.heldLock(await db.acquireLock('locks/job'));
  for (const key of ['locks/job/a', Uint8Array.of(...Buffer.from('locks/job/'), 0xff)]) {
    await expect(lock.transaction((tx) => tx.put(key, 1))).rejects.toMatchObject(invalid);
    await expect(lock.transaction((tx) => tx.delete(key))).rejects.toMatchObject(invalid);
  }
  const pay = (tx: Transaction) => tx.get('a').then(() => tx.increment('n', { max: 1 }));
  await lock.transaction(pay);
  await expect(lock.transaction(pay)).rejects.toMatchObject({ code: 'counter-limit' });
  await lock.release();
  await expect(lock.transaction(pay)).rejects.toMatchObject({ code: 'fenced-out' });
});

test("a lock's txn refuses a write under the lock's name", async () => {
  const { db } = inProcess();
  const lock = db.heldLock(await db.acquireLock('locks/report'));
  // biome-ignore lint/suspicious/noThenProperty: a field of a transaction; nobody awaits it
  const put = (key: string) => lock.txn({ then: [{ type: 'put', key, value: 1 }] });
  await put('locks/reports');
  await expect(put('locks/report/state')).rejects.toThrow('reserved for the lock');
});

test('txn refuses a callback', async () => {
  const { db, requests } = inProcess();
  await expect(db.txn((() => {}) as never)).rejects.toMatchObject(invalid);
  expect(requests).toEqual([]);
});

test('if the callback of update returns nothing, update returns the stored value', async () => {
  const { db } = inProcess();
  const { revision } = await db.put('user', { visits: 1 });
  const change = (user?: { visits: number }) => {
    if (user) user.visits += 1;
    return undefined;
  };
  const schema = v.object({ visits: v.number() });
  expect(await db.update('user', change)).toEqual({ visits: 1 });
  expect(await db.update('user', change, { schema })).toEqual({ visits: 1 });
  expect((await db.get('user'))?.revision).toBe(revision);
});
