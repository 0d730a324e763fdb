/** An operator moves the registry to other regions. These tests run in virtual time. */

import { afterEach, expect, test } from 'vitest';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { Acme, europe, minuteMs, pacific } from '../sim/fleet-members.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

const path = '/admin/registry';
const create = () => Acme.create({ size: 1 }, { MEMBERS: '3' });

async function expectAt(acme: Acme, slots: number[], regions: string[]): Promise<void> {
  beginIsolate();
  const { json } = (await acme.request('GET', path)) ?? {};
  expect(json).toMatchObject({ size: slots.length, members: slots.map((id) => ({ id })) });
  expect([json.regions, json.move]).toEqual([regions, undefined]);
  const registry = acme.fleet.group('_system');
  const holders = registry.slots.filter((slot) => StateMachine.exists(registry.sql(slot)));
  expect(holders).toEqual(slots.toSorted((a, b) => a - b));
  expect(['due/', 'moves/'].flatMap((prefix) => acme.fleet.registryKeys(prefix))).toEqual([]);
}

test('the registry serves throughout a move, and new routers find it even while its old region is down', {
  tags: 'long',
}, async () => {
  const acme = await create();
  expect((await acme.request('GET', path))?.json.regions).toEqual([null, null, null]);
  const started = await acme.request('PATCH', path, { regions: pacific });
  expect([started?.status, started?.json.move.to]).toEqual([202, pacific]);
  for (let count = 0; acme.fleet.registryKeys('moves/').length > 0; count += 1) {
    const labels = { count: String(count) };
    expect((await acme.patch({ labels }))?.json.labels).toEqual(labels);
    expect(count).toBeLessThan(1_000);
    await acme.pass(count < 20 ? 1 : 1_000);
  }
  await acme.pass(2 * minuteMs);
  await expectAt(acme, [801, 701, 861], ['apac', 'wnam', 'oc']);
  expect((await acme.request('PATCH', path, { regions: pacific }))?.status).toBe(200);
  const { entries } = (await acme.request('GET', '/admin/audit?limit=200'))?.json ?? {};
  expect(entries).toContainEqual(expect.objectContaining({ action: 'registry-move' }));

  acme.fleet.group('_system').refuse = ({ to }) => to <= 5;
  beginIsolate();
  expect((await acme.request('PUT', '/admin/tenants/other', { size: 1 }))?.status).toBe(201);
  expect((await acme.record()).state).toBe('active');
});

test('a stuck move reports its progress, and accepts a new target across restarts', {
  tags: 'long',
}, async () => {
  const acme = await create();
  const registry = acme.fleet.group('_system');
  registry.drop = ({ to, path }) => to === 861 && path === 'peer';
  await acme.request('PATCH', path, { regions: pacific });
  await acme.pass(10_000);
  expect((await acme.request('GET', path))?.json.move.phase).toBe('copying');
  await acme.request('PATCH', path, { regions: europe });
  registry.drop = () => false;
  registry.stopAll();
  await acme.pass(5 * minuteMs);
  await expectAt(acme, [761, 721, 781], ['weur', 'enam', 'eeur']);
});

test('bad input changes nothing', async () => {
  const acme = await Acme.create({ size: 1 });
  for (const body of [{}, { regions: [] }, { regions: ['moon'] }, { regions: europe }])
    expect((await acme.request('PATCH', path, body))?.status).toBe(400);
  const { token } =
    (await acme.request('POST', '/admin/tokens', { scope: 'tenants:write' }))?.json ?? {};
  expect(token).toMatch(/^operator_/);
  const asTeam = acme.fleet.request('PATCH', path, { regions: ['oc'] }, token);
  expect((await acme.fleet.world.settle(asTeam))?.status).toBe(403);
  expect(acme.fleet.registryKeys('moves/')).toEqual([]);
});
