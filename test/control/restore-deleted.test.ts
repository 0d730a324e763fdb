// @module-tag long
/** Tests what backups and restores do with tenants that were deleted or purged. */
import { expect, test } from 'vitest';
import { Bucket, Deployment, hour } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, create, deployed, issue, listed, open, put, read } from './recovery.ts';

captureLog();

const deletedIn = (site: Deployment) => listed(site, '?state=deleted&include=default');

function withoutRegistry(lost: Deployment, vars = {}) {
  const objects = [...lost.bucket.objects].filter(([name]) => !name.startsWith('_registry'));
  return new Deployment(new Bucket(objects), vars, lost);
}

test.each(['acme', 'default'])(
  'the last writes of a deleted %s are backed up, although its name is in use again',
  async (name) => {
    const lost = await deployed([name]);
    await lost.backUp();
    await put(lost, name, 'last');
    const { token } = await issue(lost, name);
    await lost.must('DELETE', `/admin/tenants/${name}`);
    await create(lost, name, 'new');
    expect(await deletedIn(lost)).toMatchObject([{ attention: ['unsaved'] }]);
    await lost.world.pass(hour);
    expect((await deletedIn(lost))[0].attention).toBeUndefined();
    const saved = lost.bucket.names(`${name}/`);
    await lost.world.pass(hour);
    expect(lost.bucket.names(`${name}/`)).toEqual(saved);

    const next = after(lost);
    expect((await next.restore()).incomplete).toBe(false);
    expect(await read(next, name)).toBe('new');
    await next.must('POST', `/admin/tenants/${name}/undelete`, { id: name, replace: true });
    beginIsolate();
    expect(await read(next, name, token)).toBe('last');
  },
);

test('a second deletion is backed up after an outage of the destination, and that backup serves', async () => {
  const site = await deployed(['acme'], open);
  await site.backUp();
  await site.must('DELETE', '/admin/tenants/acme');
  await site.world.pass(hour);
  expect((await site.call('GET', '/t/acme/v1/snapshot')).status).toBe(404);
  await site.must('POST', '/admin/tenants/acme/undelete', { id: 'acme' });
  await put(site, 'acme', 'last');
  await site.must('DELETE', '/admin/tenants/acme');
  site.bucket.before = () => {
    throw new Error('access denied (10003)');
  };
  await site.world.pass(hour);
  expect(await deletedIn(site)).toMatchObject([{ attention: ['unsaved'] }]);
  site.bucket.before = () => {};
  await site.world.pass(hour);
  const backup = site.bucket.names('acme/').findLast((name) => name.endsWith('.snapshot'));
  await site.must('POST', '/admin/tenants/copy/restore', { backup });
  expect(await read(site, 'copy')).toBe('last');
  await site.must('DELETE', '/admin/tenants/acme?purge=1&id=acme');
  expect(site.registryKeys('final-backups/')).toEqual([]);
});

test('a restore without a registry revives no deleted or purged tenant', async () => {
  const lost = await deployed(['deleted', 'purged', 'undeleted'], open);
  await lost.backUp();
  for (const path of ['deleted', 'purged?purge=1', 'undeleted'])
    await lost.must('DELETE', `/admin/tenants/${path}`);
  await lost.world.pass(hour);
  await lost.must('POST', '/admin/tenants/undeleted/undelete', { id: 'undeleted' });
  await lost.world.pass(hour);
  await create(lost, 'deleted', 'a new customer without a backup');

  const next = withoutRegistry(lost);
  expect((await next.restore({ without_registry: true })).incomplete).toBe(false);
  const values = [];
  for (const name of ['deleted', 'purged', 'undeleted']) values.push(await read(next, name));
  expect(values).toEqual([404, 404, 'undeleted']);
  await create(next, 'deleted', 'new');
  await next.must('POST', '/admin/tenants/deleted/undelete', { id: 'deleted', replace: true });
  expect(await read(next, 'deleted')).toBe('deleted');
});

test('a tenant that a restore without a registry found deleted stays purged in a rerun', async () => {
  const lost = await deployed(['acme', 'shop']);
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme');
  await lost.world.pass(hour);
  const next = withoutRegistry(lost);
  await next.restore({ without_registry: true });
  await next.must('DELETE', '/admin/tenants/acme?purge=1&id=acme');
  expect(next.registryKeys('purged/')).toEqual(['purged/acme/acme']);
  await next.restore({ without_registry: true });
  expect(await deletedIn(next)).toEqual([]);
});

test.each([{}, open])('a rerun revives a purged tenant only by name (%o)', async (vars) => {
  const lost = await deployed(['acme', 'shop'], vars);
  await lost.backUp();
  const next = after(lost, vars);
  await next.restore();
  for (const name of ['acme', 'shop']) await next.must('DELETE', `/admin/tenants/${name}?purge=1`);
  const { items } = await next.must('POST', '/admin/restore', { dry_run: true });
  expect(items[0].detail).toMatch('--revive acme');
  expect((await next.restore({ replace: true })).incomplete).toBe(false);
  expect([await read(next, 'acme'), await listed(next)]).toEqual([404, []]);
  await next.restore({ revive: ['shop'] });
  beginIsolate();
  expect([await read(next, 'acme'), await read(next, 'shop')]).toEqual([404, 'shop']);
});

test.each([
  ['has failed', 'access denied (10003)'],
  ['is being retried', 'internal error (10001)'],
])('a tenant that is purged while its restore %s returns only by name', async (_, fault) => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  const next = after(lost);
  next.bucket.before = (_, key) => {
    if (key.startsWith('acme/')) throw new Error(fault);
  };
  await next.must('POST', '/admin/restore', {});
  await next.world.pass(20_000);
  await next.must('DELETE', '/admin/tenants/acme?purge=1');
  await next.restored();
  next.bucket.before = () => {};
  const items = [{ result: 'skipped', detail: expect.stringMatching('--revive acme') }];
  expect(await next.restore()).toMatchObject({ incomplete: false, items });
  expect(await next.must('POST', '/admin/restore', { dry_run: true })).toMatchObject({ items });
  await next.restore({ replace: true });
  expect([await read(next, 'acme'), await listed(next)]).toEqual([404, []]);
  await next.restore({ revive: ['acme'] });
  beginIsolate();
  expect(await read(next, 'acme')).toBe('acme');
});

test.each([
  ['the newest backups', () => ({})],
  ['backups from before the purge', (at: string) => ({ at })],
])('a tenant that was purged after its last backup stays purged: %s', async (_, optionsAt) => {
  const lost = await deployed(['acme', 'kept']);
  await lost.backUp();
  const options = optionsAt(new Date(lost.world.now).toISOString());
  await lost.world.pass(10_000);
  await lost.must('DELETE', '/admin/tenants/acme?purge=1');
  await lost.must('DELETE', '/admin/tenants/kept');
  const next = after(lost);
  const skipped = {
    name: 'acme',
    result: 'skipped',
    detail: expect.stringContaining('--revive acme'),
  };
  const plan = await next.must('POST', '/admin/restore', { ...options, dry_run: true });
  expect(plan.items).toContainEqual(expect.objectContaining(skipped));
  for (const _run of [1, 2])
    expect(await next.restore(options)).toMatchObject({
      incomplete: false,
      items: expect.arrayContaining([expect.objectContaining(skipped)]),
    });
  expect([await next.keysOf('acme'), (await next.keysOf('kept')).length]).toEqual([404, 1]);
  await next.must('POST', '/admin/tenants/copy/restore', { backup: lost.bucket.names('acme/')[0] });
  expect(await next.keysOf('copy')).toHaveLength(1);
});

test('a revived tenant survives the next disaster', async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme?purge=1');
  const next = after(lost);
  await next.restore({ revive: ['acme'] });
  await next.backUp();
  const { deployment } = await next.must('GET', '/admin/backups/status');
  const third = after(next);
  await third.restore({ deployment });
  expect(await third.keysOf('acme')).toHaveLength(1);
});

test('a purge is recorded at the destination although a copy cannot be wiped yet', async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  lost.group('acme').refuse = ({ to }) => to === 5;
  expect((await lost.call('DELETE', '/admin/tenants/acme?purge=1')).status).toBe(202);
  const next = after(lost);
  await next.restore();
  expect(await next.keysOf('acme')).toBe(404);
});

test('a purged tenant can be revived without a registry', async () => {
  const lost = await deployed(['acme', 'kept']);
  await lost.backUp();
  await lost.must('DELETE', '/admin/tenants/acme?purge=1');
  const next = withoutRegistry(lost);
  await next.restore({ without_registry: true, revive: ['acme'] });
  expect(await next.keysOf('acme')).toHaveLength(1);
});
