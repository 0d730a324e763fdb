/** The binding for a Worker that embeds Quorate (src/embed/open-store.ts). */

import { env } from 'cloudflare:workers';
import { expect, it } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { connect } from '../../../client/index.ts';
import service, { openStore, serviceAt, tenantServiceAt } from '../../../src/worker.ts';
import { beginIsolate } from '../../support/isolate.ts';

const create = { create: true };

const closed = { ...env, OPEN_DEFAULT: 'false', OPEN_TENANTS: 'false', API_TOKEN: 'sesame' };

async function send(method: string, path: string, body?: string): Promise<Response> {
  const init = { method, headers: { authorization: 'Bearer sesame' }, ...(body && { body }) };
  return service.fetch(new Request(`http://quorate${path}`, init), closed);
}

it('finds the tenant that HTTP finds, also one with the name of a deleted one', {
  tags: 'long',
}, async () => {
  const acme = connect(openStore(closed, 'acme'));
  for (const value of ['first', 'second']) {
    expect((await send('PUT', '/admin/tenants/acme')).status).toBe(201);
    expect((await send('PUT', '/t/acme/v1/kv/plan', value)).status).toBe(201);
    expect(await acme.get('plan')).toMatchObject({ value });
    await acme.put('seen', value);
    expect(await (await send('GET', '/t/acme/v1/kv/seen')).text()).toBe(value);
    expect((await send('DELETE', '/admin/tenants/acme')).status).toBe(200);
    const gone = { code: 'tenant-not-found', status: 404, outcome: 'not-applied' };
    await expect(acme.get('plan')).rejects.toMatchObject(gone);
    await expect(acme.put('plan', 'x')).rejects.toMatchObject(gone);
  }
});

it('creates a tenant for a new name, which HTTP finds too', { tags: 'long' }, async () => {
  const puts = ['a', 'b', 'c'].map((key) =>
    connect(openStore(closed, 'made-here', { create: true })).put(key, key),
  );
  await Promise.all(puts);
  expect(await (await send('GET', '/t/made-here/v1/kv/c')).text()).toBe('c');
});

it('keeps what it wrote before the registry knew the tenant', async () => {
  await connect(openStore(env, 'earlier', create)).put('key', 'value');
  beginIsolate();
  expect(await connect(openStore(closed, 'earlier', create)).get('key')).toMatchObject({
    value: 'value',
  });
  expect(await (await send('GET', '/t/earlier/v1/kv/key')).text()).toBe('value');
});

it('needs no token, even if external requests do', async () => {
  await connect(openStore(closed, 'closed', { create: true })).put('key', 'value');
  expect(await connect(openStore(closed, 'closed')).get('key')).toMatchObject({ value: 'value' });
  expect(() => openStore(env, 'No Name', create)).toThrow('invalid tenant name');
});

it('is a binding for the client library, with its locks, leases and watches', {
  tags: 'long',
}, async () => {
  const db = connect(openStore(closed, 'bound', { create: true }));
  const written = await db.withLock('locks/job', async (lock) => lock.put('report', 'done'));
  for await (const { events } of db.watch({ prefix: 'report', from: written.revision })) {
    expect(events).toMatchObject([{ type: 'put', key: 'report' }]);
    break;
  }
  const lease = await db.leases.grant('10s');
  await db.put('instances/a', 'here', { lease });
  await lease.end();
  expect(await db.get('instances/a')).toBeNull();
});

it.each(['true', 'false'])(
  'creates no tenant without create: true, when OPEN_TENANTS is %s',
  async (OPEN_TENANTS) => {
    const open = (name: string) => openStore({ ...env, OPEN_TENANTS }, name);
    const name = `visitor-${OPEN_TENANTS}`;
    const missing = { code: 'tenant-not-found', outcome: 'not-applied' };
    await expect(connect(open(name)).get('key')).rejects.toThrow('create: true');
    for (const given of [name, 'No Name', '_system', '']) {
      await expect(connect(open(given)).put('key', 'value')).rejects.toMatchObject(missing);
      await expect(connect(open(given)).get('key')).rejects.toMatchObject(missing);
    }
    // This would fail if the name had data or a record.
    await connectAdmin(open(name)).tenants.create(name, { size: 1 });
    expect(await connect(open(name)).put('key', 'value')).toMatchObject({ created: true });
  },
);

it('manages tenants and issues tokens without API_TOKEN', { tags: 'long' }, async () => {
  const { API_TOKEN: _, ...bare } = closed;
  const { tenants, tokens } = connectAdmin(openStore(bare));
  const { revision } = await tenants.create('managed', { size: 1, labels: { plan: 'free' } });
  await expect(tenants.create('managed')).rejects.toMatchObject({ code: 'tenant-exists' });
  const upgrade = () =>
    tenants.update('managed', { labels: { plan: 'gold' } }, { ifRevision: revision });
  expect(await upgrade()).toMatchObject({ labels: { plan: 'gold' }, pending: false });
  await expect(upgrade()).rejects.toMatchObject({ code: 'precondition-failed' });
  expect((await tenants.list({ label: 'plan=gold' }).next()).value?.name).toBe('managed');

  const { id, token } = await tokens.create('managed', { scope: 'write', prefixes: ['a/'] });
  const fetch = async (url: string, init?: object) => service.fetch(new Request(url, init), bare);
  const db = connect({ fetch }, { token });
  await db.put('a/1', 'value');
  await expect(db.put('b', 'value')).rejects.toMatchObject({ status: 403 });
  expect(await tokens.list('managed')).toMatchObject([{ id }]);
  await tokens.revoke('managed', id);
  await expect(db.get('a/1')).rejects.toMatchObject({ status: 401 });

  expect(await tenants.delete('managed', { purge: true })).toEqual({ pending: false });
  expect(await tenants.get('managed')).toBeNull();
});

it('reaches only its own tenant through fetch, to which a Worker may forward requests', async () => {
  const own = openStore(closed, 'bound', create);
  for (const path of ['/admin/tenants', '/t/default/v1/tokens'])
    expect((await own.fetch(`http://quorate${path}`)).status).toBe(404);
  await expect(connectAdmin({ ...own }).tenants.get('bound')).rejects.toThrow();
});

it('shares cached flags between the stores of one tenant only', async () => {
  const open = (name: string) => connect(openStore(env, name, create));
  const flagOf = async (name: string) =>
    (await open(name).config('flags/', { maxAge: '1h' })).get('beta');
  await open('cached').put('flags/beta', true);
  expect(await flagOf('cached')).toBe(true);
  await open('cached').put('flags/beta', false);
  expect(await flagOf('cached')).toBe(true);
  expect(await flagOf('uncached')).toBeUndefined();
});

it('a tenant service reaches only the tenant that the application chose', async () => {
  for (const name of ['alice', 'bob'])
    await connect(openStore(env, name, create)).put('card', name);
  const api = tenantServiceAt('/kv', { scope: 'admin' });
  const closed = { ...env, API_TOKEN: 'sesame', OPEN_DEFAULT: 'false', TENANT_HOST: 'app.test' };
  const send = (path: string, init?: RequestInit) =>
    api.fetch('alice', new Request(`http://bob.app.test/kv${path}`, init), closed);
  for (const path of ['/v1/kv/card', '/t/alice/v1/kv/card'])
    expect(new TextDecoder().decode(await (await send(path)).arrayBuffer())).toBe('alice');
  const range = { method: 'POST', body: JSON.stringify({ key: btoa('card') }) };
  expect(await (await send('/v3/kv/range', range)).text()).toContain(btoa('alice'));
  for (const path of ['/t/bob/v1/kv/card', '/t/%62ob/v1/kv', '/t/default/v1/kv', '/admin/me'])
    expect([path, (await send(path)).status]).toEqual([path, 404]);
  expect((await send('/t/bob/v3/kv/range', range)).status).toBe(404);
  expect((await send('/v1/members', { method: 'PUT', body: '{"size":1}' })).status).toBe(403);
  expect(() => api.fetch(undefined as never, new Request('http://app/kv/v1/kv'), closed)).toThrow(
    'invalid tenant name',
  );
});

it('a client with a grant watches across its lifetime, until the application refuses it', async () => {
  const { tenants } = connectAdmin(openStore(env));
  const { id } = await tenants.create('granted');
  const api = tenantServiceAt('', { scope: 'write', prefixes: ['credits'], ttl: '1s' });
  let [watches, isSignedIn] = [0, true];
  const page = connect({
    async fetch(url: string, init?: RequestInit) {
      if (url.includes('/watch')) watches += 1;
      if (!isSignedIn) return new Response(null, { status: 401 });
      return api.fetch({ id }, new Request(url, init), env, undefined, { scope: 'read' });
    },
  });
  await expect(page.put('credits', 9)).rejects.toMatchObject({ code: 'permission-denied' });
  const changes = page.watch({ key: 'credits', from: 1 });
  const first = changes.next();
  await expect.poll(() => watches).toBeGreaterThan(1);
  const { revision } = await connect(openStore(env, { id })).put('credits', '1');
  expect((await first).value).toMatchObject({ revision });
  isSignedIn = false;
  await expect(changes.next()).rejects.toMatchObject({ status: 401 });
  expect(() =>
    api.fetch({ id }, new Request('http://app/'), env, { scope: 'read' } as never),
  ).toThrow('fifth');
  expect(await tenants.erase({ id })).toMatchObject({ pending: false, purged: [id] });
});

it("a tenant service for default does not show the deployment's metrics", async () => {
  const api = tenantServiceAt('', { scope: 'admin' });
  expect((await api.fetch('default', new Request('http://app/metrics'), env)).status).toBe(403);
});

it('a tenant service serves nobody without a grant, or with one that is undefined', () => {
  const request = new Request('http://app/v1/me');
  const missing = undefined as never;
  expect(() => tenantServiceAt('').fetch('default', request, env)).toThrow('has no grant');
  expect(() => tenantServiceAt('', missing)).toThrow('it is undefined');
  for (const api of [tenantServiceAt(''), tenantServiceAt('', { scope: 'admin' })])
    expect(() => api.fetch('default', request, env, undefined, missing)).toThrow('it is undefined');
});

it.each(['watch', 'snapshot'])(
  'the store issues no %s ticket, and names a grant',
  async (scope) => {
    const store = openStore({ ...env, API_TOKEN: 'sesame' }, 'tickets', create);
    const init = { method: 'POST', body: JSON.stringify({ scope }) };
    const response = await store.fetch('http://quorate/v1/tickets', init);
    expect([response.status, await response.text()]).toEqual([
      403,
      expect.stringContaining('a grant'),
    ]);
  },
);

it("the store's fetch serves no admin route, and says what does", async () => {
  const init = { method: 'POST', body: '{"as":"copy"}' };
  const response = await openStore(env).fetch('http://quorate/admin/tenants/default/clone', init);
  expect([response.status, await response.text()]).toEqual([
    404,
    expect.stringContaining('connectAdmin'),
  ]);
});

it('our own overrides win over the prefixed names, which win over those of the application', async () => {
  const app = {
    ...env,
    NODES: 'red,green',
    API_TOKEN: 'theirs',
    QUORATE_API_TOKEN: 'ours',
    QUORATE_OPEN_DEFAULT: 'false',
    QUORATE_OPEN_TENANTS: 'true',
    QUORATE_MEMBERS: '3',
    QUORATE_LOCATION_HINTS: '1=weur,2=weur,3=weur',
    QUORATE_REPLACE_AFTER: 'soon',
  };
  const send = (path: string, authorization: string) =>
    serviceAt('').fetch(new Request(`http://app${path}`, { headers: { authorization } }), app);
  expect((await send('/admin/me', 'theirs')).status).toBe(401);
  expect(await (await send('/admin/me', 'ours')).json()).toEqual({
    scope: 'operator',
    warnings: [expect.stringContaining('QUORATE_REPLACE_AFTER=soon is invalid')],
  });
  const unknown = connect(openStore(app, 'prefixed-unknown'));
  await expect(unknown.put('a', '1')).rejects.toMatchObject({ code: 'tenant-not-found' });
  await connectAdmin(openStore(app)).tenants.create('prefixed', { size: 1, regions: ['apac'] });
  const overview = new Request('http://app/v1/overview');
  const response = await tenantServiceAt('', { scope: 'read' }).fetch('prefixed', overview, app);
  expect(await response.json()).toMatchObject({ members: [{ region: 'apac' }] });
});

it('a change to env applies to the next call', async () => {
  const app = { RAFT_NODE: env.RAFT_NODE, OPEN_DEFAULT: 'true', API_TOKEN: '', CONSOLE: 'on' };
  const status = async (path: string, authorization: string) =>
    (await service.fetch(new Request(`http://app${path}`, { headers: { authorization } }), app))
      .status;
  const consoleStatus = async () =>
    (
      await tenantServiceAt('', { scope: 'read' }).fetch(
        'default',
        new Request('http://app/console/'),
        app,
      )
    ).status;
  const put = () => connect(openStore(app)).put('changed', 'x'.repeat(100));
  expect([await status('/v1/me', ''), await consoleStatus()]).toEqual([200, 200]);
  await put();
  Object.assign(app, { OPEN_DEFAULT: 'false', API_TOKEN: 'first' });
  expect([await status('/v1/me', ''), await status('/admin/me', 'first')]).toEqual([401, 200]);
  Object.assign(app, { API_TOKEN: 'second', CONSOLE: 'off', MAX_REQUEST_BYTES: '50' });
  expect(await status('/admin/me', 'first')).toBe(401);
  expect(await consoleStatus()).toBe(404);
  await expect(put()).rejects.toMatchObject({ status: 413 });
});

it('an API_TOKEN that is not a string still keeps anonymous callers from registered names', async () => {
  await connectAdmin(openStore(env)).tenants.create('registered');
  const app = { RAFT_NODE: env.RAFT_NODE, OPEN_DEFAULT: 'true', API_TOKEN: { get() {} } as never };
  const post = async (path: string, body: string) =>
    (await service.fetch(new Request(`http://app${path}`, { method: 'POST', body }), app)).json();
  expect(await post('/t/registered/v1/restore', 'x')).toMatchObject({ code: 'tenant-exists' });
});

it('refuses a token, which it cannot check', async () => {
  const own = openStore(env);
  const token = 'leftover';
  const refusal = { status: 400, message: expect.stringContaining('serviceAt') };
  await expect(connect(own, { token }).put('unchecked', 1)).rejects.toMatchObject(refusal);
  await expect(connectAdmin(own, { token }).tenants.get('a')).rejects.toMatchObject(refusal);
  const init = { method: 'PUT', body: '1', headers: { authorization: `Bearer ${token}` } };
  expect((await own.fetch('http://quorate/v1/kv/unchecked', init)).status).toBe(400);
  expect(await connect(own).get('unchecked')).toBeNull();
});

it('has only fetch, and refuses options that it would ignore', () => {
  expect(Object.keys(openStore(env))).toEqual(['fetch']);
  for (const options of [{ creat: true }, { create: 'false' }, false])
    expect(() => openStore(env, 'a', options as never)).toThrow('openStore() ');
});

it.each([0, null, 'read'])('the grant %j is refused', (grant) => {
  expect(() => tenantServiceAt('/a', grant as never)).toThrow('invalid grant');
});

it('opens a store by its ID, which stays with its customer', async () => {
  const { tenants } = connectAdmin(openStore(env));
  const { id } = await tenants.create('by-id');
  const db = connect(openStore(env, { id }));
  await Promise.all([db.put('a', 1), db.put('b', 2)]);
  expect((await connect(openStore(env, 'by-id')).get('b'))?.value).toBe('2');
  expect(await db.withLock('locks/job', () => db.me())).toMatchObject({ tenant: 'by-id' });
  await tenants.delete('by-id');
  const next = await tenants.create('by-id');
  await expect(db.get('a')).rejects.toMatchObject({ code: 'tenant-not-found' });
  expect(await connect(openStore(env, next)).get('a')).toBeNull();
  const cacheKeys = [id, { id }].map(
    (given) => Reflect.get(openStore(env, given, { create: false }), 'cacheKey')[1],
  );
  expect(new Set(cacheKeys).size).toBe(2);
});

it.each([undefined, null, '', 'No ID', '_system', 'unused'])(
  'the ID %j opens nothing',
  async (id) => {
    const refused = { code: 'tenant-not-found', outcome: 'not-applied' };
    await expect(connect(openStore(env, { id } as never)).put('a', '')).rejects.toMatchObject(
      refused,
    );
  },
);

it.each([1042, 1042n, { toString: () => '1042' }])('the ID %o is a name', async (given) => {
  await connectAdmin(openStore(env)).tenants.create('1042', {}, { ifNotExists: true });
  await connect(openStore(env, '1042')).put('plan', 'gold');
  for (const options of [{}, create])
    expect((await connect(openStore(env, given as never, options)).get('plan'))?.value).toBe(
      'gold',
    );
});

it.each([undefined, null, Number.NaN, 2 ** 53, ['default']])(
  'the name %j opens no tenant',
  async (given) => {
    const name = given as never;
    const notFound = { code: 'tenant-not-found' };
    for (const store of [openStore(env, name), openStore(env, name, { create: false })])
      await expect(connect(store).put('a', 1)).rejects.toMatchObject(notFound);
    expect(() => openStore(env, name, create)).toThrow('invalid tenant name');
  },
);

it('explains how to choose the tenant of an embedded client', async () => {
  const db = connect(openStore(env), { tenant: 'acme' });
  await expect(db.get('a')).rejects.toThrow('openStore(env, tenant)');
});
