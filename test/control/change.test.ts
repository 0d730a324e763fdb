/**
 * PATCH /admin/tenants/{name}: the registry stores the desired state, and the group enforces it.
 */
import { beforeEach, describe, expect, test } from 'vitest';
import { TenantSettings_State as State } from '../../src/common/gen/tenant_pb.js';
import { failure } from '../router/support/members.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { crashStep, firstCrash } from '../support/crash-points.ts';
import { crashingAfter } from '../support/crashing-env.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const path = '/admin/tenants/acme';
const settings = () => fleet.newestOf('acme')?.settings.current;

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet();
});

describe('PATCH /admin/tenants/{name}', () => {
  test('suspends and resumes a tenant', async () => {
    await send('PUT', path);
    await send('PUT', '/t/acme/v1/kv/a', 1);
    const suspended = await send('PATCH', path, { state: 'suspended' });
    expect(suspended).toMatchObject({ status: 200, json: { state: 'suspended', revision: 2 } });
    for (const method of ['GET', 'PUT'])
      expect(await send(method, '/t/acme/v1/kv/a', method === 'PUT' ? 2 : undefined)).toMatchObject(
        {
          status: 403,
          json: { code: 'tenant-suspended' },
        },
      );
    expect((await send('GET', '/admin/tenants?state=suspended')).json.items).toHaveLength(1);
    expect((await send('PATCH', path, { state: 'active' })).status).toBe(200);
    expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
  });

  test('merges the patch: given fields change, null deletes, and other fields stay', async () => {
    const labels = { plan: 'free', team: 'a' };
    const created = await send('PUT', path, {
      labels,
      quota_bytes: 2 ** 21,
      requests_per_second: 50,
    });
    expect(settings()).toMatchObject({
      revision: 1n,
      quotaBytes: 2n ** 21n,
      requestsPerSecond: 50,
    });
    const patch = { labels: { plan: 'gold', team: null }, requests_per_second: null };
    const { updated_at, ...rest } = (await send('PATCH', path, patch)).json;
    const changed = { labels: { plan: 'gold' }, requests_per_second: null, revision: 2 };
    expect(rest).toEqual({ ...created.json, ...changed });
    expect(Date.parse(updated_at)).toBeGreaterThan(0);
    expect(settings()).toMatchObject({ revision: 2n, quotaBytes: 2n ** 21n, requestsPerSecond: 0 });
    expect((await send('PATCH', path, { labels: null })).json.labels).toEqual({});
  });

  test('does not wake the tenant for labels or unchanged settings', async () => {
    await send('PUT', path, { size: 3 });
    const callsBefore = fleet.tenantCalls().length;
    expect((await send('PATCH', path, { labels: { plan: 'gold' } })).json.revision).toBe(2);
    const same = { size: 3, state: 'active', labels: { plan: 'gold' }, quota_bytes: null };
    expect((await send('PATCH', path, same)).json.revision).toBe(2);
    expect(fleet.tenantCalls().length).toBe(callsBefore);
  });

  test('grows and shrinks the group at its highest slots', { tags: 'long' }, async () => {
    await send('PUT', path, { size: 3 });
    expect((await send('PATCH', path, { size: 5 })).json.size).toBe(5);
    expect(fleet.voters('acme')).toEqual([1, 2, 3, 4, 5]);
    await fleet.changeVoters('acme', [1, 7, 4]);
    await send('PATCH', path, { size: 1 });
    expect(fleet.voters('acme')).toEqual([1]);
    await send('PATCH', path, { size: 3 });
    expect(fleet.voters('acme')).toEqual([1, 2, 3]);
  });

  test('leaves the members alone if only other settings change', async () => {
    await send('PUT', path, { size: 3 });
    await fleet.changeVoters('acme', [1, 2, 3, 4, 5]);
    await send('PATCH', path, { quota_bytes: 2 ** 21 });
    expect(fleet.voters('acme')).toHaveLength(5);
  });

  test('returns 412 for a stale If-Match', async () => {
    const app = await send('PUT', path);
    expect(app.headers.get('etag')).toBe('"1"');
    expect((await send('PATCH', path, { size: 1 }, { 'if-match': '"1"' })).status).toBe(200);
    const stale = await send('PATCH', path, { size: 5 }, { 'if-match': '"1"' });
    expect(stale).toMatchObject({
      status: 412,
      json: { code: 'precondition-failed', revision: 2 },
    });
    expect((await send('GET', path)).json.size).toBe(1);
  });

  test('applies both of two concurrent patches', async () => {
    await send('PUT', path);
    await Promise.all([
      send('PATCH', path, { labels: { a: '1' } }),
      send('PATCH', path, { labels: { b: '2' } }),
    ]);
    expect((await send('GET', path)).json).toMatchObject({
      labels: { a: '1', b: '2' },
      revision: 3,
    });
  });

  test.each([
    [{ size: 4 }, 'size: must be 1, 3 or 5'],
    [{ size: null }, 'size: must be 1, 3 or 5'],
    [{ state: 'deleted' }, 'state: must be active or suspended'],
    [{ quota_bytes: 5 }, 'quota_bytes: must be a whole number from 1048576 to 4294967296'],
    [{ quota_bytes: '1GB' }, 'quota_bytes: must be a whole number'],
    [{ requests_per_second: 0 }, 'requests_per_second: must be a whole number from 1'],
    [{ requests_per_second: 1.5 }, 'requests_per_second: must be'],
    [{ labels: { 'a b': '' } }, 'a label name must'],
    [{ labels: Object.fromEntries([...Array(33)].map((_, at) => [`l${at}`, ''])) }, 'labels: 33'],
    [{ regions: ['moon'] }, 'must be a Cloudflare location hint'],
    [{ name: 'other' }, 'name: unknown field'],
    [[], 'not an array'],
  ])('rejects %j with a reason, and changes nothing', async (patch, detail) => {
    const before = await send('PUT', path);
    const { status, json } = await send('PATCH', path, patch);
    expect([status, json.code]).toEqual([400, 'bad-request']);
    expect(json.detail).toContain(detail);
    expect((await send('GET', path)).json).toEqual(before.json);
  });

  test('returns tenant-not-found for an unknown tenant', async () => {
    expect((await send('PATCH', path, { size: 1 })).json.code).toBe('tenant-not-found');
    expect(fleet.tenantCalls()).toEqual([]);
  });
});

test("after a crash at any request to a member, the group converges to the record's settings", {
  tags: ['long', 'scaled'],
}, async () => {
  for (let calls = firstCrash, done = false; !done; calls += crashStep) {
    beginIsolate();
    fleet = new ManualFleet();
    await send('PUT', path, { size: 3 });
    const broken = fleet.client(crashingAfter(calls, fleet.fake.env));
    const patch = { state: 'suspended', size: 1 };
    done = (await broken('PATCH', `${path}?timeout=1`, patch)).status === 200;
    beginIsolate();
    fleet.skip(61_000);
    await fleet.runJobs();
    const { json } = await send('GET', path);
    const isSuspended = settings()?.state === State.SUSPENDED;
    const members = fleet.voters('acme').length;
    expect([calls, json.state, json.size]).toEqual([
      calls,
      isSuspended ? 'suspended' : 'active',
      members,
    ]);
    const keys = fleet.registryKeys();
    expect(keys.filter((key) => key !== 'usage/acme')).toEqual(['tenants/acme']);
    expect(calls - crashStep + 1).toBeLessThan(60);
  }
});

test('PATCH returns 202 if the group cannot be updated at once, and updates it later', async () => {
  await send('PUT', path);
  const { script } = fleet.fake;
  fleet.fake.script = (sent) => (sent.tenant === 'acme' ? failure('NoSpace') : script(sent));
  const { status, json } = await send('PATCH', path, { state: 'suspended' });
  expect([status, json.state]).toEqual([202, 'suspended']);
  fleet.fake.script = script;
  // Repeating the request finishes the change.
  expect((await send('PATCH', path, { state: 'suspended' })).status).toBe(200);
  expect(settings()?.state).toBe(State.SUSPENDED);
});
