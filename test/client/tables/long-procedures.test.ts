// @module-tag nightly
/** Procedures whose queries are too long for an ordinary run, beside writes, expiry, compactions and new leaders. */
import { expect } from 'vitest';
import type { Client, Transaction } from '../../../client/index.ts';
import { any, numberAt, state, withDistantQuorum } from '../transaction/procedure-kit.ts';
import { api, compact, load, lot, lots } from './kit.ts';

const rows = 4_400;

/** Returns how many lots the calls have added, or -1 if the reads contradict each other. */
async function audit(tx: Transaction, id: number): Promise<number> {
  const { count, sum } = await tx.aggregate(lots, { where: { sku: { not: 'ttl' } }, sum: ['qty'] });
  const added = await numberAt(tx, 'added');
  const expiring = await tx.select(lots, { where: { sku: 'ttl' } });
  const twins = await tx.list({ prefix: 'twins/' });
  if (id > 0) {
    tx.put(`lots/new-${id}`, lot('new', '', 0));
    tx.put('added', added + 1);
  }
  const isSound =
    sum.qty === rows && count === rows + added && twins.items.length === expiring.items.length;
  return isSound ? added : -1;
}

function move(db: Client, from: number, to: number) {
  return db.transaction(async (tx) => {
    for (const [n, by] of [
      [from, -1],
      [to, 1],
    ] as const) {
      const key = `lots/${100_000 + n}`;
      const qty = (await tx.get(key))?.json<{ qty: number }>().qty ?? 0;
      tx.put(key, lot(`s${to % 10}`, '', qty + by));
    }
  });
}

async function addTwins(db: Client, n: number) {
  const { lease } = await db.put(`owners/${n}`, '', { ttl: '2s' });
  await db.transaction((tx) => {
    for (const key of [`lots/ttl-${n}`, `twins/${n}`]) tx.put(key, lot('ttl'), { lease });
  });
}

for (const fault of ['transfers', 'restarts'])
  withDistantQuorum(`long queries see one current state during ${fault}`, async (tenant) => {
    const { db, members } = tenant;
    await load(db, rows, (n) => lot(`s${n % 10}`));
    await db.aggregate(lots);
    members.overrides = () => ({ yieldTurn: () => tenant.sleep(20) });
    tenant.restart();
    state.chosen = audit;
    const endMs = Date.now() + 8_000;
    let [ids, added] = [0, 0];
    const every = async (ms: number, work: (n: number) => Promise<unknown>) => {
      for (let n = 1; Date.now() < endMs; n++) await tenant.sleep(ms).then(() => work(n));
    };
    const call = async (id: number) => {
      const known = added;
      expect(await any(db, id)).toBeGreaterThanOrEqual(known);
      if (id > 0) added += 1;
    };
    const changeLeader = async () => {
      const leader = members.leader() ?? 1;
      if (fault === 'restarts') members.stop(leader);
      else await api(tenant, 'POST', '/v1/leader', { to: 1 + (leader % 3) });
    };
    await Promise.all([
      ...[170, 290, 310].map((ms) => every(ms, () => call(++ids))),
      every(130, () => call(0)),
      every(190, (n) => move(db, n, rows - n)),
      every(700, (n) => addTwins(db, n)),
      every(1_300, () => compact(tenant, false)),
      every(3_100, changeLeader),
    ]);
    expect(ids).toBeGreaterThan(10);
    expect(await any(db, 0)).toBe(ids);
  });
