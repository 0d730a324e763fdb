/** GET /v1/me returns the caller's identity and permissions. */

import { beforeEach, expect, test } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { addRole, addUser, allow, enable, grantRole } from '../../kv/auth/support.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { type FakeMembers, fakeMembers } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

const app = createRouter();
const operator = { authorization: 'Bearer s3cret' };
const all = [{ prefix: '' }];
const expires_at = expect.stringMatching(/^\d{4}-.*Z$/);
let fake: FakeMembers;
let acme: RealLeader;

beforeEach(() => {
  beginIsolate();
  acme = new RealLeader();
  const system = new RealLeader();
  fake = fakeMembers((sent) => (sent.tenant === 'acme' ? acme : system).script(sent), {
    API_TOKEN: 's3cret',
    OPEN_DEFAULT: 'false',
    OPEN_TENANTS: 'true',
  });
});

async function fetchJson(
  path: string,
  headers: Record<string, string>,
  body?: object,
): Promise<unknown> {
  const init = body ? { method: 'POST', body: JSON.stringify(body) } : {};
  return (await app.request(path, { ...init, headers }, fake.env)).json();
}

async function identityOfNewToken(body: object): Promise<unknown> {
  const issued = (await fetchJson('/t/acme/v1/tokens', operator, body)) as { token: string };
  return fetchJson('/v1/me', { authorization: `Bearer ${issued.token}` });
}

test('the operator may do everything', async () => {
  expect(await fetchJson('/t/acme/v1/me', operator)).toEqual({
    tenant: 'acme',
    who: 'operator',
    scope: 'operator',
    read: all,
    write: all,
    expires_at: null,
  });
  expect(await fetchJson('/t/acme/v1/me', {})).toMatchObject({ code: 'unauthenticated' });
});

test('a token gets its scope, prefixes and expiry', async () => {
  expect(await identityOfNewToken({ name: 'boss', scope: 'admin' })).toEqual({
    tenant: 'acme',
    who: 'token:boss',
    scope: 'admin',
    read: all,
    write: all,
    expires_at,
  });
  const shop = [{ prefix: 'one' }, { prefix: 'shop/' }];
  const prefixes = ['shop/', 'one'];
  expect(await identityOfNewToken({ name: 'shop', scope: 'write', prefixes })).toEqual({
    tenant: 'acme',
    who: 'token:shop',
    scope: 'write',
    read: shop,
    write: shop,
    expires_at,
  });
  expect(await identityOfNewToken({ name: 'guest', scope: 'read', prefixes })).toMatchObject({
    scope: 'read',
    read: shop,
    write: [],
  });
});

test('a user gets the ranges that its roles grant, in the format of list options', async () => {
  for (const name of ['root', 'ann', 'bob'])
    await acme.apply([addUser(name), addRole(name), grantRole(name, name)]);
  const grants = [
    allow('ann', Type.READ, 'a', 'c'),
    allow('ann', Type.READWRITE, 'x'),
    allow('ann', Type.READ, 'y', '\0'),
  ];
  await acme.apply([...grants, enable]);
  const identityOfUser = (name: string) =>
    fetchJson('/t/acme/v1/me', { ...operator, 'quorate-user': name });
  expect(await identityOfUser('ann')).toEqual({
    tenant: 'acme',
    who: 'user:ann',
    scope: 'write',
    write: [{ key: 'x' }],
    read: [{ start: 'a', end: 'c' }, { key: 'x' }, { start: 'y', end: null }],
    expires_at: null,
  });
  expect(await identityOfUser('bob')).toMatchObject({ scope: null, read: [], write: [] });
  expect(await identityOfUser('root')).toMatchObject({ scope: 'operator', read: all });
  expect(await identityOfUser('eve')).toMatchObject({ code: 'permission-denied' });
});
