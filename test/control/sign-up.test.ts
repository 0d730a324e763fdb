// @module-tag long
/** Of several calls that create a tenant with a creation key, only one succeeds. */
import { expect, test } from 'vitest';
import type { Deployment } from '../sim/disaster.ts';
import { captureLog, deployed, put } from './recovery.ts';

captureLog();
const acme = '/admin/tenants/acme';
const [ann, bob] = [crypto.randomUUID(), crypto.randomUUID()];

async function send(site: Deployment, key: string, settings = {}) {
  const headers = { authorization: 'Bearer secret', 'kv-creation-key': key };
  const response = await site.fetch(acme, {
    method: 'PUT',
    headers,
    body: JSON.stringify(settings),
  });
  return { status: response?.status, json: JSON.parse(new TextDecoder().decode(response?.body)) };
}
const signUp = (...args: Parameters<typeof send>) => args[0].world.settle(send(...args));

const exists = {
  status: 409,
  json: {
    code: 'tenant-exists',
    detail: expect.stringContaining('ifNotExists'),
    tenant: { id: 'acme', state: 'active' },
  },
};

test("another call fails, but the call's own retry and a plain PUT succeed", async () => {
  const site = await deployed([]);
  const created = await signUp(site, ann);
  expect(created.status).toBe(201);
  expect(JSON.stringify(created)).not.toContain(ann);
  expect(await signUp(site, bob)).toMatchObject(exists);
  await site.must('PATCH', acme, { quota_bytes: 9_000_000 });
  expect((await signUp(site, ann)).status).toBe(201);
  expect((await site.call('PUT', acme, {})).status).toBe(200);
  expect((await signUp(site, 'short')).status).toBe(400);
});

test('a tenant that was created without a key belongs to another call', async () => {
  expect(await signUp(await deployed(['acme']), ann)).toMatchObject(exists);
});

test('only one of two concurrent calls succeeds', async () => {
  const site = await deployed(['other']);
  await site.world.settle(Promise.all([send(site, ann), send(site, bob)]));
  const statuses = [(await signUp(site, ann)).status, (await signUp(site, bob)).status];
  expect(statuses.sort()).toEqual([201, 409]);
});

test.each([{}, { labels: { owner: 'bob' } }])(
  'an interrupted creation is finished before another call fails (%j)',
  async (settings) => {
    const site = await deployed(['other']);
    site.group('acme').refuse = ({ to }) =>
      to === 1 && site.registryKeys('tenants/').includes('tenants/acme');
    expect((await signUp(site, ann)).status).toBe(503);
    expect((await signUp(site, bob, settings)).json.code).toBe('not-ready');
    site.group('acme').refuse = () => false;
    expect(await signUp(site, bob, settings)).toMatchObject(exists);
    await put(site, 'acme', 'serves');
    expect((await signUp(site, ann)).status).toBe(201);
  },
);
