// @module-tag long
/** A tenant is replaced with another customer's backup only on request. */
import { expect, test } from 'vitest';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { captureLog, create, deployed, open, put, read } from './recovery.ts';

captureLog();

const restore = (site: Deployment, name: string, body: object) =>
  site.call('POST', `/admin/tenants/${name}/restore`, body);
const refused = {
  status: 409,
  json: { code: 'tenant-exists', detail: expect.stringContaining('--other-origin') },
};

test("another tenant's backup replaces a tenant only with other_origin", async () => {
  const site = await deployed(['ann', 'bob', 'default'], open);
  await put(site, 'implicit', 'implicit');
  await site.backUp();
  const [backup] = site.bucket.names('ann/');
  for (const name of ['bob', 'default', 'implicit']) {
    expect(await restore(site, name, { backup, replace: true })).toMatchObject(refused);
    expect(await read(site, name)).toBe(name);
    const explicit = await restore(site, name, { backup, replace: true, other_origin: true });
    expect([explicit.status, await read(site, name)]).toEqual([201, 'ann']);
  }
});

test('a customer whose tenant is empty is protected too', async () => {
  const site = await deployed(['ann'], open);
  await site.must('PUT', '/admin/tenants/bob', {});
  await site.backUp();
  const [backup] = site.bucket.names('ann/');
  expect(await restore(site, 'bob', { backup })).toMatchObject(refused);
  // A read does not take a name away.
  expect(await read(site, 'copy')).toBe(404);
  expect((await restore(site, 'copy', { backup })).status).toBe(201);
});

test("a tenant accepts the backups of all its IDs, and the name's next customer none", async () => {
  const site = await deployed(['acme']);
  await site.backUp();
  const [first] = site.bucket.names('acme/');
  expect((await restore(site, 'acme', { backup: first, replace: true })).status).toBe(201);
  await site.world.pass(hour + minute);
  const [second] = site.bucket.names('acme.');
  for (const backup of [second, first, second]) {
    const { status, json } = await restore(site, 'acme', { backup, replace: true });
    expect([status, json.warning]).toEqual([201, undefined]);
  }

  await site.must('DELETE', '/admin/tenants/acme?purge=1');
  await create(site, 'acme', 'next');
  for (const backup of [first, second])
    expect(await restore(site, 'acme', { backup, replace: true })).toMatchObject(refused);
  expect(await read(site, 'acme')).toBe('next');
  const { json } = await restore(site, 'acme', {
    backup: first,
    replace: true,
    other_origin: true,
  });
  expect(json.warning).toMatch('the ID acme, which will neither open nor erase');
});
