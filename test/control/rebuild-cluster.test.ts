// @module-tag nightly
/** `--force-new-cluster`, in a simulated cluster. */
import { expect } from 'vitest';
import { nodeList } from '../../self-hosted/common/node-list.ts';
import { beginRebuild, finishRebuild } from '../../self-hosted/worker/endpoints/rebuild/cluster.ts';
import { peerUrlOf } from '../sim/deployment/sites.ts';
import { hour, minute } from '../sim/disaster.ts';
import { type Operator, scenario } from './lost-majority.ts';

const begin = ({ fleet }: Operator, node: number) => fleet.inRouter(node, beginRebuild);
const finish = ({ fleet }: Operator, node: number) => fleet.inRouter(node, finishRebuild);

async function rebuild(run: Operator, node: number) {
  expect(await begin(run, node)).toBeNull();
  await finish(run, node);
}

scenario(
  'one survivor becomes a redundant cluster, whose idle tenants are silent',
  { nodes: 3, vars: { BACKUP_EVERY: '' } },
  async (run) => {
    await run.create('acme');
    await run.put('implicit', 1);
    run.stop(1, 2);
    await rebuild(run, 3);
    const names = ['default', 'acme', 'implicit'];
    for (const name of names) expect(run.output).toContain(`Tenant ${name}: recovered`);
    expect(run.output).toContain('Recent writes, revocations');
    expect(run.survivorOf('acme')?.revision).toBeGreaterThan(1_000_000);
    await run.add(2);
    await run.expectSettled();
    await run.fleet.sleep(2 * hour);
    const called = new Set<string>();
    run.block((id) => !called.add(id));
    await run.fleet.sleep(48 * hour);
    expect(names.filter((name) => called.has(name))).toEqual([]);
    await run.create('next');
    run.stop(3);
    for (const name of [...names, 'next']) expect(await run.read(name)).toBe(1);
  },
);

scenario('a rebuild does not begin if a majority responds', { nodes: 3 }, async (run) => {
  run.stop(2, 3);
  void run.fleet.sleep(5_000).then(() => run.start(2));
  expect(await begin(run, 1)).toBe('a majority of the nodes responds');
  expect(run.fleet.sites).toEqual([1, 2, 3]);
});

scenario('a rebuild does not begin without the registry', { nodes: 3 }, async (run) => {
  run.stop(2, 3);
  run.fleet.group('_system').wipe(run.survivorOf('_system')?.place as number);
  expect(await begin(run, 1)).toContain('sound copy of the registry');
  expect(run.fleet.sites).toEqual([1, 2, 3]);
});

scenario('only one of two survivors rebuilds', { nodes: 5 }, async (run) => {
  run.stop(1, 2, 3);
  const refusal = 'another node is rebuilding the cluster';
  expect(await Promise.all([begin(run, 5), begin(run, 4)])).toEqual([refusal, null]);
  expect(await begin(run, 5)).toBe(refusal);
  await finish(run, 4);
  expect(await begin(run, 5)).toBe('a majority of the nodes responds');
});

scenario(
  'a survivor takes over from a node that fails during its rebuild',
  { nodes: 5 },
  async (run) => {
    run.stop(1, 2, 3);
    await begin(run, 4);
    run.stop(4);
    await rebuild(run, 5);
    expect(await run.read('default')).toBe(1);
  },
);

scenario('a rebuild uses the newest copy, and leaves a quorum alone', { nodes: 5 }, async (run) => {
  await run.create('a2', { size: 3 });
  await run.create('acme', { size: 5 });
  expect(run.voterNodes('a2')).toEqual([3, 4, 5]);
  const group = run.survivorOf('a2')?.groupId;
  run.stop(4);
  await run.put('acme', 2);
  run.stop(1, 2, 3, 5);
  const heal = run.block((id, from, to) => id === 'acme' && [from.site, to.site].includes(5));
  run.block(
    (id, from, to) =>
      id === 'acme' && from.slot > 0 && to.site === 4 && !run.output.includes('Rebuilt'),
  );
  run.start(4, 5);
  void run.fleet.sleep(minute).then(heal);
  await rebuild(run, 4);
  expect(await run.read('acme')).toBe(2);
  expect(run.survivorOf('a2')?.groupId).toBe(group);
  await run.add();
  await run.expectSettled();
  run.stop(4);
  expect([await run.read('acme'), await run.read('a2')]).toEqual([2, 1]);
});

scenario('a tenant without a copy never starts empty', { nodes: 5 }, async (run) => {
  await run.create('a2', { size: 3 });
  run.stop(3, 4, 5);
  await begin(run, 1);
  // This tenant holds up the rebuild once the registry is back.
  const heal = run.block((id, from) => id === 'a2' && from.site === 1 && !from.slot);
  const finished = finish(run, 1);
  await run.fleet.sleep(10_000);
  expect(await run.read('a2', 2)).toBe(503);
  heal();
  await finished;
  expect(run.output).toMatch(/Tenant a2: unavailable.*unavailable tenants: 1/s);
  await run.add();
  for (const site of run.fleet.routers) {
    const { status, text } = await run.send('PUT', '/t/a2/v1/kv/k', 2, { site });
    expect([status, text]).toEqual([503, expect.stringContaining('restore it from a backup')]);
  }
  expect(await run.remove(1)).toContain('purge the tenant');
  await run.ok('DELETE', '/admin/tenants/a2?purge=1');
  await run.create('a2');
  await run.expectSettled();
});

scenario('a rebuild reopens no deleted tenant', { nodes: 3 }, async (run) => {
  for (const name of ['closed', 'missed']) await run.create(name);
  const heal = run.block(
    (id, from, to) =>
      id === 'missed' && [from, to].some(({ site, slot }) => slot > 0 && site === 1),
  );
  for (const name of ['closed', 'missed']) await run.ok('DELETE', `/admin/tenants/${name}`);
  await run.fleet.sleep(10_000);
  run.stop(2, 3);
  heal();
  await rebuild(run, 1);
  expect(run.output).toContain('Deleted tenant missed (ID missed): unavailable');
  for (const name of ['closed', 'missed']) expect(await run.read(name)).toBeGreaterThan(400);
  for (const name of ['closed', 'missed'])
    await run.ok('POST', `/admin/tenants/${name}/undelete`, { id: name });
  await run.recover('missed');
  for (const name of ['closed', 'missed']) expect(await run.read(name)).toBe(1);
});

scenario('a rebuild finishes although its node keeps crashing', { nodes: 5 }, async (run) => {
  await run.create('acme', { size: 5 });
  await run.create('a2', { size: 3 });
  run.stop(3, 4, 5);
  await begin(run, 1);
  let crashes = 0;
  for (; nodeList(run.fleet.vars)?.rebuiltBy; crashes += 1) {
    run.fleet.crashRouterLater(1, 2 * crashes);
    await finish(run, 1);
    run.start(1);
  }
  expect(crashes).toBeGreaterThan(10);
  await run.add();
  await run.fleet.sleep(5 * minute);
  expect(await run.read('a2')).toBe(503);
  run.stop(1);
  for (const name of ['default', 'acme']) expect(await run.read(name)).toBe(1);
});

const pathOf = (name: string) => `/admin/tenants/${name}`;

/** Keeps changes from the registry's member on node 1, until the returned function is called. */
async function holdRegistryBack(run: Operator) {
  const heal = run.block(
    (id, from, to) =>
      id === '_system' && [from, to].some(({ site, slot }) => slot > 0 && site === 1),
  );
  await run.send('GET', '/admin/tenants');
  return heal;
}

async function rebuildWithout(run: Operator, lostChanges: () => Promise<void>) {
  const heal = await holdRegistryBack(run);
  await lostChanges();
  await run.fleet.sleep(2_000);
  run.stop(2, 3);
  heal();
  await rebuild(run, 1);
}

async function suspendAndResume(run: Operator, name: string) {
  for (const state of ['suspended', 'active']) await run.ok('PATCH', pathOf(name), { state });
}

scenario(
  'tenants change and grow although the registry has lost changes',
  { nodes: 3 },
  async (run) => {
    for (const name of ['acme', 'same', 'deleted', 'purged']) await run.create(name);
    await rebuildWithout(run, async () => {
      for (const quota_bytes of [50e6, 60e6])
        await run.ok('PATCH', pathOf('acme'), { quota_bytes });
      for (const name of ['same', 'deleted']) await suspendAndResume(run, name);
      for (const path of ['deleted', 'purged?purge=1']) await run.ok('DELETE', pathOf(path));
    });
    await run.ok('PATCH', pathOf('acme'), { state: 'suspended' });
    expect(await run.read('acme')).toBe(403);
    expect(run.output).toMatch(/Tenant deleted: unavailable.*delete it again/);
    expect(run.output).toMatch(/Tenant purged: unavailable.*purge it again/);
    for (const path of ['deleted', 'purged?purge=1']) await run.ok('DELETE', pathOf(path));
    await run.ok('POST', pathOf('deleted/undelete'), { id: 'deleted' });
    expect(await run.read('deleted')).toBe(1);
    await run.add(2);
    await run.expectSettled();
  },
);

for (const hasRecord of [true, false])
  scenario(
    `a replacement outlives the registry's loss of it (record: ${hasRecord})`,
    { nodes: 3 },
    async (run) => {
      await run.create('acme');
      if (hasRecord) await suspendAndResume(run, 'default');
      await rebuildWithout(run, async () => {
        for (const name of ['acme', 'default']) {
          await run.ok('POST', pathOf(`${name}/replace`), {});
          await run.insist('PUT', `/t/${name}/v1/kv/k`, 2);
        }
      });
      await run.fleet.sleep(minute);
      for (const name of ['acme', 'default']) expect(await run.read(name), run.output).toBe(2);
      await run.add(2);
      await run.expectSettled();
    },
  );

scenario(
  'a registry that was recovered alone overrules newer settings',
  { nodes: 0 },
  async (run) => {
    const names = ['deleted', 'replaced', 'resized'];
    for (const name of names) await run.create(name);
    const heal = run.block((id, from, to) => id === '_system' && [from.slot, to.slot].includes(3));
    for (const name of names) await suspendAndResume(run, name);
    run.block(
      (id, from, to) => id === '_system' && [from, to].some(({ slot }) => slot === 1 || slot === 2),
    );
    heal();
    await run.recover('_system', 3);
    const responses = [
      await run.send('DELETE', pathOf('deleted')),
      await run.send('POST', pathOf('replaced/replace'), {}),
      await run.send('PATCH', pathOf('resized'), { size: 5 }),
    ];
    expect(responses.map(({ status }) => status)).toEqual([200, 200, 200]);
    expect(await run.read('deleted')).toBeGreaterThan(400);
  },
);

scenario(
  'a tenant grows back if the nodes were lost during its resize',
  { nodes: 3 },
  async (run) => {
    await run.create('acme');
    const resize = run.send('PATCH', pathOf('acme'), { size: 1 });
    await run.fleet.sleep(30);
    run.stop(2, 3);
    await resize;
    await rebuild(run, 1);
    await run.add(2);
    await run.expectSettled();
  },
);

scenario('tenants without a copy return from their backups', { nodes: 3 }, async (run) => {
  await run.create('acme');
  await run.ok('POST', '/admin/backups');
  await run.fleet.sleep(10 * minute);
  const files = run.fleet.bucket.names('');
  const restore = (name: string) => {
    const backup = files.find((file) => file.startsWith(`${name}/`) && file.endsWith('.snapshot'));
    return run.ok('POST', pathOf(`${name}/restore`), { backup, replace: name === 'default' });
  };
  const erase = (id: string) => {
    for (const slot of run.fleet.group(id).slots) run.fleet.group(id).wipe(slot);
  };
  run.stop(2, 3);
  for (const id of ['default', 'acme']) erase(id);
  await rebuild(run, 1);
  for (const name of ['default', 'acme']) expect(await run.read(name)).toBe(503);
  await run.ok('DELETE', pathOf('acme?purge=1'));
  await restore('acme');
  erase('default');
  run.start(1);
  await restore('default');
  await run.add(2);
  await run.expectSettled();
  run.stop(1);
  // A router's first request for a reused name has to be retried.
  for (const site of run.fleet.routers) await run.read('acme', site);
  for (const name of ['default', 'acme']) expect(await run.read(name)).toBe(1);
});

scenario(
  'a purged `default` and pending nodes do not hinder a rebuilt cluster',
  { nodes: 3 },
  async (run) => {
    await run.ok('DELETE', pathOf('default?purge=1'));
    await run.insist('PUT', '/v1/kv/k', 2);
    for (const node of [4, 5])
      await run.insist('POST', '/v3/cluster/member/add', { peerURLs: [peerUrlOf(node)] });
    await run.fleet.sleep(2_000);
    run.stop(2, 3);
    await rebuild(run, 1);
    await run.add(2);
    await run.expectSettled();
    run.start(...run.fleet.sites);
    run.stop(1);
    expect(await run.read('default')).toBe(2);
  },
);
