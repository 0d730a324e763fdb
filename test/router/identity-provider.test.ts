/**
 * JWTs from the platform's identity provider: who is authorized for what, and how the audit log
 * names them.
 */

import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type CryptoKey, exportJWK, generateKeyPair, type JWTPayload, SignJWT } from 'jose';
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest';
import { TokenScope } from '../../src/common/gen/tenant_pb.js';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const issuer = 'https://login.example';
const ann = { sub: 'auth0|7', email: 'ann@example.com' };
const acmeClaims = { ...ann, quorate: { tenant: 'acme', scope: 'write', prefixes: ['orders/'] } };
const operatorClaims = { ...ann, quorate: { scope: 'operator' } };

/** Two signing keys, of which the provider publishes only the first. */
let keys: CryptoKey[];
let publicKeys: object[];
let jwks = '';
let server: Server;
let fetchCount = 0;
let isDown = false;
let fleet: ManualFleet;

beforeAll(async () => {
  const pairs = await Promise.all([generateKeyPair('ES256'), generateKeyPair('ES256')]);
  keys = pairs.map(({ privateKey }) => privateKey);
  publicKeys = await Promise.all(
    pairs.map(async ({ publicKey }, at) => ({
      ...(await exportJWK(publicKey)),
      kid: `k${at + 1}`,
    })),
  );
  server = createServer(({ url, headers }, response) => {
    if (url?.startsWith('/.well-known/'))
      return void response.end(JSON.stringify({ jwks_uri: `http://${headers.host}/jwks.json` }));
    fetchCount += 1;
    response.writeHead(isDown ? 500 : 200, { 'content-type': 'application/json' }).end(jwks);
  });
  await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening));
});
afterAll(() => server.close());

beforeEach(async () => {
  beginIsolate();
  vi.useRealTimers();
  for (const level of ['warn', 'error'] as const)
    vi.spyOn(console, level)
      .mockClear()
      .mockImplementation(() => {});
  jwks = JSON.stringify({ keys: publicKeys.slice(0, 1) });
  fetchCount = 0;
  isDown = false;
  const { port } = server.address() as AddressInfo;
  const JWT_KEYS = `http://127.0.0.1:${port}/jwks.json`;
  fleet = new ManualFleet(
    { MEMBERS: '1', JWT_KEYS, JWT_ISSUER: issuer, JWT_AUDIENCE: 'quorate' },
    { isRealTime: true },
  );
  for (const name of ['acme', 'other']) await send('secret', 'PUT', `/admin/tenants/${name}`);
});

interface SignOptions {
  readonly key?: number;
  readonly issuer?: string;
  readonly audience?: string | null;
  readonly header?: object;
  readonly expires?: string | null;
}

function sign(claims: JWTPayload, { key = 0, expires = '5m', ...more }: SignOptions = {}) {
  const token = new SignJWT(claims)
    .setProtectedHeader({ alg: 'ES256', kid: 'k1', ...more.header })
    .setIssuer(more.issuer ?? issuer);
  if (more.audience !== null) token.setAudience(more.audience ?? 'quorate');
  if (expires !== null) token.setExpirationTime(expires);
  return token.sign(keys[key] as CryptoKey);
}

async function send(token: string, method: string, path: string, body?: string) {
  const init = { method, headers: { authorization: `Bearer ${token}` }, ...(body && { body }) };
  const response = await app.request(path, init, fleet.fake.env);
  return { status: response.status, text: await response.text() };
}

const statusOf = async (...request: Parameters<typeof send>) => (await send(...request)).status;

test('no JWT can start a drill or inject a fault', { tags: 'long' }, async () => {
  const { name } = JSON.parse((await send('secret', 'POST', '/admin/drills')).text);
  const abort = JSON.stringify({ action: 'abort', member: 1 });
  for (const [quorate, status] of [
    [{ scope: 'operator' }, 403],
    [{ scope: 'tenants:write' }, 403],
    [{ tenant: name, scope: 'admin' }, 401],
  ] as const) {
    const token = await sign({ ...ann, quorate });
    expect(await statusOf(token, 'POST', `/admin/drills/${name}/actions`, abort)).toBe(status);
    expect(await statusOf(token, 'POST', '/admin/drills')).toBe(status);
  }
});

describe('a JWT for acme', () => {
  test("reaches acme's members, which receive its permissions", async () => {
    const token = await sign(acmeClaims);
    for (const path of ['/v1/kv/orders/1', '/t/acme/v1/kv/orders/1'])
      expect((await send(token, 'PUT', path, 'x')).status).toBeLessThan(300);
    const { tenant, request } = fleet.fake.sent.at(-1) ?? {};
    expect(tenant).toBe('acme');
    expect(request?.operator).toBe(false);
    expect(request?.apiToken).toMatchObject({
      hash: new Uint8Array(),
      identity: {
        who: 'auth0|7 ann@example.com',
        scope: TokenScope.WRITE,
        prefixes: [new TextEncoder().encode('orders/')],
      },
    });
    expect(fetchCount).toBe(1);
  });

  test('is rejected by other tenants, unknown tenants and /admin', async () => {
    const token = await sign(acmeClaims);
    for (const path of [
      '/t/other/v1/kv/orders/1',
      '/t/default/v1/kv/a',
      '/admin/tenants',
      '/metrics',
    ])
      expect([path, await statusOf(token, 'GET', path)]).toEqual([path, 401]);
    const nobody = await sign({ ...ann, quorate: { tenant: 'ghost', scope: 'admin' } });
    expect(await statusOf(nobody, 'PUT', '/v1/kv/a', 'x')).toBe(401);
    expect(fleet.createdGroups()).not.toContain('ghost');
  });

  test("logs in with etcd's clients, as the user `token`", async () => {
    const token = await sign(acmeClaims);
    const post = async (path: string, body: object, headers = {}) => {
      const init = { method: 'POST', body: JSON.stringify(body), headers };
      const response = await app.request(path, init, fleet.fake.env);
      return { status: response.status, json: JSON.parse(await response.text()) };
    };
    const login = (path: string, password: string) =>
      post(`${path}/v3/auth/authenticate`, { name: 'token', password });
    const { json } = await login('', token);
    const credentials = { 'grpc-metadata-token': json.token };
    expect((await post('/v3/kv/range', { key: 'b3JkZXJzLzE=' }, credentials)).status).toBe(200);
    expect(fleet.fake.sent.at(-1)?.tenant).toBe('acme');
    expect((await login('/t/other', token)).status).toBe(400);
    expect((await login('', await sign(acmeClaims, { key: 1 }))).status).toBe(400);
  });

  test('is rejected once it expires, even if it was accepted before', async () => {
    const token = await sign(acmeClaims);
    expect(await statusOf(token, 'PUT', '/v1/kv/orders/1', 'x')).toBe(201);
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 320_000 });
    expect(await statusOf(token, 'GET', '/v1/kv/orders/1')).toBe(401);
  });
});

describe('an operator', () => {
  test('has the permissions of API_TOKEN, and is named in the audit log', async () => {
    const token = await sign(operatorClaims);
    expect(await statusOf(token, 'PATCH', '/admin/tenants/acme', '{"labels":{"a":"b"}}')).toBe(200);
    expect(await statusOf(token, 'PUT', '/t/acme/v1/kv/a', 'x')).toBe(201);
    const { entries } = JSON.parse((await send(token, 'GET', '/admin/audit')).text);
    expect(entries[0]).toMatchObject({ who: 'person:auth0|7 ann@example.com', subject: 'acme' });
  });

  test('can be limited to the scopes of an operator token', async () => {
    const token = await sign({ ...ann, quorate: { scope: 'tenants:read' } });
    expect(await statusOf(token, 'GET', '/admin/tenants')).toBe(200);
    expect(await statusOf(token, 'DELETE', '/admin/tenants/acme')).toBe(403);
    expect(await statusOf(token, 'GET', '/admin/audit')).toBe(403);
    expect(await statusOf(token, 'GET', '/t/acme/v1/kv/a')).toBe(401);
  });
});

const withGrant = (quorate: unknown) => ({ ...ann, quorate });

test.each<[string, JWTPayload, SignOptions]>([
  ['its signature is invalid', operatorClaims, { key: 1 }],
  ['JWT_KEYS has no key that matches', operatorClaims, { header: { kid: 'k2' } }],
  [
    `(iss) is "${issuer}/", but QUORATE_JWT_ISSUER is "${issuer}"`,
    operatorClaims,
    { issuer: `${issuer}/` },
  ],
  ['(aud) is "shop", but QUORATE_JWT_AUDIENCE is "quorate"', operatorClaims, { audience: 'shop' }],
  ['(aud) is missing', operatorClaims, { audience: null }],
  ['(aud) is "shop"', { ...operatorClaims, client_id: 'quorate' }, { audience: 'shop' }],
  ['it expired at 20', operatorClaims, { expires: '-2s' }],
  ['it expired at 20', operatorClaims, { expires: '-1h' }],
  ['it has no claim "exp"', operatorClaims, { expires: null }],
  ['not valid yet', { ...operatorClaims, nbf: 2 ** 32 }, {}],
  ['(typ) is logout+jwt', operatorClaims, { header: { typ: 'logout+jwt' } }],
  ['bound to a key', { ...operatorClaims, cnf: { jkt: 'x' } }, {}],
  ['it has no claim "quorate"', ann, {}],
  ['its subject (sub)', { quorate: operatorClaims.quorate }, {}],
  ['scope: Invalid type', withGrant({ scope: 'root' }), {}],
  ['scope: Invalid type', withGrant({ tenant: 'acme', scope: 'operator' }), {}],
  ['tenant: missing', withGrant({ scope: 'admin' }), {}],
  ['prefix: unknown field', withGrant({ tenant: 'acme', scope: 'read', prefix: 'a' }), {}],
  ['prefixes: Invalid length', withGrant({ ...acmeClaims.quorate, prefixes: [] }), {}],
  ['prefixes: Invalid type', withGrant({ ...acmeClaims.quorate, prefixes: null }), {}],
  [
    'exceed 2048',
    withGrant({ ...acmeClaims.quorate, prefixes: Array(20).fill('x'.repeat(200)) }),
    {},
  ],
  ['not valid JSON', withGrant("{scope:'operator'}"), {}],
  ['neither a JSON object nor a role', withGrant(['operator', 'shop:admin']), {}],
  ['different tenants', withGrant(['quorate:read:acme', 'quorate:admin:other']), {}],
  ['longer than 65536', { ...operatorClaims, groups: 'x'.repeat(50_000) }, {}],
])('a rejected JWT reports: %s', async (reason, claims, signed) => {
  const token = await sign(claims, signed);
  for (const path of ['/admin/tenants', '/v1/kv/a', '/t/acme/v1/kv/a']) {
    const { status, text } = await send(token, 'GET', path);
    expect([status, JSON.parse(text).detail]).toEqual([401, expect.stringContaining(reason)]);
  }
  expect(vi.mocked(console.warn).mock.calls).toEqual([[expect.stringContaining(reason)]]);
});

test('tokens that no public key has signed are rejected with the reason', async () => {
  const encoded = (part: object) => Buffer.from(JSON.stringify(part)).toString('base64url');
  const body = encoded({ ...operatorClaims, iss: issuer, aud: 'quorate', exp: 2 ** 32 });
  for (const [token, reason] of [
    [`${encoded({ alg: 'none' })}.${body}.`, 'algorithm'],
    [`${encoded({ alg: 'HS256' })}.${body}.AAAA`, 'algorithm'],
    [`${encoded({ alg: 'dir', enc: 'A256GCM' })}..AAAA.AAAA.AAAA`, 'encrypted'],
  ] as const)
    expect(await send(token, 'GET', '/admin/me')).toEqual({
      status: 401,
      text: expect.stringContaining(reason),
    });
});

test("/v3 keeps etcd's message, and gives the reason in a header", async () => {
  const headers = { authorization: await sign(acmeClaims, { audience: 'shöp\n' }) };
  const response = await app.request('/v3/kv/range', { method: 'POST', headers }, fleet.fake.env);
  expect(await response.json()).toMatchObject({ message: 'etcdserver: invalid auth token' });
  expect(response.headers.get('www-authenticate')).toMatch(/error_description=".*\(aud\) is 'sh/);
});

describe('tokens as providers issue them', () => {
  const grant = { tenant: 'acme', scope: 'write' };
  const groups = Array.from({ length: 500 }, () => crypto.randomUUID());
  const roles = ['offline_access', 'quorate:read:acme', 'quorate:write:acme'];

  test.each<[string, string, JWTPayload, SignOptions?]>([
    ['Auth0', 'https://example.com/quorate', { 'https://example.com/quorate': grant }],
    ['Keycloak', 'resource_access.my.app.roles', { resource_access: { 'my.app': { roles } } }],
    ['Entra, with app roles and many groups', 'roles', { roles, groups }],
    ['JSON in a string', '', { quorate: JSON.stringify(grant) }],
    ['JSON in a list of strings', '', { quorate: [JSON.stringify(grant)] }],
    ['Cloudflare Access', 'custom.quorate', { custom: { quorate: 'quorate:write:acme' } }],
    ['a machine', '', { quorate: grant, sub: '', common_name: 'id.access' }],
    ['an empty email', '', { quorate: grant, email: '' }],
    ['a null email', '', { quorate: grant, email: null }],
    ['client_id instead of aud', '', { quorate: grant, client_id: 'quorate' }, { audience: null }],
    ['the type at+jwt', '', { quorate: grant }, { header: { typ: 'at+jwt' } }],
  ])('%s', async (_, JWT_CLAIM, claims, signed) => {
    Object.assign(fleet.fake, { env: { ...fleet.fake.env, JWT_CLAIM } });
    const token = await sign({ sub: 'u1', ...claims }, signed);
    expect(await statusOf(token, 'PUT', '/v1/kv/a', 'x')).toBe(201);
    expect(fleet.fake.sent.at(-1)).toMatchObject({
      tenant: 'acme',
      request: { apiToken: { identity: { scope: TokenScope.WRITE } } },
    });
  });

  test('a header with white space in its JSON', async () => {
    const claims = { ...operatorClaims, iss: issuer, aud: 'quorate', exp: 2 ** 32 };
    const signed = ['{\n "alg": "ES256"\n}', JSON.stringify(claims)]
      .map((part) => Buffer.from(part).toString('base64url'))
      .join('.');
    const algorithm = { name: 'ECDSA', hash: 'SHA-256' };
    const mac = await crypto.subtle.sign(algorithm, keys[0] as CryptoKey, Buffer.from(signed));
    const token = `${signed}.${Buffer.from(mac).toString('base64url')}`;
    expect(await statusOf(token, 'GET', '/admin/tenants')).toBe(200);
  });

  test('with several roles get the widest scope', async () => {
    for (const [scope, more] of [
      ['tenants:write', 'quorate:tenants:read'],
      ['operator', 'quorate:admin:acme'],
    ]) {
      const { text } = await send(
        await sign(withGrant([more, `quorate:${scope}`])),
        'GET',
        '/admin/me',
      );
      expect(JSON.parse(text)).toEqual({ scope });
    }
  });
});

describe("Cloudflare Access's header", () => {
  const statusWith = async (jwt: string, path: string, more: Record<string, string> = {}) => {
    const headers = { 'cf-access-jwt-assertion': jwt, ...more };
    return (await app.request(path, { method: 'PUT', headers }, fleet.fake.env)).status;
  };

  test("grants the token's permissions", async () => {
    expect(await statusWith(await sign(acmeClaims), '/v1/kv/orders/1')).toBe(201);
    expect(fleet.fake.sent.at(-1)).toMatchObject({ tenant: 'acme', request: { operator: false } });
    expect(await statusWith(await sign(acmeClaims), '/admin/tenants/new')).toBe(401);
    expect(await statusWith(await sign(operatorClaims, { key: 1 }), '/admin/tenants/new')).toBe(
      401,
    );
    expect(await statusWith(await sign(operatorClaims), '/admin/tenants/new')).toBe(201);
  });

  test('yields to a token that the client sends itself', async () => {
    const [bare, operator] = [await sign(ann), await sign(operatorClaims)];
    for (const path of ['/v1/kv/a', '/admin/tenants/new']) {
      expect(await statusWith(operator, path, { authorization: 'Bearer wrong' })).toBe(401);
      expect(await statusWith(bare, path, { authorization: 'Bearer secret' })).toBe(201);
    }
  });

  test.each<[Record<string, string>, number]>([
    [{ 'sec-fetch-site': 'same-origin' }, 201],
    [{ origin: 'https://localhost' }, 201],
    [{ 'sec-fetch-site': 'cross-site' }, 401],
    [{ 'sec-fetch-site': 'same-site' }, 401],
    [{ origin: 'https://other.example' }, 401],
    [{ origin: 'null' }, 401],
  ])('from a browser that sends %j: %i', async (headers, status) => {
    for (const path of ['/v1/kv/a', '/admin/tenants/new'])
      expect(await statusWith(await sign(operatorClaims), path, headers)).toBe(status);
  });
});

test('an open deployment verifies a JWT too', async () => {
  fleet = new ManualFleet(
    { ...fleet.fake.env, OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true' },
    { isRealTime: true },
  );
  expect(await statusOf('', 'PUT', '/v1/kv/a', 'x')).toBe(201);
  expect(await statusOf(await sign(acmeClaims, { key: 1 }), 'GET', '/v1/kv/a')).toBe(401);
});

describe("the provider's keys", () => {
  let serial = 0;
  /** Uses a new token each time, to bypass the cache. */
  const statusOfNew = async (signed: SignOptions = {}) =>
    statusOf(await sign({ ...operatorClaims, jti: `${serial++}` }, signed), 'GET', '/admin/me');
  const pass = (ms: number) => vi.setSystemTime(Date.now() + ms);
  const second = { key: 1, header: { kid: 'k2' } };
  beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'] }));

  test('are fetched once for requests that arrive together', async () => {
    const statuses = await Promise.all(Array.from({ length: 10 }, () => statusOfNew()));
    expect([new Set(statuses), fetchCount]).toEqual([new Set([200]), 1]);
  });

  test('stay in use during an outage, which causes few fetches', async () => {
    expect(await statusOfNew()).toBe(200);
    isDown = true;
    pass(86_400_000);
    for (let count = 0; count < 10; count++) expect(await statusOfNew()).toBe(200);
    expect(await statusOfNew(second)).toBe(503);
    expect(fetchCount).toBe(2);
    expect(console.error).toHaveBeenCalledExactlyOnceWith(expect.stringContaining('status 500'));
  });

  test('survive a restart during an outage, unless JWT_KEYS has changed', async () => {
    expect(await statusOfNew()).toBe(200);
    isDown = true;
    beginIsolate();
    expect(await statusOfNew()).toBe(200);
    Object.assign(fleet.fake, {
      env: { ...fleet.fake.env, JWT_KEYS: `${fleet.fake.env.JWT_KEYS}?other` },
    });
    expect(await statusOfNew()).toBe(503);
  });

  test('cause a 503 until they have been fetched once', async () => {
    isDown = true;
    for (let count = 0; count < 10; count++) expect(await statusOfNew()).toBe(503);
    expect(fetchCount).toBe(1);
    isDown = false;
    pass(2_000);
    expect(await statusOfNew()).toBe(200);
  });

  test('are not replaced by a response without keys', async () => {
    expect(await statusOfNew()).toBe(200);
    for (jwks of ['<html>', '{}', '{"keys":[]}', 'null']) {
      pass(600_000);
      expect(await statusOfNew()).toBe(200);
    }
    expect(fetchCount).toBe(5);
  });

  test('follow a rotation: a new key works at once, a removed one for ten minutes', async () => {
    expect(await statusOfNew()).toBe(200);
    jwks = JSON.stringify({ keys: publicKeys });
    expect(await statusOfNew(second)).toBe(200);
    expect(await statusOfNew({ key: 1, header: { kid: undefined } })).toBe(200);
    for (const kid of 'abc') expect(await statusOfNew({ header: { kid } })).toBe(401);
    expect(fetchCount).toBe(2);
    jwks = JSON.stringify({ keys: publicKeys.slice(1) });
    pass(600_000);
    expect(await statusOfNew()).toBe(401);
  });

  test('are found through a discovery document', async () => {
    const JWT_KEYS = new URL('/.well-known/openid-configuration', fleet.fake.env.JWT_KEYS).href;
    Object.assign(fleet.fake, { env: { ...fleet.fake.env, JWT_KEYS } });
    expect(await statusOfNew()).toBe(200);
  });
});

test.each(['JWT_KEYS', 'JWT_ISSUER', 'JWT_AUDIENCE'])(
  'no JWT is verified without %s',
  async (name) => {
    Object.assign(fleet.fake, { env: { ...fleet.fake.env, [name]: undefined } });
    expect([await statusOf(await sign(operatorClaims), 'GET', '/admin/me'), fetchCount]).toEqual([
      401, 0,
    ]);
  },
);

test('JWT_KEYS may contain the keys themselves', async () => {
  fleet = new ManualFleet({ ...fleet.fake.env, JWT_KEYS: jwks }, { isRealTime: true });
  expect(await statusOf(await sign(operatorClaims), 'GET', '/admin/tenants')).toBe(200);
  expect(fetchCount).toBe(0);
});

test('every JWT is rejected if JWT_ISSUER or JWT_AUDIENCE is unset', async () => {
  for (const missing of ['JWT_ISSUER', 'JWT_AUDIENCE']) {
    fleet = new ManualFleet({ ...fleet.fake.env, [missing]: '' }, { isRealTime: true });
    expect(await statusOf(await sign(operatorClaims), 'GET', '/admin/tenants')).toBe(401);
  }
});
