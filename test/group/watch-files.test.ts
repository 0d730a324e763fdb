/** Watches at a node that is short of open files, through the real router and members in virtual time. */
import { expect, it } from 'vitest';
import { spareFiles } from '../../self-hosted/common/spare-files.ts';
import { key, listOf, Nodes, path } from '../control/cluster.ts';
import { HttpWatch } from '../sim/watch/http-watch.ts';

const restPath = '/t/acme/v1/watch?key=k';

/** The router runs on a follower's node, or on one without a member. */
async function start(at: 'follower' | 'no member') {
  const nodes = await new Nodes(listOf(5)).start();
  await nodes.call('PUT', path, { size: 3 });
  await nodes.call('PUT', key, 1);
  await nodes.world.pass(1_000);
  const group = nodes.group('acme');
  expect(group.leader()).toBe(1);
  Object.assign(nodes.vars, { NODE: String(nodes.nodeOf('acme', at === 'follower' ? 2 : 4)) });
  const request = () =>
    nodes.stream(
      new Request(`http://localhost${restPath}`, { headers: { authorization: 'Bearer secret' } }),
    );
  return { nodes, group, request };
}

it("etcd's watches at the local member outlast a lost quorum, and those of /v1 end", async () => {
  const { nodes, group } = await start('follower');
  const body = { create_request: { key: btoa('k') } };
  const atLeader = await HttpWatch.open(nodes, '/t/acme/v3/watch', { body });
  spareFiles().own = 0;
  const local = await HttpWatch.open(nodes, '/t/acme/v3/watch', { body });
  const rest = await HttpWatch.open(nodes, restPath);
  await nodes.world.pass(3_000);
  expect(group.status(2).watches.watches).toBe(2);
  group.drop = ({ from, to }) => [from, to].some((slot) => slot === 1 || slot === 3);
  await nodes.world.pass(30_000);
  expect([atLeader, local, rest].map(({ isClosed }) => isClosed)).toEqual([false, false, true]);
  group.drop = () => false;
  await nodes.call('PUT', key, 2);
  await nodes.world.pass(15_000);
  for (const { messages } of [atLeader, local])
    expect(messages.at(-1).result.events).toHaveLength(1);
});

it('a node without a member starts a burst of watches that fits', async () => {
  const { nodes, group, request } = await start('no member');
  const count = () => (spareFiles().own = 120 - 2 * group.status(1).watches.watches);
  count();
  const responses = Array.from({ length: 30 }, request);
  for (let counts = 0; counts < 40; counts += 1) await nodes.world.pass(250).then(count);
  for (const { status } of await nodes.world.settle(Promise.all(responses)))
    expect(status).toBe(200);
});

it('a node without a member or files refuses a watch as overloaded', async () => {
  const { nodes, request } = await start('no member');
  spareFiles().own = 0;
  expect(await (await nodes.world.settle(request())).json()).toMatchObject({
    status: 503,
    code: 'overloaded',
    detail: expect.stringContaining('open files'),
  });
});
