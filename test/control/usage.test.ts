/** Records show what each tenant's leader last reported, and follow a change of members. */
import { beforeEach, expect, test } from 'vitest';
import type { TenantUsage } from '../../src/common/reports/usage.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const path = '/admin/tenants/acme';
const report = (more: Partial<TenantUsage> = {}) => {
  const usage = {
    id: 'acme',
    name: 'acme',
    atMs: 0,
    members: [1, 2, 3],
    bytes: 1_000,
    revision: 7,
  };
  return fleet.run(reportUsage(fleet.fake.env, { ...usage, ...more }));
};
const reportedUsage = async () => (await send('GET', path)).json.usage;

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet();
});

test('a record shows members and usage with their time, in the list as well', async () => {
  for (const name of ['acme', 'acme-2', 'b']) await send('PUT', `/admin/tenants/${name}`);
  expect(await reportedUsage()).toBeUndefined();
  await report();
  await report({ id: 'b', name: 'b', members: [1] });
  const callsBefore = fleet.tenantCalls().length;
  const usage = { bytes: 1_000, revision: 7, reported_at: '1970-01-01T00:00:00.000Z' };
  expect((await send('GET', path)).json).toMatchObject({ members: [1, 2, 3], usage });
  const { items } = (await send('GET', '/admin/tenants')).json;
  expect(items.map(({ members }: { members?: number[] }) => members)).toEqual([
    [1, 2, 3],
    undefined,
    [1],
  ]);
  expect(fleet.tenantCalls().length).toBe(callsBefore);
});

test('a PATCH of the size brings back members that were removed without the registry', async () => {
  await send('PUT', path, { size: 3 });
  await fleet.changeVoters('acme', [1, 2]);
  await report({ members: [1, 2] });
  expect((await send('PATCH', path, { labels: { a: 'b' } })).status).toBe(200);
  expect(fleet.voters('acme')).toEqual([1, 2]);
  expect((await send('PATCH', path, { size: 3 })).status).toBe(200);
  expect(fleet.voters('acme')).toEqual([1, 2, 3]);
});

test('a report is written if it is an hour newer, or differs significantly', async () => {
  await send('PUT', path);
  await report();
  await report({ atMs: 60_000, bytes: 1_050, revision: 8 });
  expect((await reportedUsage()).revision).toBe(7);
  await report({ atMs: 60_000, bytes: 1_200, revision: 9 });
  expect((await reportedUsage()).revision).toBe(9);
  await report({ atMs: 120_000, bytes: 1_200, revision: 10, members: [1, 2, 4] });
  expect((await reportedUsage()).revision).toBe(10);
  await report({ atMs: 3_720_000, bytes: 1_200, revision: 11, members: [1, 2, 4] });
  expect((await reportedUsage()).revision).toBe(11);
});

test('a report from a tenant that does not have its name is not stored', async () => {
  await report({ id: 'other' });
  expect(fleet.createdGroups()).toEqual([]);
  await send('PUT', path);
  await report({ id: 'other' });
  expect(await reportedUsage()).toBeUndefined();
  await report();
  await send('DELETE', `${path}?purge=1`);
  await report();
  expect(fleet.registryKeys()).toEqual(['purged/acme/acme', 'retired/acme']);
});

test('an undeleted tenant keeps its usage, although its leader has not reported again', async () => {
  await send('PUT', path);
  await report();
  const { json } = await send('GET', path);
  await send('DELETE', path);
  await send('POST', `${path}/undelete`, { id: 'acme' });
  const { members, usage } = json;
  expect((await send('GET', path)).json).toMatchObject({ members, usage });
});

test('PUT /v1/members changes the desired size', { tags: 'long' }, async () => {
  await send('PUT', path, { size: 3 });
  await send('PUT', '/t/acme/v1/members', { voters: [1, 2, 3, 4, 5] });
  expect((await send('GET', path)).json).toMatchObject({ size: 5, revision: 2 });
  await send('PUT', '/t/acme/v1/members', { voters: [1, 2, 3, 4, 6] });
  expect((await send('GET', path)).json.revision).toBe(2);
});
