// @module-tag nightly
/** Members that return after a recovery has given up their group (consensus rule 23). */
import { describe, expect, test } from 'vitest';
import { type GroupStatus, newestOf } from '../../src/group/status.ts';
import { abandonAfterMs } from '../../src/node-do/upkeep/removed-members.ts';
import { hour, minute } from '../sim/disaster.ts';
import { type Operator, scenario } from './lost-majority.ts';

/** Member 1 of `default` continues alone, and writes 2. Returns the old group's ID. */
async function recoverWithoutOthers(run: Operator) {
  const { groupId } = run.fleet.group('default').status(1);
  run.stop(2, 3);
  await run.recover('default');
  await run.put('default', 2);
  await run.fleet.sleep(10 * minute);
  return groupId;
}

/** Sends the request to one member, as a router does that knows it as the leader. */
async function readThrough(run: Operator, slot: number, query = '') {
  const heal = run.block((id, from, to) => id === 'default' && !from.slot && to.slot !== slot);
  return run.read('default', slot, query).finally(heal);
}

/** Recovers `acme` from member 1, and lets the members 7 and 8 return. */
async function recoverOnCloudflare(run: Operator) {
  // An implicit tenant has no record that lists its slots.
  await run.put('acme', 1);
  await run.ok('PUT', '/t/acme/v1/members', { voters: [1, 7, 8] });
  await run.fleet.sleep(hour);
  const heal = run.block((_, from, to) => from.slot > 5 || to.slot > 5);
  await run.recover('acme', 1);
  await run.put('acme', 2);
  heal();
  await run.fleet.sleep(hour);
  expect(run.states('acme', [7, 8])).toEqual(['stopped', 'stopped']);
}

/** Returns a function that counts the calls between the members of `default` from now on. */
function countCalls(run: Operator) {
  let count = 0;
  run.block((id, from, to) => {
    if (id === 'default' && from.slot > 0 && to.slot > 0) count += 1;
    return false;
  });
  return () => count;
}

describe('a silent node does not delay idle tenants', () => {
  /** Returns the status of a read whose timeout is shorter than the wait for a silent node. */
  const readQuickly = (run: Operator, name: string) => run.read(name, 1, '?timeout=800ms');

  async function createTenants(run: Operator) {
    const names = Array.from({ length: 6 }, (_, n) => `t${n}`);
    for (const name of names) await run.create(name);
    await run.fleet.sleep(10 * minute);
    return names.filter(
      (name) => run.fleet.siteOf(name, run.fleet.group(name).leader() ?? 1) !== 3,
    );
  }

  const silence = (run: Operator) =>
    run.fleet.blocks.add({
      how: 'drop',
      affects: (_, from, to) => from.site === 3 || to.site === 3,
    });

  scenario('that were created after the start of their nodes', { nodes: 3 }, async (run) => {
    const names = await createTenants(run);
    silence(run);
    for (const name of names) expect(await readQuickly(run, name)).toBe(1);
  });

  scenario('after a restart, once a query to it has failed', { nodes: 3 }, async (run) => {
    const names = await createTenants(run);
    silence(run);
    run.start(1, 2);
    const onFirstNode = names.filter((name) => run.fleet.siteOf(name, 1) === 1);
    expect(onFirstNode.length).toBeGreaterThan(1);
    expect(await run.read(onFirstNode[0] as string, 1)).toBe(1);
    for (const name of onFirstNode.slice(1)) expect(await readQuickly(run, name)).toBe(1);
  });
});

describe('rule 23: a member stops on proof that its group was given up', () => {
  scenario('a restarted node checks before its first response', { nodes: 3 }, async (run) => {
    await recoverWithoutOthers(run);
    run.block((_, from) => from.slot === 1);
    run.start(2, 3);
    expect(await readThrough(run, 2, '?consistency=serializable')).toBe(503);
    expect(run.states('default')).toEqual(['running', 'stopped', 'stopped']);
    for (const site of [1, 2, 3]) expect(await run.read('default', site)).toBe(2);
  });

  for (const isReachable of [true, false]) {
    const name = isReachable
      ? 'a follower checks before its first client, so that no failover waits for the check'
      : 'a follower repeats its check for its first client if a peer has not responded';
    scenario(name, { nodes: 3 }, async (run) => {
      await run.put('default', 2);
      run.stop(2);
      const heal = run.block((_, from, to) => !isReachable && from.slot === 2 && to.slot === 3);
      run.start(2);
      await run.put('default', 3);
      await run.fleet.sleep(3_000);
      heal();
      const queries = () => run.fleet.group('default').status(3).counters.requestsIn.birth;
      const before = queries();
      expect(await readThrough(run, 2, '?consistency=serializable')).toBe(3);
      expect(queries() - before).toBe(isReachable ? 0 : 1);
    });
  }

  scenario('members stop once a partition heals, but not before', { nodes: 3 }, async (run) => {
    await recoverWithoutOthers(run);
    const heal = run.block((_, from, to) => (from.site === 1) !== (to.site === 1));
    run.start(2, 3);
    for (const site of [2, 3]) await readThrough(run, site);
    expect(await run.read('default', 2)).toBe(1);
    heal();
    const write = run.send('PUT', '/v1/kv/k', 3, { site: 2 });
    // The write's messages stop them sooner than the new group's next notice would.
    await run.fleet.sleep(500);
    expect(run.states('default')).toEqual(['running', 'stopped', 'stopped']);
    await write;
  });

  for (const nodes of [0, 3])
    scenario(
      `idle members stop within seconds after a long partition (${nodes} nodes)`,
      { nodes },
      async (run) => {
        const heal = run.block(
          (id, from, to) => id === 'default' && Math.max(from.slot, to.slot) > 1,
        );
        await run.recover('default', 1);
        await run.put('default', 2);
        await run.fleet.sleep(hour + 1_234);
        expect(run.states('default')).toEqual(['running', 'running', 'running']);
        heal();
        await run.fleet.sleep(6_000);
        expect(run.states('default')).toEqual(['running', 'stopped', 'stopped']);
        await run.fleet.sleep(10 * minute);
        const calls = countCalls(run);
        await run.fleet.sleep(hour);
        expect(calls()).toBe(0);
      },
    );

  scenario(
    'the notices to members that never return end after 30 days',
    { nodes: 3 },
    async (run) => {
      const calls = countCalls(run);
      run.block((id, from, to) => id === 'default' && Math.max(from.slot, to.slot) > 1);
      await run.recover('default', 1);
      await run.fleet.sleep(10 * minute);
      const earlier = calls();
      await run.fleet.sleep(minute);
      expect(calls() - earlier).toBe(2 * 12);
      run.fleet.group('default').skew(1, abandonAfterMs);
      await run.fleet.sleep(minute);
      const before = calls();
      await run.fleet.sleep(hour);
      expect(calls()).toBe(before);
    },
  );

  scenario('idle members stop, and only an operator erases them', { nodes: 3 }, async (run) => {
    const group = await recoverWithoutOthers(run);
    run.start(2, 3);
    await run.fleet.sleep(hour);
    run.start(2, 3);
    expect((await run.send('PUT', '/v1/members', { voters: [1, 2, 3] })).status).not.toBe(200);
    expect((await run.send('POST', '/v1/recover', { place: 2, group })).status).toBe(412);
    expect(run.states('default')).toEqual(['running', 'stopped', 'stopped']);
    for (const place of [2, 3]) await run.ok('POST', '/v1/recover', { place, group, successor: 1 });
    expect(run.states('default')).toEqual(['running', 'empty', 'empty']);
    await run.ok('PUT', '/v1/members', { voters: [1, 2, 3] });
    await run.fleet.sleep(2_000);
    run.stop(1);
    expect(await run.read('default')).toBe(2);
  });

  scenario('a tenant grows past its stopped members', { nodes: 3 }, async (run) => {
    await run.create('acme');
    run.stop(2, 3);
    await run.recover('acme');
    await run.put('acme', 2);
    run.start(2, 3);
    await run.fleet.sleep(10 * minute);
    for (const size of [1, 3]) await run.ok('PATCH', '/admin/tenants/acme', { size });
    await run.fleet.sleep(minute);
    expect(run.states('acme').sort()).toEqual(['running', 'stopped', 'stopped']);
    run.stop(1);
    expect(await run.read('acme')).toBe(2);
  });

  scenario('a purge erases stopped members on Cloudflare', { nodes: 0 }, async (run) => {
    await recoverOnCloudflare(run);
    await run.ok('DELETE', '/admin/tenants/acme?purge=1');
    expect(run.states('acme', [7, 8])).toEqual(['empty', 'empty']);
  });

  scenario('a stopped member takes over if the new group is lost', { nodes: 0 }, async (run) => {
    await recoverOnCloudflare(run);
    const heal = run.block((id, from, to) => id === 'acme' && [from.slot, to.slot].includes(1));
    await run.recover('acme', 7);
    heal();
    await run.fleet.sleep(hour);
    expect(run.states('acme', [1, 7, 8])).toEqual(['stopped', 'running', 'stopped']);
    expect(await run.read('acme')).toBe(1);
  });

  test('a longer log does not make a member of the old group the newest', () => {
    const old = { born: true, groupId: 'a', commitIndex: 90 };
    const recovered = { born: true, groupId: 'b', commitIndex: 9, givenUp: ['a'] };
    expect(newestOf({ members: [old, recovered] } as unknown as GroupStatus)).toBe(recovered);
  });
});

for (const nodes of [0, 3])
  scenario(`the registry can be recovered alone (${nodes} nodes)`, { nodes }, async (run) => {
    await run.create('acme');
    for (const slot of [1, 2]) run.fleet.group('_system').wipe(slot);
    const { members } = (await run.send('GET', '/t/_system/v1/status')).json;
    const body = { place: 3, group: members.at(-1).groupId };
    expect((await run.ok('POST', '/t/_system/v1/recover', body)).warning).toContain('revocations');
    await run.ok('PUT', '/t/_system/v1/members', { voters: [1, 2, 3] });
    await run.ok('GET', '/admin/tenants/acme');
    await run.create('next');
  });
