// @module-tag nightly
/** Nodes that stay down, and the copies that they leave behind, in a simulated cluster. */
import { afterEach, expect, test, vi } from 'vitest';
import { defaultTenant, systemTenant, type TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { shrinkToSlot } from '../../src/control/members/group-move.ts';
import { wipeSlots } from '../../src/control/members/slots.ts';
import { registeredIdOf } from '../../src/control/tenants/names.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { makeUnreadable } from '../sim/damage.ts';
import { membersOf } from '../sim/deployment/members.ts';
import { addNode, joinNode, requestRemoval, retireNode } from '../sim/deployment/nodes.ts';
import { holdsData, peerUrlOf } from '../sim/deployment/sites.ts';
import { hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';
import { Operator, scenario } from './operator.ts';
import { after, create, deployed, put, read } from './recovery.ts';

afterEach(() => {
  restoreClock();
  beginIsolate();
  vi.restoreAllMocks();
});

function copiesOf({ fleet }: Operator, id: string): number[] {
  return fleet.group(id).slots.filter((slot) => holdsData(fleet.group(id), slot));
}

async function expectErasedByPurge(run: Operator, id: string) {
  expect((await run.send('DELETE', `/admin/tenants/${id}?purge=1`)).status).toBe(204);
  expect(copiesOf(run, id)).toEqual([]);
}

scenario('a cluster that has grown to five nodes can lose two', 3, async (run) => {
  await run.add(2);
  run.stop(1, 2);
  await run.fleet.sleep(minute);
  await run.ok('GET', '/admin/tenants');
  for (const node of [1, 2]) await requestRemoval(run, node);
  await run.fleet.sleep(minute);
  expect(run.fleet.sites).toEqual([3, 4, 5]);
});

scenario('a `default` with one voter is regrown, or reported as a risk', 3, async (run) => {
  await run.add();
  await retireNode(run, 1);
  await run.fleet.sleep(minute);
  const group = run.fleet.group('default');
  for (const { place } of membersOf(group).slice(1)) group.wipe(place);
  await run.recover('default');
  await run.fleet.sleep(hour);
  const { risk } = await run.ok('GET', '/v1/nodes');
  expect({ voters: run.voterNodes('default').length, risk }).not.toEqual({
    voters: 1,
    risk: null,
  });
});

scenario('a lost member is replaced on a node that runs', 5, async (run) => {
  await run.create('a2', { size: 3 });
  expect(run.voterNodes('a2')).toEqual([3, 4, 5]);
  run.stop(2, 4);
  await run.ok('PUT', '/t/a2/v1/kv/k', 2);
  await run.fleet.sleep(30 * minute);
  expect(run.voterNodes('a2')).toEqual([1, 3, 5]);
});

scenario("a deleted tenant's damaged voter does not block a node's removal", 3, async (run) => {
  await run.create('acme', {});
  // The job recognizes a deleted tenant only if its ID is not its name.
  const { id } = await run.ok('POST', '/admin/tenants/acme/replace', {});
  await run.ok('DELETE', '/admin/tenants/acme');
  const group = run.fleet.group(id);
  makeUnreadable(group, 2, 'raft_hard_state');
  expect(group.status(2).damage).toBeDefined();
  await run.fleet.sleep(minute);
  expect(await run.remove(run.fleet.siteOf(id, 3))).toBe('removed');
  await run.ok('DELETE', `/admin/tenants/acme?purge=1&id=${id}`);
  expect(copiesOf(run, id)).toEqual([]);
});

scenario('a tenant grows onto nodes that run', 5, async (run) => {
  await run.create('a4', { size: 1 });
  run.stop(3);
  await run.ok('PATCH', '/admin/tenants/a4', { size: 3 });
  await run.fleet.sleep(30 * minute);
  expect(run.voterNodes('a4')).toHaveLength(3);
});

scenario('a shrink drops the member that is down', 5, async (run) => {
  await run.create('acme', { size: 5 });
  const node = run.fleet.siteOf('acme', 2);
  run.stop(node);
  await run.ok('PATCH', '/admin/tenants/acme', { size: 3 });
  expect(run.voterNodes('acme').filter((other) => other !== node).length).toBeGreaterThan(2);
});

scenario(
  'a shrink on Cloudflare drops the member that is down',
  { nodes: 0, vars: { MEMBERS: '3' } },
  async (run) => {
    await run.create('acme', { size: 5 });
    run.fleet.blocks.add({
      how: 'refuse',
      affects: (id, from, to) => id === 'acme' && (from.slot === 2 || to.slot === 2),
    });
    await run.ok('PATCH', '/admin/tenants/acme', { size: 3 });
    expect(run.survivorOf('acme')?.voters.filter((slot) => slot !== 2).length).toBeGreaterThan(2);
  },
);

scenario(
  'with MEMBERS=1, `default` survives the loss of an added node',
  { nodes: 3, vars: { MEMBERS: '1' } },
  async (run) => {
    await run.add();
    run.stop(4);
    await run.ok('PUT', '/v1/kv/k', 2);
  },
);

scenario('a purge erases the copies that a recovery left', 3, async (run) => {
  await run.create('acme', {});
  await run.add(2);
  await run.ok('PUT', '/t/acme/v1/members', { voters: [1, 1004, 1005] });
  run.stop(4, 5);
  await run.recover('acme');
  await run.ok('PUT', '/t/acme/v1/members', { voters: [1, 2, 3] });
  await run.startAll();
  await expectErasedByPurge(run, 'acme');
});

scenario('a purge erases a former member whose witnesses have all left', 3, async (run) => {
  await run.create('acme', {});
  await run.add();
  const change = (...voters: number[]) => run.ok('PUT', '/t/acme/v1/members', { voters });
  await change(1, 2, 1004);
  run.stop(4);
  await change(1, 2);
  // A new member that replays the log would see the removal too, so it has to get a snapshot.
  for (let count = 0; count < 30; count += 1) await run.ok('PUT', '/t/acme/v1/kv/k', count);
  await change(3, 4, 5);
  await run.startAll();
  await expectErasedByPurge(run, 'acme');
});

scenario('a purge is unfinished while a node that may have a copy is down', 3, async (run) => {
  await run.create('acme', {});
  await run.add();
  run.stop(4);
  expect((await run.send('DELETE', '/admin/tenants/acme?purge=1')).status).toBe(202);
  expect(copiesOf(run, 'acme')).toEqual([]);
  await run.fleet.sleep(5 * minute);
  expect(JSON.stringify(await run.ok('GET', '/admin/jobs'))).toContain('node n4 is unavailable');
  expect(await run.remove(4)).toBe('removed');
  await run.fleet.sleep(hour);
  expect(run.fleet.registryKeys('deleted/')).toEqual([]);
});

scenario('a purge is unfinished until every node can list its slots', 3, async (run) => {
  await run.create('acme', {});
  await run.add();
  run.fleet.olderNodes.add(4);
  const purge = await run.send('DELETE', '/admin/tenants/acme?purge=1', undefined, { site: 1 });
  expect([purge.status, copiesOf(run, 'acme')]).toEqual([202, []]);
  await run.create('acme', {});
  run.fleet.olderNodes.clear();
  await run.fleet.sleep(hour);
  expect(run.fleet.registryKeys('deleted/')).toEqual([]);
});

for (const spec of [{}, undefined])
  scenario(
    `a purge on Cloudflare erases what the recovery of ${spec ? 'a registered' : 'an implicit'} tenant left`,
    { nodes: 0, vars: { MEMBERS: '3' } },
    async (run) => {
      await run.create('acme', spec);
      await run.ok('PUT', '/t/acme/v1/members', { voters: [1, 7, 8] });
      await run.fleet.sleep(minute);
      run.fleet.blocks.add({
        how: 'refuse',
        affects: (_, from, to) => from.slot > 5 || to.slot > 5,
      });
      await run.recover('acme');
      await run.ok('PUT', '/t/acme/v1/members', { voters: [1, 2, 3] });
      await run.fleet.sleep(minute);
      run.fleet.blocks.clear();
      await expectErasedByPurge(run, 'acme');
    },
  );

scenario('a node that was added as a learner gets no vote in `default`', 3, async (run) => {
  await run.ok('POST', '/v3/cluster/member/add', { peerURLs: [peerUrlOf(4)], isLearner: true });
  await joinNode(run, 4);
  await run.fleet.sleep(minute);
  await run.add();
  expect(run.voterNodes('default')).toEqual([1, 2, 3, 5]);
  await run.expectSettled();
  await run.ok('POST', '/v3/cluster/member/promote', { ID: await run.idOf(4) });
  expect(run.voterNodes('default')).toEqual([1, 2, 3, 4, 5]);
});

scenario('a node that never started is removed after `default` was replaced', 3, async (run) => {
  await run.ok('POST', '/v3/cluster/member/add', { peerURLs: [peerUrlOf(4)] });
  await run.ok('POST', '/admin/tenants/default/replace', {});
  for (const site of run.fleet.routers) {
    const list = () => run.send('POST', '/v3/cluster/member/list', {}, { site });
    // A router that still has the old ID fails one request.
    const { json } = await list().then(list);
    expect(json.members[0]).toEqual({ ID: '4', peerURLs: [peerUrlOf(4)] });
  }
  await requestRemoval(run, 4);
  await run.expectSettled();
});

scenario('a node is listed once if a deleted `default` has moved onto it', 3, async (run) => {
  await addNode(run, () => run.ok('POST', '/admin/tenants/default/replace', {}));
  await run.fleet.sleep(minute);
  await retireNode(run, 3);
  await run.fleet.sleep(minute);
  await run.ok('POST', '/admin/tenants/default/undelete', { id: 'default', replace: true });
  const { json } = await run.insist('POST', '/v3/cluster/member/list', { linearizable: true });
  expect(json.members).toHaveLength(3);
});

scenario('a node keeps its ID if the `default` that it was added to returns', 3, async (run) => {
  const add = await run.ok('POST', '/v3/cluster/member/add', { peerURLs: [peerUrlOf(4)] });
  await run.ok('POST', '/admin/tenants/default/replace', {});
  await joinNode(run, 4);
  await run.fleet.sleep(minute);
  await run.ok('POST', '/admin/tenants/default/undelete', { id: 'default', replace: true });
  await run.expectSettled();
  expect(await run.idOf(4)).toBe(add.member.ID);
});

scenario(
  '`default` and the registry grow after an upgrade',
  { nodes: 3, vars: { MEMBERS: '1' } },
  async (run) => {
    for (const id of [defaultTenant, systemTenant])
      await run.fleet.inRouter(1, (env) =>
        shrinkToSlot({ env, deadline: startDeadline(30_000, steadyMs()) }, id, 1),
      );
    expect((await run.ok('GET', '/v1/nodes')).redundant).toBe(false);
    await run.restartWith({});
    await run.ok('GET', '/v1/kv/k');
    await run.expectSettled();
    run.expectOn(['default', '_system'], [1, 2, 3]);
  },
);

scenario('the size that `default` had in 0.5.0 is ignored with a warning', 4, async (run) => {
  await run.expectSettled();
  const update = { size: 3, labels: { team: 'a' } };
  const plan = await run.ok('POST', '/admin/plan', { items: [{ name: 'default', update }] });
  expect(plan.problems).toEqual([]);
  expect(plan.ignores_size).toEqual(['default']);
  expect(await run.ok('PATCH', '/admin/tenants/default', update)).toMatchObject({
    ...update,
    size: 4,
    warning: expect.stringContaining('size is ignored'),
  });
  expect((await run.send('PATCH', '/admin/tenants/default', { size: 1 })).status).toBe(400);
});

for (const fault of ['down', 'damaged'])
  for (const change of ['created again', 'replaced'])
    scenario(
      `routers find a tenant that was ${change}, although its old group is ${fault}`,
      3,
      async (run) => {
        const { fleet } = run;
        await run.create('acme', { size: 1 });
        const [home] = run.voterNodes('acme') as [number];
        const [admin, other] = fleet.sites.filter((site) => site !== home) as [number, number];
        const status = async (site: number, method: string, path: string, body?: object) =>
          (await run.send(method, path, body, { site })).status;
        const write = () => status(other, 'PUT', '/t/acme/v1/kv/k', {});
        expect(await write()).toBe(200);
        const path = '/admin/tenants/acme';
        if (change === 'replaced') await status(admin, 'POST', `${path}/replace`, {});
        else for (const method of ['DELETE', 'PUT']) await status(admin, method, path, {});
        expect(await status(admin, 'PATCH', path, { size: 3 })).toBe(200);
        if (fault === 'down') run.stop(home);
        else makeUnreadable(fleet.group('acme'), 1, 'raft_hard_state');
        await fleet.sleep(minute);
        await write();
        await fleet.sleep(5_000);
        expect(await write()).toBeLessThan(300);
      },
    );

scenario(
  'a replaced implicit tenant is found although it has just had no record',
  { nodes: 3, vars: { OPEN_TENANTS: 'true' } },
  async (run) => {
    await run.create('shop');
    expect(await run.fleet.inRouter(2, (env) => registeredIdOf(env, 'shop'))).toBeNull();
    expect((await run.send('POST', '/admin/tenants/shop/replace', {}, { site: 1 })).status).toBe(
      200,
    );
    const write = async () => (await run.send('PUT', '/t/shop/v1/kv/k', 1, { site: 2 })).status;
    expect([await write(), await write()]).toContain(201);
  },
);

scenario('`default` is on all of four founding nodes, and can be copied', 4, async (run) => {
  run.expectOn(['default'], [1, 2, 3, 4]);
  await run.ok('POST', '/admin/tenants/default/clone', { as: 'copy' });
  await run.ok('POST', '/admin/tenants/default/replace', {});
  await run.expectSettled();
});

test('a restore completes on a cluster that has replaced a node', async () => {
  const lost = await deployed(['acme'], { MEMBERS: '5' });
  await lost.backUp();
  const run = new Operator(2, { nodes: 3 }, () => {});
  const { fleet } = run;
  fleet.world.now = lost.world.now + hour;
  for (const [name, data] of lost.bucket.objects) fleet.bucket.objects.set(name, data);
  const restore = async () => {
    await run.send('GET', '/v1/kv/k').then(() => fleet.sleep(10_000));
    await run.add();
    await retireNode(run, 1);
    // As after the purge of a tenant without a quorum, no founding slot points to this tombstone.
    await fleet.inRouter(2, (env) =>
      wipeSlots({ env, deadline: startDeadline(null, steadyMs()) }, 'acme' as TenantId, [1004]),
    );
    await run.ok('POST', '/admin/restore', {});
    await fleet.sleep(30 * minute);
    return run.ok('GET', '/admin/restore');
  };
  const report = await fleet.world.settle(restore());
  expect(report, JSON.stringify(report.items)).toMatchObject({ state: 'done', incomplete: false });
});

test.each([false, true])(
  'a skipped, purged tenant stays gone (name reused: %s)',
  async (isReused) => {
    const lost = await deployed(['acme']);
    await lost.backUp();
    const next = after(lost);
    await next.must('PUT', '/admin/tenants/acme', {});
    await put(next, 'acme', 'early');
    expect((await next.restore()).items).toMatchObject([{ result: 'skipped' }]);
    await next.must('DELETE', '/admin/tenants/acme?purge=1');
    if (isReused) await next.must('PUT', '/admin/tenants/acme', {});
    await next.restore();
    beginIsolate();
    expect(await read(next, 'acme')).toBe(404);
  },
);

test.each(['before the first run', 'under another ID'])(
  'a tenant that was purged %s returns only by name',
  async (when) => {
    const lost = await deployed(['acme']);
    if (when === 'under another ID') {
      await lost.must('DELETE', '/admin/tenants/acme?purge=1');
      await create(lost, 'acme');
    }
    await lost.backUp();
    const next = after(lost);
    await create(next, 'acme', 'early');
    if (when === 'under another ID') await next.restore();
    await next.must('DELETE', '/admin/tenants/acme?purge=1');
    const skipped = [{ result: 'skipped', detail: expect.stringContaining('--revive acme') }];
    expect((await next.must('POST', '/admin/restore', { dry_run: true })).items).toMatchObject(
      skipped,
    );
    for (const replace of [false, true])
      expect((await next.restore({ replace })).items).toMatchObject(skipped);
    await next.restore({ revive: ['acme'] });
    beginIsolate();
    expect(await read(next, 'acme')).toBe('acme');
  },
);
