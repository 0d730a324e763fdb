/**
 * The tenant lifecycle with real members: what a deleted tenant leaves behind, and who finishes an
 * interrupted step.
 */

import { env, runInDurableObject } from 'cloudflare:test';
import { describe, expect, it, vi } from 'vitest';
import { maxRequestTimeoutMs } from '../../../src/common/protocol/limits.ts';
import { memberName, memberPaths } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { dueKey } from '../../../src/control/jobs/job.ts';
import { commit, tenantKey } from '../../../src/control/registry.ts';
import { serializeRecord, type TenantRecord } from '../../../src/control/rows/record.ts';
import { firstIdOf } from '../../../src/control/tenants/names.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { crashingAfter } from '../../support/crashing-env.ts';
import { createRouter } from '../../support/router.ts';
import { routing } from '../../support/routing.ts';
import { waits } from '../../support/waits.ts';

const own = { ...(env as unknown as RouterEnv), routing, API_TOKEN: 's', OPEN_TENANTS: 'false' };
const app = createRouter();
const stubOf = (tenant: string, slot: number) =>
  own.RAFT_NODE.get(own.RAFT_NODE.idFromName(memberName(tenant, slot)));

/** No test here is about deadlines, so requests get the longest one. */
const deadlineMs = maxRequestTimeoutMs;

function adminRequest(method: string, path: string, body?: string): Promise<Response> {
  const headers = { authorization: 'Bearer s', 'grpc-timeout': `${deadlineMs}m` };
  const init = { method, headers, ...(body === undefined ? {} : { body }) };
  const timeout = `${path.includes('?') ? '&' : '?'}timeout=${deadlineMs}ms`;
  // The list of members takes no timeout.
  return Promise.resolve(app.request(path.endsWith('/members') ? path : path + timeout, init, own));
}

/**
 * Stores a tenant that is still being created, as its router leaves it. Its job is stored only afterwards,
 * so that no alarm finishes it before the test has seen it unfinished.
 */
async function leaveUnfinished(name: string, size: 1 | 3, more: Partial<TenantRecord> = {}) {
  const due = dueKey(Date.now() + 1_000, name);
  const created_at = new Date().toISOString();
  const fields = { revision: 1, state: 'creating', size, labels: {}, created_at } as const;
  const limits = {
    jurisdiction: null,
    quota_bytes: null,
    requests_per_second: null,
    default_history: 'fit' as const,
  };
  const tenant = { name, id: firstIdOf(name), regions: [], ...limits, ...fields };
  const record = { tenant, due, isResizing: false, growsWithNodes: false, stateBefore: null };
  const put = (key: string, value: string) => {
    const context = { env: own, deadline: startDeadline(deadlineMs, steadyMs()) };
    return commit(context, { unchanged: [], put: [[key, value]], drop: [] });
  };
  await put(tenantKey(name), serializeRecord({ ...record, ...more }));
  expect(await stateOf(name)).toBe('creating');
  await put(due, name);
}

const stateOf = async (name: string) =>
  ((await (await adminRequest('GET', `/admin/tenants/${name}`)).json()) as { state: string }).state;

const rowsOf = (slot: number, tenant = 'purged') =>
  runInDurableObject(stubOf(tenant, slot), (_, { storage: { sql } }) => {
    const tables = sql.exec("SELECT name FROM sqlite_master WHERE type = 'table'").toArray();
    const filled = tables.map(({ name }) => String(name)).filter((name) => !name.startsWith('_cf'));
    return filled.filter(
      (name) => sql.exec(`SELECT 1 FROM "${name}" LIMIT 1`).toArray().length > 0,
    );
  });

describe('a deleted tenant', () => {
  it('leaves only a tombstone and the region at each slot, and its group is never created again', async () => {
    expect((await adminRequest('PUT', '/admin/tenants/purged')).status).toBe(201);
    expect((await adminRequest('PUT', '/t/purged/v1/kv/a', 'x')).status).toBe(201);
    expect((await adminRequest('DELETE', '/admin/tenants/purged?purge=1')).status).toBe(204);
    for (const slot of [1, 2, 3, 4, 5])
      expect(await rowsOf(slot)).toEqual(['creation_hint', 'raft_identity']);
    const open = { ...own, OPEN_TENANTS: 'true' };
    const init = { method: 'PUT', headers: { authorization: 'Bearer s' }, body: 'y' };
    expect((await app.request('/t/purged/v1/kv/a', init, open)).status).toBe(404);
    // A repeated wipe returns the same slots.
    const again = await stubOf('purged', 1).fetch(memberPaths.wipe, { method: 'POST' });
    expect(await again.json()).toEqual([1, 2, 3]);
    expect((await adminRequest('PUT', '/admin/tenants/purged')).status).toBe(201);
    expect((await adminRequest('PUT', '/t/purged/v1/kv/b', 'z')).status).toBe(201);
    expect((await adminRequest('GET', '/t/purged/v1/kv/a')).status).toBe(404);
  });
});

describe('a tenant with real members', () => {
  const at = '/admin/tenants/grown';
  const send = async (method: string, path: string, body?: object) => {
    const response = await adminRequest(method, path, body && JSON.stringify(body));
    return [response.status, response.status === 204 ? null : await response.json()];
  };

  it('grows, shrinks, is deleted, and is undeleted with its data', { tags: 'long' }, async () => {
    expect(await send('PUT', at, { size: 1, quota_bytes: 2 ** 21 })).toMatchObject([201, {}]);
    expect((await adminRequest('PUT', '/t/grown/v1/kv/a', '1')).status).toBe(201);
    const reported = { members: [1], usage: { revision: 2 } };
    await vi.waitFor(
      async () => expect(await send('GET', at)).toMatchObject([200, reported]),
      waits.recovery,
    );
    for (const size of [3, 1]) {
      expect(await send('PATCH', at, { size })).toMatchObject([200, { size }]);
      const voters = Array.from({ length: size }, () => expect.any(Number));
      expect(await send('GET', '/t/grown/v1/members')).toMatchObject([200, { voters }]);
    }
    expect(await send('DELETE', at)).toMatchObject([200, { state: 'deleted' }]);
    for (const path of ['kv/a', 'tokens', 'audit'])
      expect(await send('GET', `/t/grown/v1/${path}`)).toMatchObject([404, {}]);
    expect(await send('POST', `${at}/undelete`, { id: 'grown' })).toMatchObject([200, {}]);
    expect(await (await adminRequest('GET', '/t/grown/v1/kv/a')).text()).toBe('1');
    await vi.waitFor(
      async () => expect(await send('GET', at)).toMatchObject([200, reported]),
      waits.recovery,
    );
  });
});

it("a customer's token can query its members' health, until it is revoked", async () => {
  await adminRequest('PUT', '/admin/tenants/probed', '{"size":1}');
  const created = await adminRequest('POST', '/t/probed/v1/tokens', '{"scope":"read"}');
  const { id, token } = (await created.json()) as { id: string; token: string };
  const alarm = '{"action":"ACTIVATE","alarm":"NOSPACE"}';
  expect((await adminRequest('POST', '/t/probed/v3/maintenance/alarm', alarm)).status).toBe(200);
  const health = async (headers: Record<string, string>) => {
    const closed = { ...own, OPEN_DEFAULT: 'false' };
    const response = await app.request('/t/probed/health', { headers }, closed);
    return ((await response.json()) as { reason: string }).reason;
  };
  const headers = { authorization: `Bearer ${token}` };
  expect([await health(headers), await health({})]).toEqual(['ALARM NOSPACE', '']);
  expect((await adminRequest('DELETE', `/t/probed/v1/tokens/${id}`)).status).toBe(200);
  expect(await health(headers)).toBe('');
});

it("an operator's token is checked by the registry's members, until it is revoked", async () => {
  const created = await adminRequest(
    'POST',
    '/admin/tokens',
    '{"name":"job","scope":"tenants:read"}',
  );
  const { id, token } = (await created.json()) as { id: string; token: string };
  const headers = { authorization: `Bearer ${token}` };
  const read = async () => (await app.request('/admin/tenants', { headers }, own)).status;
  expect(await read()).toBe(200);
  expect((await adminRequest('DELETE', `/admin/tokens/${id}`)).status).toBe(200);
  expect(await read()).toBe(401);
});

it('a runtime without jurisdictions refuses them, and nothing is created', async () => {
  const refused = await adminRequest('PUT', '/admin/tenants/at-home', '{"jurisdiction":"eu"}');
  expect(refused.status).toBe(400);
  expect(await refused.json()).toMatchObject({ detail: expect.stringContaining('jurisdiction') });
  expect((await adminRequest('GET', '/admin/tenants/at-home')).status).toBe(404);
});

// These tests share the tenant that the first one fills.
describe('a clone', { tags: 'long' }, () => {
  const keysOf = async (tenant: string) => {
    const response = await adminRequest('GET', `/t/${tenant}/v1/kv?prefix=`);
    const { items = [] } = (await response.json()) as { items?: { key: string; value: string }[] };
    return items.map(({ key, value }) => `${key}=${value}`);
  };
  const clone = async (body: object, env: RouterEnv = own) => {
    const init = { method: 'POST', headers: { authorization: 'Bearer s' } };
    const sent = { ...init, body: JSON.stringify(body) };
    return app.request('/admin/tenants/source/clone', sent, env);
  };

  it('has the keys that its source had, wherever the router crashes', async () => {
    expect(
      (await adminRequest('PUT', '/admin/tenants/source', '{"quota_bytes":2000000}')).status,
    ).toBe(201);
    for (const value of ['one', 'two']) await adminRequest('PUT', '/t/source/v1/kv/a', value);
    await adminRequest('PUT', '/t/source/v1/kv/large', 'x'.repeat(1_000_000));
    await adminRequest('DELETE', '/t/source/v1/kv?start=%00');
    const created = await clone({ as: 'copied', at: 3, labels: { of: 'source' } });
    const record = { state: 'active', size: 3, quota_bytes: 2_000_000, labels: { of: 'source' } };
    expect([created.status, await created.json()]).toMatchObject([201, record]);
    expect(await keysOf('copied')).toEqual(['a=two']);
    const { voters } = (await (await adminRequest('GET', '/t/copied/v1/members')).json()) as never;
    expect(voters).toEqual([1, 2, 3]);
    expect((await clone({ as: 'copied', at: 3 })).status).toBe(409);

    let crashes = 0;
    for (let calls = 5; calls < 80; calls += 3) {
      const cloneBody = { as: `crashed-${calls}`, at: 4 };
      if ((await clone(cloneBody, crashingAfter(calls, own))).status === 201) break;
      crashes += 1;
      await vi.waitFor(
        async () => expect((await clone(cloneBody)).status).toBe(201),
        waits.recovery,
      );
      expect(await keysOf(cloneBody.as)).toHaveLength(2);
    }
    expect(crashes).toBeGreaterThan(2);
  });

  it('that is deleted halfway leaves nothing, and its name is free', async () => {
    // All keys are copied, but the last step is lost.
    let steps = 0;
    const get = (id: DurableObjectId) => ({
      fetch: async (url: string, init: RequestInit) => {
        if (url === memberPaths.restore && ++steps > 2) throw new Error('lost');
        return own.RAFT_NODE.get(id).fetch(url, init);
      },
    });
    const idFromName = (name: string) => own.RAFT_NODE.idFromName(name);
    const RAFT_NODE = { idFromName, get } as unknown as DurableObjectNamespace;
    const half = await clone({ as: 'half', at: 4 }, { ...own, RAFT_NODE });
    expect([half.status, await half.json()]).toMatchObject([202, { state: 'creating' }]);
    expect((await adminRequest('DELETE', '/admin/tenants/half')).status).toBe(204);
    for (const slot of [1, 2, 3, 4, 5])
      expect(await rowsOf(slot, 'half')).toEqual(['creation_hint', 'raft_identity']);
    expect((await clone({ as: 'half', at: 4 })).status).toBe(201);
    expect(await keysOf('half')).toHaveLength(2);
  });

  it('at a compacted revision is refused, and leaves no record', async () => {
    await adminRequest('POST', '/t/source/v1/compact', '{"revision":5}');
    const refused = await clone({ as: 'too-old', at: 2 });
    expect([refused.status, await refused.json()]).toMatchObject([410, { code: 'compacted' }]);
    expect((await adminRequest('GET', '/admin/tenants/too-old')).status).toBe(404);
  });
});

describe('a step that its router has left unfinished', () => {
  it('is finished by a member of the registry when its alarm fires', { tags: 'long' }, async () => {
    await leaveUnfinished('left', 3);
    await vi.waitFor(async () => expect(await stateOf('left')).toBe('active'), waits.job);
  });

  it('is also finished if it copies a tenant', { tags: 'long' }, async () => {
    await adminRequest('PUT', '/admin/tenants/original', '{"size":1}');
    await adminRequest('PUT', '/t/original/v1/kv/a', '1');
    const copy = { from: firstIdOf('original'), revision: 0, stream: null };
    await leaveUnfinished('copy', 1, { copy });
    const value = async () => (await adminRequest('GET', '/t/copy/v1/kv/a')).text();
    await vi.waitFor(async () => expect(await value()).toBe('1'), waits.job);
  });
});
