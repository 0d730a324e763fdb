// @module-tag nightly
/** The limiter, the session Worker and Better Auth's storage in a full tenant, in virtual time. */
import { expect, onTestFinished, test } from 'vitest';
import { applications, asOperator, Site } from '../../bench/app/applications.ts';
import { quorateStorage } from '../../client/entries/better-auth.ts';
import { fixedWindow, rateLimiter, tokenBucket } from '../../client/entries/rate-limit.ts';
import { connect } from '../../client/index.ts';
import { releasedClient } from '../support/released-client.ts';

/** Returns the session Worker, and a client of its tenant. */
async function deploy(client = { connect }) {
  const { sessionWorker, operations } = applications;
  const site = await Site.deploy(sessionWorker);
  onTestFinished(() => site.close());
  const api = site.newIsolate('weur', operations.bundle);
  const fetch = (url: string, init?: object) =>
    api(url.replace('https://quorate', '/quorate'), init);
  const db = client.connect({ fetch }, { token: asOperator.authorization.split(' ')[1] });
  const run = <T>(work: Promise<T>) => site.world.settle(work);
  async function fill() {
    for (let n = 0; n < 25; n++)
      await run(db.put(`fill/${n}`, crypto.getRandomValues(new Uint8Array(60_000))));
    await site.operate('PATCH', '/admin/tenants/default', { quota_bytes: 1 << 20 });
    await expect(run(db.put('more', ''))).rejects.toMatchObject(full);
  }
  return { site, db, run, fill };
}
const full = { code: 'space-quota' };

test('the session Worker reads and ends sessions, except for a visitor over the limit', async () => {
  const { site, run, fill } = await deploy();
  const isolate = site.newIsolate('apac');
  const visit = (ip: string, method: string, session = '') =>
    run(isolate('/', { method, headers: { 'cf-connecting-ip': ip, 'x-session': session } }));
  const id = await (await visit('ann', 'POST')).text();
  for (let count = 0; count < 20; count++) await visit('bob', 'GET');
  await fill();
  const statuses = [];
  for (const ip of ['bob', 'ann'])
    for (const method of ['GET', 'DELETE', 'GET'])
      statuses.push((await visit(ip, method, id)).status);
  expect(statuses).toEqual([429, 429, 429, 200, 200, 401]);
  await expect(visit('ann', 'POST')).rejects.toMatchObject(full);
});

test('a guard runs an uncounted operation only on request, and a reset works, also in a new process', async () => {
  const { db, run, fill } = await deploy();
  const rate = { limit: 1, per: '1h' } as const;
  const limits = { a: fixedWindow(rate), b: tokenBucket(rate) };
  const limiter = (onOutage?: 'admit' | 'refuse') => rateLimiter(db, { limits, onOutage });
  // A fixed window does not compare the clocks, so the first comparison fails below.
  await run(
    rateLimiter(db, { limits: { a: limits.a } })
      .guard('bob')
      .put('s', 'x'),
  );
  await fill();
  await expect(run(limiter().guard('ann').delete('s'))).rejects.toMatchObject(full);
  expect(await run(limiter('refuse').guard('ann').delete('s'))).toMatchObject({ allowed: false });
  expect(await run(limiter('admit').guard('bob').delete('s'))).toMatchObject({ allowed: false });
  expect(await run(limiter().peek('ann'))).toMatchObject({ allowed: true, remaining: 1 });
  expect(await run(limiter('admit').guard('ann').delete('s'))).toMatchObject({
    allowed: true,
    result: { deleted: 1 },
    error: full,
  });
  await run(limiter().reset('bob'));
  expect(await run(limiter().peek('bob'))).toMatchObject({ allowed: true });
});

test("Better Auth's request counter blocks sign-ins, but not the end of a session", async () => {
  const { db, run, fill } = await deploy();
  await fill();
  const count = (path: string) => run(quorateStorage(db).increment(`::1|${path}`, 10));
  for (const path of ['/sign-out', '/get-session', '/revoke-session'])
    expect(await count(path)).toBe(1);
  for (const path of ['/sign-in/email', '/x|/sign-out'])
    await expect(count(path)).rejects.toMatchObject(full);
});

test('a client of the last release reads and deletes while recent responses fill the tenant', async () => {
  const client = releasedClient();
  const { site, db, run } = await deploy(client);
  await run(db.put('s', 'x'.repeat(15_000)));
  const then = [
    { type: 'get', key: 's' },
    { type: 'delete', key: 'none' },
  ] as const;
  for (let n = 0; n < 75; n++) await run(db.txn({ then }, { once: true }));
  await site.operate('PATCH', '/admin/tenants/default', { quota_bytes: 1 << 20 });
  await expect(run(db.put('more', '', { once: true }))).rejects.toMatchObject(full);
  const limits = { a: client.fixedWindow({ limit: 5, per: '1h' }) };
  const guard = client.rateLimiter(db, { limits, onOutage: 'admit' }).guard('ann');
  expect(await run(guard.get('s'))).toMatchObject({ result: { key: 's' }, error: null });
  expect(await run(guard.delete('s'))).toMatchObject({ result: { deleted: 1 } });
});

test('a write that has time waits until recent responses no longer fill the tenant', async () => {
  const { site, db, run } = await deploy();
  await run(db.put('s', 'x'.repeat(15_000)));
  const then = [
    { type: 'get', key: 's' },
    { type: 'delete', key: 'none' },
  ] as const;
  for (let n = 0; n < 75; n++) await run(db.txn({ then }, { once: true }));
  await site.operate('PATCH', '/admin/tenants/default', { quota_bytes: 1 << 20 });
  await expect(run(db.put('more', ''))).rejects.toMatchObject({ ...full, retryable: true });
  expect(await run(db.put('more', '', { timeout: '3m' }))).toMatchObject({ created: true });
});
