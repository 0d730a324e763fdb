/**
 * The access that a client certificate grants, once a bridge with --client-cert-tenant has reported
 * it.
 */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import {
  certificateHeader,
  certificateHeaderValue,
  encodeSubject,
} from '../../../src/common/auth/client-certificate.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { ManualFleet } from '../../sim/manual-fleet.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';

beforeEach(() => void vi.spyOn(console, 'warn').mockImplementation(() => {}));

const app = createRouter();
const open = { OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true' };
const asOperator = { authorization: 'Bearer secret' };
const rejected = (why: string) => expect.stringMatching(new RegExp(`^403 .*rejected: .*${why}`));

interface Client {
  readonly units: readonly string[];
  readonly user?: string;
  readonly secret?: string;
  readonly headers?: Record<string, string>;
}

/** The tenants acme and shop each have their name in the key `k`. */
async function deployment(vars: Partial<RouterEnv> = {}) {
  const fleet = new ManualFleet({ MEMBERS: '1', ...vars });
  const admin = async (method: string, path: string, body?: object) => {
    const { status, json } = await fleet.client()(method, path, body);
    expect(status, JSON.stringify(json)).toBeLessThan(300);
    return json;
  };
  /** Returns the status and the body. */
  const send = (client: Client, method: string, path: string, body?: unknown) => {
    const { units, user, secret = 'secret' } = client;
    const subject = encodeSubject({ units, commonName: user ?? 'api', isUser: user !== undefined });
    const headers = {
      ...client.headers,
      [certificateHeader]: certificateHeaderValue(subject, secret),
    };
    const text = typeof body === 'object' ? JSON.stringify(body) : (body as string | undefined);
    const request = async () => {
      const init = { method, headers, ...(text !== undefined && { body: text }) };
      const response = await app.request(path, init, fleet.fake.env);
      return `${response.status} ${await response.text()}`;
    };
    return fleet.run(request());
  };
  const read = (...units: string[]) => send({ units }, 'GET', '/v1/kv/k');
  const write = async (value: string, ...units: string[]) =>
    expect(await send({ units }, 'PUT', '/v1/kv/k', value)).toMatch(/^20/);
  for (const name of ['acme', 'shop']) {
    await admin('PUT', `/admin/tenants/${name}`);
    await write(name, name);
  }
  return { fleet, admin, send, read, write };
}

describe.each([
  ['a deployment that requires a token', {}, undefined],
  ['an open deployment', open, undefined],
  ['an open deployment with --client-cert-auth', open, 'api'],
  ['an open deployment, without a common name', open, ''],
])('in %s', (_, vars, user) => {
  const acme = { units: ['acme'], ...(user !== undefined && { user }) };

  test('a certificate gives access only to its tenant, even together with API_TOKEN', async () => {
    const { send, fleet } = await deployment(vars);
    for (const headers of [{}, { ...asOperator, 'quorate-user': 'root' }]) {
      const client = { ...acme, headers };
      for (const base of ['', '/t/acme']) {
        expect(await send(client, 'GET', `${base}/v1/kv/k`)).toBe('200 acme');
        const range = await send(client, 'POST', `${base}/v3/kv/range`, { key: btoa('k') });
        expect(range).toContain(btoa('acme'));
      }
      for (const request of [
        ...['GET /t/shop/v1/kv/k', 'POST /t/shop/v3/kv/range', 'POST /t/shop/v3beta/kv/range'],
        ...['GET /t/default/v1/kv/k', 'PUT /t/new/v1/kv/k', 'GET /t/_system/v1/kv/k'],
        ...['GET /t/shop/health', 'GET /t/shop/readyz', 'POST /t/shop/v3/auth/authenticate'],
        ...['GET /metrics', 'GET /t/shop/metrics', 'GET /metrics?place=node', 'POST /chaos/evict'],
        ...['GET /admin/tenants', 'PUT /admin/tenants/new', 'POST /v1/restore', 'GET /v1/nodes'],
        ...['POST /v3/cluster/member/add', 'POST /v3/cluster/member/remove'],
        ...['PUT /v1/members', 'POST /v1/leader', 'POST /v1/recover'],
      ]) {
        const [method = '', path = ''] = request.split(' ');
        const body = method === 'GET' ? undefined : {};
        expect(await send(client, method, path, body), request).toMatch(/^403/);
      }
    }
    expect(await send(acme, 'GET', '/health')).toMatch(/^200/);
    expect(await send(acme, 'POST', '/v3/kv/compaction', { revision: 2 })).toMatch(/^200/);
    expect(fleet.createdGroups().sort()).toEqual(['_system', 'acme', 'shop']);
  });

  test('an unknown, invalid, ambiguous or missing OU is refused, and creates nothing', {
    tags: 'long',
  }, async () => {
    const { read, fleet } = await deployment(vars);
    expect(await read('new')).toEqual(rejected('the tenant new, which does not exist'));
    expect(console.warn).toHaveBeenLastCalledWith(expect.stringContaining('(OU=new, CN=api)'));
    for (const unit of ['_system', '_abc', 'Acme Corp', '', '../shop'])
      expect(await read(unit)).toEqual(rejected('is not a tenant name'));
    for (const second of ['shop', '_system', 'Sales'])
      expect(await read('acme', second)).toEqual(rejected('ambiguous'));
    expect(await read()).toEqual(rejected('it has no OU'));
    expect(fleet.createdGroups().sort()).toEqual(['_system', 'acme', 'shop']);
  });
});

test("a tenant's host does not override the certificate", async () => {
  const { send } = await deployment({ TENANT_HOST: 'kv.example' });
  const at = (name: string) =>
    send({ units: ['acme'] }, 'GET', `http://${name}.kv.example/v1/kv/k`);
  expect([await at('acme'), await at('shop')]).toEqual(['200 acme', rejected('only to')]);
});

test('a token or ticket must be for the same tenant, and limits the rights', async () => {
  const { send, admin } = await deployment();
  const tokenFor = async (name: string) => {
    const { token } = await admin('POST', `/t/${name}/v1/tokens`, { name: 't', scope: 'read' });
    return { authorization: `Bearer ${token}` };
  };
  const [own, foreign] = [await tokenFor('acme'), await tokenFor('shop')];
  const units = ['acme'];
  expect(await send({ units, headers: foreign }, 'GET', '/v1/kv/k')).toMatch(/^401/);
  expect(await send({ units, headers: own }, 'GET', '/v1/kv/k')).toBe('200 acme');
  expect(await send({ units, headers: own }, 'PUT', '/v1/kv/k', 'v')).toMatch(/^403/);
  const issued = await send({ units: ['shop'] }, 'POST', '/v1/tickets', { scope: 'snapshot' });
  const { ticket } = JSON.parse(issued.slice(4));
  expect(await send({ units }, 'GET', `/v1/snapshot?ticket=${ticket}`)).toMatch(/^401/);
});

test.each([{}, open])('without an OU, only a token gives access (%o)', async (vars) => {
  const { send } = await deployment(vars);
  const operator = { units: [], headers: asOperator };
  expect(await send(operator, 'GET', '/admin/tenants')).toMatch(/^200/);
  expect(await send(operator, 'GET', '/t/shop/v1/kv/k')).toBe('200 shop');
  for (const headers of [{}, { authorization: 'Bearer guess' }])
    for (const path of ['/admin/tenants', '/t/shop/v1/kv/k', '/metrics'])
      expect(await send({ units: [], headers }, 'GET', path)).toMatch(/^40[13]/);
  expect(await send({ units: [] }, 'GET', '/livez')).toMatch(/^200/);
});

test.each([{}, open])('a certificate is accepted only with the secret (%o)', async (vars) => {
  const { send } = await deployment(vars);
  for (const secret of ['', 'guess'])
    expect(await send({ units: ['acme'], secret }, 'GET', '/v1/kv/k')).toMatch(/^401/);
});

test('with --client-cert-auth, the common name is a user of the tenant', async () => {
  const { send } = await deployment();
  const as = (user: string) => ({ units: ['acme'], user });
  for (const [path, body] of [
    ['user/add', { name: 'root', options: { no_password: true } }],
    ['role/add', { name: 'root' }],
    ['user/grant', { user: 'root', role: 'root' }],
    ['enable', {}],
  ] as const)
    expect(await send(as('ann'), 'POST', `/v3/auth/${path}`, body)).toMatch(/^200/);
  expect(await send(as('root'), 'GET', '/v1/kv/k')).toBe('200 acme');
  expect(await send(as('ann'), 'GET', '/v1/kv/k')).toMatch(/^403/);
  // A token takes precedence, even an invalid one.
  const headers = { 'grpc-metadata-token': 'wrong' };
  expect(await send({ ...as('root'), headers }, 'GET', '/v1/kv/k')).toMatch(/^401/);
  // Without that flag, the certificate is like an admin token.
  expect(await send({ units: ['acme'] }, 'GET', '/v1/kv/k')).toBe('200 acme');
});

test("a user's token does not let a certificate change the members", async () => {
  const { send } = await deployment();
  const client = { units: ['acme'], headers: { 'grpc-metadata-token': 'any' } };
  expect(await send(client, 'GET', '/v1/kv/k')).toBe('200 acme');
  expect(await send(client, 'POST', '/v1/leader', { place: 1 })).toMatch(/^403/);
});

test('an OU selects an implicit tenant that has data', async () => {
  const { admin, read } = await deployment(open);
  await admin('PUT', '/t/implicit/v1/kv/k', [1]);
  expect(await read('implicit')).toBe('200 [1]');
});

test('a suspended tenant is refused with the reason', async () => {
  const { admin, read } = await deployment();
  await admin('PATCH', '/admin/tenants/acme', { state: 'suspended' });
  expect(await read('acme')).toMatch(/^4\d\d .*suspended/);
});

test("a token that the certificate has created does not open the cluster's status", async () => {
  const { send } = await deployment();
  const units = ['default'];
  const created = await send({ units }, 'POST', '/v1/tokens', { name: 't', scope: 'admin' });
  const headers = { authorization: `Bearer ${JSON.parse(created.slice(4)).token}` };
  for (const client of [{ units }, { units, headers }])
    for (const request of [
      ...['GET /v1/nodes', 'GET /metrics?place=node', 'GET /admin/nodes', 'PUT /v1/members'],
      ...['POST /v3/cluster/member/add', 'POST /v3/cluster/member/remove'],
    ]) {
      const [method = '', path = ''] = request.split(' ');
      const body = method === 'GET' ? undefined : {};
      expect(await send(client, method, path, body), request).toMatch(/^403/);
    }
});

test("a bridge's probe does not depend on the registry", async () => {
  const { send, fleet } = await deployment();
  beginIsolate();
  const calls = fleet.fake.sent.length;
  for (const unit of ['acme', 'unknown'])
    expect(await send({ units: [unit] }, 'GET', '/readyz/serving')).toBe('200 ok\n');
  expect(fleet.fake.sent).toHaveLength(calls);
});

test("a login reports that the tenant's authentication is not enabled, as in etcd", async () => {
  const { send } = await deployment();
  const login = { name: 'root', password: 'password' };
  const response = await send({ units: ['acme'] }, 'POST', '/v3/auth/authenticate', login);
  expect(response).toContain('authentication is not enabled');
});

describe('when a name is reused', () => {
  test.each([
    ['', {}],
    ['?purge=1', {}],
    ['?purge=1', open],
  ])("the former customer's certificate is refused (DELETE%s, %o)", async (query, vars) => {
    const { admin, read, write } = await deployment(vars);
    await admin('DELETE', `/admin/tenants/acme${query}`);
    expect(await read('acme')).toEqual(rejected('does not exist'));
    const { id } = await admin('PUT', '/admin/tenants/acme');
    await write('second', 'acme', id);
    expect(await read('acme')).toEqual(rejected(`needs both OU=acme and OU=${id}`));
    expect(await read('shop', id)).toEqual(rejected('needs only OU=shop'));

    await admin('DELETE', `/admin/tenants/acme${query}`);
    const third = await admin('PUT', '/admin/tenants/acme');
    await write('third', third.id, 'acme');
    beginIsolate();
    expect(await read('acme', id)).toEqual(rejected('is not the original ID'));
    expect(await read('acme')).toEqual(rejected('earlier tenant'));
  });

  test('an undeleted tenant has its own certificates again', async () => {
    const { admin, read, write } = await deployment();
    await admin('DELETE', '/admin/tenants/acme');
    const { id } = await admin('PUT', '/admin/tenants/acme');
    await write('second', 'acme', id);
    await admin('POST', '/admin/tenants/acme/undelete', { id: 'acme', replace: true });
    expect([await read('acme'), await read('acme', id)]).toEqual([
      '200 acme',
      rejected('original'),
    ]);
    await admin('POST', '/admin/tenants/acme/undelete', { id, replace: true });
    expect([await read('acme'), await read('acme', id)]).toEqual([
      rejected('earlier'),
      '200 second',
    ]);
  });

  test('a replaced tenant keeps its certificates', { tags: 'long' }, async () => {
    const { admin, read, write } = await deployment();
    await admin('DELETE', '/admin/tenants/acme');
    const { id } = await admin('PUT', '/admin/tenants/acme');
    for (const round of ['1', '2']) {
      for (const name of ['acme', 'shop']) await admin('POST', `/admin/tenants/${name}/replace`);
      await write(round, 'acme', id);
      await write(round, 'shop');
      expect(await read('acme')).toEqual(rejected(`OU=${id}`));
    }
  });

  test('default counts as a new tenant once it has been deleted', async () => {
    const { admin, read, write } = await deployment();
    await write('first', 'default');
    await admin('POST', '/admin/tenants/default/replace');
    await write('replaced', 'default');
    await admin('DELETE', '/admin/tenants/default');
    const { id } = await admin('GET', '/admin/tenants/default');
    expect(await read('default')).toEqual(rejected(`OU=${id}`));
    await write('second', 'default', id);
  });
});
