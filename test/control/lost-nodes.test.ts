// @module-tag long
/** Nodes that stay down, and the copies that they leave behind, in a simulated cluster. */
import { afterEach, expect, test, vi } from 'vitest';
import { membersOf } from '../sim/deployment/members.ts';
import { requestRemoval, retireNode } from '../sim/deployment/nodes.ts';
import { holdsData } from '../sim/deployment/sites.ts';
import { hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';
import { Operator, scenario } from './operator.ts';
import { after, deployed, put, read } from './recovery.ts';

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
