/** The permissions of people who are authenticated by the platform's identity provider. */

import { env } from 'cloudflare:test';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { beforeAll, expect, it } from 'vitest';
import type { RouterEnv } from '../../../src/router/env.ts';
import { createRouter } from '../../support/router.ts';
import { routing } from '../../support/routing.ts';

const app = createRouter();
const tenant = 'with-persons';
const who = 'auth0|7 ann@example.com';
let own: RouterEnv;
let sign: (quorate: object) => Promise<string>;

beforeAll(async () => {
  const { privateKey, publicKey } = await generateKeyPair('ES256');
  const JWT_KEYS = JSON.stringify({ keys: [{ ...(await exportJWK(publicKey)), alg: 'ES256' }] });
  const provider = { JWT_KEYS, JWT_ISSUER: 'https://login.example', JWT_AUDIENCE: 'quorate' };
  const base = { ...env, routing } as unknown as RouterEnv;
  own = { ...base, API_TOKEN: 's', OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false', ...provider };
  sign = (quorate) =>
    new SignJWT({ sub: 'auth0|7', email: 'ann@example.com', quorate })
      .setProtectedHeader({ alg: 'ES256' })
      .setIssuer(provider.JWT_ISSUER)
      .setAudience(provider.JWT_AUDIENCE)
      .setExpirationTime('5m')
      .sign(privateKey);
  const created = await send('s', 'PUT', `/admin/tenants/${tenant}`);
  expect(created.status, created.text).toBe(201);
});

async function send(token: string, method: string, path: string, body?: string) {
  const headers = token === '' ? {} : { authorization: `Bearer ${token}` };
  const response = await app.request(path, { method, headers, ...(body && { body }) }, own);
  return { status: response.status, text: await response.text() };
}

it("a person's scope and prefixes grant the same access as those of an API token", async () => {
  const writer = await sign({ tenant, scope: 'write', prefixes: ['orders/'] });
  const statusOf = async (...request: Parameters<typeof send>) => (await send(...request)).status;
  expect(await statusOf(writer, 'PUT', '/v1/kv/orders/1', 'x')).toBe(201);
  expect((await send(writer, 'GET', '/v1/kv/orders/1')).text).toBe('x');
  expect(await statusOf(writer, 'PUT', '/v1/kv/carts/1', 'x')).toBe(403);
  expect(await statusOf(writer, 'GET', '/v1/kv?prefix=')).toBe(403);
  expect(await statusOf(writer, 'GET', '/v1/tokens')).toBe(403);
  const reader = await sign({ tenant, scope: 'read' });
  expect(await statusOf(reader, 'GET', '/v1/kv/orders/1')).toBe(200);
  expect(await statusOf(reader, 'PUT', '/v1/kv/orders/1', 'y')).toBe(403);
  const admin = await sign({ tenant, scope: 'admin' });
  expect(await statusOf(admin, 'PUT', '/v1/members', '{"voters":[1]}')).toBe(403);
});

it('the history, the audit log and /v1/me name the person', async () => {
  const token = await sign({ tenant, scope: 'admin' });
  expect((await send(token, 'PUT', '/v1/kv/a', 'x')).status).toBe(201);
  expect((await send(token, 'POST', '/v1/tokens', '{"scope":"read"}')).status).toBe(201);
  const { entries } = JSON.parse((await send(token, 'GET', '/v1/audit')).text);
  expect(entries[0]).toMatchObject({ who: `person:${who}`, action: 'token-create' });
  const { changes } = JSON.parse((await send(token, 'GET', '/v1/changes?prefix=a')).text);
  expect(changes[0]).toMatchObject({ who: `person:${who}` });
  const me = JSON.parse((await send(token, 'GET', '/v1/me')).text);
  expect(me).toMatchObject({ tenant, who: `person:${who}`, scope: 'admin' });
  expect(Date.parse(me.expires_at)).toBeGreaterThan(Date.now());
});

it('a ticket has the permissions of the token that created it', async () => {
  const token = await sign({ tenant, scope: 'read', prefixes: ['a'] });
  const snapshot = await send(token, 'POST', '/v1/tickets', '{"scope":"snapshot"}');
  const watch = await send(token, 'POST', '/v1/tickets', '{"scope":"watch"}');
  const [snapshotTicket, watchTicket] = [snapshot, watch].map(
    ({ text }) => JSON.parse(text).ticket,
  );
  expect((await send('', 'GET', `/v1/snapshot?ticket=${snapshotTicket}`)).status).toBe(403);
  const watched = await app.request(`/v1/watch?key=a&from=1&ticket=${watchTicket}`, {}, own);
  expect(watched.status).toBe(200);
  await watched.body?.cancel();
});
