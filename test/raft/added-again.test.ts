/**
 * A slot that was added and removed without learning of it is the same member when it is added
 * again (src/raft/README.md).
 */
import { expect, it } from 'vitest';
import { type Group, groupLedBy } from './support/group.ts';

/** D was a learner, and does not learn that it has been removed. */
function groupWithoutD(): Group {
  const group = groupLedBy('A');
  group.join('D');
  group.change('A', 'ABC', 'D');
  group.pass(60_000);
  group.isolate('D');
  group.change('A', 'ABC');
  group.pass(60_000);
  return group;
}

it('a re-added member does not learn of its old removal from a leader that has not applied the latest changes', () => {
  const group = groupLedBy('A', { settings: { appendEntriesMax: 2 } });
  group.join('D');
  group.isolate('D');
  group.change('A', 'ABC', 'D');
  group.pass(2_000);
  group.change('A', 'ABC');
  group.pass(60_000);
  for (const text of ['x', 'y', 'z']) group.propose('A', text);
  group.change('A', 'ABC', 'D');
  group.pass(60_000);
  // Its last instance has committed more than it applied.
  group.storage('A').applied = 7;
  group.restart('A');
  group.heal();
  group.repair('A');
  // No other member has confirmed the leader's commit index yet.
  group.settle(({ from, to }) => `${from}${to}`.includes('D'));
  expect(group.storage('D').removalReason).toBe(null);
  group.pass(60_000);
  expect(group.logOf('D')).toBe(group.logOf('A'));
});

it('a re-added member is not removed by a snapshot taken while it was out of the group', () => {
  const group = groupWithoutD();
  // Somebody else needs a snapshot at that time.
  group.isolate('C');
  group.propose('A', 'x');
  group.pass(60_000);
  group.compact('A', group.core('A').commitIndex);
  group.heal();
  group.isolate('D');
  group.repair('A');
  group.settle(({ type }) => type !== 'snapshot');
  group.change('A', 'ABC', 'D');
  group.heal();
  group.pass(60_000);
  expect(group.storage('D').removalReason).toBe(null);
  expect(group.logOf('D')).toBe(group.logOf('A'));
});

it('a member whose re-addition is uncommitted is not removed by a snapshot taken while it was out of the group', () => {
  const group = groupWithoutD();
  group.compact('A', group.core('A').commitIndex);
  group.heal();
  // D replies before a quorum does.
  group.isolate('B', 'C');
  group.change('A', 'ABC', 'D');
  group.pass(100);
  group.heal();
  group.pass(60_000);
  expect(group.storage('D').removalReason).toBe(null);
  expect(group.logOf('D')).toBe(group.logOf('A'));
});
