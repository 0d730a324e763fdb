/** Procedures that query: they stay at the leader, and have the limits of a transaction. */
import { expect } from 'vitest';
import { procedure, type Transaction } from '../../../client/index.ts';
import { baseRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { Listing } from '../../../src/router/procedures/listing.ts';
import { listed, listFunctions } from '../scheduled/kit.ts';
import { any, state, withDistantQuorum, withProcedures } from '../transaction/procedure-kit.ts';
import { all, timed, type VirtualTenant, virtual } from '../transaction/virtual.ts';
import { load, lot, lots } from './kit.ts';

const runsInCaller = ({ requests }: VirtualTenant) =>
  requests.filter(({ url }) => /\/v1\/(select|aggregate)/.test(url)).length;

async function join(tx: Transaction, id: number, sku = 'a') {
  state.runs += 1;
  const { count } = await tx.aggregate(lots, { where: { sku } });
  if (count < 3) tx.put(`lots/new-${id}`, lot(sku));
  return count < 3;
}

async function take(tx: Transaction) {
  state.runs += 1;
  const query = {
    where: { sku: 'a', qty: { gt: 0 } },
    orderBy: { expires: 'asc' },
    limit: 1,
  } as const;
  const [item] = (await tx.select(lots, query)).items;
  const value = item?.json<{ qty: number }>();
  if (item && value) tx.put(item.key, { ...value, qty: value.qty - 1 });
  return item?.key ?? null;
}

withDistantQuorum('of 20 racers that count, exactly 3 commit', async (tenant) => {
  state.chosen = join;
  const results = await all(20, (id) => any(tenant.db, id));
  expect([results.filter(Boolean).length, runsInCaller(tenant)]).toEqual([3, 0]);
  expect((await tenant.db.aggregate(lots)).count).toBe(3);
});

withDistantQuorum('calls on one SKU see pending writes, and wait for no commit', async (tenant) => {
  const { db } = tenant;
  await load(db, 4, (n) => lot('a', `202${n}`, 10));
  state.chosen = take;
  await any(db);
  state.runs = 0;
  let keys: unknown[] = [];
  const ms = await timed(async () => (keys = await all(30, () => any(db))));
  expect([state.runs, keys.filter((key) => key === 'lots/100001').length]).toEqual([30, 10]);
  expect(ms).toBeLessThan(300);
  expect((await db.aggregate(lots, { sum: ['qty'] })).sum.qty).toBe(9);
});

withDistantQuorum(
  'a busy procedure that queries serves over 300 calls a second',
  async ({ db }) => {
    await load(db, 20, (n) => lot('a', `${2000 + n}`, 50));
    state.chosen = take;
    await any(db);
    const ms = await timed(() =>
      all(30, async () => {
        for (let call = 0; call < 10; call++) await any(db);
      }),
    );
    console.log(`${Math.round(300_000 / ms)} calls a second`);
    expect(ms).toBeLessThan(1_000);
    expect((await db.aggregate(lots, { sum: ['qty'] })).sum.qty).toBe(699);
  },
);

/** Lets 30 calls each count the lots and add one. Returns the runs and the milliseconds that they took. */
async function raceToNumber({ db }: VirtualTenant, where: { sku?: string }) {
  state.chosen = async (tx, id) => {
    state.runs += 1;
    const { count } = await tx.aggregate(lots, { where });
    tx.put(`lots/new-${id}`, lot('a'));
    return count;
  };
  let counts: unknown[] = [];
  const ms = await timed(async () => (counts = await all(30, (id) => any(db, id))));
  expect(new Set(counts).size).toBe(30);
  return { runs: state.runs, ms };
}

withDistantQuorum('after a conflict, calls with long queries take turns', async (tenant) => {
  await load(tenant.db, 4_500);
  expect((await raceToNumber(tenant, {})).runs).toBeLessThan(4 * 30);
});

withDistantQuorum('calls that have waited for a build see pending writes again', async (tenant) => {
  await load(tenant.db, 4_500);
  const { runs, ms } = await raceToNumber(tenant, { sku: 'a' });
  expect(runs).toBeLessThan(4 * 30);
  expect(ms).toBeLessThan(500);
});

withDistantQuorum('a call does not commit on a pending write that has failed', async (tenant) => {
  const { db } = tenant;
  await load(db, 2, () => lot('a'));
  state.chosen = take;
  await any(db);
  await load(db, 2, (n) => lot('a', `202${n}`));
  // The second call skips the first lot, which the first call is about to empty. This put then refills that lot.
  const put = db.put('lots/100000', lot('a', '2020', 5));
  await tenant.sleep(8);
  expect(await all(2, () => any(db))).toEqual(['lots/100000', 'lots/100000']);
  await put;
});

withProcedures(
  'a call that only reads stays at the leader beside writes, and keeps the old rules',
  async (tenant) => {
    const { db } = tenant;
    await load(db, 6_000);
    tenant.members.overrides = () => ({ yieldTurn: () => tenant.sleep(20) });
    tenant.restart();
    state.chosen = async (tx) => {
      const { count } = await tx.aggregate(lots, { where: { qty: { lt: Date.now() } } });
      return count - Number((await tx.get('added'))?.text() ?? 0);
    };
    let isDone = false;
    const writer = (async () => {
      for (let n = 1; !isDone; n++)
        await db.transaction((tx) => {
          tx.put(`lots/new-${n}`, lot('a'));
          tx.put('added', n);
        });
    })();
    const results = [await any(db), await any(db)];
    isDone = true;
    await writer;
    expect([results, runsInCaller(tenant), await tenant.rules()]).toEqual([
      [6_000, 6_000],
      0,
      baseRulesVersion,
    ]);
  },
);

withProcedures(
  'a short call that only reads runs once, unless something has changed',
  async ({ db }) => {
    state.chosen = take;
    expect([await any(db), state.runs]).toEqual([null, 1]);
  },
);

withDistantQuorum(
  'a call that only reads returns no result from before a write that its read point follows',
  async (tenant) => {
    const { db } = tenant;
    state.chosen = async (tx) => (await tx.aggregate(lots)).count;
    await any(db);
    // The call's run precedes the application of this put, but its read point follows it.
    const put = db.put('lots/a', lot('a'));
    await tenant.sleep(8);
    const count = await any(db);
    expect(count).toBe(1);
    await put;
  },
);

withProcedures('a call sees no overdue record or key', async (tenant) => {
  const { db, members } = tenant;
  state.chosen = async (tx) => [
    (await tx.aggregate(lots)).count,
    (await tx.get('key'))?.text() ?? null,
  ];
  await any(db);
  for (const key of ['lots/a', 'key']) {
    const { revision } = await db.put(key, lot('a'), { ttl: '10s' });
    // The leader's own timer deletes the key only a moment later.
    await tenant.sleep(10_000);
    expect(await any(db)).toEqual([0, null]);
    expect(members.status(members.leader() as number).revision).toBe(revision + 1);
  }
});

withDistantQuorum(
  'after a conflict, a call holds only the writes that its query could match',
  async (tenant) => {
    const { db } = tenant;
    await load(db, 6_000);
    await db.select(lots, { limit: 1 });
    tenant.members.overrides = () => ({ yieldTurn: () => tenant.sleep(150) });
    tenant.restart();
    state.chosen = async (tx) =>
      tx.put('out', (await tx.aggregate(lots, { where: { qty: { gte: 0 } } })).count);
    await any(db);
    let isDone = false;
    const slowest = async (qty: number) => {
      let ms = 0;
      for (let n = 0; !isDone; n++)
        ms = Math.max(ms, await timed(() => db.put(`lots/${qty}:${n}`, lot('a', '', qty))));
      return ms;
    };
    const writers = Promise.all([slowest(1), slowest(-1)]);
    await any(db).finally(() => (isDone = true));
    const [rivalMs, otherMs] = await writers;
    expect([rivalMs > 250, otherMs < 150]).toEqual([true, true]);
  },
);

const payOut = procedure('payOut', async (tx) => {
  const { sum } = await tx.aggregate(lots, { sum: ['qty'] });
  const { items } = await tx.select(lots, { where: { sku: 's1' } });
  tx.put('paid', [sum.qty, items.length]);
});

virtual(
  'a scheduled call builds and reads a large table, and reports a bad record',
  async (tenant) => {
    const { db } = tenant;
    listFunctions(tenant, new Listing([payOut]));
    await load(db, 9_000, (n) => ({
      ...lot(`s${n % 10}`),
      note: n % 10 === 1 ? 'x'.repeat(1_500) : '',
    }));
    await db.transaction((tx) => void tx.schedule(payOut));
    await tenant.sleep(10_000);
    expect((await db.get('paid'))?.json()).toEqual([9_000, 900]);
    await db.put('lots/bad', {});
    await db.transaction((tx) => void tx.schedule(payOut));
    await tenant.sleep(500);
    expect((await listed(tenant))[0]?.error).toContain(
      'bad-record: lots/bad: the field "qty" is missing',
    );
  },
);

virtual('a scheduled call fails if its queries outlast its timeout', async (tenant) => {
  const { db } = tenant;
  const scan = async (tx: Transaction) => {
    for (let count = 0; count < 10; count++) await tx.aggregate(lots);
  };
  const slow = procedure('slow', scan, { timeout: '1s', attempts: 2 });
  listFunctions(tenant, new Listing([slow]));
  await load(db, 5_000);
  tenant.members.overrides = () => ({ yieldTurn: (ms) => tenant.sleep(ms || 100) });
  tenant.restart();
  await db.transaction((tx) => void tx.schedule(slow));
  await tenant.sleep(30_000);
  expect(await listed(tenant)).toMatchObject([
    { state: 'failed', attempts: 2, error: expect.stringContaining('within its timeout') },
  ]);
});

withProcedures(
  'a call that queries gets the errors of a transaction, and must not wait for anything else',
  async (tenant) => {
    await load(tenant.db, 1_001);
    state.chosen = async (tx) => (await tx.select(lots)).items.length;
    await expect(any(tenant.db)).rejects.toMatchObject({ code: 'query-too-large' });
    await load(tenant.db, 6_000);
    state.chosen = async (tx) => {
      await tx.aggregate(lots);
      await tenant.sleep(100);
    };
    await expect(any(tenant.db)).rejects.toThrow('something other than `tx`');
  },
);
