// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Commits with more operations than etcd's transactions, and large results of procedures, in virtual time. */
import { expect, vi } from 'vitest';
import { type Client, procedure, type Transaction } from '../../../client/index.ts';
import { baseRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { thisCode } from '../../../src/node-do/platform.ts';
import { Listing } from '../../../src/router/procedures/listing.ts';
import { type VirtualTenant, virtual } from './virtual.ts';

const keys = (count: number) => Array.from({ length: count }, (_, n) => `invoices/${1_000 + n}`);

async function settle(tx: Transaction, count: number): Promise<void> {
  const items = await tx.getMany(keys(count));
  for (const [at, key] of keys(count).entries()) tx.put(key, Number(items[at]?.text() ?? 0) + 1);
}

const settleAll = procedure('settleAll', settle);
const report = procedure(
  'report',
  async (tx, { size, writes }: { size: number; writes: boolean }) => {
    await tx.get('a');
    if (writes) tx.put('a', 1);
    return 'x'.repeat(size - 2);
  },
);
const listing = new Listing([settleAll, report]);

const ways = {
  transaction: (db: Client, count: number) => db.transaction((tx) => settle(tx, count)),
  procedure: (db: Client, count: number) => settleAll(db, count),
};

function runLastRelease(tenant: VirtualTenant, isOld: boolean): void {
  tenant.members.codeOf = (slot) =>
    isOld && slot === 3 ? { ...thisCode, rules: baseRulesVersion } : thisCode;
  tenant.restart();
}

for (const [name, run] of Object.entries(ways)) {
  virtual(
    `a ${name} adopts rules 22 only with its 129th key, and has up to 1,000`,
    async (tenant) => {
      const { db } = tenant;
      tenant.list(listing.planners);
      await run(db, 128);
      expect(await tenant.rules()).toBe(baseRulesVersion);
      await Promise.all([run(db, 1_000), run(db, 1_000)]);
      await expect(run(db, 1_001)).rejects.toMatchObject({ code: 'txn-too-large' });
      const values = await db.getMany(keys(1_001));
      expect([0, 128, 999, 1_000].map((at) => values[at]?.text())).toEqual([
        '3',
        '2',
        '2',
        undefined,
      ]);
      expect(await tenant.rules()).toBe(22);
      expect(tenant.warnings.filter((text) => text.includes('in its caller'))).toEqual([]);
    },
  );

  virtual(`a large ${name} is refused while a member runs the last release`, async (tenant) => {
    tenant.list(listing.planners);
    runLastRelease(tenant, true);
    await expect(run(tenant.db, 129)).rejects.toMatchObject({
      code: 'txn-too-large',
      outcome: 'not-applied',
      message: expect.stringContaining('every member'),
    });
    expect(await tenant.rules()).toBe(baseRulesVersion);
  });
}

virtual('a refused large commit can be repeated with its key after the upgrade', async (tenant) => {
  const then = keys(200).map((key) => ({ type: 'put', key, value: 1 }) as const);
  const send = () => tenant.db.txn({ then }, { once: 'import' });
  runLastRelease(tenant, true);
  await expect(send()).rejects.toMatchObject({ code: 'txn-too-large' });
  runLastRelease(tenant, false);
  expect((await send()).results).toHaveLength(200);
});

virtual('the refusal of a second copy leaves the outcome of the first unknown', async (tenant) => {
  const { db, members } = tenant;
  // The router's connection breaks, so its call may still arrive once member 3 is back.
  vi.spyOn(members, 'carry').mockRejectedValueOnce(new Error('Network connection lost.'));
  members.drop = ({ from, to }) => from === 3 || to === 3;
  members.stop(1, 'deployment');
  const then = keys(200).map((key) => ({ type: 'put', key, value: 1 }) as const);
  await expect(db.txn({ then })).rejects.toMatchObject({ outcome: 'unknown' });
});

virtual("long lists and the router's own steps adopt no rules", async (tenant) => {
  const { db } = tenant;
  for (const from of [0, 100, 200])
    await db.txn({
      then: keys(300)
        .slice(from, from + 100)
        .map((key) => ({ type: 'put', key, value: 1 }) as const),
    });
  await db.transaction(async (tx) => {
    tx.put('count', (await tx.list({ prefix: 'invoices/' })).items.length);
  });
  await db.txn({ then: keys(128).map((key) => ({ type: 'touch', key, ttl: '1h' }) as const) });
  expect([await tenant.numberAt('count'), await tenant.rules()]).toEqual([300, baseRulesVersion]);
});

virtual('a large commit names the key that it could not create', async ({ db }) => {
  await db.put('invoices/1700', 'taken');
  const create = db.transaction((tx) => {
    for (const key of keys(1_000)) tx.create(key, 1);
  });
  await expect(create).rejects.toMatchObject({
    code: 'precondition-failed',
    message: expect.stringContaining('invoices/1700'),
  });
});

virtual("etcd's API, and a transaction that only reads, keep the limit of 128", async (tenant) => {
  await tenant.db.transaction((tx) => settle(tx, 200));
  const success = keys(129).map((key) => ({ request_put: { key: btoa(key) } }));
  expect(await tenant.request('POST', '/v3/kv/txn', { success })).toMatchObject({ status: 400 });
  const then = keys(129).map((key) => ({ type: 'get', key }) as const);
  await expect(tenant.db.txn({ then })).rejects.toMatchObject({ code: 'txn-too-large' });
});

virtual('a procedure that writes nothing can return 1 MiB', async (tenant) => {
  tenant.list(listing.planners);
  const size = 1_024 * 1_024;
  const results = await Promise.all(keys(12).map(() => report(tenant.db, { size, writes: false })));
  expect(results.map(({ length }) => length)).toEqual(keys(12).map(() => size - 2));
  for (const input of [
    { size: size + 1, writes: false },
    { size: 12 * 1_024 + 1, writes: true },
  ])
    await expect(report(tenant.db, input)).rejects.toMatchObject({ code: 'value-too-large' });
});
