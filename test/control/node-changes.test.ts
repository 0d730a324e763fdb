// @module-tag nightly
/** Adding and removing nodes with etcd's member calls, in a simulated cluster. */
import { afterEach, expect, test, vi } from 'vitest';
import { founderSlots, nodeList } from '../../self-hosted/common/node-list.ts';
import { changeNodes } from '../../self-hosted/worker/control/change.ts';
import { defaultTenant, type TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { vacate } from '../../src/control/restore/vacate.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { stopNode } from '../sim/deployment/faults.ts';
import { membersOf } from '../sim/deployment/members.ts';
import { addNode, joinNode } from '../sim/deployment/nodes.ts';
import { type Block, runningMemberOf } from '../sim/deployment/sites.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';
import { Nodes } from './cluster.ts';
import { scenario } from './operator.ts';

afterEach(() => {
  restoreClock();
  beginIsolate();
  vi.restoreAllMocks();
});

scenario('every kind of tenant follows a cluster down to one node and back', 3, async (run) => {
  for (const name of ['implicit', 'adopted']) await run.create(name);
  for (const name of ['usual', 'deleted', 'suspended']) await run.create(name, {});
  await run.create('local', { local_reads: true });
  for (const name of ['one-a', 'one-b', 'one-c']) await run.create(name, { size: 1 });
  await run.ok('PUT', '/t/usual/v1/members', { voters: [1, 2, 3], learners: [1001] });
  await run.ok('DELETE', '/admin/tenants/deleted');
  await run.ok('PATCH', '/admin/tenants/suspended', { state: 'suspended' });
  const ids = [
    '_system',
    'default',
    'implicit',
    'adopted',
    'usual',
    'deleted',
    'suspended',
    'local',
  ];

  expect(await run.remove(1, { site: 1 })).toBe('removed');
  await run.create('on-two');
  await run.ok('PUT', '/admin/tenants/adopted', { adopt: true });
  run.expectOn([...ids, 'on-two'], [2, 3]);
  expect(await run.remove(2)).toBe('removed');
  await run.create('on-one', {});
  ids.push('on-two', 'on-one');
  run.expectOn(ids, [3]);
  expect(await run.remove(3)).toContain('not enough started members');
  await run.expectSettled();

  await run.add();
  run.expectOn(ids, [3, 4]);
  await run.add();
  await run.create('on-three');
  run.expectOn([...ids, 'on-three'], [3, 4, 5]);
  run.expectOn(['one-a', 'one-b', 'one-c'], [3]);
  await run.expectSettled();
  expect(run.fleet.registryKeys('shrunk/')).toEqual([]);
  await run.ok('POST', '/admin/tenants/deleted/undelete', { id: 'deleted' });
  await run.ok('PATCH', '/admin/tenants/suspended', { state: 'active' });
  stopNode(run, 3);
  for (const id of ids.slice(1)) await run.ok('GET', `/t/${id}/v1/kv/k`);
});

scenario(
  'tenants that were created on five nodes shrink to three, and grow back',
  3,
  async (run) => {
    await run.add();
    await run.add();
    await run.create('usual', {});
    await run.create('implicit');
    for (const node of [5, 4]) expect(await run.remove(node)).toBe('removed');
    await run.expectSettled();
    run.expectOn(['usual', 'implicit', 'default', '_system'], [1, 2, 3]);
    await run.add();
    await run.add();
    run.expectOn(['usual', 'implicit', 'default'], [1, 2, 3, 6, 7]);
  },
);

scenario('stopped nodes shrink no tenant until they are removed', 5, async (run) => {
  await run.create('usual', {});
  for (const node of [4, 5]) stopNode(run, node);
  await run.ok('GET', '/t/usual/v1/kv/k');
  await run.create('usual');
  await run.fleet.sleep(300_000);
  run.expectOn(['usual'], [1, 2, 3, 4, 5]);
  expect(await run.remove(1)).toContain(
    'would lose its quorum; bring back or remove node n4 and node n5',
  );
  for (const node of [4, 5]) expect(await run.remove(node)).toBe('removed');
  await run.create('later');
  await run.fleet.sleep(3_600_000);
  await run.expectSettled();
  run.expectOn(['usual', 'later', 'default', '_system'], [1, 2, 3]);
});

scenario(
  'a stopped node is not removed while it has the only member of a tenant',
  3,
  async (run) => {
    await run.create('lone', { size: 1 });
    const [node = 0] = run.nodesOf('lone');
    stopNode(run, node);
    const reason = `node n${node} cannot be removed: tenant lone has no available member; bring the node back, or recover or purge the tenant if it is lost for good`;
    expect(await run.remove(node)).toBe(`etcdserver: unhealthy cluster: ${reason}`);
    expect(console.warn).toHaveBeenCalledWith(reason);
    expect(nodeList(run.fleet.vars)?.version).toBe(1);
    await run.ok('DELETE', '/admin/tenants/lone?purge=1');
    expect(await run.remove(node)).toBe('removed');
    await run.expectSettled();
  },
);

scenario('a node that is added while `default` is replaced gets a member of it', 3, async (run) => {
  Object.assign(run.fleet.layout, { distanceMs: 60 });
  const replaced = run.ok('POST', '/admin/tenants/default/replace', {});
  while (!run.fleet.registryKeys('tenants/').includes('tenants/default')) await run.fleet.sleep(10);
  await run.add();
  const { id } = await replaced;
  run.expectOn([id], [1, 2, 3, 4]);
  await run.expectSettled();
});

scenario('a node is not removed while a tenant is shrinking to its member', 5, async (run) => {
  await run.create('acme', {});
  const group = run.fleet.group('acme');
  const [leader = 0, follower = 0] = [1, 2].map((slot) => run.fleet.siteOf('acme', slot));
  stopNode(run, follower);
  const isJoint = () =>
    runningMemberOf(group.instance(1))?.core.configuration.outgoing.length !== 0;
  // The group stays in its joint configuration, whose new half is the leader alone.
  run.fleet.blocks.add({
    how: 'dropResponse',
    affects: (id, from) => id === 'acme' && from.slot > 0 && isJoint(),
  });
  const shrinking = run.send('PATCH', '/admin/tenants/acme', { size: 1 });
  while (!isJoint()) await run.fleet.sleep(1);
  expect(await run.remove(leader)).toContain('tenant acme would lose its quorum');
  expect(isJoint()).toBe(true);
  run.fleet.blocks.clear();
  await shrinking;
  await run.fleet.sleep(10_000);
  await run.ok('GET', '/t/acme/v1/kv/k');
});

scenario(
  'a tenant is not created again if its only member fails right after a removal',
  3,
  async (run) => {
    for (const node of [1, 2]) expect(await run.remove(node)).toBe('removed');
    await run.restartWith({ MEMBERS: '1' });
    await run.create('lone', {});
    await run.create('implicit');
    for (let count = 0; count < 4; count += 1) await run.add();
    expect(await run.remove(3)).toBe('removed');
    // Only this node has no founding slot.
    run.expectOn(['lone', 'implicit'], [7]);
    stopNode(run, 7);
    for (const site of run.fleet.sites) run.fleet.crashRouter(site);
    expect((await run.send('PUT', '/admin/tenants/implicit', {})).outcome).toBe('failed');
    const paths = ['/t/lone/v1/kv/k', '/t/implicit/v1/kv/k'];
    for (const path of paths) expect((await run.send('GET', path)).status).toBeGreaterThan(500);
    run.fleet.down.delete(7);
    for (const path of paths) await run.ok('GET', path);
  },
);

scenario('a tenant can be created while a node without founding slots is down', 3, async (run) => {
  for (const node of [1, 2]) expect(await run.remove(node)).toBe('removed');
  await run.add();
  await run.add();
  stopNode(run, 5);
  for (const name of ['new-a', 'new-b', 'new-c']) await run.create(name, {});
});

scenario(
  'a node that has left offers no slots to a creation that it began earlier',
  3,
  async (run) => {
    expect(await run.remove(3)).toBe('removed');
    const slotsOn = (NODE: string) => founderSlots({ ...run.fleet.vars, NODE }, defaultTenant);
    expect([slotsOn('1'), slotsOn('3')]).toEqual([[1, 2], []]);
  },
);

for (const returns of [true, false])
  scenario(
    `a leaving node fails with an implicit tenant's only copy, and ${returns ? 'returns' : 'is given up'}`,
    3,
    async (run) => {
      await run.restartWith({ MEMBERS: '1' });
      await run.create('new-a');
      run.expectOn(['new-a'], [3]);
      const removal = run.remove(3, { site: 1 });
      await run.untilLeaving();
      stopNode(run, 3);
      expect(await removal).toContain('may have the only copy');
      await run.fleet.sleep(60_000);
      expect(run.fleet.sites).toEqual([1, 2, 3]);
      if (!returns) {
        expect(await run.remove(3)).toContain('tenant new-a has no available member');
        await run.ok('DELETE', '/admin/tenants/new-a?purge=1');
        return expect(await run.remove(3)).toBe('removed');
      }
      run.fleet.down.delete(3);
      await run.expectSettled();
      expect(run.fleet.sites).toEqual([1, 2]);
      await run.ok('GET', '/t/new-a/v1/kv/k');
    },
  );

scenario('a cluster that version 0.3.0 has shrunk can create tenants again', 5, async (run) => {
  await run.create('usual', {});
  for (const node of [4, 5]) stopNode(run, node);
  await run.fleet.inRouter(1, (env) =>
    changeNodes({ env, deadline: startDeadline(30_000, steadyMs()) }, ({ next, nodes, ring }) => ({
      next,
      nodes: nodes.slice(0, 3),
      ring: ring.map((position) => (position.node > 3 ? { node: 0, since: 2 } : position)),
    })),
  );
  await run.expectSettled();
  await run.create('later', {});
  await run.create('implicit');
  run.expectOn(['usual', 'later', 'implicit', 'default', '_system'], [1, 2, 3]);
});

scenario('a tenant with one member by default does not stop growing at two', 3, async (run) => {
  expect(await run.remove(3)).toBe('removed');
  await run.restartWith({ MEMBERS: '1' });
  await run.create('small', {});
  await run.restartWith({ MEMBERS: '' });
  await run.create('other');
  await run.fleet.sleep(20_000);
  run.expectOn(['small'], [1, 2]);
  await run.add();
  run.expectOn(['small'], [1, 2, 4]);
});

scenario('an interrupted move does not change the size of an implicit tenant', 5, async (run) => {
  await run.restartWith({ MEMBERS: '1' });
  await run.create('implicit');
  const [node = 0] = run.nodesOf('implicit');
  const site = (node % 5) + 1;
  const removal = run.remove(node, { site });
  const voters = () => membersOf(run.fleet.group('implicit'))[0]?.voters;
  for (let ms = 0; ms < 5_000 && voters()?.length !== 2; ms += 1) await run.fleet.sleep(1);
  run.fleet.crashRouter(site);
  expect(await removal).toBeUndefined();
  expect(await run.remove(node)).toBe('removed');
  await run.fleet.sleep(60_000);
  expect(voters()).toHaveLength(1);
});

scenario(
  'a node that never responds is removed within the default timeout of etcdctl',
  3,
  async (run) => {
    await run.create('usual', {});
    const body = JSON.stringify({ ID: await run.idOf(3) });
    run.fleet.blocks.add({
      how: 'drop',
      affects: (_, from, to) => [from.site, to.site].includes(3),
    });
    await run.send('GET', '/admin/tenants', undefined, { site: 1 });
    const init = {
      method: 'POST',
      body,
      headers: { authorization: 'Bearer secret', 'grpc-timeout': '5S' },
    };
    const { exchange } = await run.exchange('https://quorate/v3/cluster/member/remove', init, 1);
    expect(exchange.status, exchange.text).toBe(200);
  },
);

scenario('a slow check of the tenants stops at the timeout of the request', 3, async (run) => {
  await run.create('usual', {});
  const body = JSON.stringify({ ID: await run.idOf(3) });
  run.fleet.blocks.add({ how: 'drop', affects: (id) => id === 'usual' });
  const headers = { authorization: 'Bearer secret', 'grpc-timeout': '1S' };
  const init = { method: 'POST', body, headers };
  const { exchange } = await run.exchange('https://quorate/v3/cluster/member/remove', init, 1);
  expect(exchange.text).toContain('not all tenants could be checked');
});

scenario('of two removals at once, one is refused', 3, async (run) => {
  const results = await Promise.all([1, 2].map((node) => run.remove(node, { site: 3 })));
  expect(results.sort()).toEqual([expect.stringContaining('retry when it has left'), 'removed']);
  run.expectOn(['default', '_system'], run.fleet.sites);
});

scenario('tenants that are created during a removal avoid that node', 3, async (run) => {
  const removal = run.remove(3);
  await run.untilLeaving();
  const names = ['new-a', 'new-b', 'new-c'];
  const create = (name: string) => run.send('PUT', `/t/${name}/v1/kv/k`, 1, { site: 1 });
  const created = await Promise.all(names.map(create));
  // The first name has its slot 1 on the leaving node.
  expect(created.map(({ outcome }) => outcome)).toEqual(['failed', 'ok', 'ok']);
  expect(created[0]?.text).toContain('while a node is being removed');
  expect(await removal).toBe('removed');
  await run.create('new-a');
  run.expectOn(names, [1, 2]);
});

for (const calls of [0, 40, 80])
  scenario(
    `a removal finishes although its request crashes after ${calls} calls`,
    3,
    async (run) => {
      await run.create('usual', {});
      const removal = run.remove(3, { site: 1 });
      await run.untilLeaving();
      run.fleet.crashRouterLater(1, calls);
      expect(await removal).toBeUndefined();
      await run.expectSettled();
      expect(run.fleet.sites).toEqual([1, 2]);
      run.expectOn(['usual', 'default', '_system'], [1, 2]);
    },
  );

scenario('an interrupted removal leaves no unstarted member behind', 3, async (run) => {
  const peerURLs = ['http://n4:2380'];
  const { ID } = (await run.ok('POST', '/v3/cluster/member/add', { peerURLs })).member;
  const removal = run.send('POST', '/v3/cluster/member/remove', { ID }, { site: 1 });
  await run.untilLeaving();
  run.fleet.crashRouterLater(1, 0);
  expect((await removal).status).not.toBe(200);
  await run.expectSettled();
  const { members } = await run.ok('POST', '/v3/cluster/member/list', { linearizable: true });
  expect(members).toHaveLength(3);
});

scenario(
  'several changes of the nodes leave one job that repeats a failing pass',
  3,
  async (run) => {
    await run.create('usual', {});
    const block: Block = { how: 'refuse', affects: (id) => id === 'usual' };
    run.fleet.blocks.add(block);
    await addNode(run);
    await addNode(run);
    await run.fleet.sleep(20_000);
    const jobs = () => run.fleet.registryKeys('due/').filter((key) => key.endsWith('*nodes'));
    expect(jobs()).toHaveLength(1);
    run.fleet.blocks.delete(block);
    await run.fleet.sleep(100_000);
    expect(jobs()).toEqual([]);
    run.expectOn(['default'], [1, 2, 3, 4, 5]);
  },
);

for (const hasLeft of [true, false])
  scenario(
    `an undeleted default ${hasLeft ? 'drops' : 'keeps'} the unstarted member of a node that ${hasLeft ? 'has left' : 'may still join'}`,
    3,
    async (run) => {
      const unstarted = async (): Promise<{ ID: string }[]> => {
        const { json } = await run.insist('POST', '/v3/cluster/member/list', {
          linearizable: true,
        });
        return json.members.filter(({ name }: { name?: string }) => !name);
      };
      const peerURLs = ['http://n4:2380'];
      const { ID } = (await run.ok('POST', '/v3/cluster/member/add', { peerURLs })).member;
      await run.ok('DELETE', '/admin/tenants/default');
      if (hasLeft)
        await run.insist('POST', '/v3/cluster/member/remove', { ID: (await unstarted())[0]?.ID });
      await run.ok('POST', '/admin/tenants/default/undelete', { id: 'default' });
      expect(await unstarted()).toMatchObject(hasLeft ? [] : [{ ID }]);
    },
  );

scenario('a removal that cannot finish reports why, and can be repeated', 3, async (run) => {
  await run.create('usual', {});
  const removal = run.remove(3);
  await run.untilLeaving();
  const block: Block = { how: 'refuse', affects: (id) => id === 'usual' };
  run.fleet.blocks.add(block);
  expect(await removal).toMatch(/timed out: node n3 is still being removed \(tenant usual /);
  expect((await run.ok('GET', '/v1/nodes')).risk).toBe('the cluster is still removing n3');
  run.fleet.blocks.delete(block);
  expect(await run.remove(3)).toBe('removed');
});

for (const order of ['before', 'after'])
  scenario(`a tenant that is purged ${order} a node is lost does not need it`, 3, async (run) => {
    await run.add();
    await run.create('usual', {});
    await run.ok('PUT', '/t/usual/v1/members', { voters: [1, 2, 3], learners: [1004] });
    const purge = () => run.ok('DELETE', '/admin/tenants/usual?purge=1');
    if (order === 'before') await purge();
    stopNode(run, 4);
    expect(await run.remove(4)).toBe('removed');
    await run.fleet.sleep(20_000);
    if (order === 'after') await purge();
    await run.expectSettled();
    // A restore with --revive begins with this step.
    const vacated = await run.fleet.inRouter(1, (env) =>
      vacate({ env, deadline: startDeadline(30_000, steadyMs()) }, 'usual' as TenantId, vi.fn()),
    );
    expect(vacated).toBe('vacant');
  });

scenario('a move off a lost node ends when its tenant is purged', 3, async (run) => {
  await run.add();
  await run.create('usual', {});
  await run.ok('PUT', '/t/usual/v1/members', { voters: [1, 2, 3], learners: [1004] });
  await run.fleet.sleep(5_000);
  await run.ok('PUT', '/t/usual/v1/members', { voters: [1, 2, 1004], learners: [] });
  const free = run.fleet.siteOf('usual', 3);
  const block: Block = {
    how: 'refuse',
    affects: (id, _, to) => id === 'usual' && to.site === free,
  };
  run.fleet.blocks.add(block);
  stopNode(run, 4);
  expect(await run.remove(4)).toBe('removed');
  await run.fleet.sleep(30_000);
  expect(run.fleet.registryKeys('moves/')).toEqual(['moves/usual']);
  await run.ok('DELETE', '/admin/tenants/usual?purge=1');
  run.fleet.blocks.delete(block);
  await run.fleet.sleep(600_000);
  await run.expectSettled();
  expect(run.fleet.registryKeys('moves/')).toEqual([]);
});

scenario('a tenant keeps its size if it is adopted while a follower moves', 3, async (run) => {
  await run.add();
  await run.restartWith({ MEMBERS: '3' });
  await run.create('implicit');
  const group = run.fleet.group('implicit');
  const voters = () => group.status(1).voters;
  const node = run.fleet.siteOf('implicit', 3);
  const removal = run.remove(node, { site: 4 });
  for (let ms = 0; ms < 5_000 && voters().length !== 4; ms += 1) await run.fleet.sleep(1);
  // The group stays in its joint configuration.
  group.refuse = ({ from, to }) => from > 0 && to > 0;
  expect(voters()).toHaveLength(4);
  const adoption = run.send('PUT', '/admin/tenants/implicit', { adopt: true });
  await run.fleet.sleep(300);
  group.refuse = () => false;
  await Promise.all([adoption, removal]);
  await run.expectSettled();
  expect((await run.ok('GET', '/admin/tenants/implicit')).size).toBe(3);
});

scenario('a caller without permission starts no removal', 3, async (run) => {
  const { token } = await run.ok('POST', '/v1/tokens', { scope: 'write' });
  expect(await run.remove(3, { token })).toBe('etcdserver: permission denied');
  expect(nodeList(run.fleet.vars)?.version).toBe(1);
});

test('repeating an interrupted member add adds the node', async () => {
  const nodes = await new Nodes().start();
  const member = (action: string, body: object) =>
    nodes.call('POST', `/v3/cluster/member/${action}`, body);
  const urls = () => nodeList(nodes.vars)?.nodes.map(({ url }) => url);
  const members = async () => (await member('list', {}))?.json.members;
  /** Cuts off the registry as soon as `default` has a new log entry. */
  const interrupt = async (action: string, body: object) => {
    const logEnd = () => Math.max(...nodes.members('default').map(({ lastIndex }) => lastIndex));
    const before = logEnd();
    const registry = nodes.group('_system');
    registry.drop = () => logEnd() > before;
    expect((await member(action, body))?.json.message).toContain('timed out');
    registry.drop = () => false;
    await nodes.world.pass(30_000);
  };

  await nodes.call('PUT', '/v1/kv/k', 1);
  const peerURLs = ['http://n4:2380'];
  await interrupt('add', { peerURLs });
  expect([(await members()).length, urls()?.length]).toEqual([4, 3]);
  expect((await member('add', { peerURLs }))?.json.message).toContain('already exists');
  expect(urls()).toEqual(['http://n1', 'http://n2', 'http://n3', ...peerURLs]);
});

scenario('a peer URL with capital letters leaves no unstarted member', 3, async (run) => {
  const typed = 'http://N4:2380';
  await run.ok('POST', '/v3/cluster/member/add', { peerURLs: [typed] });
  const list = async () =>
    (await run.ok('POST', '/v3/cluster/member/list', { linearizable: true })).members;
  expect(await list()).toHaveLength(4);
  await joinNode(run, 4);
  await run.expectSettled();
  expect(await list()).toHaveLength(4);
  expect(await list()).toContainEqual(expect.objectContaining({ name: 'n4', peerURLs: [typed] }));
  expect(await run.remove(4)).toBe('removed');
  expect(await list()).toHaveLength(3);
});
