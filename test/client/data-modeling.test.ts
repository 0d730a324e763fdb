/** The booking application of docs/develop/data-modeling.md runs unchanged, and the page's tables hold. */
import { beforeEach, expect, test } from 'vitest';
import type { Client } from '../../client/index.ts';
import { Listing } from '../../src/router/procedures/listing.ts';
import { inProcess } from './in-process.ts';
import { listFunctions } from './scheduled/kit.ts';
import { importPage } from './tables/kit.ts';
import { virtual } from './transaction/virtual.ts';

const { book, cancel, rename, bookingsOf, addSeats } = await importPage('data-modeling');

let db: Client;
beforeEach(() => {
  ({ db } = inProcess());
});

const booking = (start: number, end: number, rest = {}) => ({
  id: `${start}-${end}`,
  room: 'a',
  guest: 'ann',
  start,
  end,
  seats: 2,
  ...rest,
});
const keysOf = async (prefix: string) => (await db.list({ prefix })).items.map(({ key }) => key);
const startsOf = ({ bookings }: { bookings: { start: number }[] }) =>
  bookings.map(({ start }) => start);

test.for([
  [5, 9, 'booked'],
  [20, 100, 'booked'],
  [5, 10, 'taken'],
  [9, 12, 'taken'],
  [12, 15, 'taken'],
  [19, 30, 'taken'],
  [0, 500, 'taken'],
] as const)('beside 9 to 20 and 100 to 110, %i to %i is %s', async ([start, end, result]) => {
  for (const other of [booking(9, 20), booking(100, 110)]) await book(db, other);
  expect(await book(db, booking(start, end))).toBe(result);
});

test('one of several overlapping requests wins, and can be repeated and canceled', async () => {
  const requests = [booking(1, 5), booking(2, 6), booking(3, 7)];
  const results = await Promise.all(requests.map((request) => book(db, request)));
  expect(results.toSorted()).toEqual(['booked', 'taken', 'taken']);
  const winner = requests[results.indexOf('booked')];
  expect(await book(db, winner)).toBe('booked');
  await cancel(db, winner?.id);
  expect(await keysOf('')).toEqual([]);
});

test('one user gets a name, and frees the old one', async () => {
  await db.put('users/u1', { email: 'ann@example.com' });
  await rename(db, 'u1', 'ann');
  await rename(db, 'u2', 'bob');
  const results = await Promise.all([rename(db, 'u1', 'sam'), rename(db, 'u2', 'Sam')]);
  expect(results.toSorted()).toEqual([false, true]);
  expect(await rename(db, results[0] ? 'u1' : 'u2', 'SAM')).toBe(true);
  expect(await keysOf('usernames/')).toEqual([
    `usernames/${results[0] ? 'bob' : 'ann'}`,
    'usernames/sam',
  ]);
});

test.for<[() => Promise<unknown>, string, unknown, unknown]>([
  [() => db.put('c/k', { seats: 2 }), '{"seats":2}', { seats: 2 }, { seats: 2 }],
  [() => db.put('c/k', 'open'), 'open', 'throws', 'open'],
  [() => db.put('c/k', '1.10'), '1.10', 1.1, 1.1],
  [() => db.update('c/k', () => 'open'), '"open"', 'open', 'open'],
])('%s stores %s', async ([write, ...expected]) => {
  await write();
  const config = await db.config('c/');
  config.close();
  const updated = await db.update('c/k', () => undefined).catch(() => 'throws');
  expect([(await db.get('c/k'))?.text(), updated, config.get('k')]).toEqual(expected);
});

test.for<[() => Promise<unknown>, string]>([
  [() => db.put('k', 2), 'removed'],
  [() => db.transaction((tx) => tx.put('k', 2)), 'removed'],
  [() => db.transaction((tx) => tx.put('k', 2, { lease: 'keep' })), 'kept'],
  [() => db.put('k', 2, { lease: 'keep' }), 'kept'],
  [() => db.update('k', () => 2), 'kept'],
  [() => db.update('k', () => 2, { ttl: '2h' }), 'replaced'],
  [() => db.update('k', () => 2, { ttl: null }), 'removed'],
  [() => db.increment('k', { ttl: '2h' }), 'kept'],
  [() => db.touch('k', { ttl: '2h' }), 'replaced'],
])('after %s, the TTL is %s', async ([write, expected]) => {
  const expiry = async () => Number((await db.get('k'))?.expiresAt ?? 0);
  await db.put('k', 1, { ttl: '1h' });
  const before = await expiry();
  await write();
  const after = await expiry();
  expect(before).toBeGreaterThan(0);
  expect(after ? (after === before ? 'kept' : 'replaced') : 'removed').toBe(expected);
});

// These come last, because the clock stays virtual for the rest of the file.
virtual("a user's text stays in its own range, and an invalid time is refused", async ({ db }) => {
  await book(db, booking(1, 9, { room: 'a/0000000000000002', guest: 'ann/b' }));
  await book(db, booking(10, 11, { guest: 'anna' }));
  expect(await book(db, booking(1, 8))).toBe('booked');
  expect((await bookingsOf(db, 'ann')).bookings).toEqual([booking(1, 8)]);
  for (const invalid of [booking(-1, 0), booking(20.5, 30), booking(30, 30)])
    await expect(book(db, invalid)).rejects.toThrow(RangeError);
});

virtual("another booking's ID is refused", async ({ db }) => {
  await book(db, booking(1, 5, { id: '1' }));
  for (const other of [{ guest: 'bob' }, { room: 'b' }, { start: 2 }, { end: 6 }])
    await expect(book(db, booking(1, 5, { id: '1', ...other }))).rejects.toThrow('this ID');
  expect((await bookingsOf(db, 'ann', null)).bookings).toHaveLength(1);
});

virtual('a later page has current data', async ({ db }) => {
  const starts = Array.from({ length: 22 }, (_, n) => n);
  for (const start of starts) await book(db, booking(start, start + 1));
  const first = await bookingsOf(db, 'ann');
  expect(startsOf(first)).toEqual(starts.slice(0, 20));
  await cancel(db, '20-21');
  await book(db, booking(30, 31));
  const second = await bookingsOf(db, 'ann', first.cursor);
  expect([startsOf(second), second.cursor]).toEqual([[21, 30], null]);
});

virtual('old bookings get their new field when they are read, and in batches', async (tenant) => {
  const { db } = tenant;
  listFunctions(tenant, new Listing([addSeats]));
  await db.transaction((tx) => {
    for (let n = 0; n < 450; n++)
      tx.put(`bookings/${n}`, booking(n, n + 1, { id: `${n}`, seats: n % 2 ? 3 : undefined }));
  });
  expect((await bookingsOf(db, 'ann')).bookings[0]).toEqual(booking(0, 1, { id: '0', seats: 1 }));
  await addSeats(db, 'bookings/');
  await tenant.sleep(10_000);
  expect((await db.get('migrations/seats'))?.text()).toBe('done');
  const { items } = await db.list({ prefix: 'bookings/' });
  expect(items.reduce((sum, item) => sum + item.json<{ seats: number }>().seats, 0)).toBe(900);
});
