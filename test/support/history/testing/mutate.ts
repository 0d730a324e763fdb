/** Makes one random change to a history. The result may or may not be correct. */

import type {
  Operation,
  StepResult,
  Success,
  Version,
} from '../../../../cli/linearizability/history.ts';
import type { Random } from '../../random.ts';
import { foundBy } from './corruptions/find.ts';

type Mutation = (random: Random, operations: Operation[]) => void;

export function mutate(random: Random, operations: readonly Operation[]): Operation[] {
  const copy = [...operations];
  random.pick(mutations)(random, copy);
  return copy;
}

const mutations: readonly Mutation[] = [
  // Changes a result.
  (random, operations) =>
    changeOutcome(random, operations, (outcome) => {
      const versions = operations.flatMap(foundBy);
      const answers = outcome.answers.map((answer) => mutateResult(random, answer, versions));
      return { ...outcome, answers };
    }),
  (random, operations) =>
    changeOutcome(random, operations, (outcome) => {
      const revision = Math.max(1, outcome.revision + random.pick([-2, -1, 1, 2]));
      return { ...outcome, revision };
    }),
  // Swaps the revisions of two results.
  (random, operations) => {
    const [left, right] = [random.pick(operations), random.pick(operations)];
    if (left.outcome.type !== 'ok' || right.outcome.type !== 'ok') return;
    const [first, second] = [left.outcome.revision, right.outcome.revision];
    operations[operations.indexOf(left)] = {
      ...left,
      outcome: { ...left.outcome, revision: second },
    };
    const index = operations.indexOf(right);
    if (index >= 0)
      operations[index] = { ...right, outcome: { ...right.outcome, revision: first } };
  },
  // Turns an operation into a failed or unknown one.
  (random, operations) => {
    const index = random.integer(0, operations.length - 1);
    const operation = operations[index] as Operation;
    const type = random.pick(['failed', 'unknown'] as const);
    operations[index] = { ...operation, completed: Number.POSITIVE_INFINITY, outcome: { type } };
  },
  (random, operations) => {
    operations.splice(random.integer(0, operations.length - 1), 1);
  },
  // Shifts an operation in time.
  (random, operations) => {
    const index = random.integer(0, operations.length - 1);
    const operation = operations[index] as Operation;
    const offset = random.integer(-8, 8) + 0.5;
    operations[index] = {
      ...operation,
      invoked: operation.invoked + offset,
      completed: operation.completed + offset,
    };
  },
];

function changeOutcome(
  random: Random,
  operations: Operation[],
  change: (outcome: Success) => Success,
): void {
  const succeeded = operations.filter(({ outcome }) => outcome.type === 'ok');
  if (succeeded.length === 0) return;
  const operation = random.pick(succeeded);
  if (operation.outcome.type !== 'ok') return;
  operations[operations.indexOf(operation)] = { ...operation, outcome: change(operation.outcome) };
}

function mutateResult(
  random: Random,
  answer: StepResult,
  versions: readonly Version[],
): StepResult {
  switch (answer.kind) {
    case 'put':
      return answer;
    case 'delete':
      return { ...answer, deleted: !answer.deleted };
    case 'get':
    case 'range': {
      if (random.next() < 0.3 || versions.length === 0) return { ...answer, found: [] };
      const version = random.pick(versions);
      const offset = random.next() < 0.3 ? 1 : 0;
      return { ...answer, found: [{ ...version, modRevision: version.modRevision + offset }] };
    }
  }
}
