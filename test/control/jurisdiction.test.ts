/** A tenant's jurisdiction is part of its id, and every call goes to objects of that jurisdiction. */
import { beforeEach, expect, test } from 'vitest';
import type { RouterEnv } from '../../src/router/env.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

let fleet: ManualFleet;
/** Names of objects, with the jurisdiction by which each was reached. */
let reached: Set<string>;
const path = '/admin/tenants/acme';
const send: AdminClient = (...args) => fleet.client()(...args);

beforeEach(() => {
  beginIsolate();
  resetFleet();
});

function resetFleet(vars: Partial<RouterEnv> = {}): void {
  fleet = new ManualFleet(vars);
  reached = new Set();
  const { RAFT_NODE } = fleet.fake.env;
  const within = (jurisdiction: string) => ({
    ...RAFT_NODE,
    get: (id: never, options: never) => {
      reached.add(`${jurisdiction} ${String(id).split('/')[0]}`);
      return RAFT_NODE.get(id, options);
    },
    jurisdiction: within,
  });
  Object.assign(fleet.fake, { env: { ...fleet.fake.env, RAFT_NODE: within('anywhere') } });
}

test("all of a tenant's objects are in its jurisdiction, until the last one is wiped", async () => {
  const { status, json } = await send('PUT', path, { jurisdiction: 'eu', size: 3 });
  expect([status, json.jurisdiction, json.regions]).toEqual([201, 'eu', ['weur', 'eeur']]);
  expect(json.id).toMatch(/^_eu_[0-9a-f]{32}$/);
  // Only the creation queries the empty slots of the name, to rule out an implicit tenant.
  expect(reached.delete('anywhere acme')).toBe(true);
  expect((await send('PUT', '/t/acme/v1/kv/a', 1)).status).toBe(201);
  await send('PATCH', path, { state: 'suspended', size: 1 });
  expect((await send('DELETE', `${path}?purge=1`)).status).toBe(204);
  expect([...reached].sort()).toEqual(['anywhere _system', `eu ${json.id}`]);
});

test('the jurisdiction cannot be changed', async () => {
  await send('PUT', path, { jurisdiction: 'eu' });
  expect((await send('PUT', path, { jurisdiction: 'us' })).json.detail).toContain('jurisdiction');
  expect((await send('PATCH', path, { jurisdiction: 'us' })).json.code).toBe('bad-request');
});

test.each([
  [{ jurisdiction: 'mars' }, 'jurisdiction: must be eu, us or fedramp'],
  [{ jurisdiction: 'eu', regions: ['weur', 'enam'] }, 'regions: enam is not in eu'],
  [{ jurisdiction: 'eu', adopt: true }, 'adopt'],
])('refuses %j', async (body, detail) => {
  const { status, json } = await send('PUT', path, body);
  expect([status, json.code]).toEqual([400, 'bad-request']);
  expect(json.detail).toContain(detail);
  expect(fleet.createdGroups()).toEqual([]);
});

test('a deployment with OPEN_TENANTS rejects a jurisdiction', async () => {
  resetFleet({ OPEN_TENANTS: 'true' });
  expect((await send('PUT', path, { jurisdiction: 'eu' })).json.detail).toContain('OPEN_TENANTS');
});
