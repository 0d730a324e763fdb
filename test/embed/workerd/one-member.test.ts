/** A tenant starts with one member, and one call changes its size while its clients keep paying. */
import { env } from 'cloudflare:workers';
import { expect, it } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { connect } from '../../../client/index.ts';
import { openStore } from '../../../src/worker.ts';
import { waits } from '../../support/waits.ts';

const credits = 1_000_000;
const payers = 4;
const cf = { continent: 'EU', longitude: '2.35' };

it('a tenant grows to three regions and shrinks again under load, and loses no payment', {
  tags: 'long',
}, async () => {
  const { tenants } = connectAdmin(openStore(env), { cf });
  const { id } = await tenants.create('grows', { size: 1 });
  const store = openStore(env, { id });
  const db = connect(store);
  await db.put('credits', credits);
  let [sent, paid, isOver] = [0, 0, false];
  const load = Promise.allSettled(
    Array.from({ length: payers }, async () => {
      for (; !isOver; await scheduler.wait(20)) {
        const key = `payments/${sent++}`;
        await db.transaction((tx) => {
          tx.increment('credits', { by: -1, min: 0 });
          tx.create(key, { amount: 1 });
        });
        paid += 1;
      }
    }),
  );
  const regions = async () => {
    const response = await store.fetch('http://quorate/v1/status');
    const { members } = await response.json<{ members: { region: string; role: string }[] }>();
    return members.filter(({ role }) => role !== 'learner').map(({ region }) => region);
  };
  const payIn = async (expected: readonly string[]) => {
    await expect.poll(regions, { timeout: waits.job }).toEqual(expected);
    await expect.poll(() => paid).toBeGreaterThan(paid + 20);
  };
  try {
    await payIn(['weur']);
    await tenants.update('grows', { size: 3 });
    await payIn(['weur', 'eeur', 'enam']);
    await tenants.update('grows', { size: 1 });
    await payIn(['weur']);
  } finally {
    isOver = true;
  }
  expect((await load).filter(({ status }) => status === 'rejected')).toEqual([]);
  expect((await db.get('credits'))?.json()).toBe(credits - paid);
});
