import { expect, test } from 'vitest';
import { type Call, type Calls, type DueCall, entryOf } from '../../src/kv/state/calls.ts';
import { Slots } from '../../src/node-do/scheduled/choice.ts';

/** Each function has a backlog, and those with lower numbers are older. */
function backlogs(count: number) {
  const callOf = ({ dueMs }: DueCall) => ({ isTask: true, progress: { dueMs } }) as Call;
  const lanes = Array.from({ length: count }, (_, n) => {
    const due = { function: `f${n}`, id: 'a', isTask: true, dueMs: n + 1, entry: '' };
    return { head: { ...due, entry: String(entryOf(due, callOf(due))) }, concurrency: 3 };
  });
  const find = (due: DueCall) => ({ call: callOf(due) });
  const calls = { runs: new Map(), queue: (head: DueCall) => [head], find } as unknown as Calls;
  return { calls, lanes };
}

test('older backlogs do not starve another function', () => {
  const { calls, lanes } = backlogs(5);
  const slots = new Slots(4);
  const next = () => {
    const { chosen } = slots.choose(calls, lanes, [], 100);
    for (const call of chosen) slots.recordStart(call);
    return chosen.map((call) => call.function).join();
  };
  expect([next(), next()]).toEqual(['f0,f1,f2,f3', 'f4,f0,f1,f2']);
});
