import { expect, test } from 'vitest';
import { replayOf, simulate } from '../simulate.ts';
import { targetOf } from './application.ts';
import { type Added, checkTaskStart, Model, type Step, type TaskRun } from './checker.ts';

const seedsMax = 40;

test('rule 27: simulated calls run as promised', { tags: 'long', timeout: 900_000 }, async () => {
  const events = new Set<string>();
  // The checks would also pass if nothing happened, or if every transaction failed.
  const changes = ['replaced', 'kept', 'canceled', 'repeated', 'set aside'];
  const required = [
    ...changes.flatMap((change) => [`procedure ${change}`, `task ${change}`]),
    ...['transaction committed', 'procedure committed', 'read a call', 'read no call'],
    ...['unknown, and committed', 'unknown, and not applied'],
    ...['a call throws', 'a call crashes', 'a call hangs', 'a call ignores its signal'],
    ...['late alarm', 'batch lost', 'report lost', 'task objects crash', 'task object reset'],
    ...['procedure skipped periods', 'task skipped periods'],
    ...['task ran again after a success', 'running task removed', 'failed call retried'],
    ...['resize', 'suspend', 'restored in place', 'clone resumed', 'region lost'],
    ...['eviction', 'hanging tasks', 'alarms dropped before a request'].map(wokeDespite),
    ...["leader's alarm dropped", "leader's region lost"].map(wokeDespite),
  ];
  const missing = () => required.filter((event) => !events.has(event));
  // Any change of timing changes what a seed does, so the test runs as many as it needs.
  for (let seed = 1; seed <= seedsMax && missing().length > 0; seed++) {
    const occurred = await simulate(seed, undefined, 'scheduled').catch((error: Error) => {
      error.message += `\n${replayOf(seed, 'scheduled')}`;
      throw error;
    });
    for (const event of occurred) events.add(event);
  }
  expect(missing()).toEqual([]);
});

const wokeDespite = (trouble: string) => `woke despite: ${trouble}`;

const [procedure, task] = [targetOf('procedure', 'a'), targetOf('task', 'a')];
const add = (target: typeof task, call: number, more: Partial<Added> = {}): Step => {
  const timing = { earliestMs: 10, isExact: true, everyMs: 0, keeps: false };
  return { ...target, type: 'add', call, ...timing, ...more };
};
const ran = (call: number, scheduledAtMs = 10, startMs = scheduledAtMs): Step => {
  return { ...procedure, type: 'run', call, scheduledAtMs, startMs, attempt: 1, skippedPeriods: 0 };
};
const taskRun = (call: number, startMs: number, more: Partial<TaskRun> = {}): TaskRun => {
  const times = { scheduledAtMs: 10, startMs, endMs: startMs + 5, attempt: 1, skippedPeriods: 0 };
  const idempotencyKey = String(call);
  return { ...task, call, group: 'g', idempotencyKey, hasSucceeded: true, ...times, ...more };
};
const repeating = add(procedure, 1, { everyMs: 10 });

/** The n-th step is planned and applied at 20 n milliseconds. */
test.for<[string, Step[], TaskRun[]?]>([
  ['without its call', [add(procedure, 1), ran(1), ran(1)]],
  ['without its call', [add(procedure, 1), { ...procedure, type: 'cancel' }, ran(1)]],
  ['without its call', [add(procedure, 1), add(procedure, 2), ran(1)]],
  ['without its call', [add(procedure, 1), add(procedure, 2, { keeps: true }), ran(2)]],
  ['without its call', [], [taskRun(1, 10)]],
  ['run early', [add(procedure, 1), ran(1, 10, 9)]],
  ['run twice', [repeating, ran(1), ran(1)]],
  ['has vanished', [repeating, ran(1), ran(1, 30)]],
  ['past period', [repeating, ran(1), ran(1, 20, 20_000)]],
  ['drifted', [repeating, ran(1), ran(1, 21)]],
  ['wrong read', [add(procedure, 1), { ...procedure, type: 'read', call: null }]],
  ['is lost', [add(procedure, 1)]],
  ['is lost', [add(task, 1)], [taskRun(1, 10, { hasSucceeded: false })]],
  ['is lost', [add(task, 1), add(task, 2, { keeps: true })], [taskRun(1, 10)]],
  ['after its call was canceled', [add(task, 1), add(task, 2)], [taskRun(1, 30), taskRun(1, 40)]],
])('the model rejects history %#: %s', ([problem, steps, runs = []]) => {
  const commits = steps.map((step, n) => ({
    steps: [step],
    plannedAtMs: 20 * n,
    appliedByMs: 20 * n,
  }));
  expect(() => new Model('g', commits, runs).checkStored([])).toThrow(problem);
});

test.for<[string, TaskRun]>([
  ['overlap', taskRun(2, 12)],
  ['wrong idempotency key', taskRun(1, 20, { idempotencyKey: 'new' })],
  ['wrong idempotency key', taskRun(2, 20, { idempotencyKey: '1' })],
])('the checker rejects the second run %#: %s', ([problem, second]) => {
  expect(() => checkTaskStart(second, [taskRun(1, 10)], () => true)).toThrow(problem);
});
