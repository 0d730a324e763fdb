/** An application's tests that skip time, which ../rehearsals.test.ts runs. A fake `Date` stands still. */
import { env } from 'cloudflare:workers';
import { expect, it, vi } from 'vitest';
import { connectAdmin } from '../../../../client/entries/admin.ts';
import { skipTime, takeLeaderAway } from '../../../../src/testing/faults.ts';
import { openStore, openTenant } from '../../../../src/worker.ts';
import { record, spend } from './worker.js';

const db = openTenant(env, 'default');
const latenessOf = async (id) =>
  (await db.list({ prefix: `records/${id}/` })).items.map((item) => item.json());

it('without a duration, skipTime waits for the calls that are due', async () => {
  await db.transaction((tx) => tx.schedule(record, {}, { id: 'now' }));
  await skipTime(env, 'default');
  expect(await latenessOf('now')).toHaveLength(1);
  expect(vi.isFakeTimers()).toBe(false);
});

it('skipTime runs each call at its own time, and no later one', async () => {
  await db.put('credits', 2);
  await db.transaction((tx) => {
    tx.schedule(spend, undefined, { after: '10m' });
    tx.schedule(spend, undefined, { after: '2d' });
    tx.schedule(record, {}, { id: 'hourly', every: '1h' });
    tx.schedule(record, { failures: 3 }, { id: 'retried' });
  });
  await skipTime(env, 'default', '3h30m');
  expect((await db.get('credits')).json()).toBe(1);
  expect(await latenessOf('hourly')).toEqual([0, 0, 0]);
  expect((await latenessOf('retried'))[0]).toBeGreaterThan(40_000);
  await db.scheduled.cancel(record, 'hourly');
});

it('concurrent writes finish while the date stands still', async () => {
  await Promise.all(Array.from({ length: 20 }, () => db.increment('concurrent')));
  expect((await db.get('concurrent')).json()).toBe(20);
});

it('a read with a maximum staleness succeeds while the date stands still', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 1_000 });
  // This read records the time at which the state was current.
  await db.get('concurrent');
  await scheduler.wait(10);
  const url = 'https://app/v1/kv/concurrent?consistency=serializable&max_staleness=1m';
  const { status, headers } = await openStore(env, 'default').fetch(url);
  expect([status, headers.has('kv-staleness-ms')]).toEqual([200, true]);
});

it('a call runs after the test has moved the date itself', async () => {
  await db.transaction((tx) => tx.schedule(record, {}, { id: 'by hand', after: '1m' }));
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 61_000 });
  await expect.poll(() => latenessOf('by hand'), { timeout: 20_000 }).toHaveLength(1);
});

it("moving the date refills a tenant's rate limit", async () => {
  await connectAdmin(openStore(env, 'default')).tenants.create('limited', {
    requests_per_second: 1,
  });
  const read = async () => (await openStore(env, 'limited').fetch('https://app/v1/kv/any')).status;
  await expect.poll(read, { timeout: 20_000 }).toBe(429);
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 1_000 });
  expect(await read()).toBe(404);
});

it('a new leader runs a call while the date stands still', async () => {
  await db.transaction((tx) => tx.schedule(record, {}, { id: 'failover', after: '1h' }));
  await takeLeaderAway(env, 'default');
  await skipTime(env, 'default', '1h');
  expect(await latenessOf('failover')).toEqual([0]);
});

it('skipTime runs the calls of several tenants, each at its own time', async () => {
  const names = ['first', 'second'];
  const tenants = names.map((name) => openTenant(env, name, { create: true }));
  for (const tenant of tenants)
    await tenant.transaction((tx) => tx.schedule(record, {}, { id: 'daily', every: '1d' }));
  await skipTime(env, names, '3d1h');
  for (const tenant of tenants) {
    const { items } = await tenant.list({ prefix: 'records/daily/' });
    expect(items.map((item) => item.json())).toEqual([0, 0, 0]);
  }
});
