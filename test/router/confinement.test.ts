/** The option `onlyTenant` survives every copy and repetition of a request, and no client can set it. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { Bucket, Deployment } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));
afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
  vi.unstubAllGlobals();
});

/** The deployment requires a token. The key `owner` of each tenant holds the tenant's name. */
async function deploy(vars: object = {}) {
  const site = new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars } as Partial<RouterEnv>);
  for (const name of ['alice', 'bob']) await site.must('PUT', `/admin/tenants/${name}`, {});
  for (const name of ['alice', 'bob', 'default'])
    await site.must('PUT', `/t/${name}/v1/kv/owner`, name);
  async function send(onlyTenant: string | undefined, path: string, init?: RequestInit) {
    const request = new Request(`http://app${path}`, init);
    const response = await site.world.settle(site.stream(request, { onlyTenant }));
    return { status: response.status, text: await response.text() };
  }
  /** Replaces a tenant without the knowledge of the current isolate. */
  async function replaceElsewhere(name: string) {
    const stale = new Isolate();
    enterIsolate(stale);
    await site.must('GET', `/t/${name}/v1/kv/owner`);
    beginIsolate();
    await site.must('POST', `/admin/tenants/${name}/replace`);
    await site.must('PUT', `/t/${name}/v1/kv/owner`, 'successor');
    enterIsolate(stale);
  }
  return { site, send, replaceElsewhere };
}

const post = (body: object) => ({ method: 'POST', body: JSON.stringify(body) });
const range = post({ key: btoa('owner') });

test('a decoded path reaches only the same tenant, with the same rights', async () => {
  const { send } = await deploy();
  for (const path of ['/v3/kv/%72ange', '/%763/kv/range', '/t/alice/v3/kv/%72ange']) {
    const { kvs } = JSON.parse((await send('alice', path, range)).text);
    expect([path, atob(kvs[0].value)]).toEqual([path, '"alice"']);
  }
  for (const path of ['/%74/bob/v1/kv/owner', '/t/bob/%761/kv/owner', '/%61dmin/me'])
    expect([path, (await send('alice', path)).status]).toEqual([path, 404]);
  const resize = { method: 'PUT', body: '{"size":3}' };
  expect((await send('alice', '/%761/members', resize)).status).toBe(403);
  expect((await send('default', '/%6detrics?place=tenants')).status).toBe(400);
});

test.each(['/metrics', '/%6detrics'])('%s stays confined at a successor', async (path) => {
  const { send, replaceElsewhere } = await deploy();
  await replaceElsewhere('default');
  const { text } = await send('default', path);
  expect(text).toMatch(/^quorate_member_up{[^}]*tenant="_/m);
  expect(text).not.toContain('quorate_tenants_unwell');
});

test('a write that a new isolate copies for a successor still needs no token', async () => {
  const { site, send } = await deploy();
  const { id } = await site.must('POST', '/admin/tenants/default/replace');
  beginIsolate();
  const put = post({ key: btoa('late'), value: btoa('1') });
  expect((await send('default', '/v3/kv/put', put)).status).toBe(200);
  expect(site.holderOf('late')).toBe(id);
});

test('a traced request stays confined', async () => {
  const { send } = await deploy({ SLOW_REQUEST_MS: '1000' });
  expect((await send('alice', '/%761/kv/owner')).text).toBe('"alice"');
  expect((await send('alice', '/%761/members', { method: 'PUT', body: '{}' })).status).toBe(403);
});

test('neither a header nor a variable sets the option', async () => {
  const { send } = await deploy({ onlyTenant: 'alice' });
  const headers = { onlyTenant: 'alice', 'only-tenant': 'alice' };
  expect((await send(undefined, '/v1/kv/owner', { headers })).status).toBe(401);
  const asOperator = { headers: { ...headers, authorization: 'Bearer secret' } };
  expect((await send(undefined, '/t/bob/v1/kv/owner', asOperator)).text).toBe('"bob"');
});
