/** Restores into tenants that were only read, in a deployment that allows anonymous access. */
import { expect, test } from 'vitest';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { Bucket, Deployment, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { captureLog } from './recovery.ts';

captureLog();

/** The tenant `name` has been read, and `restore` uploads a snapshot with the key `saved`. */
async function afterRead(name: string, vars: Partial<RouterEnv> = { API_TOKEN: '' }) {
  const open = { BACKUP_EVERY: '', OPEN_DEFAULT: 'true', OPEN_TENANTS: 'true' };
  const site = new Deployment(new Bucket(), { ...open, ...vars });
  const send = async (path: string, init: RequestInit = {}) =>
    (await site.fetch(`/t/${name}/v1/${path}`, init))?.status;
  const settle = site.world.settle.bind(site.world);
  await settle(site.fetch('/t/source/v1/kv/saved', { method: 'PUT', body: 'x' }));
  const body = (await settle(site.fetch('/t/source/v1/snapshot', {})))?.body ?? null;
  const get = (key: string) => settle(send(`kv/${key}`));
  expect(await get('saved')).toBe(404);
  return {
    site,
    settle,
    get,
    put: (key: string) => send(`kv/${key}`, { method: 'PUT', body: 'x' }),
    restore: (query = '', headers = {}) =>
      send(`restore${query}`, { method: 'POST', body, headers }),
  };
}

test.for([
  ['default', '1'],
  ['acme', '3'],
] as const)(
  'a write that races with a restore into %s is never lost',
  { tags: 'long' },
  async ([name, MEMBERS]) => {
    const outcomes = new Set<string>();
    for (let delayMs = 0; !outcomes.has('201 201'); delayMs += 6 * Number(MEMBERS)) {
      const { site, settle, get, put, restore } = await afterRead(name, { API_TOKEN: '', MEMBERS });
      const writing = site.sleep(delayMs).then(() => put('mine'));
      const [restored, written] = await settle(Promise.all([restore(), writing]));
      outcomes.add(`${restored} ${written}`);
      beginIsolate();
      expect([201, 409]).toContain(restored);
      expect(await get('mine')).toBe(written === 201 ? 200 : 404);
      expect(await get('saved')).toBe(restored === 201 ? 200 : 404);
    }
    expect(outcomes).toContain('409 201');
  },
);

test.for(['default', 'acme'])(
  '%s has one open group, wherever the router crashes',
  { tags: 'long' },
  async (name) => {
    for (let calls = 0, restored: number | undefined; restored === undefined; calls += 3) {
      const { site, settle, get, put, restore } = await afterRead(name);
      const stale = new Isolate();
      enterIsolate(stale);
      await get('saved');
      beginIsolate();
      site.crashRouterAfter(calls);
      restored = await settle(restore());
      site.crashRouterAfter(Number.POSITIVE_INFINITY);
      const viaNew = await settle(put('new'));
      enterIsolate(stale);
      const viaStale = await settle(put('stale'));
      await site.world.pass(15 * minute);
      beginIsolate();
      expect([await get('new'), await get('stale')]).toEqual(
        [viaNew, viaStale].map((status) => (status === 201 ? 200 : 404)),
      );
      if (restored !== undefined) expect([restored, await get('saved')]).toEqual([201, 200]);
    }
  },
);

test('an anonymous client replaces neither data nor a tenant that the operator has registered', {
  tags: 'long',
}, async () => {
  const used = await afterRead('acme');
  await used.settle(used.put('mine'));
  expect(await used.settle(used.restore())).toBe(409);
  expect(await used.settle(used.restore('?replace=1'))).toBe(403);
  expect(await used.get('mine')).toBe(200);

  const { site, settle, restore } = await afterRead('acme', {});
  await site.must('PUT', '/admin/tenants/acme', { adopt: true });
  expect(await settle(restore())).toBe(409);
  expect(await settle(restore('', { authorization: 'Bearer secret' }))).toBe(201);
});

test('the audit log does not attribute an anonymous restore to the operator', async () => {
  const { site, settle, restore } = await afterRead('acme', {});
  expect(await settle(restore())).toBe(201);
  expect((await site.must('GET', '/admin/audit')).entries).toMatchObject([
    { action: 'tenant-restore', who: '' },
  ]);
});

test.for(['default', 'acme'])('the operator restores into %s after purging it', async (name) => {
  const { site, settle, get, restore } = await afterRead(name, {});
  if (name !== 'default') await site.must('PUT', `/admin/tenants/${name}`, { adopt: true });
  await site.must('DELETE', `/admin/tenants/${name}?purge=1`);
  beginIsolate();
  expect([404, 409]).toContain(await settle(restore()));
  expect(await settle(restore('', { authorization: 'Bearer secret' }))).toBe(201);
  expect(await get('saved')).toBe(200);
});
