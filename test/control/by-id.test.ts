/** A tenant's ID leads to its customer's store without the registry, and creates nothing. */
import { describe, expect, test } from 'vitest';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { commit } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { routes } from '../../src/router/rest/table.ts';
import { sampleOf } from '../router/support/route-samples.ts';
import { connectionKinds } from '../sim/connections.ts';
import { holdsData } from '../sim/deployment/sites.ts';
import { type Deployment, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, create, deployed, issue, open, put, read } from './recovery.ts';

captureLog();
const path = '/admin/tenants/acme';
const gone = 'tenant-not-found';

function send(site: Deployment, id: string, route = '/v1/kv/a', init: RequestInit = {}) {
  const request = new Request(`http://app${route}`, init);
  if (init.body) request.headers.set('content-length', String((init.body as string).length));
  return site.stream(request, { onlyTenant: { id } });
}

/** Returns the value of the key `a`, or the error's code. */
async function get(site: Deployment, id: string, isolate = new Isolate(), init?: RequestInit) {
  enterIsolate(isolate);
  const response = await site.world.settle(send(site, id, undefined, init));
  beginIsolate();
  const json = await response.json();
  return response.ok ? json : (json as { code: string }).code;
}

async function replace(site: Deployment, value: string): Promise<string> {
  const { id } = await site.must('POST', `${path}/replace`);
  await put(site, 'acme', value);
  return id;
}

describe.each([
  ['that is its name', {}],
  ['in a jurisdiction', { jurisdiction: 'eu' }],
])('an ID %s', (_, settings) => {
  const vars = { BACKUP_OUTSIDE_JURISDICTION: 'eu' } as never;
  async function signUp() {
    const site = await deployed([], vars);
    await create(site, 'acme', 'first', settings);
    return { site, id: (await site.must('GET', path)).id as string };
  }

  test('serves new isolates while the registry is down', async () => {
    const { site, id } = await signUp();
    await site.world.pass(minute);
    site.group('_system').refuse = () => true;
    const { traffic } = site.group(id);
    const calls = traffic.length;
    expect([await get(site, id), traffic.length - calls]).toEqual(['first', 1]);
    for (const route of ['/v1/kv/a', '/v1/status', '/v1/me']) {
      beginIsolate();
      const burst = Promise.all([1, 2, 3].map(() => send(site, id, route)));
      expect((await site.world.settle(burst)).map(({ status }) => status)).toEqual([200, 200, 200]);
    }
  });

  test('finds a group that has left its founding slots', async () => {
    const { site, id } = await signUp();
    await site.must('PUT', '/t/acme/v1/members', { voters: [7] });
    await site.world.pass(5 * minute);
    site.group('_system').refuse = () => true;
    expect(await get(site, id)).toBe('first');
  });

  test('gets past a former group that is down, at the second attempt', async () => {
    const { site, id } = await signUp();
    await replace(site, 'second');
    site.group(id).refuse = () => true;
    const isolate = new Isolate();
    enterIsolate(isolate);
    expect((await site.world.settle(send(site, id))).status).toBe(503);
    await site.world.pass(1_000);
    expect(await get(site, id, isolate)).toBe('second');
  });

  test('never reaches another customer of its name', async () => {
    const { site, id } = await signUp();
    const warm = new Isolate();
    const both = async (each: string) => {
      // A router that has used the former group makes its client retry.
      await get(site, each, warm);
      return [await get(site, each), await get(site, each, warm)];
    };
    expect(await both(id)).toEqual(['first', 'first']);
    await site.must('DELETE', path);
    await create(site, 'acme', 'second', settings);
    const next = (await site.must('GET', path)).id;
    expect([await both(id), await both(next)].flat()).toEqual([gone, gone, 'second', 'second']);
    const headers = { authorization: `Bearer ${(await issue(site, 'acme')).token}` };
    expect(await get(site, id, undefined, { headers })).toBe('unauthenticated');
    expect(await get(site, next, undefined, { headers })).toBe('second');
    await site.must('POST', `${path}/undelete`, { id, replace: true });
    expect([await both(id), await both(next)].flat()).toEqual(['first', 'first', gone, gone]);
    await site.must('DELETE', `${path}?purge=1&id=${next}`);
    expect(await both(next)).toEqual([gone, gone]);
  });

  test('returns when its purged successor is restored', { tags: 'long' }, async () => {
    const { site, id } = await signUp();
    const successor = await replace(site, 'second');
    await site.backUp();
    const backup = site.bucket
      .names('')
      .find((file) => file.includes(successor) && file.endsWith('.snapshot'));
    await site.must('DELETE', `${path}?purge=1`);
    expect(await get(site, id)).toBe(gone);
    await site.must('POST', `${path}/restore`, { backup });
    expect(await get(site, id)).toBe('second');
  });

  test('survives two replacements, their purges and a disaster', { tags: 'long' }, async () => {
    const { site, id } = await signUp();
    const middle = await replace(site, 'second');
    await replace(site, 'third');
    expect(await get(site, id)).toBe('third');
    for (const former of [id, middle]) await site.must('DELETE', `${path}?purge=1&id=${former}`);
    expect([await get(site, id), await get(site, middle)]).toEqual(['third', 'third']);
    await site.backUp();
    const next = after(site, vars);
    expect(await next.restore()).toMatchObject({ incomplete: false });
    expect(await get(next, id)).toBe('third');
    for (const body of ['"small"', JSON.stringify('large'.repeat(20_000))]) {
      await get(next, id, undefined, { method: 'PUT', body });
      expect(await read(next, 'acme')).toBe(JSON.parse(body));
    }
  });
});

test('an ID that 0.7.0 has replaced and purged, and that has no row, is followed', async () => {
  const site = await deployed([], { KEEP_DELETED_DAYS: '0', BACKUP_EVERY: '' });
  const { id } = await site.must('PUT', path, { jurisdiction: 'eu' });
  for (const value of ['second', 'third']) await replace(site, value);
  await site.world.pass(5 * minute);
  const env = site.envOf(site.group('_system').instance(1));
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  await site.world.settle(
    commit(context, { unchanged: [], put: [], drop: site.registryKeys('former/') }),
  );
  expect([site.registryKeys('former/'), await get(site, id)]).toEqual([[], 'third']);
});

test.each(['nobody', `_${'1'.repeat(32)}`, '_system', 'default', 'No ID', ''])(
  'the ID "%s" creates nothing through any route',
  { tags: 'long' },
  async (id) => {
    const site = await deployed(['acme'], open);
    const protobuf = { 'content-type': 'application/protobuf' };
    const requests = [
      ...routes.map((route) => ({ method: route.method, ...sampleOf(route) })),
      { method: 'POST', path: '/v3/kv/put', body: '{"key":"YQ=="}' },
      { method: 'POST', path: '/v3/watch', body: '{"create_request":{"key":"YQ=="}}' },
      {
        method: 'POST',
        path: '/v3/batch',
        headers: protobuf,
        body: connectionKinds['batch socket'].message(),
      },
      { method: 'GET', path: '/v3/batch', headers: { upgrade: 'websocket' } },
      { method: 'GET', path: '/health' },
    ];
    for (const { path: route, ...init } of requests) {
      beginIsolate();
      const burst = Promise.all([1, 2, 3].map(() => send(site, id, route, init as RequestInit)));
      const statuses = (await site.world.settle(burst)).map(({ status }) => status);
      expect([init.method, route, ...statuses]).toEqual([init.method, route, 404, 404, 404]);
    }
    const stored = [...site.groups].filter(([, group]) =>
      group.slots.some((slot) => holdsData(group, slot)),
    );
    expect(stored.map(([tenant]) => tenant).sort()).toEqual(['_system', 'acme']);
  },
);

test('an unknown ID does not keep its isolate from creating that implicit tenant', async () => {
  const site = await deployed(['acme'], open);
  const isolate = new Isolate();
  expect(await get(site, 'later', isolate)).toBe(gone);
  enterIsolate(isolate);
  await put(site, 'later', 'implicit');
  expect(await get(site, 'later', isolate)).toBe('implicit');
});
