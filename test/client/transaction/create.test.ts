/** `tx.create` writes a key that must not exist. */
import { expect, test } from 'vitest';
import { type Client, Conflict, type Transaction } from '../../../client/index.ts';
import { inProcess } from '../in-process.ts';

const exists = (key: string) => ({
  name: 'Conflict',
  code: 'precondition-failed',
  status: 412,
  outcome: 'not-applied',
  details: { key },
});
const pay = (db: Pick<Client, 'transaction'>) =>
  db.transaction((tx) => {
    tx.increment('credits', { by: -30, min: 0 });
    tx.create('payments/1', { amount: 30 }, { lease: 'keep' });
  });

test('a payment takes one request, and a repeated payment reports its key although the credits are spent', async () => {
  const { db, requests } = inProcess();
  await db.put('credits', 50);
  await pay(db);
  expect(requests).toHaveLength(2);
  const error = await pay(db).catch((thrown) => thrown);
  expect(error).toBeInstanceOf(Conflict);
  expect(error).toMatchObject({ ...exists('payments/1'), revision: 3 });
  expect([error.item.json(), (await db.get('credits'))?.json()]).toEqual([{ amount: 30 }, 20]);
});

test('it works under a lock', async () => {
  const { db } = inProcess();
  await db.put('credits', 90);
  const released = await db.withLock('locks/job', async (lock) => {
    await pay(lock);
    await expect(pay(lock)).rejects.toMatchObject(exists('payments/1'));
    return lock;
  });
  await expect(pay(released)).rejects.toMatchObject({ code: 'fenced-out' });
});

test.each<[string, (tx: Transaction) => unknown]>([
  ['old', (tx) => tx.get('old')],
  ['old', (tx) => tx.list({ prefix: '' })],
  ['new', (tx) => tx.put('new', 1)],
  ['new', (tx) => tx.create('new', 1)],
])('the key %s exists after %s', async (key, earlier) => {
  const { db, events } = inProcess();
  await db.put('old', 0);
  const creating = db.transaction(async (tx) => {
    await earlier(tx);
    tx.create(key, 2);
  });
  await expect(creating).rejects.toMatchObject(exists(key));
  expect([events, (await db.list({ prefix: '' })).revision]).toEqual([[], 2]);
});

test('an earlier delete frees the key, but a later one does not lift the condition', async () => {
  const { db } = inProcess();
  await db.put('a', 0);
  await db.transaction((tx) => [tx.delete('a'), tx.create('a', 1)]);
  await expect(db.transaction((tx) => [tx.create('a', 2), tx.delete('a')])).rejects.toMatchObject(
    exists('a'),
  );
  expect((await db.get('a'))?.json()).toBe(1);
});

/** The commit's probes do not cover 60 of these keys. */
const longKeys = (count: number) => Array.from({ length: count }, (_, n) => String(n).padEnd(200));

test.each([0, 60])('it runs again if a read has changed too (%i other reads)', async (count) => {
  const { db } = inProcess();
  const order = (meanwhile?: () => Promise<unknown>) =>
    db.transaction(async (tx) => {
      await tx.getMany(longKeys(count));
      const number = Number((await tx.get('last'))?.text() ?? 0) + 1;
      if (number === 1) await meanwhile?.();
      tx.create(`orders/${number}`, '');
      tx.put('last', number);
      return number;
    });
  expect(await order(order)).toBe(2);
});

test('it finds an existing key that the probes do not cover', async () => {
  const { db } = inProcess();
  await db.put('taken', 1);
  const creating = db.transaction((tx) =>
    [...longKeys(60), 'taken'].map((key) => tx.create(key, 2)),
  );
  await expect(creating).rejects.toMatchObject(exists('taken'));
});
