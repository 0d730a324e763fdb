/** `default` has the operations of any other tenant, and does not depend on the registry. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));
afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
  vi.unstubAllGlobals();
});

const admin = '/admin/tenants/default';

async function withData(vars: Partial<RouterEnv> = {}) {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars });
  await site.must('PUT', '/v1/kv/a', 'old');
  return site;
}

const namesIn = async (site: Deployment, query: string): Promise<string[]> =>
  (await site.must('GET', `/admin/tenants?${query}`)).items.map(
    ({ name }: { name: string }) => name,
  );

/**
 * Writes a key through a new router while the registry is down. Returns the ID of the tenant that
 * stored it.
 */
async function writeWithoutRegistry(site: Deployment, key: string) {
  site.group('_system').drop = () => true;
  beginIsolate();
  const startedMs = site.world.now;
  await site.must('PUT', `/v1/kv/${key}`, '');
  expect(site.world.now - startedMs).toBeLessThan(1_000);
  beginIsolate();
  expect((await site.must('GET', '/v1/status')).tenant).toBe(site.holderOf(key));
  site.group('_system').drop = () => false;
  return site.holderOf(key);
}

test('reading `default` writes no record, and a client request never calls the registry', async () => {
  const site = await withData();
  // The first write's report is sent in the background.
  await site.world.pass(5_000);
  const { traffic } = site.group('_system');
  const calls = traffic.length;
  beginIsolate();
  await site.must('PUT', '/v1/kv/b', '');
  expect([await site.keysOf('default'), traffic.length]).toMatchObject([[{}, {}], calls]);
  expect(await site.must('GET', admin)).toMatchObject({ id: 'default', state: 'active', size: 1 });
  expect((await site.call('PATCH', admin, { regions: ['weur', 'enam'] })).status).toBe(400);
  expect(site.registryKeys('tenants/')).toEqual([]);
});

test('lists include `default` only on request, with or without a record', {
  tags: 'long',
}, async () => {
  const site = await withData();
  for (const name of ['acme', 'zeta']) await site.must('PUT', `/admin/tenants/${name}`);
  for (const labels of [{}, { plan: 'gold' }]) {
    await site.must('PATCH', admin, { labels });
    expect(await namesIn(site, '')).toEqual(['acme', 'zeta']);
    expect(await namesIn(site, 'sort=bytes')).not.toContain('default');
    expect(await namesIn(site, 'include=default')).toEqual(['acme', 'default', 'zeta']);
    expect(await namesIn(site, 'include=default&limit=1&cursor=acme')).toEqual(['default']);
    expect(await namesIn(site, 'include=default&cursor=default')).toEqual(['zeta']);
  }
  await site.must('DELETE', admin);
  expect(await namesIn(site, 'state=deleted')).toEqual([]);
  expect(await namesIn(site, 'state=deleted&include=default')).toEqual(['default']);
});

test('`default` can be limited, suspended and cloned, and keeps its data', async () => {
  const site = await withData();
  const keys = await site.keysOf('default');
  await site.must('POST', `${admin}/clone`, { as: 'copy' });
  expect(await site.keysOf('copy')).toEqual(keys);
  await site.must('PATCH', admin, { state: 'suspended' });
  expect(await site.keysOf('default')).toBe(403);
  await site.must('PATCH', admin, { state: 'active', requests_per_second: 1 });
  expect([await site.keysOf('default'), await site.keysOf('default')]).toEqual([keys, 429]);
  await site.world.pass(minute);
  expect(await site.must('GET', admin)).toMatchObject({ members: [1], usage: { revision: 2 } });
  const { built_in } = await site.must('GET', '/admin/tenants');
  expect(built_in).toEqual([{ name: 'default', attention: ['limited'] }]);
});

test('one burst of refused requests needs attention for an hour, also after an eviction', async () => {
  const site = await withData();
  const attention = async () => (await site.must('GET', admin)).attention;
  await site.must('PATCH', admin, { requests_per_second: 1 });
  await site.world.pass(minute);
  await site.keysOf('default');
  await site.world.pass(100);
  expect(await site.keysOf('default')).toBe(429);
  await site.world.pass(1_000);
  expect(await attention()).toEqual(['limited']);
  site.group('default').stopAll();
  await site.must('PUT', '/v1/kv/later', 1);
  await site.world.pass(minute);
  expect(await attention()).toEqual(['limited']);
  await site.world.pass(60 * minute);
  expect(await attention()).toBeUndefined();
});

test('`default` serves without the registry after it has moved', async () => {
  const site = await withData();
  await site.must('PATCH', admin, { regions: ['apac'] });
  await site.world.pass(5 * minute);
  expect(await site.must('GET', admin)).toMatchObject({ regions: ['apac'], members: [801] });
  expect(await writeWithoutRegistry(site, 'moved')).toBe('default');
  const { replaced_by } = await site.must('DELETE', admin);
  await site.must('DELETE', `${admin}?purge=1&id=default`);
  expect(await writeWithoutRegistry(site, 'purged')).toBe(replaced_by);
});

test('deleting `default` empties it, and it serves without the registry after each replacement', {
  tags: 'long',
}, async () => {
  const site = await withData();
  const keys = await site.keysOf('default');
  const deleted = await site.must('DELETE', admin);
  expect(deleted).toMatchObject({ id: 'default', state: 'deleted' });
  expect(await site.keysOf('default')).toEqual([]);
  // An empty `default` is replaced even without the `replace` option.
  await site.must('POST', `${admin}/undelete`, { id: 'default' });
  expect(await site.keysOf('default')).toEqual(keys);
  expect(await writeWithoutRegistry(site, 'undeleted')).toBe('default');
  for (const round of ['second', 'third']) {
    const { id } = await site.must('POST', `${admin}/replace`);
    expect(await writeWithoutRegistry(site, round)).toBe(id);
  }
  expect((await site.call('POST', `${admin}/undelete`, { id: 'default' })).status).toBe(409);
  await site.world.pass(8 * 24 * hour);
  expect(site.holderOf('a')).toBeNull();
  expect((await site.call('DELETE', `${admin}?purge=1`)).status).toBe(204);
  expect(await writeWithoutRegistry(site, 'purged')).toBe((await site.must('GET', admin)).id);
});

test('a router with the old record repeats a read at the successor, and refuses a write once', async () => {
  const site = await withData();
  const routers = [new Isolate(), new Isolate()] as const;
  for (const router of routers) {
    enterIsolate(router);
    await site.keysOf('default');
  }
  beginIsolate();
  await site.must('DELETE', admin);
  enterIsolate(routers[0]);
  expect((await site.call('GET', '/v1/kv/a')).json.code).toBe('key-not-found');
  enterIsolate(routers[1]);
  expect((await site.call('PUT', '/v1/kv/b', '')).json).toMatchObject({ retryable: true });
  await site.must('PUT', '/v1/kv/b', '');
});

test('a new router keeps no copy of a large body, so the client has to repeat that request', async () => {
  const site = await withData();
  await site.must('DELETE', admin);
  beginIsolate();
  const value = 'x'.repeat(100_000);
  expect((await site.call('PUT', '/v1/kv/b', value)).json).toMatchObject({ retryable: true });
  expect((await site.call('PUT', '/v1/kv/b', value)).status).toBe(201);
});

test('a write that the old group may have applied is not repeated at the successor', async () => {
  const site = await withData();
  const group = site.group('default');
  let writing: ReturnType<typeof site.request> | undefined;
  beginIsolate();
  group.dropResponse = () => site.holderOf('watch') !== null && writing !== undefined;
  writing = site.request('PUT', '/v1/kv/watch', '');
  await site.world.pass(100);
  const pending = writing;
  writing = undefined;
  await site.must('DELETE', admin);
  expect((await site.world.settle(pending))?.json).toMatchObject({ outcome: 'unknown' });
  expect(await site.keysOf('default')).toEqual([]);
});

test('an operator token can change the settings of `default`, but can neither replace nor copy it', async () => {
  const site = await withData();
  const { token } = await site.must('POST', '/admin/tokens', { scope: 'tenants:write' });
  await site.must('PATCH', admin, { labels: { team: 'ops' } }, token);
  for (const [method, path, body] of [
    ['DELETE', '', undefined],
    ['POST', '/replace', {}],
    ['POST', '/clone', { as: 'copy' }],
    ['POST', '/undelete', { id: 'default' }],
    ['POST', '/restore', { backup: 'acme/x.snapshot' }],
  ] as const)
    expect([path, (await site.call(method, admin + path, body, token)).status]).toEqual([
      path,
      403,
    ]);
  for (const path of ['/v1/restore?replace=1', '/t/default/v1/restore?replace=0'])
    expect([path, (await site.call('POST', path, 'x', token)).status]).toEqual([path, 403]);
});

test('an operator token cannot restore a backup of `default` under another name', {
  tags: 'long',
}, async () => {
  const site = await withData({ BACKUP_EVERY: '1h' });
  await site.backUp();
  await site.must('DELETE', admin);
  await site.must('PUT', '/v1/kv/b', 'new');
  await site.world.pass(2 * hour);
  const { token } = await site.must('POST', '/admin/tokens', { scope: 'tenants:write' });
  for (const [at, directory] of ['default/', 'default._'].entries()) {
    const body = {
      backup: site.bucket.names(directory).findLast((name) => /snapshot$/.test(name)),
    };
    const path = `/admin/tenants/copy-${at}/restore`;
    expect((await site.call('POST', path, body, token)).status).toBe(403);
    await site.must('POST', path, body);
  }
});

test.for(['changed', 'replaced', 'purged'])(
  '`default` is backed up and restored after it was %s',
  { tags: 'long' },
  async (how) => {
    const lost = await withData({ BACKUP_EVERY: '1h' });
    await lost.backUp();
    await lost.must('PATCH', admin, { labels: { team: 'ops' } });
    if (how !== 'changed') await lost.must('DELETE', admin + (how === 'purged' ? '?purge=1' : ''));
    await lost.must('PUT', '/v1/kv/b', 'new');
    const { token } = await lost.must('POST', '/v1/tokens', { scope: 'read' });
    const [keys, { id }] = [await lost.keysOf('default'), await lost.must('GET', admin)];
    await lost.world.pass(2 * hour);

    const next = new Deployment(new Bucket(lost.bucket.objects), {}, lost);
    expect((await next.restore()).items).toEqual([]);
    beginIsolate();
    expect(await next.keysOf('default', token)).toEqual(keys);
    expect(await next.must('GET', admin)).toMatchObject({ id, labels: { team: 'ops' } });
    expect(await writeWithoutRegistry(next, 'restored')).toBe(id);
  },
);

test.for([
  ['PUT', '/v1/kv/b', 'new'],
  ['DELETE', '/v1/kv/a', undefined],
  ['POST', '/v1/increment/n', undefined],
  // biome-ignore lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
  ['POST', '/v1/txn', { then: [{ type: 'put', key: 'b', value: 'new' }] }],
] as const)(
  'after `default` is replaced, a new router accepts a new token for an idempotent %s %s',
  async ([method, path, body]) => {
    const site = await withData();
    await site.must('DELETE', admin);
    await site.must('PUT', '/v1/kv/a', 'new');
    const { token } = await site.must('POST', '/v1/tokens', { scope: 'write' });
    beginIsolate();
    const headers = { authorization: `Bearer ${token}`, 'idempotency-key': '"first"' };
    const response = await site.world.settle(
      site.fetch(path, { method, headers, body: JSON.stringify(body) }),
    );
    expect([200, 201]).toContain(response?.status);
  },
);
