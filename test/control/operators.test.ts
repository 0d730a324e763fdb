/**
 * Operator tokens grant access to routes under /admin according to their scope, and never to a
 * tenant's data.
 */
import { beforeEach, expect, test } from 'vitest';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const path = '/admin/tenants/acme';

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' });
});

async function issue(scope: string): Promise<{ id: string; authorization: string }> {
  const { status, json } = await send('POST', '/admin/tokens', { name: 'job', scope });
  expect(status).toBe(201);
  return { id: json.id, authorization: `Bearer ${json.token}` };
}

const statusOf = async (method: string, at: string, authorization: string, body?: unknown) =>
  (await send(method, at, body, { authorization })).status;

test('tenants:read can read, tenants:write can also change, and only API_TOKEN can create tokens', {
  tags: 'long',
}, async () => {
  await send('PUT', path);
  const reader = await issue('tenants:read');
  const writer = await issue('tenants:write');
  for (const { method, path: pattern, who } of adminRoutes) {
    const at = pattern.replace('{name}', 'acme').replace('{id}', '0123456789abcdef');
    const isRead = (method === 'GET' || at === '/admin/plan') && who !== 'operator';
    expect([method, at, (await statusOf(method, at, reader.authorization)) === 403]).toEqual([
      method,
      at,
      !isRead,
    ]);
    if (who === 'operator') expect(await statusOf(method, at, writer.authorization)).toBe(403);
  }
  const { authorization } = writer;
  expect((await send('GET', '/admin/me')).json).toEqual({ scope: 'operator' });
  expect((await send('GET', '/admin/me', undefined, { authorization })).json).toEqual({
    scope: 'tenants:write',
  });
  const patch = { labels: { plan: 'gold' } };
  await send('PUT', '/admin/tenants/other');
  expect(await statusOf('PATCH', '/admin/tenants/other', writer.authorization, patch)).toBe(200);
  expect(await statusOf('GET', '/admin/tenants/other', writer.authorization)).toBe(200);
});

test('an operator token cannot access the data of a tenant or of the registry', async () => {
  await send('PUT', path);
  const { authorization } = await issue('tenants:write');
  for (const at of ['/v1/kv/a', '/t/acme/v1/kv/a', '/t/acme/v1/tokens', '/t/_system/v1/kv/a'])
    expect([at, await statusOf('GET', at, authorization)]).toEqual([at, 401]);
  const { json } = await send('GET', '/t/acme/v1/kv/a', undefined, { authorization });
  expect(json.detail).toContain("no access to a tenant's data");
});

test('a revoked operator token is rejected on the next request', async () => {
  const { id, authorization } = await issue('tenants:read');
  expect(await statusOf('GET', '/admin/tenants', authorization)).toBe(200);
  expect((await send('GET', '/admin/tokens')).json.tokens).toMatchObject([{ id, name: 'job' }]);
  expect((await send('DELETE', `/admin/tokens/${id}`)).json).toMatchObject({ id });
  expect(await statusOf('GET', '/admin/tenants', authorization)).toBe(401);
});

test("a tenant's token has no access to /admin", async () => {
  await send('PUT', path);
  const { json } = await send('POST', '/t/acme/v1/tokens', { scope: 'admin' });
  expect(await statusOf('GET', '/admin/tenants', `Bearer ${json.token}`)).toBe(401);
  const renamed = json.token.replace('quorate_', 'operator_');
  expect(await statusOf('GET', '/admin/tenants', `Bearer ${renamed}`)).toBe(401);
});

test('listing or revoking tokens does not create the registry', async () => {
  expect((await send('GET', '/admin/tokens')).json).toEqual({ tokens: [] });
  expect((await send('DELETE', '/admin/tokens/0123456789abcdef')).status).toBe(404);
  expect(fleet.createdGroups()).toEqual([]);
});

test.each([[{}], [{ scope: 'admin' }], [{ scope: 'tenants:read', prefixes: [] }]])(
  'refuses %j',
  async (body) => {
    expect((await send('POST', '/admin/tokens', body)).json.code).toBe('bad-request');
    expect(fleet.createdGroups()).toEqual([]);
  },
);

test('a deployment without API_TOKEN reports that it needs one', async () => {
  const withoutSecret = fleet.client({ ...fleet.fake.env, API_TOKEN: '', OPEN_DEFAULT: 'true' });
  const { status, json } = await withoutSecret('PUT', path);
  expect([status, json.detail]).toEqual([401, expect.stringContaining('is not set yet')]);
});
