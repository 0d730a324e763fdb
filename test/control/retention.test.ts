// @module-tag long
/** Retention never deletes a backup that an operator has requested or restored, nor the one before a request. */
import { expect, test } from 'vitest';
import { prune } from '../../src/backup/prune.ts';
import { R2Files } from '../../src/backup/r2.ts';
import { backupsIn } from '../../src/backup/saved.ts';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { after, captureLog, deployed, put, read } from './recovery.ts';

captureLog();
const day = 24 * hour;
const daily = { BACKUP_EVERY: '1d', BACKUP_KEEP: '1 daily' };

const backupsOf = ({ bucket }: Deployment, folder = 'acme') =>
  bucket.names(`${folder}/`).filter((name) => name.endsWith('.snapshot'));
const marksOf = ({ bucket }: Deployment) =>
  bucket.names('').filter((name) => /\.snapshot\.\D/.test(name));

async function backedUp(vars = daily, names = ['acme']) {
  const site = await deployed(names, vars);
  await site.backUp();
  return { site, good: backupsOf(site)[0] as string };
}

async function request(site: Deployment) {
  await site.must('POST', '/admin/backups');
  await site.world.pass(minute);
}

test('a requested backup and the one before it stay for seven days', async () => {
  const { site, good } = await backedUp();
  const registry = backupsOf(site, '_registry').at(-1);
  await put(site, 'acme', 'damaged');
  await request(site);
  const both = backupsOf(site);
  expect(both).toEqual([good, expect.any(String)]);
  await put(site, 'acme', 'later');
  await site.world.pass(7 * day);
  expect(backupsOf(site)).toEqual([...both, expect.any(String)]);
  expect(backupsOf(site, '_registry')).toContain(registry);
  await site.world.pass(day);
  expect([backupsOf(site).length, marksOf(site)]).toEqual([1, []]);
});

test('a request holds the backup of an unchanged tenant, with one mark that also binds the CLI', async () => {
  const { site } = await backedUp({ ...daily, BACKUP_KEEP: '' });
  await site.world.pass(2 * day);
  const before = backupsOf(site);
  for (const pauseMs of [0, 0, 2 * hour]) await site.world.pass(pauseMs).then(() => request(site));
  expect(backupsOf(site)).toEqual(before);
  expect(marksOf(site).filter((name) => name.startsWith('acme/'))).toEqual([
    `${before.at(-1)}.keep-until-2027-01-10T030000Z`,
  ]);
  await put(site, 'acme', 'migrated');
  await site.world.pass(day);
  const files = new R2Files(site.bucket.binding());
  await prune(files, await files.list('acme'), [[1, 'daily']], Date.now());
  expect(backupsOf(site)).toEqual([before.at(-1), expect.any(String)]);
});

test('a request during a round holds what that round would delete, and gets a round of its own', async () => {
  const { site } = await backedUp(daily, ['acme', 'shop']);
  const [good] = backupsOf(site, 'shop');
  for (const name of ['acme', 'shop']) await put(site, name, 'scheduled');
  let round: unknown;
  site.bucket.before = async (operation, key) => {
    if (operation !== 'put' || !key.startsWith('shop/')) return;
    site.bucket.before = () => {};
    await site.sleep(2_000);
    await site.request('PUT', '/t/acme/v1/kv/a', 'requested');
    await site.sleep(2_000);
    round = (await site.request('POST', '/admin/backups'))?.json.round;
  };
  await site.world.pass(day);
  expect(round).toBe('running');
  expect(backupsOf(site, 'shop')).toContain(good);
  const backup = backupsOf(site).at(-1);
  await put(site, 'acme', 'later');
  await site.world.pass(2 * day);
  await site.must('POST', '/admin/tenants/copy/restore', { backup });
  expect(await read(site, 'copy')).toBe('requested');
});

test('a request does not wait for the retry of a tenant that keeps failing', async () => {
  const { site } = await backedUp(daily, ['acme', 'shop']);
  site.bucket.before = (_, key) => {
    if (key.startsWith('shop/')) throw new Error('AccessDenied');
  };
  await put(site, 'shop', 'unsaved');
  await request(site);
  await site.world.pass(70 * minute);
  await put(site, 'acme', 'before the migration');
  await request(site);
  await put(site, 'acme', 'damaged');
  await site.world.pass(2 * hour);
  await site.must('POST', '/admin/tenants/copy/restore', { backup: backupsOf(site).at(-1) });
  expect(await read(site, 'copy')).toBe('before the migration');
});

test('a request outlasts a destination that fails for its whole round', async () => {
  const { site, good } = await backedUp({ ...daily, BACKUP_EVERY: '1h' });
  await put(site, 'acme', 'damaged');
  site.bucket.before = () => Promise.reject(new Error('AccessDenied'));
  await request(site);
  await site.world.pass(3 * hour);
  site.bucket.before = () => {};
  await site.world.pass(3 * hour);
  expect(backupsOf(site)).toEqual([good, expect.any(String)]);
});

test.each([
  ['DELETE', '/admin/tenants/acme', undefined],
  ['POST', '/admin/tenants/acme/replace', {}],
])('the final backup after %s %s displaces none', async (method, path, body) => {
  const { site, good } = await backedUp();
  await put(site, 'acme', 'damaged');
  await site.must(method, path, body);
  await site.world.pass(2 * day);
  expect(backupsOf(site)).toEqual([good, expect.any(String)]);
});

test('a restored backup stays for seven days, and a refused restore marks nothing', async () => {
  const { site, good: backup } = await backedUp();
  await put(site, 'acme', 'later');
  expect((await site.call('POST', '/admin/tenants/acme/restore', { backup })).status).toBe(409);
  expect(marksOf(site)).toEqual([]);
  await site.must('POST', '/admin/tenants/copy/restore', { backup });
  await site.world.pass(7 * day);
  expect(backupsOf(site)).toEqual([backup, expect.any(String)]);
  await site.world.pass(day);
  expect(backupsOf(site)).not.toContain(backup);
});

test('a restore succeeds with a warning if the destination refuses the mark', async () => {
  const { site, good: backup } = await backedUp();
  site.bucket.before = (operation) => {
    if (operation === 'put') throw new Error('AccessDenied');
  };
  const { warning } = await site.must('POST', '/admin/tenants/copy/restore', { backup });
  expect(warning).toMatch(/retention may delete .*AccessDenied/);
  expect(await read(site, 'copy')).toBe('acme');
});

test.each(['1d', ''])(
  'a recovery holds older backups, unless it is a rehearsal (%j)',
  async (every) => {
    const { site: lost, good: backup } = await backedUp();
    const at = new Date(Date.now()).toISOString();
    await lost.world.pass(minute);
    await put(lost, 'acme', 'damaged');
    await request(lost);
    await lost.world.pass(6 * day);
    const before = lost.bucket.names('');
    const next = after(lost, { ...daily, BACKUP_EVERY: every });
    expect(await next.restore({ at })).toMatchObject({ incomplete: false });
    if (every === '') {
      await next.must('POST', '/admin/tenants/copy/restore', { backup });
      expect(next.bucket.names('')).toEqual(before);
    }
    await next.world.pass(4 * day);
    const third = after(next, daily);
    expect(await third.restore({ at })).toMatchObject({ incomplete: false });
    expect(await read(third, 'acme')).toBe('acme');
  },
);

test('an erasure deletes the marks, including those whose backup version 0.13.0 has deleted', async () => {
  const { site, good } = await backedUp();
  await put(site, 'acme', 'later');
  await request(site);
  await site.must('DELETE', '/admin/tenants/acme');
  await request(site);
  expect(backupsIn(site.bucket.names('acme/').map((name) => ({ name, bytes: 0 })))).toMatchObject([
    { isFinal: true },
    { keepUntilMs: expect.any(Number) },
    { keepUntilMs: expect.any(Number) },
  ]);
  site.bucket.objects.delete(good);
  expect(await site.must('POST', '/admin/erasures', { id: 'acme' })).toMatchObject({
    unproven: [],
  });
  expect(site.bucket.names('acme')).toEqual([]);
});
