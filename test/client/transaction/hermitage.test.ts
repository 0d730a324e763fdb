/**
 * The anomalies that Martin Kleppmann's Hermitage tests (https://github.com/ept/hermitage). A serializable
 * database prevents all of them. The table is the keys `t/1` and `t/2`, with the values 10 and 20.
 */
import { beforeEach, expect, test } from 'vitest';
import type { Client, Transaction } from '../../../client/index.ts';
import { inProcess } from '../in-process.ts';

let db: Client;

beforeEach(async () => {
  ({ db } = inProcess());
  await db.transaction((tx) => [tx.put('t/1', 10), tx.put('t/2', 20)]);
});

const rows = async (from: Pick<Transaction, 'list'> | Client = db) =>
  (await from.list({ prefix: 't/' })).items.map((item) => item.json<number>());
const row = async (tx: Transaction, id: number) => (await tx.get(`t/${id}`))?.json<number>();

/** Opens a transaction that the test drives. It ends as `aborted` instead of running again. */
async function begin() {
  const opened = Promise.withResolvers<Transaction>();
  const end = Promise.withResolvers<void>();
  let attempts = 0;
  const done = db
    .transaction((tx) => {
      if (++attempts > 1) throw new Error('conflict');
      opened.resolve(tx);
      return end.promise;
    })
    .then(
      () => 'committed',
      (error) => (/^(conflict|rollback)$/.test(error.message) ? 'aborted' : Promise.reject(error)),
    );
  return {
    ...(await opened.promise),
    commit: () => Promise.resolve(end.resolve()).then(() => done),
    rollBack: () => Promise.resolve(end.reject(new Error('rollback'))).then(() => done),
  };
}

const two = () => Promise.all([begin(), begin()]);

test('G0: writes of two transactions do not interleave', async () => {
  const [t1, t2] = await two();
  t1.put('t/1', 11);
  t2.put('t/1', 12);
  t1.put('t/2', 21);
  await t1.commit();
  expect(await rows()).toEqual([11, 21]);
  t2.put('t/2', 22);
  await t2.commit();
  expect(await rows()).toEqual([12, 22]);
});

test('G1a: an aborted write is never read', async () => {
  const [t1, t2] = await two();
  t1.put('t/1', 101);
  expect(await rows(t2)).toEqual([10, 20]);
  await t1.rollBack();
  expect([await rows(t2), await t2.commit(), await rows()]).toEqual([
    [10, 20],
    'committed',
    [10, 20],
  ]);
});

test('G1b: an intermediate write is never read', async () => {
  const [t1, t2] = await two();
  t1.put('t/1', 101);
  expect(await rows(t2)).toEqual([10, 20]);
  t1.put('t/1', 11);
  await t1.commit();
  expect([await rows(t2), await t2.commit(), await rows()]).toEqual([
    [10, 20],
    'committed',
    [11, 20],
  ]);
});

test('G1c: information does not flow in a circle', async () => {
  const [t1, t2] = await two();
  t1.put('t/1', 11);
  t2.put('t/2', 22);
  expect([await row(t1, 2), await row(t2, 1)]).toEqual([20, 10]);
  expect([await t1.commit(), await t2.commit()]).toEqual(['committed', 'aborted']);
});

test('OTV: a transaction that was observed does not vanish', async () => {
  const [t1, t2] = await two();
  const t3 = await begin();
  t1.put('t/1', 11);
  t1.put('t/2', 19);
  t2.put('t/1', 12);
  await t1.commit();
  expect(await row(t3, 1)).toBe(11);
  t2.put('t/2', 18);
  await t2.commit();
  expect([await row(t3, 2), await t3.commit()]).toEqual([19, 'committed']);
});

test('PMP: a second list does not see an insert', async () => {
  const [t1, t2] = await two();
  expect(await rows(t1)).toEqual([10, 20]);
  t2.put('t/3', 30);
  await t2.commit();
  expect([await rows(t1), await t1.commit()]).toEqual([[10, 20], 'committed']);
});

test('PMP: a delete by predicate conflicts with an update', async () => {
  const [t1, t2] = await two();
  for (const [at, value] of (await rows(t1)).entries()) t1.put(`t/${at + 1}`, value + 10);
  t2.delete(`t/${(await rows(t2)).indexOf(20) + 1}`);
  expect([await t1.commit(), await t2.commit()]).toEqual(['committed', 'aborted']);
  expect(await rows()).toEqual([20, 30]);
});

test('P4: an update is not lost', async () => {
  const [t1, t2] = await two();
  for (const tx of [t1, t2]) tx.put('t/1', Number(await row(tx, 1)) + 1);
  expect([await t1.commit(), await t2.commit()]).toEqual(['committed', 'aborted']);
});

test.each([
  ['reads', () => {}, 'committed'],
  ['writes', (tx: Transaction) => tx.delete('t/2'), 'aborted'],
])('G-single: a transaction that %s has no read skew', async (_, write, outcome) => {
  const [t1, t2] = await two();
  expect(await row(t1, 1)).toBe(10);
  t2.put('t/1', 12);
  t2.put('t/2', 18);
  await t2.commit();
  expect(await row(t1, 2)).toBe(20);
  write(t1);
  expect([await t1.commit(), await rows()]).toEqual([outcome, [12, 18]]);
});

test('G2-item: there is no write skew', async () => {
  const [t1, t2] = await two();
  for (const tx of [t1, t2]) await tx.getMany(['t/1', 't/2']);
  t1.put('t/1', 11);
  t2.put('t/2', 21);
  expect([await t1.commit(), await t2.commit()]).toEqual(['committed', 'aborted']);
});

test('G2: two inserts that each depend on a list do not both commit', async () => {
  const [t1, t2] = await two();
  for (const tx of [t1, t2]) expect(await rows(tx)).toEqual([10, 20]);
  t1.put('t/3', 30);
  t2.put('t/4', 42);
  expect([await t1.commit(), await t2.commit()]).toEqual(['committed', 'aborted']);
});

test('G2: a reader in between does not close a cycle', async () => {
  const [t1, t2] = await two();
  expect(await rows(t1)).toEqual([10, 20]);
  t2.put('t/2', Number(await row(t2, 2)) + 5);
  await t2.commit();
  expect(await db.transaction(rows)).toEqual([10, 25]);
  t1.put('t/1', 0);
  expect(await t1.commit()).toBe('aborted');
});
