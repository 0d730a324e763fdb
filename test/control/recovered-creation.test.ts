// @module-tag nightly
/** The registry is recovered from a member whose record of a tenant is still `creating`. */
import { afterEach, describe, expect } from 'vitest';
import { beginRebuild, finishRebuild } from '../../self-hosted/worker/endpoints/rebuild/cluster.ts';
import { membersOf } from '../sim/deployment/members.ts';
import { discardNode } from '../sim/deployment/nodes.ts';
import { hour, minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(restoreClock);

const path = '/admin/tenants/acme';
const key = '/t/acme/v1/kv/k';
const cloudflare = { nodes: 0, vars: { MEMBERS: '3', REPLACE_AFTER: 'off' } };
const cluster = { nodes: 3, vars: { REPLACE_AFTER: 'off' } };

interface Creation {
  readonly setup: typeof cloudflare | typeof cluster;
  prepare?(run: Operator): unknown;
  send(run: Operator): Promise<unknown>;
}

const cloneOf = (spec: object): Creation => ({
  setup: cloudflare,
  prepare: (run) => run.create('source', spec),
  send: (run) => run.ok('POST', '/admin/tenants/source/clone', { as: 'acme' }),
});

const creations = {
  creation: { setup: cloudflare, send: (run) => run.ok('PUT', path, {}) },
  adoption: {
    setup: cloudflare,
    prepare: (run) => run.create('acme'),
    send: (run) => run.ok('PUT', path, { adopt: true }),
  },
  clone: cloneOf({}),
  'creation while a node is down': {
    setup: cluster,
    prepare: (run) => run.fleet.sleep(minute).then(() => run.stop(3)),
    send: (run) => run.send('PUT', path, {}, { site: 1 }),
  },
} satisfies Record<string, Creation>;

/** Creates the tenant, and cuts off a follower of the registry once that has the first record. Returns the follower. */
async function createWithLaggingFollower(run: Operator, { prepare, send }: Creation) {
  const { fleet, ledger } = run;
  await prepare?.(run);
  await fleet.sleep(5 * minute);
  const follower = membersOf(fleet.group('_system')).find(
    ({ role, place }) => role !== 'leader' && !fleet.down.has(fleet.siteOf('_system', place)),
  );
  if (!follower) throw new Error('the registry has no follower');
  const creating = send(run);
  while (!ledger.current('acme').record) await fleet.sleep(1);
  fleet.blocks.add({
    how: 'refuse',
    affects: (id, ...ends) => id === '_system' && ends.some(({ slot }) => slot === follower.place),
  });
  fleet.down.clear();
  await creating;
  await fleet.sleep(7 * minute);
  return follower;
}

/** Wipes the registry's other members, recovers it from this one, and adds them again. */
async function recoverRegistry(
  run: Operator,
  { place, groupId }: ReturnType<typeof membersOf>[number],
  outage?: Parameters<Operator['fleet']['blocks']['add']>[0],
) {
  const registry = run.fleet.group('_system');
  const voters = membersOf(registry).map((member) => member.place);
  for (const slot of voters) if (slot !== place) registry.wipe(slot);
  run.fleet.blocks.clear();
  if (outage) run.fleet.blocks.add(outage);
  await run.insist('POST', '/t/_system/v1/recover', { place, group: groupId });
  await run.insist('PUT', '/t/_system/v1/members', { voters });
}

/** The registry loses the end of the creation, and whatever `change` does afterwards. */
async function loseChange<T>(run: Operator, creation: Creation, change: () => Promise<T>) {
  const { fleet, ledger } = run;
  const follower = await createWithLaggingFollower(run, creation);
  const result = await change();
  const statesBefore = ledger.statesOf('acme').length;
  await recoverRegistry(run, follower);
  expect(ledger.statesOf('acme')[statesBefore]?.record?.tenant.state).toBe('creating');
  await fleet.sleep(30 * minute);
  return result;
}

/** Like `loseChange`, but returns right after the recovery. The registry's lost members and one of the tenant's hang. */
async function loseChangeWhileMembersHang<T>(
  run: Operator,
  creation: Creation,
  change: () => Promise<T>,
) {
  const { fleet, ledger } = run;
  const { place, groupId } = await createWithLaggingFollower(run, creation);
  const { id } = await run.ok('GET', path);
  const result = await change();
  const registry = fleet.group('_system');
  const lost = membersOf(registry).flatMap((member) =>
    member.place === place ? [] : member.place,
  );
  for (const slot of lost) registry.wipe(slot);
  const follower = membersOf(fleet.group(id)).findLast(({ role }) => role !== 'leader');
  const hangs = (group: string, slot: number | null) =>
    group === '_system'
      ? lost.some((each) => each === slot)
      : group === id && slot === follower?.place;
  fleet.blocks.clear();
  fleet.blocks.add({
    how: 'drop',
    affects: (group, ...ends) => ends.some(({ slot }) => hangs(group, slot)),
  });
  await run.insist('POST', '/t/_system/v1/recover', { place, group: groupId });
  expect(ledger.current('acme').record?.tenant.state).toBe('creating');
  return result;
}

async function failures(run: Operator): Promise<string[]> {
  const { items } = await run.ok('GET', '/admin/jobs?failing=1');
  return items.map(({ error }: { error: string }) => error);
}

scenario('a creation that nothing has followed is finished again', cloudflare, async (run) => {
  await loseChange(run, creations.creation, () => run.ok('PUT', key, 7));
  expect(await run.ok('GET', path)).toMatchObject({ state: 'active', id: 'acme' });
  expect((await run.ok('GET', key)).value).toBe('7');
  expect(await failures(run)).toEqual([]);
});

for (const OPEN_TENANTS of ['true', 'false'])
  scenario(
    `a finished clone keeps its record without its source, with OPEN_TENANTS=${OPEN_TENANTS}`,
    { ...cloudflare, vars: { ...cloudflare.vars, OPEN_TENANTS } },
    async (run) => {
      await loseChange(run, creations.clone, async () => {
        await run.insist('PUT', key, 7);
        await run.ok('DELETE', '/admin/tenants/source?purge=1');
      });
      expect(await run.ok('GET', path)).toMatchObject({ state: 'active', size: 3 });
      expect((await run.ok('GET', key)).value).toBe('7');
      // The registry has lost the source's purge too.
      expect(await failures(run)).toEqual([expect.stringContaining('lost the deletion of source')]);
    },
  );

describe.for(
  Object.entries({
    'clone with one member': cloneOf({ size: 1 }),
    'clone with local reads': cloneOf({ size: 1, local_reads: true }),
    'clone with three members': creations.clone,
    'clone on a cluster': { ...creations.clone, setup: cluster },
    'creation while a node is down': creations['creation while a node is down'],
  }),
)('a finished %s', ([, creation]) => {
  scenario('stays suspended until it is resumed', creation.setup, async (run) => {
    await loseChange(run, creation, async () => {
      await run.insist('PUT', key, 7);
      return run.ok('PATCH', path, { state: 'suspended' });
    });
    expect((await run.send('GET', key)).status).toBe(403);
    expect(await run.ok('GET', path)).toMatchObject({ state: 'suspended' });
    expect(run.ledger.current('acme').record?.due).toBeNull();
    expect(await failures(run)).toEqual([]);
    await run.ok('PATCH', path, { state: 'active' });
    await run.fleet.sleep(minute);
    expect((await run.insist('GET', key)).json.value).toBe('7');
  });
});

scenario('a finished clone with one member keeps a newer quota', cloudflare, async (run) => {
  await loseChange(run, cloneOf({ size: 1 }), () =>
    run.ok('PATCH', path, { quota_bytes: 9_000_000 }),
  );
  expect((await run.ok('GET', '/t/acme/v1/overview')).storage.quota_bytes).toBe(9_000_000);
});

scenario('a repeated request finishes a clone long after a recovery', cloudflare, async (run) => {
  const { fleet, ledger } = run;
  await run.create('source', {});
  await fleet.sleep(minute);
  const [survivor] = membersOf(fleet.group('_system'));
  if (!survivor) throw new Error('the registry has no member');
  await recoverRegistry(run, survivor);
  await fleet.sleep(30 * minute);

  const clone = () => run.send('POST', '/admin/tenants/source/clone', { as: 'acme' });
  const first = clone();
  while (!ledger.current('acme').record?.copy?.isWhole) await fleet.sleep(1);
  const group = fleet.group(ledger.current('acme').record?.tenant.id ?? '');
  while (!membersOf(group).some(({ role }) => role === 'leader')) await fleet.sleep(1);
  await fleet.sleep(3);
  // The group gets its settings, but the record is not activated.
  fleet.blocks.add({ how: 'refuse', affects: (id) => id === '_system' });
  expect((await first).status).toBe(202);
  fleet.blocks.clear();
  await fleet.sleep(3000);
  expect((await clone()).status).toBe(201);
});

describe.for(Object.entries(creations))('after a lost %s', ([, creation]) => {
  // A replaced tenant is purged at once if it is empty.
  for (const when of ['before', 'after'])
    scenario(`a replacement ${when} a write is recorded again`, creation.setup, async (run) => {
      const { id } = await loseChange(run, creation, async () => {
        if (when === 'after') await run.insist('PUT', key, 7);
        return run.ok('POST', `${path}/replace`, {});
      });
      expect(await run.ok('GET', path)).toMatchObject({ state: 'active', id });
      await run.ok('PATCH', path, { quota_bytes: 9_000_000 });
      // A restarted router first tries the replaced group, which must still be closed.
      run.fleet.crashRouter(1);
      await run.send('PUT', key, 11, { site: 1 });
      for (const site of run.fleet.routers) {
        const get = () => run.send('GET', key, undefined, { site });
        // A router that has cached the old ID may refuse its first request.
        const { json, route } = await get().then(get);
        expect([json.value, route.last]).toEqual(['11', id]);
      }
      expect(await failures(run)).toEqual([]);
    });

  scenario('a deletion is reported, and its remedy keeps the data', creation.setup, async (run) => {
    const { id } = await loseChange(run, creation, async () => {
      await run.insist('PUT', key, 7);
      return run.ok('DELETE', path);
    });
    expect((await failures(run)).join()).toContain('has lost the deletion of acme');
    await run.send('PATCH', path, { quota_bytes: 9_000_000 });
    expect((await run.send('PUT', key, 11)).outcome).toBe('failed');
    await run.ok('DELETE', path);
    await run.ok('POST', `${path}/undelete`, { id });
    await run.fleet.sleep(2 * hour);
    expect((await run.insist('GET', key)).json.value).toBe('7');
    expect(await failures(run)).toEqual([]);
  });
});

scenario('--force-new-cluster recovers the successor', cluster, async (run) => {
  const { fleet } = run;
  const { place } = await createWithLaggingFollower(run, creations.creation);
  await run.insist('PUT', key, 7);
  const { id } = await run.ok('POST', `${path}/replace`, {});
  await run.insist('PUT', key, 11);
  await fleet.sleep(2 * minute);
  const site = fleet.siteOf('_system', place);
  for (const node of [...fleet.sites]) if (node !== site) discardNode(run, node);
  fleet.blocks.clear();
  await fleet.inRouter(site, beginRebuild);
  await fleet.inRouter(site, finishRebuild);
  await fleet.sleep(30 * minute);
  const { json, route } = await run.send('GET', key, undefined, { site });
  expect([json.value, route.last]).toEqual(['11', id]);
});

describe.for(['clone', 'creation while a node is down'] as const)(
  'while a minority hangs after a lost %s',
  (kind) => {
    const creation = creations[kind];

    for (const timeout of ['3s', '30s'])
      scenario(`a deletion with ${timeout} keeps the data`, creation.setup, async (run) => {
        const { id } = await loseChangeWhileMembersHang(run, creation, async () => {
          await run.insist('PUT', key, 7);
          return run.ok('DELETE', path);
        });
        const { json } = await run.send('DELETE', `${path}?timeout=${timeout}`);
        expect(json.state).not.toBe('purging');
        run.fleet.blocks.clear();
        await run.fleet.sleep(5 * minute);
        // The first request may have run out of time.
        await run.send('DELETE', path);
        await run.ok('POST', `${path}/undelete`, { id });
        await run.fleet.sleep(minute);
        expect((await run.insist('GET', key)).json.value).toBe('7');
      });

    scenario('a first deletion keeps the data', creation.setup, async (run) => {
      await loseChangeWhileMembersHang(run, creation, () => run.insist('PUT', key, 7));
      const { id, state } = await run.ok('DELETE', path);
      expect(state).toBe('deleted');
      run.fleet.blocks.clear();
      await run.fleet.sleep(5 * minute);
      await run.ok('POST', `${path}/undelete`, { id });
      await run.fleet.sleep(minute);
      expect((await run.insist('GET', key)).json.value).toBe('7');
    });

    scenario('the job records a replacement', creation.setup, async (run) => {
      const { id } = await loseChangeWhileMembersHang(run, creation, async () => {
        await run.insist('PUT', key, 7);
        return run.ok('POST', `${path}/replace`, {});
      });
      await run.fleet.sleep(30 * minute);
      expect(await run.ok('GET', path)).toMatchObject({ state: 'active', id });
    });
  },
);

scenario('an unfinished clone is deleted although its members hang', cloudflare, async (run) => {
  const { fleet, ledger } = run;
  await loseChange(run, creations.creation, () => run.ok('PUT', key, 7));
  await run.ok('DELETE', `${path}?purge=1`);
  await run.create('source', {});
  const cloning = run.send('POST', '/admin/tenants/source/clone', { as: 'acme' });
  while (!ledger.current('acme').record) await fleet.sleep(1);
  const id = ledger.current('acme').record?.tenant.id;
  fleet.blocks.add({ how: 'drop', affects: (group) => group === id });
  await cloning;
  expect(await run.ok('DELETE', path)).toMatchObject({ state: 'purging' });
});

/** Like `loseChange`, but returns right after the recovery. Calls to the tenant's members are refused. */
async function loseChangeWhileTenantIsDown(
  run: Operator,
  creation: Creation,
  change: () => Promise<unknown>,
) {
  const follower = await createWithLaggingFollower(run, creation);
  const { id } = await run.ok('GET', path);
  await run.insist('PUT', key, 7);
  await change();
  const outage = { how: 'refuse', affects: (group: string) => group === id } as const;
  await recoverRegistry(run, follower, outage);
  expect(run.ledger.current('acme').record?.tenant.state).toBe('creating');
  return id;
}

describe.for(Object.entries(creations))(
  'while all members are down after a lost %s',
  ([, creation]) => {
    scenario('a deletion keeps the data', creation.setup, async (run) => {
      const id = await loseChangeWhileTenantIsDown(run, creation, async () => {});
      expect(await run.ok('DELETE', path)).toMatchObject({ state: 'deleted' });
      run.fleet.blocks.clear();
      await run.fleet.sleep(5 * minute);
      await run.ok('POST', `${path}/undelete`, { id });
      await run.fleet.sleep(minute);
      expect((await run.insist('GET', key)).json.value).toBe('7');
    });

    scenario('no job overwrites newer settings', creation.setup, async (run) => {
      const settings = { state: 'suspended', quota_bytes: 9_000_000, history: 'all' };
      const id = await loseChangeWhileTenantIsDown(run, creation, () =>
        run.ok('PATCH', path, settings),
      );
      await run.fleet.sleep(10 * minute);
      run.fleet.blocks.clear();
      await run.fleet.sleep(2 * hour);
      expect(await run.ok('GET', path)).toMatchObject({ id, ...settings });
      expect((await run.send('GET', key)).status).toBe(403);
      expect(await failures(run)).toEqual([]);
    });
  },
);

scenario('a clone keeps its record if its request is repeated', cloudflare, async (run) => {
  await loseChangeWhileTenantIsDown(run, creations.clone, async () => {});
  await run.send('POST', '/admin/tenants/source/clone', { as: 'acme' });
  await run.ok('DELETE', '/admin/tenants/source?purge=1');
  await run.fleet.sleep(10 * minute);
  run.fleet.blocks.clear();
  await run.fleet.sleep(2 * hour);
  expect(await run.ok('GET', path)).toMatchObject({ state: 'active' });
  expect((await run.ok('GET', key)).value).toBe('7');
});
