import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { fixedWindow, rateLimiter } from '../../client/entries/rate-limit.ts';
import { connect } from '../../client/index.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import { Bucket, Deployment, minute } from '../sim/disaster.ts';
import { Fleet } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

const path = '/admin/tenants/acme';
const key = '/t/acme/v1/kv/owner';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));
afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

const deploy = (vars = {}) => new Deployment(new Bucket(), { BACKUP_EVERY: '', ...vars });

function redeploy(site: Deployment, OPEN_TENANTS: string): void {
  Object.assign(site.vars, { OPEN_TENANTS });
  beginIsolate();
}

/** A router may respond 503 once, when it learns that its ID for the name is wrong. */
async function retried(site: Deployment, ...request: Parameters<Deployment['call']>) {
  const first = await site.call(...request);
  return first.status === 503 ? site.call(...request) : first;
}

/** As if all nodes that had the ID's slots had been replaced. */
function loseSlots(site: Deployment, id: string): void {
  const group = site.group(id);
  for (const slot of group.slots) {
    group.setAlarm(slot, null);
    group.wipe(slot);
  }
}

async function createAgain(site: Deployment, owner: string): Promise<string> {
  await site.call('DELETE', `${path}?purge=1`);
  const { id } = await site.must('PUT', path, {});
  expect((await retried(site, 'PUT', key, owner)).status).toBe(201);
  return id;
}

describe('rule 22: a purged or replaced ID gets no group', () => {
  it.for([
    ['its name', 1, 'false'],
    ['its name', 1, 'true'],
    ['a generated ID', 2, 'false'],
    ['a generated ID', 2, 'true'],
  ] as const)(
    'a purged tenant with %s stays gone without its tombstones (%i, OPEN_TENANTS=%s)',
    async ([, count, OPEN_TENANTS]) => {
      const site = deploy({ OPEN_TENANTS });
      let id = '';
      for (let left: number = count; left > 0; left -= 1) id = await createAgain(site, 'old');
      const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'write' });
      const stale = new Isolate();
      enterIsolate(stale);
      await retried(site, 'GET', key);
      beginIsolate();
      await createAgain(site, 'new');
      loseSlots(site, id);
      enterIsolate(stale);
      expect((await retried(site, 'GET', key)).json).toBe('new');
      expect((await retried(site, 'PUT', '/v1/kv/a', 1, token)).json.code).toBe('tenant-not-found');
      expect(site.newestOf(id)).toBeNull();
    },
  );

  it('a replaced tenant that is kept gets no second group', async () => {
    const site = deploy();
    await createAgain(site, 'first');
    const id = await createAgain(site, 'old');
    const stale = new Isolate();
    enterIsolate(stale);
    await site.must('GET', key);
    beginIsolate();
    await site.must('POST', `${path}/replace`, {});
    await site.must('PUT', key, 'new');
    loseSlots(site, id);
    enterIsolate(stale);
    expect((await retried(site, 'GET', key)).json).toBe('new');
    expect(site.newestOf(id)).toBeNull();
  });

  it('a tenant with a generated ID that has lost every member starts again', async () => {
    const site = deploy();
    await createAgain(site, 'first');
    loseSlots(site, await createAgain(site, 'old'));
    expect((await retried(site, 'PUT', key, 'new')).status).toBeLessThan(300);
  });

  it('the deletion of a tenant that never had a group finishes', async () => {
    const site = deploy();
    await site.must('PUT', '/admin/tenants/other', {});
    site.group('acme').refuse = ({ from }) => from > 0;
    await site.call('PUT', path, {});
    site.group('acme').refuse = () => false;
    await site.must('DELETE', path);
    await site.world.pass(5 * minute);
    expect(site.registryKeys('failures/')).toEqual([]);
  });
});

describe('rule 22: a name that belongs to another ID gets no group', () => {
  async function openWithEuTenant(vars = {}) {
    const site = deploy(vars);
    await site.must('PUT', path, { jurisdiction: 'eu' });
    await site.must('PUT', key, 'anna');
    const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope: 'read' });
    redeploy(site, 'true');
    return { site, token };
  }

  it('turning OPEN_TENANTS on leaves an EU tenant with one group', async () => {
    const { site, token } = await openWithEuTenant();
    expect((await retried(site, 'GET', key)).json).toBe('anna');
    await site.must('PUT', key, 'bert');
    expect(await site.must('GET', '/v1/kv/owner', undefined, token)).toBe('bert');
    redeploy(site, 'false');
    expect(await site.must('GET', key)).toBe('bert');
    expect(site.newestOf('acme')).toBeNull();
  });

  const operator = { authorization: 'Bearer secret' };

  async function expectRefusedUpload(site: Deployment, headers: HeadersInit) {
    await site.must('PUT', '/v1/kv/a', 1);
    const snapshot = await site.world.settle(site.fetch('/v1/snapshot', { headers: operator }));
    expect(snapshot?.status).toBe(200);
    const upload = { method: 'POST', headers, body: snapshot?.body ?? null };
    expect((await site.world.settle(site.fetch('/t/acme/v1/restore', upload)))?.status).toBe(409);
    expect(site.group('acme').status(1).born).toBe(false);
  }

  it('an uploaded snapshot does not become a second group of an EU tenant', async () => {
    const { site } = await openWithEuTenant();
    await expectRefusedUpload(site, operator);
  });

  // An operator's upload asks the registry first, so only this one relies on the slot's own check.
  it('an anonymous upload does not become a second group of an EU tenant', async () => {
    const { site } = await openWithEuTenant({ OPEN_DEFAULT: 'true' });
    await expectRefusedUpload(site, {});
  });

  it('an EU tenant cannot take the name of an implicit tenant', async () => {
    const site = deploy({ OPEN_TENANTS: 'true' });
    await site.call('GET', key);
    redeploy(site, 'false');
    expect((await site.call('PUT', path, { jurisdiction: 'eu' })).status).toBe(409);
  });
});

it.for([
  ['without backups', {}],
  ['with backups', { BACKUP_EVERY: '1h', BACKUPS: new Bucket().binding() }],
] as const)(
  "the session Worker's limiter decides the very first request in time, %s",
  async ([, vars]) => {
    // Every call crosses an ocean, and waits if it creates its object.
    const fleet = new Fleet(1, vars, { groups: { latencyMs: () => 75 } });
    fleet.reportsUsage = true;
    for (const group of [fleet.group('default'), fleet.group('_system')]) {
      const [carry, readyAt] = [group.carry.bind(group), new Map<number, number>()];
      group.carry = async (call, serve) => {
        if (!readyAt.has(call.to)) readyAt.set(call.to, fleet.world.now + 300);
        await fleet.sleep(Math.max(0, (readyAt.get(call.to) ?? 0) - fleet.world.now));
        return carry(call, serve);
      };
    }
    beginIsolate();
    vi.spyOn(performance, 'now').mockImplementation(() => Date.now());
    const limits = { visitor: fixedWindow({ limit: 20, per: '10m' }) };
    const fetch = (url: string, init: RequestInit) => fleet.stream(new Request(url, init));
    const limiter = rateLimiter(connect({ fetch }, { token: 'secret' }), { limits });
    const startMs = fleet.world.now;
    expect(await fleet.world.settle(limiter.consume('local'))).toMatchObject({ allowed: true });
    expect(fleet.world.now - startMs).toBeLessThan(3_000);
  },
);

describe('rule 22: while the registry is down', () => {
  it('existing tenants serve, and no other group is created', async () => {
    const site = deploy({ OPEN_TENANTS: 'true' });
    await site.must('PUT', '/admin/tenants/shop', {});
    await site.must('PUT', key, 'anna');
    await site.must('PUT', '/v1/kv/a', 0);
    site.group('_system').refuse = () => true;
    for (const group of site.groups.values()) group.evictIdle();
    beginIsolate();
    for (const name of ['acme', 'shop', 'default']) await site.must('PUT', `/t/${name}/v1/kv/a`, 1);
    expect((await site.call('PUT', '/t/new/v1/kv/a', 1)).status).toBe(503);
    site.group('_system').refuse = () => false;
    await site.must('PUT', '/t/new/v1/kv/a', 1);
  });

  it('an unused default serves in a deployment without backups', async () => {
    const fleet = new Fleet(1);
    fleet.group('_system').refuse = () => true;
    const response = await fleet.world.settle(fleet.request('PUT', '/v1/kv/a', 1));
    expect(response?.status).toBeLessThan(300);
  });
});
