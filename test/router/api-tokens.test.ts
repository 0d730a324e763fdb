/**
 * API tokens in the router: a token gives access to its own tenant, and to no route of another
 * tenant.
 */

import { fromBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { systemTenant } from '../../src/common/protocol/member.ts';
import { routes } from '../../src/router/rest/table.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { type FakeMembers, fakeMembers } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';
import { nameOf, sampleOf } from './support/route-samples.ts';

const app = createRouter();
const operator = { authorization: 'Bearer s3cret' };
const tokenRequired = { OPEN_DEFAULT: 'false', OPEN_TENANTS: 'true', API_TOKEN: 's3cret' };
let fake: FakeMembers;

beforeEach(() => {
  beginIsolate();
  const machines = new Map<string, RealLeader>();
  fake = fakeMembers((sent) => {
    const store = machines.get(sent.tenant) ?? new RealLeader();
    machines.set(sent.tenant, store);
    return store.script(sent);
  }, tokenRequired);
  fake.onOtherRequest = () =>
    Response.json({ born: true, role: 'leader', place: 1, voters: [1], learners: [] });
});

const tenants = () => [...new Set(fake.sent.map(({ tenant }) => tenant))];

async function issue(tenant: string, body: object = { scope: 'admin' }): Promise<string> {
  const init = { method: 'POST', headers: operator, body: JSON.stringify(body) };
  const response = await app.request(`/t/${tenant}/v1/tokens`, init, fake.env);
  expect(response.status).toBe(201);
  return ((await response.json()) as { token: string }).token;
}

const send = (path: string, init: RequestInit = {}) => app.request(path, init, fake.env);
const bearer = (token: string) => ({ authorization: `Bearer ${token}` });

describe('a token for acme', () => {
  let token = '';
  beforeEach(async () => {
    token = await issue('acme');
    fake.sent.length = 0;
    fake.otherRequests.length = 0;
  });

  const rows = routes.map((route) => [nameOf(route), route] as const);

  test.each(rows)('is rejected by other tenants: %s', async (_, route) => {
    const { path, body, headers = {} } = sampleOf(route);
    const init = { method: route.method, ...(body === undefined ? {} : { body }) };
    for (const prefix of ['/t/other', '/t/default', '/t/ACME', '/t/acme%2f', '/t/_system'])
      for (const presented of [bearer(token), { 'grpc-metadata-token': token }]) {
        const response = await send(prefix + path, {
          ...init,
          headers: { ...headers, ...presented },
        });
        expect([prefix, response.status]).toEqual([prefix, 401]);
        expect(await response.text()).not.toContain('acme');
      }
    expect([fake.sent, fake.otherRequests]).toEqual([[], []]);
  });

  test.each(rpcs.flatMap(({ paths }) => paths))(
    'is rejected by other tenants: /v3/%s',
    async (rpc) => {
      const init = { method: 'POST', headers: bearer(token), body: '{}' };
      expect((await send(`/t/other/v3/${rpc}`, init)).status).toBe(401);
      expect(fake.sent).toEqual([]);
    },
  );

  test('reaches only its own tenant, with or without the name in the path', async () => {
    for (const path of ['/v1/kv/a', '/t/acme/v1/kv/a'])
      expect((await send(path, { method: 'PUT', headers: bearer(token), body: 'x' })).ok).toBe(
        true,
      );
    const body = '{"key":"YQ=="}';
    const init = { method: 'POST', headers: { 'grpc-metadata-token': token }, body };
    expect(await (await send('/v3/kv/range', init)).json()).toMatchObject({ count: '1' });
    expect(tenants()).toEqual(['acme']);
  });

  test('checks the health of its own tenant, and wakes no other tenant', async () => {
    const probe = (path: string, presented: string) => send(path, { headers: bearer(presented) });
    for (const path of ['/t/other/health', '/t/other/livez', '/t/_system/readyz'])
      expect([path, (await probe(path, token)).status]).toEqual([path, 200]);
    const other = token.at(-9) === 'a' ? 'b' : 'a';
    await probe('/t/acme/health', `${token.slice(0, -9)}${other}${token.slice(-8)}`);
    await probe('/t/acme/health', 'wrong');
    expect([fake.sent, fake.otherRequests]).toEqual([[], []]);
    await probe('/t/acme/health', token);
    await probe('/health', token);
    expect(fake.sent.map(({ tenant, request }) => [tenant, request.apiToken?.id])).toEqual([
      ['acme', expect.any(String)],
      ['acme', expect.any(String)],
    ]);
  });

  test('is rejected by deployment-wide endpoints', async () => {
    for (const path of ['/metrics', '/t/acme/metrics', '/admin/tenants', '/chaos/abort?place=1'])
      expect([path, (await send(path, { headers: bearer(token) })).status]).toEqual([path, 401]);
    expect([fake.sent, fake.otherRequests]).toEqual([[], []]);
  });

  test('takes precedence over any other credentials', async () => {
    for (const more of [
      { 'grpc-metadata-token': '' },
      { 'grpc-metadata-token': 'of.eve' },
      { 'quorate-user': 'root' },
    ]) {
      fake.sent.length = 0;
      await send('/v1/kv/a', { headers: { ...bearer(token), ...more } });
      const [{ request } = { request: null }] = fake.sent;
      expect(request).toMatchObject({ operator: false, user: '', token: '' });
      expect(request?.apiToken?.hash).toHaveLength(32);
    }
  });

  test('reaches no tenant if it is corrupted or truncated', async () => {
    const flip = (at: number) =>
      token.slice(0, at) + (token[at] === 'A' ? 'B' : 'A') + token.slice(at + 1);
    // Corrupts the first and last characters, and one character in each part.
    for (const wrong of [flip(0), flip(30), flip(token.length - 20), token.slice(0, -1)])
      expect((await send('/v1/kv/a', { headers: bearer(wrong) })).status).toBe(401);
    expect(fake.sent.filter(({ tenant }) => tenant !== systemTenant)).toEqual([]);
  });

  test('logs in as the password of the user `token`, and of no other user', async () => {
    const login = (name: string, password: string) =>
      send('/v3/auth/authenticate', { method: 'POST', body: JSON.stringify({ name, password }) });
    expect(await (await login('token', token)).json()).toMatchObject({ token });
    expect(tenants()).toEqual(['acme']);
    expect((await login('token', 'x')).status).toBe(400);
    expect((await login('root', token)).status).toBe(400);
  });

  test('issues single-use tickets for its own tenant', async () => {
    const init = { method: 'POST', headers: bearer(token), body: '{"scope":"watch"}' };
    const { ticket } = (await (await send('/v1/tickets', init)).json()) as { ticket: string };
    expect((await send(`/t/other/v1/watch?ticket=${ticket}`)).status).toBe(401);
    expect((await send('/v1/kv/a', { headers: bearer(ticket) })).status).toBe(401);
    expect((await send(`/v1/watch?ticket=${ticket}`)).status).not.toBe(401);
    expect((await send(`/v1/watch?ticket=${ticket}`)).status).toBe(401);
    expect(tenants()).not.toContain('other');
  });
});

test('the plaintext of a token is never sent to a member', async () => {
  const token = await issue('acme', { scope: 'write', prefixes: ['a'] });
  await send('/v1/kv/a', { method: 'PUT', headers: bearer(token), body: 'x' });
  const requests = fake.sent
    .filter(({ tenant }) => tenant === 'acme')
    .map(({ request }) => request);
  const commands = requests.flatMap(({ op }) =>
    op.case === 'command' ? [fromBinary(CommandSchema, op.value)] : [],
  );
  const text = JSON.stringify([requests, commands], (_, value) =>
    typeof value === 'bigint' ? String(value) : value,
  );
  expect(commands.length).toBeGreaterThan(1);
  expect(text).not.toContain('quorate_');
});

test.each([
  [{}],
  [{ scope: 'root' }],
  [{ scope: 'read', ttl: 0 }],
  [{ scope: 'read', ttl: '11y' }],
  [{ scope: 'read', ttl: '3651d' }],
  [{ scope: 'read', prefixes: [] }],
  [{ scope: 'read', prefixes: [''] }],
  [{ scope: 'read', prefixes: 'a' }],
  [{ scope: 'admin', prefixes: ['a'] }],
  [{ scope: 'read', name: 'x'.repeat(65) }],
  [{ scope: 'read', more: 1 }],
])('rejects the token request %j without calling a member', async (body) => {
  const init = { method: 'POST', headers: operator, body: JSON.stringify(body) };
  const response = await send('/t/acme/v1/tokens', init);
  expect([response.status, await response.json()]).toMatchObject([400, { code: 'bad-request' }]);
  expect(fake.sent).toEqual([]);
});
