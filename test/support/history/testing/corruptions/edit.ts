/** Helpers that change one operation of a history, or append one. */

import {
  type CompletedOperation,
  isCompleted,
  type Operation,
  type Success,
  type TxnStep,
  txn,
} from '../../../../../cli/linearizability/history.ts';
import type { Random } from '../../../random.ts';

/** Appends a read that observes this value at a new revision. */
export function seenAgain(
  operations: readonly Operation[],
  key: string,
  value: string,
): Operation[] {
  const { outcome } = last(operations);
  const revision = outcome.revision + 1;
  const found = [{ key, value, modRevision: revision }];
  const read = { ...outcome, revision, answers: [{ kind: 'get', found }] } as const;
  return appended(operations, [{ kind: 'get', key }], read, 'last');
}

/** Returns the latest invocation time, and an empty successful outcome at the newest revision. */
export function last(operations: readonly Operation[]): { invoked: number; outcome: Success } {
  const succeeded = operations.filter(isCompleted);
  const revision = Math.max(...succeeded.map(({ outcome }) => outcome.revision));
  return {
    invoked: Math.max(...operations.map(({ invoked }) => invoked)),
    outcome: { type: 'ok', revision, succeeded: true, answers: [] },
  };
}

/** Appends an operation after all others. */
export function appended(
  operations: readonly Operation[],
  success: readonly TxnStep[],
  outcome: Operation['outcome'],
  client: string,
): Operation[] {
  const ends = operations.flatMap(({ invoked, completed }) =>
    Number.isFinite(completed) ? [invoked, completed] : [invoked],
  );
  const invoked = Math.max(...ends) + 1;
  const completed = outcome.type === 'ok' ? invoked + 1 : Number.POSITIVE_INFINITY;
  const times = { invoked, completed, invokedMs: invoked, completedMs: completed };
  return [
    ...operations,
    { id: operations.length, client, call: txn({ success }), ...times, outcome },
  ];
}

export function change(
  random: Random,
  candidates: readonly CompletedOperation[],
  operations: readonly Operation[],
  outcomeOf: (operation: CompletedOperation) => Success,
): Operation[] | null {
  if (candidates.length === 0) return null;
  const chosen = random.pick(candidates);
  return replaced(operations, chosen, { ...chosen, outcome: outcomeOf(chosen) });
}

export function replaced(
  operations: readonly Operation[],
  old: Operation,
  next: Operation,
): Operation[] {
  return operations.map((operation) => (operation === old ? next : operation));
}

export function withRevision(operation: CompletedOperation, revision: number): Operation {
  return { ...operation, outcome: { ...operation.outcome, revision } };
}
