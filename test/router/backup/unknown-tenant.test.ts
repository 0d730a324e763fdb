// @module-tag long
/** With OPEN_TENANTS, a backup of a misspelled tenant fails, and creates none. */

import { expect, test } from 'vitest';
import { ManualFleet } from '../../sim/manual-fleet.ts';
import { createRouter } from '../../support/router.ts';

const app = createRouter();
const backups = [
  ['GET', '/v1/snapshot'],
  ['GET', '/v1/snapshot?at=1'],
  ['GET', '/v1/moves'],
  ['POST', '/v3/maintenance/snapshot'],
] as const;

function openFleet() {
  const fleet = new ManualFleet({ OPEN_TENANTS: 'true', MEMBERS: '1' });
  const send = async (method: string, path: string, body?: BodyInit) => {
    const headers = { authorization: 'Bearer secret', prefer: 'existing-tenant' };
    const response = await app.request(
      path,
      { method, headers, ...(body && { body }) },
      fleet.fake.env,
    );
    return { status: response.status, body: await response.arrayBuffer() };
  };
  const statusesOf = async (name: string) => {
    const statuses = new Set<number>();
    for (const [method, path] of backups)
      statuses.add(
        (await fleet.run(send(method, `/t/${name}${path}`, method === 'POST' ? '{}' : undefined)))
          .status,
      );
    return [...statuses];
  };
  return { fleet, admin: fleet.client(), send, statusesOf };
}

test('a backup fails for a name that has never held data, even after a read', async () => {
  const { fleet, admin, statusesOf } = openFleet();
  expect(await statusesOf('custmers')).toEqual([404]);
  expect(fleet.createdGroups()).not.toContain('custmers');
  await admin('GET', '/t/custmers/v1/kv/a');
  expect(await statusesOf('custmers')).toEqual([404]);
  await admin('PUT', '/t/custmers/v1/kv/a', 'written');
  expect(await statusesOf('custmers')).toEqual([200]);
});

test('a backup succeeds for `default`, an empty registered tenant, and one that has held any data', async () => {
  const { admin, statusesOf } = openFleet();
  await admin('PUT', '/admin/tenants/registered');
  await admin('PUT', '/t/emptied/v1/kv/a', 'gone');
  await admin('DELETE', '/t/emptied/v1/kv/a');
  await admin('POST', '/t/leased/v1/leases', { ttl: 600 });
  for (const name of ['default', 'registered', 'emptied', 'leased'])
    expect([name, await statusesOf(name)]).toEqual([name, [200]]);
});

test('an upload registers its tenant, which can then be suspended', async () => {
  const { fleet, admin, send } = openFleet();
  await admin('PUT', '/t/acme/v1/kv/a', 'saved');
  const { body } = await fleet.run(send('GET', '/t/acme/v1/snapshot'));
  expect((await fleet.run(send('POST', '/t/copy/v1/restore', body))).status).toBe(201);
  expect((await admin('GET', '/admin/tenants')).json.items).toMatchObject([{ name: 'copy' }]);
  expect((await admin('GET', '/t/copy/v1/kv/a')).json).toBe('saved');
  expect((await admin('PATCH', '/admin/tenants/copy', { state: 'suspended' })).status).toBe(200);
});
