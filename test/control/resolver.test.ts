/** Finding a tenant's group after the router's ID for it has turned out to be wrong. */

import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { encodeCalls } from '../../src/common/protocol/encoding/batch-messages.ts';
import { memberPaths, type TenantId } from '../../src/common/protocol/member.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { unwrittenRecord } from '../../src/control/rows/implicit.ts';
import { cachedIdOf, idOf, learnClosed, rememberId } from '../../src/control/tenants/names.ts';
import { decide, type Found, type Selector } from '../../src/control/tenants/verdict.ts';
import { groupOf } from '../../src/group/group.ts';
import { siteOf } from '../../src/router/http/path.ts';
import { Attempt } from '../../src/router/successor.ts';
import { restCalls } from '../../src/router/surfaces.ts';
import { acceptSockets, socketOf } from '../sim/client-socket.ts';
import { makeUnreadable } from '../sim/damage.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { routing } from '../support/routing.ts';

describe('the verdict on a refused request', () => {
  const selectors = { name: { name: 'acme' }, id: 'id', fixed: 'fixed' } as const;
  const outcomes = [
    { isRepeatable: true, wasAdmitted: false },
    { isRepeatable: true, wasAdmitted: true },
    { isRepeatable: false, wasAdmitted: false },
    { isRepeatable: false, wasAdmitted: true },
  ];
  const [repeat, gone, retry] = ['repeat', 'gone', 'unavailable'];
  const always = (verdict: string) => outcomes.map(() => verdict);
  const undecided = { same: always(retry), unknown: always(retry), none: always(gone) };
  /** Each list has the verdicts for `outcomes`. */
  const table: Record<keyof typeof selectors, Record<Found, string[]>> = {
    name: {
      ...undecided,
      successor: [repeat, repeat, retry, retry],
      unrelated: [repeat, retry, retry, retry],
    },
    id: { ...undecided, successor: [repeat, repeat, retry, retry], unrelated: always(gone) },
    fixed: { ...undecided, successor: always(gone), unrelated: always(gone) },
  };

  it('is the one in the table, in all 60 cases', () => {
    for (const [kind, rows] of Object.entries(table))
      for (const [found, expected] of Object.entries(rows)) {
        const selector: Selector = selectors[kind as keyof typeof selectors];
        const verdicts = outcomes.map((outcome) => decide(selector, found as Found, outcome));
        expect([kind, found, verdicts]).toEqual([kind, found, expected]);
      }
  });
});

describe('a name that was deleted and created again', () => {
  const [path, base] = ['/admin/tenants/acme', '/t/acme'];

  /** Returns a router that has used the former tenant, and starts a new one. */
  async function recreate(query = '') {
    vi.spyOn(console, 'error').mockImplementation(() => {});
    const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
    await site.must('PUT', path, {});
    const { token: oldToken } = await site.must('POST', `${base}/v1/tokens`, { scope: 'write' });
    const oldRouter = new Isolate();
    enterIsolate(oldRouter);
    await site.must('PUT', `${base}/v1/kv/k`, 'old');
    beginIsolate();
    await site.must('DELETE', path + query);
    const { id } = await site.must('PUT', path, {});
    await site.must('PUT', `${base}/v1/kv/k`, 'new');
    beginIsolate();
    return { site, id, oldRouter, oldToken };
  }

  it.each(['', '?purge=1'])('reports its status to a new router (DELETE%s)', async (query) => {
    const { site, id } = await recreate(query);
    expect((await site.must('GET', `${base}/v1/status`)).tenant).toBe(id);
  });

  it.each(['', '?purge=1'])('is what a new router probes (DELETE%s)', async (query) => {
    const { site } = await recreate(query);
    await site.must('POST', `${base}/v3/maintenance/alarm`, {
      action: 'ACTIVATE',
      alarm: 'NOSPACE',
    });
    beginIsolate();
    const init = { headers: { authorization: 'Bearer secret' } };
    const response = await site.world.settle(site.fetch(`${base}/health`, init));
    expect(new TextDecoder().decode(response?.body)).toContain('NOSPACE');
  });

  it.each(['purged', 'damaged'])('checks a first password after the %s group', async (kind) => {
    const { site, id } = await recreate('?purge=1');
    if (kind === 'damaged') makeUnreadable(site.group('acme'), 1, 'sqlite_master');
    const { traffic } = site.group(id);
    await site.world.pass(60_000);
    const calls = traffic.length;
    const login = { name: 'root', password: 'x' };
    const { status } = await site.call('POST', `${base}/v3/auth/authenticate`, login, '');
    expect([status, traffic.length > calls]).toEqual([400, true]);
  });

  it('runs a first transaction only at the ID that it carries', async () => {
    const { site, id } = await recreate();
    const then = [{ type: 'put', key: 'k', value: 'txn' }];
    const txn = (tenant_id: string) => site.call('POST', `${base}/v1/txn`, { tenant_id, then });
    expect((await txn('acme')).json.code).toBe('tenant-replaced');
    expect(await site.must('GET', `${base}/v1/kv/k`)).toBe('new');
    beginIsolate();
    expect((await txn(id)).json.succeeded).toBe(true);
  });

  it('serves a batch that an old router has admitted by name, but not by token', async () => {
    const { site, oldRouter, oldToken } = await recreate();
    const call = { rpc: 'kv/range', request: Uint8Array.of(10, 1, 107) };
    const body = encodeCalls([{ ...call, timeoutMs: 0, traceparent: '' }]);
    const batch = async (token: string) => {
      const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/protobuf' };
      const sent = site.fetch(`${base}/v3/batch`, { method: 'POST', headers, body });
      return new TextDecoder().decode((await site.world.settle(sent))?.body);
    };
    expect(await batch(oldToken)).toContain('the tenant was deleted');
    enterIsolate(oldRouter);
    expect(await batch('secret')).toContain('new');
  });

  it("does not give a new router's waiting client the next tenant's lock", async () => {
    const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', OPEN_TENANTS: 'true' });
    await site.must('PUT', path, {});
    await site.must('POST', `${base}/v1/locks/job`, { ttl: 600 });
    beginIsolate();
    const waiting = site.request('POST', `${base}/v1/locks/job`, { ttl: 600, wait: 25 });
    await site.world.pass(1_000);
    // The waiting client learns of the deletion only after the name has its next tenant.
    const sockets = vi.spyOn(EventTarget.prototype, 'dispatchEvent').mockReturnValue(true);
    await site.must('DELETE', path);
    await site.must('PUT', path, {});
    sockets.mockRestore();
    expect((await site.world.settle(waiting))?.status).toBe(503);
  });
});

it.each(['kept', 'purged'])('a token leads past a middle group that is down (%s)', async (kind) => {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '' });
  await site.must('PUT', '/admin/tenants/acme', {});
  const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'read' });
  const middle = (await site.must('POST', '/admin/tenants/acme/replace', {})).id;
  // A replacement purges an empty tenant.
  if (kind === 'kept') await site.must('PUT', '/t/acme/v1/kv/k', '');
  const last = (await site.must('POST', '/admin/tenants/acme/replace', {})).id;
  site.group(middle).refuse = () => true;
  beginIsolate();
  const { traffic } = site.group(last);
  const calls = traffic.length;
  // The last tenant is empty, so it does not know the token.
  const { status } = await site.call('GET', '/v1/kv/k', undefined, token);
  expect([status, traffic.length > calls]).toEqual([401, true]);
});

it.each([
  { steps: 0, others: 0, status: 200 },
  { steps: 1, others: 0, status: 503 },
  { steps: 1, others: 10_000, status: 503 },
])('a write is repeated only if none of its steps was admitted: %o', async (given) => {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '' });
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.must('POST', '/admin/tenants/acme/replace');
  beginIsolate();
  const id = 'acme' as TenantId;
  const request = new Request('http://quorate/t/acme/v1/locks/job', { method: 'POST' });
  const attempt = new Attempt(request, siteOf(request.url, '', undefined), true);
  attempt.setTenant(id);
  groupOf(id).hasAdmitted = given.steps > 0;
  for (let count = 0; count < given.others; count++) groupOf(`other${count}` as TenantId);
  learnClosed(id);
  // The successor's ID is cached from here on, so the attempt needs no bindings.
  await site.must('GET', '/t/acme/v1/status');
  const refusal = new Response(null, { status: 404 });
  const retried = attempt.retryAtSuccessor(
    restCalls,
    { routing } as never,
    refusal,
    () => new Response(),
  );
  expect((await site.world.settle(retried)).status).toBe(given.status);
});

it('unknown names do not evict known ones', { tags: 'long' }, async () => {
  beginIsolate();
  rememberId(unwrittenRecord('acme', 1, {}).tenant);
  // This deployment has no registry, which its slots report at once.
  const fetch = async () => Response.json({ born: false, voters: [], learners: [] });
  const env = {
    MEMBERS: '1',
    routing,
    RAFT_NODE: { idFromName: String, get: () => ({ fetch }) } as never,
  };
  for (let count = 0; count < 10_000; count++) await idOf(env, `unknown${count}`);
  expect(cachedIdOf(env, 'acme')).toBe('acme');
});

describe.each(['name', 'token'])("a node's burst of first requests by %s", (by) => {
  it.each([false, true])('shares its lookups (replaced: %s)', async (isReplaced) => {
    const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', SERVING_SINCE: '1' });
    await site.must('PUT', '/admin/tenants/acme', {});
    const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'read' });
    if (isReplaced) await site.must('POST', '/admin/tenants/acme/replace');
    await site.must('PUT', '/t/acme/v1/kv/k', 1);
    await site.world.pass(60_000);
    beginIsolate();
    const calls = () => [...site.groups.values()].flatMap(({ traffic }) => traffic).length;
    const before = calls();
    const burst = Array.from({ length: 100 }, () =>
      by === 'name'
        ? site.request('GET', '/t/acme/v1/kv/k')
        : site.request('GET', '/v1/kv/k', undefined, token),
    );
    const statuses = (await site.world.settle(Promise.all(burst))).map((each) => each?.status);
    // An empty successor does not know the token.
    expect(new Set(statuses)).toEqual(new Set([by === 'token' && isReplaced ? 401 : 200]));
    expect(calls() - before).toBeLessThan(50);
  });
});

describe.each(['acme', 'default'])('a restarted node whose tenant %s was restored', (name) => {
  const base = `/t/${name}/v1`;
  const large = 'x'.repeat(100_000);

  async function restarted() {
    const settings = { BACKUP_EVERY: '', SERVING_SINCE: '1', OPEN_TENANTS: 'true' };
    const site = new Deployment(new Bucket(), settings);
    const send = (method: string, path: string, more = {}, body: BodyInit | null = null) => {
      const headers = { authorization: 'Bearer secret', ...more };
      return site.stream(new Request(`https://quorate${base}${path}`, { method, headers, body }));
    };
    await site.must('PUT', `${base}/kv/k`, 1);
    const restore = async () =>
      send('POST', '/restore?replace=1', {}, await (await send('GET', '/snapshot')).arrayBuffer());
    expect((await site.world.settle(restore())).ok).toBe(true);
    await site.world.pass(60_000);
    beginIsolate();
    return { site, send };
  }

  it('serves a large first request, and a burst of them shares its check', async () => {
    const { site, send } = await restarted();
    const length = { 'content-length': String(large.length) };
    const { mock } = vi.spyOn(
      site as never as { callMember(...args: unknown[]): unknown },
      'callMember',
    );
    const queries = () => mock.calls.filter((args) => args.includes(memberPaths.status)).length;
    for (const headers of [length, { 'transfer-encoding': 'chunked' }]) {
      beginIsolate();
      const before = queries();
      const burst = Array.from({ length: 10 }, () => send('PUT', '/kv/k', headers, large));
      expect((await site.world.settle(Promise.all(burst))).filter(({ ok }) => !ok)).toEqual([]);
      expect(queries() - before).toBeGreaterThan(0);
      expect(queries() - before).toBeLessThan(20);
    }
  });

  it.each(['token', 'ticket'])('serves a first socket with a %s', async (kind) => {
    onTestFinished(acceptSockets());
    const { site, send } = await restarted();
    const { ticket } = await site.must('POST', `${base}/tickets`, { scope: 'watch' });
    beginIsolate();
    const upgrade = { upgrade: 'websocket', 'sec-websocket-protocol': 'kv.v1' };
    const opening =
      kind === 'token'
        ? send('GET', '/watch', upgrade)
        : send('GET', `/watch?ticket=${ticket}`, { ...upgrade, authorization: '' });
    const socket = socketOf(await site.world.settle(opening));
    socket?.send(JSON.stringify({ op: 'watch', id: 1, key: 'k' }));
    await site.world.pass(10_000);
    expect([socket?.isOpen, socket?.received[0]]).toEqual([
      true,
      expect.stringContaining('created'),
    ]);
    socket?.close();
  });
});
