import { describe, expect, it } from 'vitest';
import { waits } from '../../support/waits.ts';
import { type Deployment, deploy } from './deployment.ts';

const europe = ['weur', 'eeur', 'enam', 'weur', 'eeur'];
const asia = ['apac', 'oc', 'wnam', 'apac', 'oc'];

/** The hints that the tenant's founding slots were created with. */
async function hintsOf(deployment: Deployment, tenant: string) {
  const objects = await deployment.objects();
  return [1, 2, 3, 4, 5].map((slot) => objects[`${tenant}/${slot}`]?.hint);
}

/** The status has no region for a member that does not respond within two seconds, so tests poll this. */
async function reportedRegions(deployment: Deployment, base = '') {
  const { json } = await deployment.call('GET', `${base}/v1/status`);
  return json.members.map(({ region }: { region: string }) => region);
}

describe('regions on Cloudflare', { tags: 'long' }, () => {
  it('spreads the registry around a member that calls it first', async () => {
    const deployment = await deploy({ vars: { BACKUP_EVERY: '1h' } });
    await deployment.call('PUT', '/v1/kv/a', '1', { from: 'apac' });
    await expect.poll(() => hintsOf(deployment, '_system')).toEqual(asia);
    expect(await hintsOf(deployment, 'default')).toEqual(asia);
  });

  it("ignores an anonymous client's location, and reports the hints that were used", async () => {
    const deployment = await deploy();
    const login = { name: 'a', password: 'b' };
    for (const base of ['', '/t/acme'])
      await deployment.call('POST', `${base}/v3/auth/authenticate`, login, {
        from: 'apac',
        token: '',
      });
    await deployment.call('PUT', '/v1/kv/a', '1', { from: 'wnam' });
    for (const tenant of ['default', '_system'])
      expect((await hintsOf(deployment, tenant)).slice(0, 3)).toEqual(europe.slice(0, 3));
    await expect.poll(() => reportedRegions(deployment)).toEqual(europe.slice(0, 3));
  });

  it("adds and removes the registry's replicas as REGISTRY_REPLICAS changes", async () => {
    const learnersOf = async (deployment: Deployment) => {
      const { members = [], move } = (await deployment.call('GET', '/admin/registry')).json;
      return move ?? members.filter(({ role }: { role: string }) => role === 'learner');
    };
    const slow = { timeout: waits.recovery, interval: 500 };
    const first = await deploy({ vars: { MEMBERS: '1', REGISTRY_REPLICAS: 'apac' } });
    await expect
      .poll(async () => (await first.call('PUT', '/admin/tenants/acme', {})).status, slow)
      .toBeLessThan(300);
    await expect
      .poll(() => learnersOf(first), { ...slow, timeout: waits.job })
      .toMatchObject([{ id: 817, reachable: true }]);
    expect((await first.objects())['_system/817']?.hint).toBe('apac');
    const second = await first.redeploy({ MEMBERS: '1' });
    await expect
      .poll(async () => (await second.call('GET', '/admin/registry')).json.members, {
        ...slow,
        timeout: waits.job,
      })
      .toMatchObject([{ id: 1 }]);
  });

  it('reports where a health check has created the objects', async () => {
    const deployment = await deploy({ vars: { OPEN_TENANTS: 'true' } });
    await deployment.call('GET', '/t/acme/health', undefined, { from: 'apac' });
    await deployment.call('PUT', '/admin/tenants/acme', { regions: europe.slice(0, 3) });
    await expect.poll(() => reportedRegions(deployment, '/t/acme')).toEqual(asia.slice(0, 3));
  });

  it("prefers a tenant's regions to LOCATION_HINTS for all its slots", async () => {
    const LOCATION_HINTS = europe.map((region, at) => `${at + 1}=${region}`).join();
    const deployment = await deploy({ vars: { LOCATION_HINTS } });
    await deployment.call('PUT', '/admin/tenants/acme', { regions: asia.slice(0, 3) });
    expect(await hintsOf(deployment, 'acme')).toEqual(asia);
    await expect.poll(() => reportedRegions(deployment, '/t/acme')).toEqual(asia.slice(0, 3));
  });

  it('repeats three hints when a tenant grows, and reports a move to two regions', async () => {
    const deployment = await deploy({ vars: { LOCATION_HINTS: '1=apac,2=oc,3=wnam' } });
    const path = '/admin/tenants/acme';
    await deployment.call('PUT', path, {});
    await deployment.call('PATCH', path, { size: 5 });
    expect(await hintsOf(deployment, 'acme')).toEqual(asia);
    await expect.poll(() => reportedRegions(deployment, '/t/acme')).toEqual(asia);
    await deployment.call('PATCH', path, { size: 3, regions: ['apac', 'oc'] });
    await expect
      .poll(async () => (await deployment.call('GET', path)).json, { timeout: waits.recovery })
      .toMatchObject({ members: [1, 2, 4], attention: ['region-risk'] });
  });

  it("creates a tenant near the operator token's request", async () => {
    const deployment = await deploy();
    const wanted = { name: 'ci', scope: 'tenants:write' };
    const { token } = (await deployment.call('POST', '/admin/tokens', wanted)).json;
    await deployment.call('PUT', '/admin/tenants/acme', {}, { from: 'apac', token });
    expect(await hintsOf(deployment, 'acme')).toEqual(asia);
  });
});
