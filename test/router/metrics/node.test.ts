/** GET /metrics?place=node covers all tenants, counts nothing twice, and wakes no member. */

import { describe, expect, it } from 'vitest';
import { systemTenant } from '../../../src/common/protocol/member.ts';
import { ManualFleet } from '../../sim/manual-fleet.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { readMetrics } from '../../support/prometheus.ts';
import { createRouter } from '../../support/router.ts';
import type { AnyEnv } from '../../support/routing.ts';

const app = createRouter();
const path = '/metrics?place=node';
const SERVING_TIME = { fetch: async () => new Response('') } as never;

async function start(names: readonly string[], vars: Partial<AnyEnv> = {}) {
  const fleet = new ManualFleet(
    { SERVING_TIME, SERVING_SINCE: '1', ...vars },
    { groups: { hasGauges: true } },
  );
  const admin = fleet.client();
  const ids = new Map<string, string>();
  for (const name of names) {
    const created = await admin('PUT', `/admin/tenants/${name}`, {});
    expect(created.status).toBe(201);
    ids.set(name, created.json.id);
  }
  const get = (at: string, token = 'secret', env = fleet.fake.env) =>
    fleet.run(app.request(at, { headers: { authorization: `Bearer ${token}` } }, env));
  const scrape = async (env = fleet.fake.env) => {
    const families = readMetrics(await (await get(path, 'secret', env)).text());
    const samples = (name: string, labels: Record<string, string> = {}) =>
      (families.get(name)?.samples ?? []).filter((sample) =>
        Object.entries(labels).every(([key, value]) => sample.labels[key] === value),
      );
    const sum = (name: string, labels: Record<string, string> = {}) =>
      samples(name, labels).reduce((total, { value }) => total + value, 0);
    const tenants = samples('quorate_tenant_info').map(({ labels }) => labels.tenant);
    return { samples, sum, tenants: tenants.sort() };
  };
  const put = async (name: string) => {
    const { status } = await admin('POST', `/t/${name}/v3/kv/put`, { key: 'YQ==', value: 'Yg==' });
    expect(status).toBe(200);
  };
  const hibernate = async () => {
    await fleet.world.pass(20_000);
    for (const group of fleet.groups.values()) group.stopAll();
  };
  const calls = () => fleet.fake.sent.length + fleet.fake.otherRequests.length;
  return { fleet, ask: admin, ids, get, scrape, put, hibernate, calls };
}

describe('the node view', () => {
  it('counts each request once, and keeps the counts when members hibernate', {
    tags: 'long',
  }, async () => {
    const { ask: admin, ids, scrape, put, hibernate } = await start(['counted']);
    const labels = { tenant: 'counted', id: ids.get('counted') ?? '' };
    const counts = async () => {
      const { sum } = await scrape();
      return [
        sum('quorate_tenant_requests_total', labels),
        sum('quorate_tenant_writes_total', labels),
        sum('grpc_server_handled_total', { grpc_method: 'Put' }),
      ];
    };
    const before = await counts();
    const added = async () => (await counts()).map((count, at) => count - (before[at] ?? 0));
    for (let n = 0; n < 3; n++) await put('counted');
    expect((await admin('POST', '/t/counted/v3/kv/range', { key: 'YQ==' })).status).toBe(200);
    expect(await added()).toEqual([4, 3, 3]);
    await hibernate();
    expect(await added()).toEqual([4, 3, 3]);
    const { sum, samples } = await scrape();
    expect(sum('quorate_member_is_leader', labels)).toBe(1);
    expect(samples('quorate_member_size_bytes', labels)).toHaveLength(3);
    await put('counted');
    expect(await added()).toEqual([5, 4, 4]);
  });

  it('calls no tenant, and calls the registry only after it has changed', {
    tags: 'long',
  }, async () => {
    const { fleet, ask: admin, scrape, hibernate, calls } = await start(['one', 'two']);
    await hibernate();
    beginIsolate();
    const toTenants = fleet.tenantCalls().length;
    expect((await scrape()).tenants).toEqual(['default', 'one', 'two']);
    expect(fleet.tenantCalls()).toHaveLength(toTenants);

    const before = calls();
    fleet.skip(3_600_000);
    expect((await scrape()).tenants).toEqual(['default', 'one', 'two']);
    expect(calls()).toBe(before);

    expect((await admin('DELETE', '/admin/tenants/two')).status).toBeLessThan(300);
    await hibernate();
    const after = await scrape();
    expect(after.tenants).toEqual(['default', 'one']);
    expect(after.samples('quorate_tenant_requests_total', { tenant: 'two' })).toEqual([]);
  });

  it('keeps the last list of tenants while the registry is unavailable', {
    tags: 'long',
  }, async () => {
    const { fleet, ask: admin, scrape } = await start(['kept']);
    expect((await scrape()).sum('quorate_registry_up')).toBe(1);
    expect((await admin('PUT', '/admin/tenants/later', {})).status).toBe(201);
    fleet.group(systemTenant).drop = () => true;
    fleet.skip(60_000);
    await scrape();
    await fleet.world.pass(60_000);
    const failed = await scrape();
    expect(failed.samples('quorate_registry_up')).toMatchObject([{ value: 0 }]);
    expect(failed.tenants).toEqual(['default', 'kept']);

    fleet.group(systemTenant).drop = () => false;
    await fleet.world.pass(60_000);
    const recovered = await scrape();
    expect(recovered.sum('quorate_registry_up')).toBe(1);
    expect(recovered.tenants).toEqual(['default', 'kept', 'later']);
  });

  it('lists implicit tenants', async () => {
    const NOTES = { fetch: async () => Response.json([{ name: 'implicit' }]) } as never;
    const { scrape } = await start([], { OPEN_TENANTS: 'true', NOTES });
    expect((await scrape()).tenants).toEqual(['default', 'implicit']);
  });

  it("rejects a tenant's token, and is not available under a tenant's path", async () => {
    const { ask: admin, get } = await start(['customer']);
    const tokenOf = async (base: string) => {
      const { status, json } = await admin('POST', `${base}/v1/tokens`, {
        name: 'x',
        scope: 'admin',
      });
      expect(status).toBe(201);
      return json.token as string;
    };
    for (const token of [await tokenOf('/t/customer'), await tokenOf(''), 'wrong'])
      for (const base of ['', '/t/default', '/t/customer'])
        expect((await get(base + path, token)).status).toBe(401);
    expect((await get(`/t/customer${path}`)).status).toBe(400);
  });

  it('is not available on Cloudflare', async () => {
    const { fleet, get } = await start([]);
    const { SERVING_TIME: _, ...env } = fleet.fake.env;
    const response = await get(path, 'secret', env);
    expect([response.status, await response.text()]).toEqual([
      400,
      expect.stringContaining('quorate serve'),
    ]);
  });
});
