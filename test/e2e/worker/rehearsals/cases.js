/** An application's tests, which ../rehearsals.test.ts runs. Those with "fails" in their title must fail. */
import { env } from 'cloudflare:workers';
import { expect, it } from 'vitest';
import { connectAdmin } from '../../../../client/entries/admin.ts';
import {
  loseNextResponse,
  refuseNextCalls,
  takeLeaderAway,
} from '../../../../src/testing/faults.ts';
import { openStore, openTenant } from '../../../../src/worker.ts';
import { spend } from './worker.js';

const db = openTenant(env, 'default');
const unknown = { code: 'commit-timeout', outcome: 'unknown', retryable: false };
const refused = { code: 'no-leader', outcome: 'not-applied', retryable: true };
const status = async () => (await openStore(env).fetch('http://quorate/v1/status')).json();

it('a lost write takes effect, after those that are skipped', async () => {
  loseNextResponse({ skip: 1 });
  loseNextResponse({ skip: 1 });
  await db.increment('lost');
  await db.get('lost');
  await expect(db.increment('lost')).rejects.toMatchObject(unknown);
  await expect(db.transaction((tx) => tx.increment('lost'))).rejects.toMatchObject(unknown);
  expect(await db.increment('lost')).toMatchObject({ value: 4 });
});

const nobody = openTenant(env, 'nobody');
const outcomesOf = (writes) =>
  Promise.all(writes.map((write) => write.then(() => 'ok').catch(({ code }) => code)));

it('of concurrent writes, the first that is not refused is lost', async () => {
  loseNextResponse();
  expect(await outcomesOf([nobody.put('a', 1), db.put('a', 1), db.put('b', 1)])).toEqual([
    'tenant-not-found',
    'commit-timeout',
    'ok',
  ]);
});

it('a refused write is not one of those that are skipped', async () => {
  loseNextResponse({ skip: 1 });
  await expect(nobody.put('a', 1)).rejects.toThrow('does not exist');
  await db.put('a', 1);
  await expect(db.put('a', 2)).rejects.toMatchObject(unknown);
});

it('faults apply in the order of their calls', async () => {
  loseNextResponse();
  refuseNextCalls();
  expect(await outcomesOf([db.put('a', 1), db.put('b', 1), db.put('c', 1)])).toEqual([
    'commit-timeout',
    'no-leader',
    'ok',
  ]);
});

it('a refused call has no effect, and the outage can be ended', async () => {
  refuseNextCalls();
  await expect(db.increment('refused')).rejects.toMatchObject(refused);
  const end = refuseNextCalls(Infinity);
  for (let call = 0; call < 20; call++) await expect(db.get('a')).rejects.toMatchObject(refused);
  expect((await openStore(env).fetch('http://quorate/v1/kv/refused')).status).toBe(404);
  end();
  expect(await db.get('refused')).toBeNull();
});

it('an outage that is not ended lasts until the end of its test', async () => {
  refuseNextCalls(Infinity);
  await expect(db.get('a')).rejects.toMatchObject(refused);
});

it.each([1, 2])('election %i has another winner', async () => {
  await db.get('a');
  const before = await status();
  await takeLeaderAway(env, 'default');
  await db.increment('elections');
  expect([1, 2, 3].filter((member) => member !== before.leader)).toContain((await status()).leader);
});

it('a call that gives up before the election counts as an effect', async () => {
  await takeLeaderAway(env, 'default');
  await expect(db.put('a', 1, { timeout: '20ms' })).rejects.toThrow();
});

it('without two leaders, the tenant has no quorum', async () => {
  await takeLeaderAway(env, 'default');
  await db.put('a', 1);
  await takeLeaderAway(env, 'default');
  await expect(db.put('a', 2, { timeout: '2s' })).rejects.toThrow();
});

it('both leaders return after their test', async () => {
  expect(await db.put('a', 3)).toMatchObject({ created: false });
});

it('a procedure at the leader meets all three faults, and is a write only if it commits', async () => {
  loseNextResponse();
  expect(await spend(db)).toBe(0);
  await openStore(env).fetch('http://quorate/v1/kv/credits', { method: 'PUT', body: '3' });
  await expect(spend(db)).rejects.toMatchObject(unknown);
  refuseNextCalls();
  await expect(spend(db)).rejects.toMatchObject(refused);
  await takeLeaderAway(env, 'default');
  expect(await spend(db)).toBe(2);
  expect((await status()).members.map(({ rules }) => rules?.applied)).toContain(21);
});

it('fails: no write', async () => {
  loseNextResponse();
  await db.get('a');
});

it('fails: a refused write', async () => {
  loseNextResponse();
  await expect(openTenant(env, 'nobody').put('a', 1)).rejects.toThrow('does not exist');
});

it('fails: no call', () => void refuseNextCalls());

it('fails: no refusal', async () => {
  refuseNextCalls(0);
  await db.get('a');
});

it('fails: no election', () => takeLeaderAway(env, 'default'));

it('fails: one member', async () => {
  await connectAdmin(openStore(env)).tenants.create('small', { size: 1 });
  await takeLeaderAway(env, 'small');
});
