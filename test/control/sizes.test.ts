/** How many members a tenant has on a single node, and how it grows when more nodes join. */

import { beforeEach, expect, it } from 'vitest';
import { adoptList, type NodeList } from '../../self-hosted/common/node-list.ts';
import { readSizes } from '../../self-hosted/worker/control/sizes.ts';
import { desiredVoters } from '../../self-hosted/worker/control/voters.ts';
import { wantedVoters } from '../../self-hosted/worker/control/wanted-voters.ts';
import type { MemberStatus, TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { groupSize } from '../../src/group/env.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { routing } from '../support/routing.ts';

function nodesOf(count: number, ring = count, version = 1): NodeList {
  const numbers = Array.from({ length: count }, (_, at) => at + 1);
  return {
    version,
    next: count + 1,
    ring: numbers.slice(0, ring).map((node) => ({ node, since: 1 })),
    nodes: numbers.map((number) => ({ number, name: `n${number}`, url: `http://n${number}` })),
  };
}

const envOf = (list: NodeList, vars: Partial<RouterEnv> = {}) =>
  ({ NODES: JSON.stringify(list), NODE: '1', MEMBERS: '', routing, ...vars }) as RouterEnv;

beforeEach(beginIsolate);

it.each([
  ['moves to a free node', 4, [1, 2, 4]],
  ['stays if every other node has a voter', 3, [1, 2, 3]],
])('a voter whose node is considered lost %s', (_, nodes, voters) => {
  const status = { members: [{ place: 3, error: 'unreachable' }] };
  const present = { voters: [1, 2, 3] };
  expect(
    desiredVoters(
      envOf(nodesOf(nodes)),
      'acme' as TenantId,
      present,
      status,
      { target: 3 },
      { presumedLost: [3] },
    ),
  ).toEqual(voters);
});

it.each([
  ['Cloudflare without the variable', { routing } as RouterEnv, 3],
  ['one node', envOf(nodesOf(1)), 1],
  ['two nodes', envOf(nodesOf(2, 1, 2)), 1],
  ['three nodes', envOf(nodesOf(3)), 3],
  ['one node that got two companions', envOf(nodesOf(3, 1, 3)), 3],
  ['three nodes, one of which has left', envOf({ ...nodesOf(2), ring: nodesOf(3).ring }), 3],
  ['five nodes', envOf(nodesOf(5)), 5],
  ['three nodes, but the operator wants one', envOf(nodesOf(3), { MEMBERS: '1' }), 1],
])('a new tenant: %s', (_, env, size) => {
  expect(groupSize(env)).toBe(size);
});

it.each([
  ['gets a member at each of three nodes', nodesOf(3), 'sized', [1], {}, [1, 2, 3]],
  ['gets them at the nodes that have joined', nodesOf(3, 1, 3), 'sized', [1], {}, [1, 1002, 1003]],
  ['stays alone with two nodes', nodesOf(2, 1, 2), 'sized', [1], {}, [1]],
  ['stays alone if it was made so', nodesOf(3), 'lone', [1], {}, [1]],
  ['stays alone if all are', nodesOf(3), 'sized', [1], { MEMBERS: '1' }, [1]],
  ['keeps three members with five nodes', nodesOf(5), 'sized', [1, 2, 3], {}, [1, 2, 3]],
  [
    'is on every node if it is `default`',
    nodesOf(4),
    'default',
    [1],
    { MEMBERS: '1' },
    [1, 2, 3, 4],
  ],
  [
    'grows to five if it is the registry',
    nodesOf(5),
    '_system',
    [1, 2, 3],
    { MEMBERS: '1' },
    [1, 2, 3, 4, 5],
  ],
])('a tenant %s', (_, list, name, voters, vars, expected) => {
  const tenant = name as TenantId;
  const env = envOf(list, vars);
  const own = { place: 1, born: true, leaderPlace: 1, voters } as unknown as MemberStatus;
  const status = { tenant, leader: 1, members: [own] };
  const slots = desiredVoters(env, tenant, own, status, name === 'lone' ? { target: 'keep' } : {});
  expect(slots).toEqual(expected);
});

it.each([
  ['grows into the lowest free places', null, [2], 3, [1, 2, 3]],
  ['shrinks from the highest, whoever leads', null, [1, 4, 7], 1, [1]],
  ['grows within a single node', nodesOf(1), [1], 3, [1, 2, 3]],
  ['shrinks within a single node', nodesOf(1), [1, 2, 3, 4, 5], 3, [1, 2, 3]],
  ['grows onto the nodes that have joined', nodesOf(3, 1, 3), [1], 3, [1, 1002, 1003]],
  ['shares nodes if there are too few', nodesOf(3), [1, 2, 3], 5, [1, 2, 3, 4, 5]],
])('a tenant with a chosen size %s', (_, list, voters, size, expected) => {
  const env = list === null ? ({} as RouterEnv) : envOf(list);
  const member = { voters, leaderPlace: voters.at(-1) as number };
  expect(
    desiredVoters(env, 'sized' as TenantId, member, { members: [] }, { target: size }),
  ).toEqual(expected);
});

it('a record follows its tenant to three members, unless an operator has chosen a size of one', async () => {
  const fleet = new ManualFleet({ ...envOf(nodesOf(1)) });
  const { env } = fleet.fake;
  const send = fleet.client(env);
  const path = '/admin/tenants';
  const sizeOf = async (name: string) => (await send('GET', `${path}/${name}`)).json.size;
  for (const name of ['usual', 'later']) await send('PUT', `${path}/${name}`);
  await send('PUT', `${path}/chosen`, { size: 1 });
  await send('PATCH', `${path}/later`, { size: 1 });
  expect(await Promise.all(['usual', 'chosen', 'later'].map(sizeOf))).toEqual([1, 1, 1]);
  adoptList(env, nodesOf(3, 1, 3));
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const names = ['usual', 'chosen', 'later'] as TenantId[];
  const sizes = await fleet.run(readSizes(context));
  expect(names.map((id) => wantedVoters(env, id, sizes.get(id) ?? {}, { voters: [1] }))).toEqual([
    3, 1, 1,
  ]);
  const usage = { atMs: 0, members: [1, 1002, 1003], bytes: 1, revision: 1 };
  await fleet.run(reportUsage(env, { id: 'usual', name: 'usual', ...usage }));
  expect(await sizeOf('usual')).toBe(3);
});
