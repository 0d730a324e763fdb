/** A new isolate reads the registry in one round trip, without creating it. */
import { expect, it } from 'vitest';
import { StateMachine } from '../../src/kv/state-machine.ts';
import { Fleet } from '../sim/fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

const tripMs = 100;

async function start(hasTenant: boolean) {
  // Only the router is far from the members.
  const latencyMs = (from: number) => (from === 0 ? tripMs / 2 : 0);
  const fleet = new Fleet(1, {}, { groups: { latencyMs } });
  const { world } = fleet;
  if (hasTenant) {
    await world.settle(fleet.request('PUT', '/admin/tenants/acme', {}));
    await world.settle(fleet.request('PUT', '/t/acme/v1/kv/a', 1));
    await world.pass(5_000);
  }
  const coldGet = async () => {
    beginIsolate();
    const startedAt = world.now;
    const response = await world.settle(fleet.request('GET', '/t/acme/v1/kv/a'));
    return { status: response?.status, trips: Math.round((world.now - startedAt) / tripMs) };
  };
  return { registry: fleet.group('_system'), coldGet };
}

it('gets a key of a named tenant in two round trips', async () => {
  const { coldGet } = await start(true);
  expect(await coldGet()).toEqual({ status: 200, trips: 2 });
});

it('finds no tenant without a registry, and creates none', async () => {
  const { registry, coldGet } = await start(false);
  expect(await coldGet()).toEqual({ status: 404, trips: 1 });
  expect(registry.slots.filter((slot) => StateMachine.exists(registry.sql(slot)))).toEqual([]);
});

it('does not mistake an empty first slot for an empty registry', async () => {
  const { registry, coldGet } = await start(true);
  registry.wipe(1);
  registry.refuse = ({ to }) => to !== 1;
  expect(await coldGet()).toMatchObject({ status: 503 });
  registry.refuse = () => false;
  expect(await coldGet()).toMatchObject({ status: 200 });
});

it('reads the registry while its first slot is down', async () => {
  const { registry, coldGet } = await start(true);
  registry.refuse = ({ from, to }) => from === 1 || to === 1;
  expect(await coldGet()).toMatchObject({ status: 200 });
});
