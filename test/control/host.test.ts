/** With TENANT_HOST, the host name selects a tenant and cannot reach any other. */

import { beforeEach, expect, test } from 'vitest';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
let fleet: ManualFleet;

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS: 'true', TENANT_HOST: 'kv.example.com' });
});

async function send(url: string, method = 'GET', router = app) {
  const headers = { authorization: 'Bearer secret' };
  const init = { method, headers, ...(method === 'PUT' && { body: 'x' }) };
  const { status } = await fleet.run(router.request(url, init, fleet.fake.env));
  return { status, tenants: [...new Set(fleet.fake.sent.map(({ tenant }) => tenant))] };
}

test.each([
  ['https://acme.kv.example.com/v1/kv/a', 'acme'],
  ['https://ACME.kv.example.com:8443/v1/kv/a', 'acme'],
  ['https://acme.kv.example.com./v1/kv/a', 'acme'],
  ['https://kv.example.com/v1/kv/a', 'default'],
  ['https://kv.example.com/t/acme/v1/kv/a', 'acme'],
  ['https://acme-kv.example.com/v1/kv/a', 'default'],
  ['https://acme.kv.example.com.evil.example/v1/kv/a', 'default'],
])('%s is routed to the tenant %s', async (url, tenant) => {
  expect(await send(url, 'PUT')).toEqual({ status: 201, tenants: [tenant] });
});

test.each([
  '/t/other/v1/kv/a',
  '/t/other//v1/kv/a',
  '/%74/other/v1/kv/a',
  '/t%2fother/v3/kv/range',
  '/../t/other/v1/kv/a',
  '/v1/../t/other/v1/kv/a',
  '/admin/tenants',
  '/chaos/abort',
])("%s on a tenant's host reaches no tenant", async (path) => {
  const { status, tenants } = await send(`https://acme.kv.example.com${path}`);
  expect(tenants).toEqual([]);
  expect(status).toBeGreaterThanOrEqual(300);
});

test('a host with an invalid tenant name is rejected', async () => {
  for (const name of ['_system', 'a.b', 'x'.repeat(64)]) {
    const { status, tenants } = await send(`https://${name}.kv.example.com/v1/kv/a`);
    expect([400, 404]).toContain(status);
    expect(tenants).toEqual([]);
  }
});

test('a router that is mounted under a base path keeps that path', async () => {
  const url = 'https://acme.kv.example.com/kv/v1/kv/a';
  expect(await send(url, 'PUT', createRouter('/kv'))).toEqual({ status: 201, tenants: ['acme'] });
});
