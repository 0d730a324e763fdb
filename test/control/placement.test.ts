import { expect, test } from 'vitest';
import {
  type NodeList,
  newSlotAt,
  nodeOf,
  slotOfJoined,
} from '../../self-hosted/common/node-list.ts';
import { desiredVoters, type Health } from '../../self-hosted/worker/control/voters.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import { routing } from '../support/routing.ts';
import { listOf } from './cluster.ts';

test('a group with more voters than nodes keeps none on a removed node', () => {
  const env = { routing, NODE: '1', NODES: JSON.stringify({ ...listOf(3), version: 4, next: 5 }) };
  const removed = slotOfJoined(4);
  const group = { voters: [1, 2, 3, 4, removed] };
  const voters = desiredVoters(
    env as GroupEnv,
    'acme' as TenantId,
    group,
    { members: [] },
    { target: 'keep' },
  );
  expect(voters).toEqual(expect.arrayContaining([1, 2, 3]));
  expect(voters).not.toContain(removed);
});

const id = 'acme' as TenantId;
const subsetsOf = (items: readonly number[]) =>
  items.reduce<number[][]>((all, item) => all.flatMap((some) => [some, [...some, item]]), [[]]);
const without = (items: readonly number[], ...others: (readonly number[])[]) =>
  items.filter((item) => !others.some((other) => other.includes(item)));

/** All numbers but `size` are nodes. `lost` voters have been down for longer than REPLACE_AFTER. */
function* inputsFor(nodes: readonly number[]) {
  for (const voters of subsetsOf(nodes))
    for (const down of subsetsOf(nodes)) {
      const up = without(voters, down);
      if (2 * up.length <= voters.length) continue;
      for (const lost of subsetsOf(without(voters, up)))
        for (const size of [1, 3, 5].filter((size) => size <= nodes.length))
          for (const leader of up) yield { voters, down, lost, size, leader };
    }
}

/** Returns the number of inputs, and the first ones that break a rule. */
function enumerate(list: NodeList) {
  const env = { routing, NODE: '1', NODES: JSON.stringify(list) } as GroupEnv;
  const staying = list.nodes.filter(({ leaving }) => !leaving).map(({ number }) => number);
  const slotAt = (node: number) => newSlotAt(env, id, node);
  const inputs = [...inputsFor(list.nodes.map(({ number }) => number))];
  const violations = inputs.flatMap((input) => {
    const { voters, down, lost, size, leader } = input;
    const plan = (present: number[], downNodes: number[], more: Health = {}) => {
      const group = { voters: present.map(slotAt), leaderPlace: slotAt(leader) };
      const members = downNodes.map((node) => ({ place: slotAt(node), error: 'unreachable' }));
      const health = { presumedLost: lost.map(slotAt), downNodes, ...more };
      const slots = desiredVoters(env, id, group, { members }, { target: size }, health);
      return slots.map((slot) => nodeOf(env, id, slot) ?? 0);
    };
    const next = plan(voters, down);
    const added = without(next, voters);
    const unusedUp = without(staying, next, down);
    const isAnyDown = (nodes: number[]) => nodes.some((node) => down.includes(node));
    const dropsHealthy = unusedUp.some((node) => voters.includes(node));
    const dropsSound = without(staying, next, lost).some((node) => voters.includes(node));
    const ifLearnersFail = plan(voters, [...down, ...added], { copying: added.map(slotAt) });
    const rules = {
      'has another size': new Set(next).size !== Math.min(size, staying.length),
      'uses a leaving node': without(next, staying).length > 0,
      'adds a node that is down': isAnyDown(added) && unusedUp.length > 0,
      'keeps a voter that is down': isAnyDown(next) && dropsHealthy,
      'keeps a lost voter': lost.some((node) => next.includes(node)) && unusedUp.length > 0,
      'moves a voter that is not lost': added.length > 0 && dropsSound,
      'abandons a learner': without(added, ifLearnersFail).length > 0,
      'moves again': without(plan(next, down, { presumedLost: [] }), next).length > 0,
    };
    return Object.entries(rules).flatMap(([rule, isBroken]) =>
      isBroken ? { rule, next, ...input } : [],
    );
  });
  return { count: inputs.length, violations: violations.slice(0, 3) };
}

test('for every input, health only ranks the choices of the planner', { tags: ['long'] }, () => {
  let total = 0;
  for (const list of [listOf(3), listOf(4, 3), listOf(5), listOf(5, 1)])
    for (let leaving = 0; leaving < list.next; leaving += 1) {
      const nodes = list.nodes.map((node) =>
        node.number === leaving ? { ...node, leaving: '1' } : node,
      );
      const { count, violations } = enumerate({ ...list, nodes });
      expect(violations, JSON.stringify(nodes)).toEqual([]);
      total += count;
    }
  expect(total).toBe(48_852);
});

test.each([
  [[], [1, 2, 4]],
  [[4], [1, 2, 3]],
])('a damaged voter moves to the free node, unless that is down (%j)', (downNodes, voters) => {
  const env = { routing, NODE: '1', NODES: JSON.stringify(listOf(4)) } as GroupEnv;
  const health = {
    presumedLost: [3],
    downNodes: downNodes.map((slot) => nodeOf(env, id, slot) ?? 0),
  };
  expect(desiredVoters(env, id, { voters: [1, 2, 3] }, { members: [] }, {}, health)).toEqual(
    voters,
  );
});
