/**
 * In a deployment that requires a token, users can log in without API_TOKEN, and made-up names and
 * credentials cost almost nothing.
 */

import { create, toBinary } from '@bufbuild/protobuf';
import { base64Encode } from '@bufbuild/protobuf/wire';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { AuthBegunSchema } from '../../../src/common/gen/member_pb.js';
import { AuthenticateResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { SealedClaimsSchema } from '../../../src/common/gen/tenant_pb.js';
import { systemTenant } from '../../../src/common/protocol/member.ts';
import { signToken } from '../../../src/kv/state/auth/tokens.ts';
import { hashPassword } from '../../../src/router/auth/passwords.ts';
import { type AdminClient, ManualFleet } from '../../sim/manual-fleet.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { createRouter } from '../../support/router.ts';
import { failure, respondWith } from '../support/members.ts';

const app = createRouter();
const passwordHash = await hashPassword('right');
let fleet: ManualFleet;

const operator: AdminClient = (...args) => fleet.client()(...args);
const send = (path: string, init: RequestInit = {}) => app.request(path, init, fleet.fake.env);
const logIn = (path: string, name: string, password: string) =>
  send(`${path}/v3/auth/authenticate`, {
    method: 'POST',
    body: JSON.stringify({ name, password }),
  });
const registryCallCount = () =>
  fleet.fake.sent.filter(({ tenant }) => tenant === systemTenant).length;

/** The members know two users: alice, and bob, who has no password. */
beforeEach(async () => {
  // Cached misses expire and allowances grow with time.
  vi.useFakeTimers({ toFake: ['Date'] });
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' }, { isRealTime: true });
  for (const name of ['acme', 'other']) await operator('PUT', `/admin/tenants/${name}`);
  const { script } = fleet.fake;
  fleet.fake.script = (sent) => {
    const { op } = sent.request;
    if (op.case === 'authBegin') {
      if (op.value.name === 'bob') return failure('NoPasswordUser');
      const begun = op.value.name === 'alice' ? { password: passwordHash, version: 4n } : {};
      return respondWith(toBinary(AuthBegunSchema, create(AuthBegunSchema, begun)));
    }
    if (op.case !== 'authIssue') return script(sent);
    const expires = BigInt(Math.floor(Date.now() / 1_000) + 3_600);
    const token = signToken(new Uint8Array(32), { user: op.value.name, version: 4n, expires });
    const response = create(AuthenticateResponseSchema, { token });
    return respondWith(toBinary(AuthenticateResponseSchema, response));
  };
  fleet.fake.sent.length = 0;
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

async function logInAsAlice(): Promise<string> {
  const response = await logIn('/t/acme', 'alice', 'right');
  expect(response.status).toBe(200);
  return ((await response.json()) as { token: string }).token;
}

describe('a login without API_TOKEN', () => {
  test("reaches its own tenant, with only its user's permissions", async () => {
    const token = await logInAsAlice();
    expect(token).toMatch(/^login_/);
    for (const [path, headers] of [
      ['/v1/kv/a', { authorization: `Bearer ${token}` }],
      ['/t/acme/v1/kv/a', { authorization: token }],
      ['/v1/kv/a', { 'grpc-metadata-token': token, authorization: 'Bearer secret' }],
    ] as const) {
      fleet.fake.sent.length = 0;
      await send(path, { headers });
      const rangeCalls = fleet.fake.sent.filter(({ request }) => request.op.case === 'range');
      expect(rangeCalls.map(({ tenant }) => tenant)).toEqual(['acme']);
      expect(rangeCalls[0]?.request).toMatchObject({ operator: false, user: '', needsAuth: true });
      expect(rangeCalls[0]?.request.token).toMatch(/^[\w-]+\.[\w-]{43}$/);
    }
  });

  test('is rejected by other tenants and by operator endpoints', async () => {
    const headers = { authorization: `Bearer ${await logInAsAlice()}` };
    fleet.fake.sent.length = fleet.fake.otherRequests.length = 0;
    for (const path of ['/t/other/v1/kv/a', '/t/default/v1/kv/a', '/metrics', '/admin/tenants'])
      expect([path, (await send(path, { headers })).status]).toEqual([path, 401]);
    const members = { method: 'PUT', headers, body: '{"voters":[1]}' };
    expect((await send('/v1/members', members)).status).toBe(403);
    for (const rpc of ['cluster/member/add', 'maintenance/transfer-leadership'])
      expect((await send(`/v3/${rpc}`, { method: 'POST', headers, body: '{}' })).status).toBe(403);
    expect(fleet.tenantCalls()).toEqual([]);
  });

  test('costs the same work whether or not the user exists', { tags: 'long' }, async () => {
    await logInAsAlice();
    const derive = vi.spyOn(crypto.subtle, 'deriveBits');
    const costs: unknown[] = [];
    for (const name of ['alice', 'bob', 'nobody']) {
      derive.mockClear();
      fleet.fake.sent.length = 0;
      const response = await logIn('/t/acme', name, 'wrong');
      const rounds = derive.mock.calls.map(
        ([algorithm]) => (algorithm as { iterations: number }).iterations,
      );
      costs.push([response.status, await response.text(), rounds, fleet.fake.sent.length]);
    }
    expect(costs[0]).toMatchObject([400, expect.any(String), [100_000], 1]);
    expect(costs).toEqual([costs[0], costs[0], costs[0]]);
  });

  test('is rate-limited before a member is called', { tags: 'long' }, async () => {
    const statuses: number[] = [];
    for (let at = 0; at < 9; at += 1)
      statuses.push((await logIn('/t/acme', 'alice', `wrong ${at}`)).status);
    expect(new Set(statuses.slice(0, 5))).toEqual(new Set([400]));
    expect(statuses.slice(5).every((status) => status !== 400)).toBe(true);
    const begun = fleet.fake.sent.filter(({ request }) => request.op.case === 'authBegin');
    expect(begun).toHaveLength(5);
    // The other tenant's users are behind the same address.
    expect((await logIn('/t/other', 'alice', 'right')).status).toBe(200);
  });
});

test('a login without API_TOKEN creates no tenant', async () => {
  fleet = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS: 'true' }, { isRealTime: true });
  for (const path of ['', '/t/default', '/t/nobody'])
    expect((await logIn(path, 'root', 'x')).status).toBe(400);
  expect([fleet.fake.sent, fleet.createdGroups()]).toEqual([[], []]);
});

describe('registry reads', () => {
  test('are cached for an unknown name, until the tenant is created', async () => {
    const headers = { authorization: 'Bearer secret' };
    for (let at = 0; at < 20; at += 1)
      expect((await send('/t/nobody/v1/kv/a', { headers })).status).toBe(404);
    expect(registryCallCount()).toBe(1);
    expect((await operator('PUT', '/admin/tenants/nobody')).status).toBe(201);
    expect((await operator('PUT', '/t/nobody/v1/kv/a', 1)).status).toBe(201);
  });

  test('are repeated for an unknown name once the cached miss expires', async () => {
    const headers = { authorization: 'Bearer secret' };
    await send('/t/nobody/v1/kv/a', { headers });
    vi.setSystemTime(Date.now() + 2_000);
    await send('/t/nobody/v1/kv/a', { headers });
    expect(registryCallCount()).toBe(2);
  });

  test('are not caused by forged tickets, for any tenant', async () => {
    fleet.fake.otherRequests.length = 0;
    const expiry = Math.floor(Date.now() / 1_000) + 30;
    for (let at = 0; at < 20; at += 1) {
      const ticket = `${expiry}.${'A'.repeat(22)}.${'A'.repeat(43)}`;
      expect((await send(`/t/x${at}/v1/watch?ticket=${ticket}`)).status).toBe(401);
    }
    expect([fleet.fake.sent, fleet.fake.otherRequests]).toEqual([[], []]);
  });

  test('are limited for tokens with an unknown key ID', { tags: 'long' }, async () => {
    // The requests wait for the next read. This clock advances, but not while the process stalls.
    vi.useFakeTimers({ toFake: ['Date'], shouldAdvanceTime: true });
    await logInAsAlice();
    fleet.fake.sent.length = 0;
    const expires = BigInt(Math.floor(Date.now() / 1_000) + 30);
    const claims = create(SealedClaimsSchema, { tenant: 'acme', keyId: 99, expires });
    const text = `quorate_${base64Encode(toBinary(SealedClaimsSchema, claims), 'url')}`;
    const headers = { authorization: `${text}.${'A'.repeat(43)}` };
    const responses = await Promise.all(
      Array.from({ length: 20 }, () => send('/v1/kv/a', { headers })),
    );
    expect(responses.every(({ status }) => status === 401)).toBe(true);
    expect(registryCallCount()).toBeLessThanOrEqual(2);
  });

  test('are limited for anonymous logins to many made-up tenants', async () => {
    await logInAsAlice();
    const statuses = new Set<number>();
    for (let at = 0; at < 80; at += 1) statuses.add((await logIn(`/t/x${at}`, 'root', 'x')).status);
    expect(statuses).toEqual(new Set([404, 503]));
    expect(registryCallCount()).toBeLessThan(60);
    expect((await logIn('/t/acme', 'alice', 'right')).status).toBe(200);
  });
});
