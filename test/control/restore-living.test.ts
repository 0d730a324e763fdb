// @module-tag long
/** A recovery neither drops a living customer nor stops its backups. */
import { expect, test } from 'vitest';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { after, captureLog, deployed, open, put, read } from './recovery.ts';

captureLog();

async function backUpNow(site: Deployment) {
  await site.world.pass(minute);
  await site.must('POST', '/admin/backups');
  await site.world.pass(minute);
}

test("a rehearsal's purge hides only a tenant that production has not undeleted", async () => {
  const names = ['gone', 'living'];
  const production = await deployed(names);
  await production.backUp();
  const { deployment } = await production.must('GET', '/admin/backups/status');
  const beforeDeletion = new Date().toISOString();
  for (const name of names) await production.must('DELETE', `/admin/tenants/${name}`);
  await backUpNow(production);
  const whileDeleted = new Date().toISOString();
  await production.must('POST', '/admin/tenants/living/undelete', { id: 'living' });
  await backUpNow(production);

  const rehearsal = after(production, { BACKUP_EVERY: '' });
  await rehearsal.restore({ at: whileDeleted });
  for (const id of names) await rehearsal.must('DELETE', `/admin/tenants/${id}?purge=1&id=${id}`);

  for (const options of [{ deployment }, { at: beforeDeletion }, { without_registry: true }]) {
    const bucket = new Bucket(production.bucket.objects);
    if (options.without_registry)
      for (const name of bucket.names('_registry')) bucket.objects.delete(name);
    const site = new Deployment(bucket, {}, rehearsal);
    await site.restore(options);
    expect([await read(site, 'gone'), await read(site, 'living')]).toEqual([404, 'living']);
    expect(site.registryKeys('deleted/')).toEqual([]);
  }
});

test("a rehearsal's purge does not hide a customer that was once restored in place", async () => {
  const production = await deployed(['acme']);
  await production.must('POST', '/admin/tenants/acme/replace', {});
  await put(production, 'acme', 'new');
  await production.backUp();
  const rehearsal = after(production, { BACKUP_EVERY: '' });
  await rehearsal.restore();
  await rehearsal.must('DELETE', '/admin/tenants/acme?purge=1');
  const site = after(rehearsal);
  await site.restore();
  expect(await read(site, 'acme')).toBe('new');
});

test.for([
  ['one slot', 'written', [5]],
  ['one slot', 'read', [5]],
  ['every slot', 'written', [1, 2, 3, 4, 5]],
] as const)(
  'with %s down, a purged name that was %s is backed up afterwards',
  async ([, use, down]) => {
    const lost = await deployed(['acme', 'other'], open);
    await lost.must('DELETE', '/admin/tenants/acme?purge=1');
    await lost.backUp();
    const site = after(lost, open);
    await (use === 'read' ? read(site, 'acme') : put(site, 'acme', 'early'));
    site.group('acme').refuse = ({ to }) => down.some((slot) => slot === to);
    await site.restore();
    site.group('acme').refuse = () => false;
    await site.world.pass(4 * hour);
    const { revision } = await put(site, 'acme', 'late');
    await site.world.pass(2 * hour);
    expect(site.bucket.names('acme/').at(-1)).toContain(`.r${revision}.`);
  },
);

test('a recovery warns of backups that are dated in the future', async () => {
  const lost = await deployed(['acme']);
  await lost.world.pass(9 * hour);
  await lost.backUp();
  lost.world.now -= 8 * hour;
  const warning = expect.stringContaining('is dated in the future');
  expect(await after(lost).restore()).toMatchObject({
    warnings: [warning],
    items: [{ detail: warning }],
  });
});
