/**
 * A purged tenant leaves no data behind, and is never confused with a later tenant of the same
 * name.
 */
import { beforeEach, describe, expect, test } from 'vitest';
import type { RouterEnv } from '../../src/router/env.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { crashStep, firstCrash } from '../support/crash-points.ts';
import { crashingAfter } from '../support/crashing-env.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);

beforeEach(() => {
  resetFleet();
});

function resetFleet(vars: Partial<RouterEnv> = {}): void {
  beginIsolate();
  fleet = new ManualFleet(vars);
}

/** Returns the registry's keys and the names of the remaining groups. */
function leftOver(): string[] {
  const groups = fleet.createdGroups().filter((name) => name !== '_system');
  return [...fleet.registryKeys(), ...groups];
}

async function fireAlarm(): Promise<void> {
  fleet.skip(61_000);
  await fleet.runJobs();
}

describe('DELETE /admin/tenants/{name}?purge=1', () => {
  test('wipes every slot, including those that the group has moved to', async () => {
    await send('PUT', '/admin/tenants/acme');
    await send('PUT', '/t/acme/v1/kv/a', 1);
    await fleet.changeVoters('acme', [1, 2, 7]);
    expect((await send('DELETE', '/admin/tenants/acme?purge=1')).status).toBe(204);
    expect([...fleet.wiped].sort()).toEqual([1, 2, 3, 4, 5, 7].map((slot) => `acme/${slot}`));
    expect((await send('GET', '/t/acme/v1/kv/a')).json.code).toBe('tenant-not-found');
    expect((await send('GET', '/admin/tenants')).json.items).toEqual([]);
    expect(leftOver()).toEqual(['purged/acme/acme', 'retired/acme']);
  });

  test.each(['true', 'false'])(
    'the next tenant with that name gets new objects, with OPEN_TENANTS=%s',
    async (OPEN_TENANTS) => {
      resetFleet({ OPEN_TENANTS });
      await send('PUT', '/admin/tenants/acme');
      await send('PUT', '/t/acme/v1/kv/a', 'old');
      await send('DELETE', '/admin/tenants/acme?purge=1');
      const { json } = await send('PUT', '/admin/tenants/acme');
      expect(json.id).toMatch(/^_[0-9a-f]{32}$/);
      expect((await send('PUT', '/t/acme/v1/kv/a', 'new')).status).toBe(201);
      expect(fleet.createdGroups()).not.toContain('acme');
    },
  );

  test('another isolate guesses the old tenant, and repeats its request at the new one', async () => {
    resetFleet({ OPEN_TENANTS: 'true' });
    await send('PUT', '/admin/tenants/acme');
    await send('DELETE', '/admin/tenants/acme?purge=1');
    await send('PUT', '/admin/tenants/acme');
    beginIsolate();
    expect((await send('GET', '/t/acme/v1/kv/a')).json.code).toBe('key-not-found');
  });

  test('changes nothing if If-Match is stale', async () => {
    const { json } = await send('PUT', '/admin/tenants/acme');
    const stale = { 'if-match': '"7"' };
    const refused = await send('DELETE', '/admin/tenants/acme?purge=1', undefined, stale);
    expect(refused).toMatchObject({ status: 412, json: { revision: 1 } });
    expect((await send('GET', '/admin/tenants/acme')).json).toEqual(json);
    expect(fleet.wiped.size).toBe(0);
    expect((await send('DELETE', '/admin/tenants/acm?purge=1')).status).toBe(404);
    const current = { 'if-match': '"1"' };
    expect((await send('DELETE', '/admin/tenants/acme?purge=1', undefined, current)).status).toBe(
      204,
    );
  });
});

const path = '/admin/tenants/acme';
const undelete = (id: string) => send('POST', `${path}/undelete`, { id });
const dayMs = 86_400_000;

describe('DELETE /admin/tenants/{name}', () => {
  test('explains how to delete an implicit tenant', async () => {
    resetFleet({ OPEN_TENANTS: 'true' });
    await send('PUT', '/t/acme/v1/kv/a', 1);
    const refused = await send('DELETE', path);
    expect(refused).toMatchObject({ status: 404, json: { code: 'tenant-not-found' } });
    expect(refused.json.detail).toContain('"adopt": true');
    await send('PUT', path, { adopt: true });
    expect((await send('DELETE', path)).status).toBe(200);
  });

  test('frees the name, and undelete brings the tenant back with its data', async () => {
    await send('PUT', path, { labels: { plan: 'gold' } });
    await send('PUT', '/t/acme/v1/kv/a', 1);
    const deleted = await send('DELETE', path);
    expect(deleted).toMatchObject({ status: 200, json: { id: 'acme', state: 'deleted' } });
    expect(Date.parse(deleted.json.purge_at) - Date.parse(deleted.json.deleted_at)).toBe(7 * dayMs);
    expect((await send('GET', path)).status).toBe(404);
    expect((await send('GET', '/t/acme/v1/kv/a')).json.code).toBe('tenant-not-found');
    expect((await send('GET', '/admin/tenants')).json.items).toEqual([]);
    expect((await send('GET', '/admin/tenants?state=deleted')).json.items).toEqual([deleted.json]);
    const undeleted = await undelete('acme');
    expect(undeleted).toMatchObject({
      status: 200,
      json: { state: 'active', labels: { plan: 'gold' } },
    });
    expect(undeleted.json).not.toHaveProperty('purge_at');
    expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
    expect(await undelete('acme')).toMatchObject({ status: 200, json: undeleted.json });
    expect(fleet.wiped.size).toBe(0);
  });

  test('a router that has cached the name notices both the deletion and the undelete', async () => {
    await send('PUT', path);
    await send('PUT', '/t/acme/v1/kv/a', 1);
    await send('DELETE', path);
    await send('GET', '/t/acme/v1/kv/a');
    await undelete('acme');
    expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
    const before = fleet.fake.sent.length;
    await send('GET', '/t/acme/v1/kv/a');
    expect(fleet.fake.sent.length).toBe(before + 1);
  });

  test('a suspended tenant comes back suspended', async () => {
    await send('PUT', path);
    await send('PATCH', path, { state: 'suspended' });
    await send('DELETE', path);
    expect((await undelete('acme')).json.state).toBe('suspended');
    expect((await send('GET', '/t/acme/v1/kv/a')).json.code).toBe('tenant-suspended');
  });

  test('undelete is refused while another tenant has the name', async () => {
    await send('PUT', path);
    await send('DELETE', path);
    const next = await send('PUT', path);
    expect(next.json.id).not.toBe('acme');
    expect(await undelete('acme')).toMatchObject({ status: 409, json: { code: 'tenant-exists' } });
    expect((await send('GET', path)).json).toEqual(next.json);
    await send('DELETE', path);
    const { json } = await send('GET', '/admin/tenants?state=deleted&limit=1');
    const rest = await send('GET', `/admin/tenants?state=deleted&cursor=${json.next_cursor}`);
    const ids = [...json.items, ...rest.json.items].map(({ id }: { id: string }) => id);
    expect(ids.sort()).toEqual([next.json.id, 'acme'].sort());
    expect((await undelete('acme')).status).toBe(200);
  });

  test('the data is wiped when its retention period ends, and not before', async () => {
    await send('PUT', path);
    await send('DELETE', path);
    fleet.skip(7 * dayMs - 1_000);
    await fleet.runJobs();
    expect(fleet.wiped.size).toBe(0);
    fleet.skip(2_000);
    await fleet.runJobs();
    expect(leftOver()).toEqual(['purged/acme/acme', 'retired/acme']);
    expect((await undelete('acme')).json.code).toBe('tenant-not-found');
  });

  test('purge=1 with the id wipes a deleted tenant at once, and no other', async () => {
    await send('PUT', path);
    await send('DELETE', path);
    const next = await send('PUT', path);
    expect((await send('DELETE', `${path}?purge=1&id=acme`)).status).toBe(204);
    expect([...fleet.wiped].every((slot) => slot.startsWith('acme/'))).toBe(true);
    expect((await send('GET', path)).json).toEqual(next.json);
    expect((await send('DELETE', `${path}?purge=1&id=acme`)).status).toBe(404);
    expect((await send('DELETE', `${path}?id=acme`)).status).toBe(400);
  });

  test('KEEP_DELETED_DAYS sets the retention period, and 0 wipes at once', async () => {
    for (const [days, kept] of [
      ['30', 30],
      ['x', 7],
    ] as const) {
      resetFleet({ KEEP_DELETED_DAYS: days });
      await send('PUT', path);
      const { json } = await send('DELETE', path);
      expect(Date.parse(json.purge_at) - Date.parse(json.deleted_at)).toBe(kept * dayMs);
    }
    resetFleet({ KEEP_DELETED_DAYS: '0' });
    await send('PUT', path);
    expect((await send('DELETE', path)).status).toBe(204);
    expect(leftOver()).toEqual(['purged/acme/acme', 'retired/acme']);
  });

  test.each([[{}], [{ id: '' }], [{ id: 'a/b' }], [{ id: 7 }], [undefined]])(
    'undelete refuses %j',
    async (body) => {
      expect((await send('POST', `${path}/undelete`, body)).json.code).toBe('bad-request');
      expect(fleet.tenantCalls()).toEqual([]);
    },
  );
});

describe('a crash after any request to a member converges to the desired state', {
  tags: 'scaled',
}, () => {
  test('during a creation: the tenant either serves or does not exist', async () => {
    for (let calls = firstCrash, done = false; !done; calls += crashStep) {
      resetFleet();
      const broken = crashingAfter(calls, fleet.fake.env);
      const body = { size: 3, regions: ['weur'] };
      done =
        (await fleet.client(broken)('PUT', '/admin/tenants/acme?timeout=1', body)).status === 201;
      beginIsolate();
      await fireAlarm();
      const { status, json } = await send('GET', '/admin/tenants/acme');
      if (status === 200) {
        expect([calls, json.state]).toEqual([calls, 'active']);
        expect(leftOver()).toEqual(['tenants/acme', 'acme']);
      } else expect([calls, ...leftOver()]).toEqual([calls]);
      expect(calls - crashStep + 1).toBeLessThan(60);
    }
  });

  test('during a purge: the tenant is either unchanged or entirely gone', async () => {
    for (let calls = firstCrash, done = false; !done; calls += crashStep) {
      resetFleet();
      await send('PUT', '/admin/tenants/acme');
      const broken = crashingAfter(calls, fleet.fake.env);
      const path = '/admin/tenants/acme?purge=1&timeout=1';
      done = (await fleet.client(broken)('DELETE', path)).status === 204;
      beginIsolate();
      await fireAlarm();
      const exists = (await send('GET', '/admin/tenants/acme')).status === 200;
      const wanted = exists ? ['tenants/acme', 'acme'] : ['purged/acme/acme', 'retired/acme'];
      expect([calls, ...leftOver()]).toEqual([calls, ...wanted]);
      expect(exists).toBe(fleet.wiped.size === 0);
      expect(calls - crashStep + 1).toBeLessThan(60);
    }
  });

  test('during a deletion and undelete: the tenant is either open, or closed with its data kept', {
    tags: 'long',
  }, async () => {
    for (let calls = firstCrash, done = false; !done; calls += crashStep) {
      resetFleet();
      await send('PUT', path);
      await send('PUT', '/t/acme/v1/kv/a', 1);
      const broken = fleet.client(crashingAfter(calls, fleet.fake.env));
      const deleted = await broken('DELETE', `${path}?timeout=1`);
      if (deleted.status === 200)
        done = (await broken('POST', `${path}/undelete?timeout=1`, { id: 'acme' })).status === 200;
      beginIsolate();
      await fireAlarm();
      const exists = (await send('GET', path)).status === 200;
      const { status, json } = await send('GET', '/t/acme/v1/kv/a');
      expect([calls, status, json]).toMatchObject([calls, ...(exists ? [200, 1] : [404, {}])]);
      if (!exists) expect((await undelete('acme')).status).toBe(200);
      expect(leftOver().filter((key) => key.startsWith('due/'))).toEqual([]);
      expect(fleet.wiped.size).toBe(0);
      expect(calls - crashStep + 1).toBeLessThan(60);
    }
  });

  test('a step that keeps failing is retried with backoff', { tags: 'long' }, async () => {
    await send('PUT', '/admin/tenants/acme');
    const { onOtherRequest: other } = fleet.fake;
    let attempts = 0;
    fleet.fake.onOtherRequest = (name, url, body) => {
      if (name !== 'acme/4') return other(name, url, body);
      attempts += 1;
      return new Response(null, { status: 500 });
    };
    expect((await send('DELETE', '/admin/tenants/acme?purge=1')).status).toBe(202);
    for (let minute = 0; minute < 60; minute += 1) await fireAlarm();
    expect(attempts).toBeGreaterThan(3);
    expect(attempts).toBeLessThan(10);
    fleet.fake.onOtherRequest = other;
    for (let minute = 0; minute < 61; minute += 1) await fireAlarm();
    expect(leftOver()).toEqual(['purged/acme/acme', 'retired/acme']);
  });
});
