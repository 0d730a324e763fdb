/** Tenants are created by one call, and can be read and listed without waking them. */
import { beforeEach, describe, expect, test } from 'vitest';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { crashStep, firstCrash } from '../support/crash-points.ts';
import { crashingAfter } from '../support/crashing-env.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet();
});

const send: AdminClient = (...args) => fleet.client()(...args);

describe('PUT /admin/tenants/{name}', () => {
  test('creates a tenant that serves requests', async () => {
    const created = await send('PUT', '/admin/tenants/acme', { size: 5, labels: { plan: 'gold' } });
    expect(created.status).toBe(201);
    expect(created.json).toMatchObject({ name: 'acme', state: 'active', size: 5, revision: 1 });
    expect(fleet.fake.sent.find(({ tenant }) => tenant === 'acme')?.request.groupSize).toBe(5);
    expect((await send('PUT', '/t/acme/v1/kv/a', 1)).status).toBe(201);
    expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
  });

  test('returns 200 for the same body, and 409 for a different one', async () => {
    const body = { size: 3, regions: ['weur', 'enam'], labels: { a: '1', b: '2' } };
    const created = await send('PUT', '/admin/tenants/acme', body);
    const again = { ...body, labels: { b: '2', a: '1' } };
    expect(await send('PUT', '/admin/tenants/acme', again)).toMatchObject({
      status: 200,
      json: created.json,
    });
    const other = await send('PUT', '/admin/tenants/acme', { ...body, size: 5, labels: {} });
    expect(other).toMatchObject({ status: 409, json: { code: 'tenant-exists' } });
    expect(other.json.detail).toContain('different settings: size and labels');
    expect((await send('GET', '/admin/tenants/acme')).json).toEqual(created.json);
  });

  test('creates every object in its region with the first request', async () => {
    const { RAFT_NODE } = fleet.fake.env;
    const hints = new Map<string, unknown>();
    const get = (id: never, options: { locationHint?: string }) => {
      if (!hints.has(String(id))) hints.set(String(id), options.locationHint);
      return RAFT_NODE.get(id);
    };
    Object.assign(fleet.fake, {
      env: { ...fleet.fake.env, RAFT_NODE: { ...RAFT_NODE, get }, LOCATION_HINTS: '1=oc' },
    });
    await send('PUT', '/admin/tenants/acme', { regions: ['weur', 'eeur', 'enam'] });
    const slots = [1, 2, 3, 4, 5].map((slot) => hints.get(`acme/${slot}`));
    expect(slots).toEqual(['weur', 'eeur', 'enam', 'weur', 'eeur']);
    expect(hints.get('_system/1')).toBe('oc');
  });

  test('warns of regions that have no objects', async () => {
    const regions = ['enam', 'sam', 'weur'];
    const { json } = await send('PUT', '/admin/tenants/acme', { regions });
    expect(json).toMatchObject({ regions, warning: expect.stringContaining('in sam and uses') });
    expect((await send('GET', '/admin/tenants/acme')).json.warning).toBe(json.warning);
    const other = await send('PUT', '/admin/tenants/other', { regions: ['enam', 'weur', 'apac'] });
    expect(other.json).not.toHaveProperty('warning');
  });

  test('creates one tenant for two concurrent requests', async () => {
    const bodies = [{ size: 3 }, { size: 5 }];
    const both = await Promise.all(bodies.map((body) => send('PUT', '/admin/tenants/acme', body)));
    expect(both.map(({ status }) => status).sort()).toEqual([201, 409]);
  });

  test('adopts an unregistered tenant only if adopt is set', async () => {
    fleet = new ManualFleet({ OPEN_TENANTS: 'true' });
    await send('PUT', '/t/acme/v1/kv/a', 1);
    expect((await send('PUT', '/admin/tenants/acme')).json).toMatchObject({
      code: 'tenant-exists',
    });
    expect((await send('GET', '/admin/tenants/acme')).status).toBe(404);
    const adopted = await send('PUT', '/admin/tenants/acme', { adopt: true });
    expect(adopted).toMatchObject({ status: 201, json: { id: 'acme', size: 3 } });
    expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
    expect(await send('PUT', '/admin/tenants/nobody', { adopt: true })).toMatchObject({
      status: 404,
      json: { detail: expect.stringContaining('generated ID cannot be adopted') },
    });
  });

  test('keeps labels that are named like inherited object properties', async () => {
    const labels = JSON.parse('{"constructor":"a","prototype":"b","__proto__":"c"}');
    const { json } = await send('PUT', '/admin/tenants/acme', { labels });
    expect(Object.entries(json.labels)).toEqual(Object.entries(labels));
    expect((await send('GET', '/admin/tenants?label=constructor')).json.items).toEqual([json]);
    const cleared = await send('PATCH', '/admin/tenants/acme', { labels: { constructor: null } });
    expect(Object.keys(cleared.json.labels)).toEqual(['prototype', '__proto__']);
  });

  test('rejects a new name that is not a valid host name, but adopts existing tenants with such names', async () => {
    fleet = new ManualFleet({ OPEN_TENANTS: 'true' });
    const names = ['-', '-x-', 'x-'];
    for (const name of names) {
      const refused = await send('PUT', `/admin/tenants/${name}`);
      expect(refused).toMatchObject({ status: 400, json: { code: 'bad-request' } });
      expect(refused.json.detail).toContain('cannot start or end with a hyphen');
      expect((await send('PUT', `/t/${name}/v1/kv/a`, 1)).status).toBe(201);
      expect((await send('PUT', `/admin/tenants/${name}`, { adopt: true })).status).toBe(201);
      expect((await send('PUT', `/admin/tenants/${name}`)).status).toBe(200);
    }
  });

  test.each([
    ['Acme', {}, 'lowercase'],
    ['_system', {}, 'lowercase'],
    ['a%2fb', {}, 'lowercase'],
    ['%zz', {}, 'lowercase'],
    ['x'.repeat(64), {}, 'lowercase'],
    ['default', {}, 'default'],
    ['acme', { size: 4 }, 'size: must be 1, 3 or 5'],
    ['acme', { regions: ['mars'] }, 'regions.0: must be a Cloudflare location hint'],
    [
      'acme',
      { size: 1, regions: ['weur', 'enam'] },
      'regions: 2 regions were given, but the size is 1',
    ],
    ['acme', { labels: { 'a b': '' } }, 'a label name must'],
    ['acme', { labels: { a: 1 } }, 'labels.a'],
    ['acme', { labels: [] }, 'labels: must be an object'],
    ['acme', { sise: 3 }, 'sise'],
  ])('rejects %s %j with a reason, and calls no object', async (name, body, detail) => {
    const { status, json } = await send('PUT', `/admin/tenants/${name}`, body);
    expect([status, json.code]).toEqual([400, 'bad-request']);
    expect(json.detail).toContain(detail);
    expect(fleet.tenantCalls()).toEqual([]);
    expect(fleet.createdGroups()).toEqual([]);
  });
});

describe('a crash after any request to a member', { tags: 'scaled' }, () => {
  test('leaves a creation that a retry finishes', { tags: 'long' }, async () => {
    const body = { size: 3, regions: ['weur'] };
    for (let calls = firstCrash; ; calls += crashStep) {
      beginIsolate();
      fleet = new ManualFleet();
      const broken = crashingAfter(calls, fleet.fake.env);
      const first = await fleet.client(broken)('PUT', '/admin/tenants/acme?timeout=1', body);
      beginIsolate();
      const again = await send('PUT', '/admin/tenants/acme', body);
      expect([calls, again.json]).toMatchObject([calls, { state: 'active', size: 3 }]);
      const { json } = await send('GET', '/admin/tenants');
      expect(json.items).toEqual([again.json]);
      if (first.status === 201) break;
      expect(calls).toBeLessThan(100);
    }
  });
});

describe('the registry', () => {
  test('lists by label and state, in pages, and wakes no tenant', { tags: 'long' }, async () => {
    const names = ['a', 'a-b', 'a1', 'b'];
    for (const [at, name] of names.entries())
      await send('PUT', `/admin/tenants/${name}`, { labels: { plan: at % 2 ? 'gold' : 'free' } });
    const callsBefore = fleet.tenantCalls().length;
    const all: string[] = [];
    for (let cursor: string | null = ''; cursor !== null;) {
      const { json } = await send('GET', `/admin/tenants?limit=3${cursor && `&cursor=${cursor}`}`);
      all.push(...json.items.map(({ name }: { name: string }) => name));
      cursor = json.next_cursor;
    }
    expect(all.sort()).toEqual(names);
    const gold = await send('GET', '/admin/tenants?label=plan%3Dgold&state=active');
    expect(gold.json.items.map(({ name }: { name: string }) => name)).toEqual(['a-b', 'b']);
    expect((await send('GET', '/admin/tenants?label=size')).json.items).toEqual([]);
    expect(fleet.tenantCalls().length).toBe(callsBefore);
  });

  test('does not exist until a tenant is created', async () => {
    expect((await send('GET', '/admin/tenants')).json).toEqual({ items: [], next_cursor: null });
    expect((await send('GET', '/admin/tenants/acme')).status).toBe(404);
    expect((await send('GET', '/t/acme/v1/kv/a')).status).toBe(404);
    expect(fleet.createdGroups()).toEqual([]);
  });

  test('is queried once for an existing name, and each time for an unknown name', async () => {
    await send('PUT', '/admin/tenants/acme');
    beginIsolate();
    await send('GET', '/t/acme/v1/kv/a');
    const { sent, otherRequests: others } = fleet.fake;
    const before = sent.length + others.length;
    await send('GET', '/t/acme/v1/kv/a');
    expect(sent.length + others.length - before).toBe(1);
    expect((await send('GET', '/t/acm/v1/kv/a')).json).toMatchObject({ code: 'tenant-not-found' });
    expect(fleet.tenantCalls()).not.toContain('acm');
  });

  test('requires API_TOKEN even in an open deployment', async () => {
    fleet = new ManualFleet({ OPEN_DEFAULT: 'true' });
    for (const authorization of ['', 'Bearer wrong'])
      expect((await send('PUT', '/admin/tenants/acme', {}, { authorization })).status).toBe(401);
    expect([...fleet.fake.sent, ...fleet.fake.otherRequests]).toEqual([]);
  });
});
