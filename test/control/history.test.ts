// @module-tag long
/** Which tenants compact their history although nobody has chosen that (consensus-rules.md 20). */
import { create as message, toBinary } from '@bufbuild/protobuf';
import { describe, expect, test } from 'vitest';
import { MigrationRequestSchema } from '../../src/common/gen/migration_pb.js';
import { type Deployment, hour } from '../sim/disaster.ts';
import { captureLog, create, deployed, open, put, after as rebuilt } from './recovery.ts';

captureLog();
const path = (name: string) => `/admin/tenants/${name}`;

/** Checks the members' policy, and that the record agrees if there is one. */
async function expectPolicy(site: Deployment, policy: string, ...names: string[]) {
  await site.world.pass(61_000);
  for (const name of names) {
    const { storage } = await site.must('GET', `/t/${name}/v1/overview`);
    expect(storage.history, name).toBe(policy);
    const { status, json } = await site.call('GET', path(name));
    if (status !== 404) expect(json.history ?? json.default_history ?? 'all', name).toBe(policy);
  }
}

async function writeFirstRecords(site: Deployment) {
  await site.must('PUT', path('implicit'), { adopt: true });
  await site.must('PATCH', path('default'), { labels: { a: 'b' } });
}

/** A deployment with backups of `default` and `acme`, which keep all history because they were restored. */
async function keepingAll() {
  const site = await deployed(['source']);
  await site.backUp();
  const backup = site.bucket.names('source/').at(-1);
  for (const name of ['default', 'acme'])
    await site.must('POST', `${path(name)}/restore`, { backup });
  await site.world.pass(hour);
  return site;
}

describe('rule 20: only new tenants compact by default', () => {
  test('new tenants fit, also after they get a record, are cloned or are emptied', async () => {
    const site = await deployed(['default', 'acme'], open);
    await put(site, 'implicit', 'v');
    await expectPolicy(site, 'fit', 'default', 'acme', 'implicit');
    await writeFirstRecords(site);
    await site.must('POST', `${path('acme')}/clone`, { as: 'copy' });
    await site.must('POST', `${path('acme')}/replace`, {});
    await expectPolicy(site, 'fit', 'default', 'acme', 'implicit', 'copy');
  });

  test.each([
    ['0', 'fit'],
    ['1h', undefined],
  ])(
    'a retention of %s gives new tenants the default %s',
    async (AUTO_COMPACTION_RETENTION, expected) => {
      const site = await deployed([], { AUTO_COMPACTION_RETENTION });
      expect((await site.must('PUT', path('acme'), {})).default_history).toBe(expected);
    },
  );

  test('a chosen history survives a repeated PUT, a clone and invalid values', async () => {
    const site = await deployed([]);
    await create(site, 'acme', 'v', { history: '30d' });
    await site.must('PUT', path('acme'), {});
    expect((await site.call('PUT', path('acme'), { history: 'all' })).status).toBe(409);
    for (const history of ['', '30', 30, '0s', '500ms', '-1h', 'none', 'Fit'])
      expect((await site.call('PATCH', path('acme'), { history })).status).toBe(400);
    await site.must('POST', `${path('acme')}/clone`, { as: 'copy' });
    await expectPolicy(site, '30d', 'acme', 'copy');
    await site.must('PATCH', path('acme'), { history: null });
    await expectPolicy(site, 'fit', 'acme');
  });

  test('a restored deployment keeps the history policy of each tenant', async () => {
    const lost = await deployed(['default', 'acme'], open);
    await put(lost, 'implicit', 'v');
    await create(lost, 'chosen', 'v', { history: 'fit' });
    await lost.world.pass(120_000);
    await lost.backUp();
    const next = rebuilt(lost, open);
    await next.restore();
    await expectPolicy(next, 'fit', 'chosen', 'default', 'acme', 'implicit');
  });

  test('a restored deployment gives no tenant a default that it did not have', async () => {
    const next = rebuilt(await keepingAll());
    await next.restore();
    await expectPolicy(next, 'all', 'default', 'acme');
    // These groups and records are now like those of earlier versions.
    await next.must('PATCH', path('default'), { labels: { a: 'b' } });
    await next.must('PUT', path('acme'), {});
    await next.must('POST', `${path('acme')}/replace`, {});
    await expectPolicy(next, 'all', 'default', 'acme');
  });

  test('a restore does not take the default of the empty tenant that it displaces', async () => {
    const next = rebuilt(await keepingAll());
    await next.must('PATCH', path('default'), { labels: { a: 'b' } });
    await next.must('PUT', path('acme'), {});
    await next.restore();
    await expectPolicy(next, 'all', 'default', 'acme');
  });

  test('a tenant that a restore replaces gets the policy of its backup', async () => {
    const lost = await deployed(['default', 'acme']);
    await lost.backUp();
    const next = rebuilt(lost);
    for (const name of ['default', 'acme']) await create(next, name, 'early');
    await next.restore({ replace: true });
    await expectPolicy(next, 'fit', 'default', 'acme');
  });

  test('a restored copy compacts only if someone chose that', async () => {
    const site = await deployed(['acme']);
    await site.must('PUT', path('unused'), {});
    await site.must('PUT', path('chosen'), { history: 'fit' });
    await site.backUp();
    const backup = site.bucket.names('acme/').at(-1);
    for (const name of ['unused', 'new', 'chosen'])
      await site.must('POST', `${path(name)}/restore`, { backup, other_origin: true });
    await expectPolicy(site, 'all', 'unused', 'new');
    await expectPolicy(site, 'fit', 'chosen');
  });

  test('a tenant that is restored in place keeps its policy', async () => {
    const site = await deployed(['default', 'acme', 'emptied'], open);
    await put(site, 'implicit', 'v');
    await create(site, 'chosen', 'v', { history: 'all' });
    await site.backUp();
    await site.must('POST', `${path('emptied')}/replace`, {});
    for (const name of ['default', 'acme', 'emptied', 'implicit', 'chosen']) {
      const backup = site.bucket.names(`${name}/`)[0];
      await site.must('POST', `${path(name)}/restore`, { backup, replace: name !== 'emptied' });
    }
    await expectPolicy(site, 'fit', 'default', 'acme', 'emptied', 'implicit');
    await expectPolicy(site, 'all', 'chosen');
  });

  test('a migrated tenant compacts only if someone chose that', async () => {
    const site = await deployed(['replaced'], open);
    await site.must('PUT', path('acme'), {});
    await site.must('PUT', path('chosen'), { history: 'fit' });
    const value = { copyId: 'c', after: 1n, step: { case: 'begin', value: {} } } as const;
    const body = toBinary(
      MigrationRequestSchema,
      message(MigrationRequestSchema, { request: { case: 'step', value } }),
    );
    const init = { method: 'POST', headers: { authorization: 'Bearer secret' }, body };
    for (const name of ['default', 'implicit', 'acme', 'chosen'])
      expect((await site.world.settle(site.fetch(`/t/${name}/v1/migration`, init)))?.status).toBe(
        200,
      );
    await site.must('POST', `${path('replaced')}/replace`, {
      migration: { cluster_id: '1', source: '' },
    });
    await expectPolicy(site, 'all', 'default', 'implicit', 'acme', 'replaced');
    await expectPolicy(site, 'fit', 'chosen');
  });
});

test('setting a duration warns that it frees nothing yet', async () => {
  const site = await deployed(['acme']);
  const warningFor = async (history: string) =>
    (await site.must('PATCH', path('acme'), { history })).warning;
  expect(await warningFor('30d')).toMatch('in effect for 30d');
  expect(await warningFor('fit')).toBeUndefined();
});
