/** Tokens of the platform's identity provider: who is let in, to what, and what the logs call them. */
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { type CryptoKey, exportJWK, generateKeyPair, type JWTPayload, SignJWT } from 'jose';
import { afterAll, beforeAll, beforeEach, describe, expect, test, vi } from 'vitest';
import { TokenScope } from '../../src/api/gen/tenant_pb.js';
import { createRouter } from '../../src/router/app.ts';
import { type Deployment, deployment } from '../control/support.ts';
import { beginIsolate } from '../support/isolate.ts';

const app = createRouter();
const issuer = 'https://login.example';
const ann = { sub: 'auth0|7', email: 'ann@example.com' };
const ofAcme = { ...ann, quorate: { tenant: 'acme', scope: 'write', prefixes: ['orders/'] } };
const ofOperator = { ...ann, quorate: { scope: 'operator' } };

/** Two keys; the provider shows the first one only. */
let keys: CryptoKey[];
let jwks = '';
let server: Server;
let asked = 0;
let isDown = false;
let here: Deployment;

beforeAll(async () => {
  const pairs = await Promise.all([generateKeyPair('ES256'), generateKeyPair('ES256')]);
  keys = pairs.map(({ privateKey }) => privateKey);
  const shown = await exportJWK((pairs[0] as (typeof pairs)[0]).publicKey);
  jwks = JSON.stringify({ keys: [{ ...shown, kid: 'k1', alg: 'ES256' }] });
  server = createServer((_, answer) => {
    asked += 1;
    answer.writeHead(isDown ? 500 : 200, { 'content-type': 'application/json' }).end(jwks);
  });
  await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening));
});
afterAll(() => server.close());

beforeEach(async () => {
  beginIsolate();
  vi.useRealTimers();
  asked = 0;
  isDown = false;
  const { port } = server.address() as AddressInfo;
  const JWT_KEYS = `http://127.0.0.1:${port}/jwks.json`;
  here = deployment({ JWT_KEYS, JWT_ISSUER: issuer, JWT_AUDIENCE: 'quorate' });
  for (const name of ['acme', 'other']) await ask('secret', 'PUT', `/admin/tenants/${name}`);
});

interface Signed {
  readonly key?: number;
  readonly issuer?: string;
  readonly audience?: string;
  readonly expires?: string | null;
}

function sign(claims: JWTPayload, { key = 0, expires = '5m', ...more }: Signed = {}) {
  const token = new SignJWT(claims)
    .setProtectedHeader({ alg: 'ES256', kid: 'k1' })
    .setIssuer(more.issuer ?? issuer)
    .setAudience(more.audience ?? 'quorate');
  if (expires !== null) token.setExpirationTime(expires);
  return token.sign(keys[key] as CryptoKey);
}

async function ask(token: string, method: string, path: string, body?: string) {
  const init = { method, headers: { authorization: `Bearer ${token}` }, ...(body && { body }) };
  const answer = await app.request(path, init, here.fake.env);
  return { status: answer.status, text: await answer.text() };
}

const statusOf = async (...request: Parameters<typeof ask>) => (await ask(...request)).status;

describe('somebody of acme', () => {
  test('asks its own members, who are told what it may do', async () => {
    const token = await sign(ofAcme);
    for (const path of ['/v1/kv/orders/1', '/t/acme/v1/kv/orders/1'])
      expect((await ask(token, 'PUT', path, 'x')).status).toBeLessThan(300);
    const { tenant, request } = here.fake.sent.at(-1) ?? {};
    expect(tenant).toBe('acme');
    expect(request?.operator).toBe(false);
    expect(request?.apiToken).toMatchObject({
      hash: new Uint8Array(),
      identity: {
        who: 'auth0|7 ann@example.com',
        ...{ scope: TokenScope.WRITE, prefixes: [new TextEncoder().encode('orders/')] },
      },
    });
    expect(asked).toBe(1);
  });

  test('opens no other tenant, no tenant that does not exist, and nothing below /admin', async () => {
    const token = await sign(ofAcme);
    for (const path of [
      '/t/other/v1/kv/orders/1',
      '/t/default/v1/kv/a',
      '/admin/tenants',
      '/metrics',
    ])
      expect([path, await statusOf(token, 'GET', path)]).toEqual([path, 401]);
    const nobody = await sign({ ...ann, quorate: { tenant: 'ghost', scope: 'admin' } });
    expect(await statusOf(nobody, 'PUT', '/v1/kv/a', 'x')).toBe(401);
    expect(here.groups.has('ghost')).toBe(false);
  });

  test("logs in with etcd's clients, as the user `token`", async () => {
    const token = await sign(ofAcme);
    const post = async (path: string, body: object, headers = {}) => {
      const init = { method: 'POST', body: JSON.stringify(body), headers };
      const answer = await app.request(path, init, here.fake.env);
      return { status: answer.status, json: JSON.parse(await answer.text()) };
    };
    const login = (path: string, password: string) =>
      post(`${path}/v3/auth/authenticate`, { name: 'token', password });
    const { json } = await login('', token);
    const shown = { 'grpc-metadata-token': json.token };
    expect((await post('/v3/kv/range', { key: 'b3JkZXJzLzE=' }, shown)).status).toBe(200);
    expect(here.fake.sent.at(-1)?.tenant).toBe('acme');
    expect((await login('/t/other', token)).status).toBe(400);
    expect((await login('', await sign(ofAcme, { key: 1 }))).status).toBe(400);
  });

  test('is refused when the token expires, though it was good before', async () => {
    const token = await sign(ofAcme);
    expect(await statusOf(token, 'PUT', '/v1/kv/orders/1', 'x')).toBe(201);
    vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + 320_000 });
    expect(await statusOf(token, 'GET', '/v1/kv/orders/1')).toBe(401);
  });
});

describe('an operator', () => {
  test('has the rights of API_TOKEN, and the log says who it was', async () => {
    const token = await sign(ofOperator);
    expect(await statusOf(token, 'PATCH', '/admin/tenants/acme', '{"labels":{"a":"b"}}')).toBe(200);
    expect(await statusOf(token, 'PUT', '/t/acme/v1/kv/a', 'x')).toBe(201);
    const { entries } = JSON.parse((await ask(token, 'GET', '/admin/audit')).text);
    expect(entries[0]).toMatchObject({ who: 'person:auth0|7 ann@example.com', subject: 'acme' });
  });

  test('may have fewer: those of an operator token', async () => {
    const token = await sign({ ...ann, quorate: { scope: 'tenants:read' } });
    expect(await statusOf(token, 'GET', '/admin/tenants')).toBe(200);
    expect(await statusOf(token, 'DELETE', '/admin/tenants/acme')).toBe(403);
    expect(await statusOf(token, 'GET', '/admin/audit')).toBe(403);
    expect(await statusOf(token, 'GET', '/t/acme/v1/kv/a')).toBe(401);
  });
});

test.each<[string, JWTPayload, Signed]>([
  ['another key', ofOperator, { key: 1 }],
  ['another issuer', ofOperator, { issuer: 'https://else.example' }],
  ['another audience', ofOperator, { audience: 'shop' }],
  ['a past expiry', ofOperator, { expires: '-2s' }],
  ['no expiry', ofOperator, { expires: null }],
  ['no claim', ann, {}],
  ['no subject', { quorate: ofOperator.quorate }, {}],
  ['an unknown scope', { ...ann, quorate: { scope: 'root' } }, {}],
  ['a scope of both kinds', { ...ann, quorate: { tenant: 'acme', scope: 'operator' } }, {}],
  ['no prefix at all', { ...ann, quorate: { ...ofAcme.quorate, prefixes: [] } }, {}],
  [
    'too many prefixes',
    { ...ann, quorate: { ...ofAcme.quorate, prefixes: Array(20).fill('x'.repeat(200)) } },
    {},
  ],
])('a token with %s opens nothing', async (_, claims, signed) => {
  const token = await sign(claims, signed);
  for (const path of ['/admin/tenants', '/v1/kv/a', '/t/acme/v1/kv/a'])
    expect([path, await statusOf(token, 'GET', path)]).toEqual([path, 401]);
});

test('an open deployment judges such a token, too', async () => {
  here = deployment({ ...here.fake.env, OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true' });
  expect(await statusOf('', 'PUT', '/v1/kv/a', 'x')).toBe(201);
  expect(await statusOf(await sign(ofAcme, { key: 1 }), 'GET', '/v1/kv/a')).toBe(401);
});

test('while the provider does not answer, known tokens are good and others wait', async () => {
  const token = await sign(ofAcme);
  isDown = true;
  const error = vi.spyOn(console, 'error').mockImplementation(() => {});
  expect(await statusOf(token, 'PUT', '/v1/kv/orders/1', 'x')).toBe(503);
  expect(await statusOf(token, 'GET', '/admin/tenants')).toBe(503);
  expect(error).toHaveBeenCalled();
  error.mockRestore();
  isDown = false;
  expect(await statusOf(token, 'PUT', '/v1/kv/orders/1', 'x')).toBe(201);
  isDown = true;
  expect(await statusOf(token, 'GET', '/v1/kv/orders/1')).toBe(200);
});

test('the keys may stand in the variable itself', async () => {
  here = deployment({ ...here.fake.env, JWT_KEYS: jwks });
  expect(await statusOf(await sign(ofOperator), 'GET', '/admin/tenants')).toBe(200);
  expect(asked).toBe(0);
});

test('without an issuer or an audience no such token is good', async () => {
  for (const missing of ['JWT_ISSUER', 'JWT_AUDIENCE']) {
    here = deployment({ ...here.fake.env, [missing]: '' });
    expect(await statusOf(await sign(ofOperator), 'GET', '/admin/tenants')).toBe(401);
  }
});
