/** A ticket is valid once, for one tenant and one scope, for at most a minute. */

import { beforeEach, expect, test, vi } from 'vitest';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { type FakeMembers, failure, fakeMembers, lost } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

const app = createRouter();
const token = { authorization: 'Bearer s3cret' };
const tokenRequired = { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'true', API_TOKEN: 's3cret' };
let fake: FakeMembers;

beforeEach(() => {
  beginIsolate();
  vi.useRealTimers();
  fake = fakeMembers(new RealLeader().script, tokenRequired);
});

async function issue(path = '/v1/tickets', body: unknown = { scope: 'watch' }, headers = token) {
  const init = { method: 'POST', headers, body: JSON.stringify(body) };
  const response = await app.request(path, init, fake.env);
  const json = (await response.json()) as Record<string, unknown>;
  return { status: response.status, json, ticket: String(json.ticket) };
}

/** Returns whether the request passes authentication, whatever happens afterwards. */
async function isAdmitted(path: string, method = 'GET'): Promise<boolean> {
  return (await app.request(path, { method }, fake.env)).status !== 401;
}

test('a ticket can be used once', async () => {
  const { status, json, ticket } = await issue('/v1/tickets', { scope: 'watch', ttl: 30 });
  expect([status, json]).toMatchObject([201, { scope: 'watch', expires_in: 30 }]);
  expect(fake.sent).toEqual([]);
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(true);
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(false);
  expect(await isAdmitted(`/v1/watch?ticket=${(await issue()).ticket}`)).toBe(true);
});

test('a ticket is still accepted if its redemption is retried after a lost reply', async () => {
  const { script } = new RealLeader();
  fake.script = async (sent) => {
    const response = await script(sent);
    return fake.sent.length === 1 ? lost() : response;
  };
  const { ticket } = await issue();
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(true);
  expect(fake.sent).toHaveLength(2);
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(false);
});

test('a ticket is rejected on other routes and tenants, without being used up', async () => {
  const { ticket } = await issue();
  for (const [method, path] of [
    ['GET', '/t/acme/v1/watch'],
    ['GET', '/v1/kv/a'],
    ['POST', '/v1/watch'],
    ['POST', '/v1/tickets'],
    ['GET', '/v3/watch'],
  ] as const)
    expect(await isAdmitted(`${path}?ticket=${ticket}`, method)).toBe(false);
  expect(fake.sent).toEqual([]);
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(true);
});

test('each scope allows only its own route', async () => {
  const issued = await app.request(
    '/v1/tokens',
    { method: 'POST', headers: token, body: '{"scope":"admin"}' },
    fake.env,
  );
  const { token: text } = (await issued.json()) as { token: string };
  const customer = { authorization: `Bearer ${text}` };
  for (const headers of [token, customer])
    for (const [scope, other] of [
      ['watch', 'snapshot'],
      ['snapshot', 'watch'],
    ]) {
      const { json, ticket } = await issue('/v1/tickets', { scope }, headers);
      expect(json).toMatchObject({ scope });
      expect(await isAdmitted(`/v1/${other}?ticket=${ticket}`)).toBe(false);
      expect(await isAdmitted(`/v1/${scope}?ticket=${ticket}`)).toBe(true);
      expect(await isAdmitted(`/v1/${scope}?ticket=${ticket}`)).toBe(false);
    }
});

test('a ticket expires', async () => {
  vi.useFakeTimers({ toFake: ['Date'] });
  const { ticket } = await issue('/v1/tickets', { scope: 'watch', ttl: 10 });
  vi.setSystemTime(Date.now() + 10_000);
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(false);
  expect(fake.sent).toEqual([]);
});

test('a modified ticket is rejected', async () => {
  const { ticket } = await issue();
  const [expiry = '', nonce = '', mac = ''] = ticket.split('.');
  const flip = (text: string) => (text.startsWith('A') ? 'B' : 'A') + text.slice(1);
  for (const forged of [
    `${Number(expiry) + 1}.${nonce}.${mac}`,
    `${expiry}.${flip(nonce)}.${mac}`,
    `${expiry}.${nonce}.${flip(mac)}`,
    `${expiry}.${nonce}`,
    '',
    'x'.repeat(5_000),
  ])
    expect(await isAdmitted(`/v1/watch?ticket=${forged}`)).toBe(false);
  expect(fake.sent).toEqual([]);
});

test('a ticket needs a valid token, and is rejected once API_TOKEN is unset', async () => {
  expect((await issue('/v1/tickets', { scope: 'watch' }, { authorization: 'x' })).status).toBe(401);
  const { ticket } = await issue();
  fake = fakeMembers(new RealLeader().script, { ...tokenRequired, API_TOKEN: '' });
  expect(await isAdmitted(`/v1/watch?ticket=${ticket}`)).toBe(false);
});

test('issuing a ticket needs API_TOKEN, even in an open deployment', async () => {
  fake = fakeMembers(new RealLeader().script, { ...tokenRequired, OPEN_DEFAULT: 'true' });
  const { status, json } = await issue('/v1/tickets', { scope: 'watch' }, { authorization: '' });
  expect([status, json.code]).toEqual([401, 'unauthenticated']);
  expect((await issue()).status).toBe(201);
});

test('without API_TOKEN, a tenant with users issues no ticket to an anonymous client', async () => {
  const open = { ...tokenRequired, OPEN_DEFAULT: 'true', API_TOKEN: '' };
  const anonymous = { authorization: '' };
  fake = fakeMembers(new RealLeader().script, open);
  expect((await issue('/v1/tickets', { scope: 'watch' }, anonymous)).status).toBe(201);
  fake = fakeMembers(() => failure('UserEmpty'), open);
  expect((await issue('/v1/tickets', { scope: 'watch' }, anonymous)).status).toBe(401);
});

test("a user's token sent with API_TOKEN gets no ticket, which would have API_TOKEN's permissions", async () => {
  const named = { ...token, 'grpc-metadata-token': 'of.eve' };
  const { status, json } = await issue('/v1/tickets', { scope: 'watch' }, named);
  expect([status, json.code]).toEqual([403, 'permission-denied']);
});

test.each([
  [{}],
  [{ scope: 'write' }],
  [{ scope: 'watch', ttl: 0 }],
  [{ scope: 'watch', ttl: 61 }],
  [{ scope: 'watch', ttl: 60.5 }],
  [{ scope: 'watch', ttl: '30' }],
  [{ scope: 'watch', key: 'a' }],
  [[]],
  [null],
])('%j is a bad request', async (body) => {
  const { status, json } = await issue('/v1/tickets', body);
  expect([status, json.code]).toEqual([400, 'bad-request']);
});
