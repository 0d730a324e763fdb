/** Procedures that list a range while other calls write to it. */
import { expect } from 'vitest';
import type { Item } from '../../../client/index.ts';
import {
  add,
  any,
  book,
  sorted,
  state,
  transactionsOf,
  upTo,
  withDistantQuorum,
} from './procedure-kit.ts';
import { all, fill, timed } from './virtual.ts';

withDistantQuorum('calls that list a busy range do not wait for each other', async (tenant) => {
  const db = tenant.client({ concurrency: 128 });
  await fill(db, 'room/', 200);
  const counts: number[] = [];
  const ms = await timed(() => all(50, async (id) => counts.push(await book(db, id))));
  expect([sorted(counts), state.runs]).toEqual([upTo(50, 200), 50]);
  expect(ms).toBeLessThan(150);
});

withDistantQuorum(
  'a list with more pending keys than comparisons waits briefly',
  async (tenant) => {
    const db = tenant.client({ concurrency: 600 });
    const counts: number[] = [];
    const ms = await timed(() => all(250, async (id) => counts.push(await book(db, id))));
    expect([sorted(counts), tenant.warnings, transactionsOf(tenant)]).toEqual([upTo(250), [], []]);
    expect(ms).toBeLessThan(400);
  },
);

withDistantQuorum(
  'a commit repeats only a few of the pending values that it has listed',
  async (tenant) => {
    state.chosen = async (tx, n) => {
      const { items } = await tx.list({ prefix: 'big/' });
      tx.put(`big/${n}`, 'x'.repeat(10_000));
      return items.length;
    };
    const counts = await all(30, (n) => any(tenant.db, n) as Promise<number>);
    expect([sorted(counts), transactionsOf(tenant)]).toEqual([upTo(30), []]);
    const sent =
      tenant.members.status(1, true).metrics?.peers.map(({ bytesSent }) => bytesSent) ?? [];
    // A follower receives 30 values, and each commit compares at most six others.
    expect(Math.max(...sent)).toBeLessThan(30 * 7 * 10_500);
  },
);

withDistantQuorum(
  'a call that is too large anyway does not keep waiting for its list',
  async (tenant) => {
    const { db } = tenant;
    state.chosen = async (tx) => {
      await tx.list({ prefix: 'room/' });
      await tx.getMany(upTo(1_200).map(String));
      tx.put('a', 1);
    };
    const other = book(db, 0);
    await tenant.sleep(5);
    await expect(any(db)).rejects.toMatchObject({ code: 'txn-too-large' });
    await other;
  },
);

withDistantQuorum(
  'a list leaves out overdue keys, and needs no second run for them',
  async (tenant) => {
    const { db } = tenant;
    await db.put('room/kept', '');
    await all(5, (n) => db.put(`room/${n}`, '', { ttl: '100ms' }));
    await tenant.sleep(110);
    state.chosen = async (tx) => {
      state.runs += 1;
      const { items } = await tx.list({ prefix: 'room/' }, { limit: 2 });
      tx.put('a', 1);
      return items.map(({ key }) => key);
    };
    expect([await any(db), state.runs]).toEqual([['room/kept'], 1]);
  },
);

for (const order of ['asc', 'desc'] as const)
  withDistantQuorum(
    `overdue keys do not double the size of a page, in the order ${order}`,
    async (tenant) => {
      const { db } = tenant;
      await all(13, (n) => db.put(`q/${100 + n}`, 'x'.repeat(50_000)));
      const held = ['q/0', 'q/100-held', 'q/101-held', 'q/110-held', 'q/111-held', 'q/2'];
      await Promise.all(held.map((key) => db.put(key, '', { ttl: '100ms' })));
      await tenant.sleep(85);
      state.chosen = async (tx) => {
        state.runs += 1;
        tx.put('a', 1);
        const { items } = await tx.list({ prefix: 'q/' }, { limit: 11, order });
        return items.map(({ key }) => Number(key.slice(2)));
      };
      const expected = order === 'asc' ? upTo(11, 100) : upTo(11, 102).reverse();
      expect([await any(db), state.runs, transactionsOf(tenant)]).toEqual([expected, 1, []]);
    },
  );

withDistantQuorum('a list among many overdue keys stays at the leader', async (tenant) => {
  const { db } = tenant;
  await fill(db, 'room/', 400);
  await db.transaction((tx) => {
    for (const n of upTo(100)) tx.put(`room/${1_000 + 4 * n}-held`, '', { ttl: '100ms' });
  });
  await tenant.sleep(90);
  tenant.requests.length = 0;
  expect([await book(db, 0), state.runs, transactionsOf(tenant)]).toEqual([400, 2, []]);
});

for (const order of ['asc', 'desc'] as const)
  withDistantQuorum(
    `a queue is taken in the order ${order}, and then found empty`,
    async (tenant) => {
      const db = tenant.client({ concurrency: 128 });
      await all(20, (n) => db.put(`q/${100 + n}`, n));
      state.chosen = async (tx) => {
        const [next] = (await tx.list({ prefix: 'q/' }, { limit: 1, order })).items;
        if (next) tx.delete(next.key);
        return next?.json() ?? -1;
      };
      const taken: unknown[] = [];
      expect(await timed(() => all(23, async () => taken.push(await any(db))))).toBeLessThan(100);
      expect(taken).toEqual([...(order === 'asc' ? upTo(20) : upTo(20).reverse()), -1, -1, -1]);
    },
  );

withDistantQuorum('a queue of large jobs is taken at the leader', async (tenant) => {
  const { db } = tenant;
  await all(14, (n) => db.put(`q/${100 + n}`, 'x'.repeat(100_000)));
  state.chosen = async (tx) => {
    const [next] = (await tx.list({ prefix: 'q/' }, { limit: 1 })).items;
    if (next) tx.delete(next.key);
    return Number(next?.key.slice(2));
  };
  const taken = await all(14, () => any(db) as Promise<number>);
  expect([sorted(taken), transactionsOf(tenant), tenant.warnings]).toEqual([upTo(14, 100), [], []]);
});

withDistantQuorum('a page does not skip applied keys to reach a pending one', async (tenant) => {
  const { db } = tenant;
  await db.put('p/3', '');
  await all(2, (n) => db.put(`p/${n}`, '', { ttl: '100ms' }));
  await tenant.sleep(100);
  state.chosen = async (tx, n) => {
    state.runs += 1;
    if (n === 0) return tx.put('p/9', '');
    tx.put('a', 1);
    return (await tx.list({ prefix: 'p/' }, { limit: 1 })).items[0]?.key ?? null;
  };
  expect([await all(2, (n) => any(db, n)), state.runs]).toEqual([[undefined, 'p/3'], 2]);
});

// The first call deletes b3 and puts b7, unless `guard` exists. The second lists the keys on top of those writes.
for (const [title, meanwhile] of [
  ['a key is inserted', { b35: 'new' }],
  ['a key is changed', { b6: 'changed' }],
  ['a single key is changed', { b8: 'changed' }],
  ['a key is deleted and one is inserted elsewhere', { b5: null, b9: 'new' }],
  ['a key is deleted and one is inserted beside it', { b5: null, b55: 'new' }],
  ['another key is deleted instead of the pending one', { guard: 'set', b2: null, b7: 'put' }],
  ['a pending put has another value', { guard: 'set', b3: null, b7: 'other' }],
] as const)
  withDistantQuorum(`a list of pending writes runs again if ${title}`, async (tenant) => {
    const { db } = tenant;
    for (const key of ['b0', 'b1', 'b2', 'b3', 'b4', 'b5', 'b6', 'b8']) await db.put(key, 'old');
    const textOf = (items: readonly Item[]) => items.map((item) => item.key + item.text()).join();
    state.chosen = async (tx, n) => {
      if (n === 1) return tx.put('seen', textOf((await tx.list({ prefix: 'b' })).items));
      if (await tx.get('guard')) return;
      tx.delete('b3');
      tx.put('b7', 'put');
    };
    const others = db.transaction((tx) => {
      for (const [key, value] of Object.entries(meanwhile))
        value ? tx.put(key, value) : tx.delete(key);
    });
    await Promise.all([others, ...[0, 1].map((n) => tenant.sleep(5 + n).then(() => any(db, n)))]);
    const seen = await db.get('seen');
    const { items } = await db.list({ prefix: 'b' }, { revision: seen?.revision });
    expect(seen?.text()).toBe(textOf(items));
  });

withDistantQuorum(
  'no run lists the writes of a commit whose own list is outdated',
  async (tenant) => {
    // A call takes a seat only if fewer than three are taken. A transaction takes all three at once.
    let seatsMax = 0;
    state.chosen = async (tx, n) => {
      const { items } = await tx.list({ prefix: 'seats/' });
      seatsMax = Math.max(seatsMax, items.length);
      if (items.length < 3) tx.put(`seats/call-${n}`, '');
    };
    const others = tenant.db.transaction((tx) => {
      for (const n of upTo(3)) tx.put(`seats/${n}`, '');
    });
    await all(20, (n) => tenant.sleep(10 + 2 * n).then(() => any(tenant.db, n)));
    await others;
    expect(seatsMax).toBe(3);
  },
);

withDistantQuorum('lists that write nothing delay no writer of their range', async (tenant) => {
  const { db } = tenant;
  state.chosen = async (tx) => (await tx.list({ prefix: 'u/' }, { limit: 5 })).items.length;
  const lists = all(30, (n) => tenant.sleep(10 * n).then(() => any(db)));
  const waits = await all(60, (n) =>
    tenant.sleep(5 * n).then(() => timed(() => add(db, `u/${n}`))),
  );
  expect(Math.max(...waits)).toBeLessThan(100);
  expect((await lists).at(-1)).toBe(5);
});

for (const order of ['asc', 'desc'] as const)
  withDistantQuorum(
    `a list of 1,000 keys follows a delete, in the order ${order}`,
    async (tenant) => {
      const { db } = tenant;
      await fill(db, 'room/', 1_010);
      state.chosen = async (tx) => {
        tx.delete('room/1500');
        const { items } = await tx.list({ prefix: 'room/' }, { limit: 1_000, order });
        return [items.length, items.at(-1)?.key ?? ''];
      };
      const expected = [1_000, order === 'asc' ? 'room/2000' : 'room/1009'];
      expect(await any(db)).toEqual(expected);
      await db.put('room/1500', '');
      expect(await db.transaction((tx) => state.chosen(tx, 0))).toEqual(expected);
    },
  );
