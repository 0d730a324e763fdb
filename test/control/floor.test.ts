// @module-tag nightly
/** An emptied tenant continues its revisions, and counts as empty until it is used. */
import { describe, expect, test } from 'vitest';
import { type Deployment, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, create, deployed, put, read } from './recovery.ts';

captureLog();
const acme = '/admin/tenants/acme';
const empty = (site: Deployment) => site.must('POST', `${acme}/replace`, {});
const revisionOf = async (site: Deployment) =>
  (await site.must('GET', '/t/acme/v1/kv?prefix=')).revision;

async function emptied(vars = {}) {
  const site = await deployed(['acme'], vars);
  await site.backUp();
  await empty(site);
  return site;
}

test('a fence and a revision from before the emptying are refused', async () => {
  const site = await deployed(['acme']);
  const write = async (headers: object) => {
    const init = {
      method: 'PUT',
      body: 'v',
      headers: { authorization: 'Bearer secret', ...headers },
    };
    const response = await site.world.settle(site.fetch('/t/acme/v1/kv/report', init));
    return response ?? expect.fail('the write has no response');
  };
  const work = async () => {
    await put(site, 'acme', 'v');
    const { token } = await site.must('POST', '/t/acme/v1/locks/locks/job', { ttl: '60s' });
    const fence = { 'kv-fence': `locks/job=${token}` };
    return [fence, { 'if-match': (await write(fence)).headers.get('etag') }];
  };
  await empty(site);
  const old = await work();
  await empty(site);
  await work();
  for (const headers of old) expect((await write(headers)).status).toBe(412);
});

test('emptying it again keeps nothing, and a deleted name starts at 1', async () => {
  const site = await emptied();
  const floor = await revisionOf(site);
  const { replaced } = await empty(site);
  expect(replaced).toMatchObject({ revision: floor, was_empty: true, floor: floor + 2 });
  expect(site.registryKeys('deleted/')).toEqual(['deleted/acme']);
  await site.must('DELETE', acme);
  await site.must('PUT', acme, {});
  expect(await revisionOf(site)).toBe(1);
});

const takeOvers = {
  restore: (site: Deployment) =>
    site.call('POST', `${acme}/restore`, { backup: site.bucket.names('acme/')[0] }),
  migration: (site: Deployment) =>
    site.call('POST', `${acme}/replace`, {
      if_empty: true,
      migration: { cluster_id: '1', source: '' },
    }),
};

describe.each(Object.entries(takeOvers))('a %s', (_, takeOver) => {
  test('takes an emptied tenant for empty', async () => {
    const site = await emptied({ MEMBERS: '3' });
    expect(await read(site, 'acme')).toBe(404);
    const { status, json } = await takeOver(site);
    expect([status < 300, json.replaced?.was_empty, json.replaced?.floor]).toEqual([
      true,
      true,
      undefined,
    ]);
  });

  test.each([
    ['a key', 'PUT', 'v1/kv/a', 'v'],
    ['a lease', 'POST', 'v1/leases', { ttl: '1h' }],
    ['a token', 'POST', 'v1/tokens', { scope: 'read' }],
    ['a role', 'POST', 'v3/auth/role/add', { name: 'r' }],
  ])('is refused once it has %s', async (_, method, path, body) => {
    const site = await emptied();
    await site.must(method, `/t/acme/${path}`, body);
    expect((await takeOver(site)).status).toBe(409);
    await put(site, 'acme', 'still open');
  });
});

test('a lease that races with the replacement is kept, or was refused', async () => {
  const outcomes = new Set<number>();
  const site = await emptied();
  for (let delayMs = 0; delayMs < 400; delayMs += 4) {
    const { id } = await empty(site);
    const grant = site
      .sleep(delayMs)
      .then(() => site.request('POST', '/t/acme/v1/leases', { ttl: '1h' }));
    const { status } = await site.call('POST', `${acme}/replace`, { if_empty: true });
    const isGranted = ((await site.world.settle(grant))?.status ?? 500) < 300;
    outcomes.add(status);
    if (status === 409) expect((await site.must('GET', acme)).id).toBe(id);
    const { leases } = await site.must('GET', '/t/acme/v1/leases');
    expect(leases).toHaveLength(Number(isGranted));
  }
  expect([...outcomes].sort()).toEqual([200, 409]);
});

test('a disaster recovery takes an emptied tenant for empty', async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  const site = after(lost);
  await create(site, 'acme', 'early');
  await empty(site);
  expect(await site.restore()).toMatchObject({ counts: { restored: 1, skipped: 0 } });
  await site.world.pass(minute);
  beginIsolate();
  expect(await read(site, 'acme')).toBe('acme');
});
