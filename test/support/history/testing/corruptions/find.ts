/** Finds the operations of a correct history into which a fault can be injected. */
import {
  branchOf,
  type CompletedOperation,
  hasChanged,
  isCompleted,
  type Operation,
  type TxnStep,
  type Version,
} from '../../../../../cli/linearizability/history.ts';

/** A write of unknown outcome may explain an injected fault. */
export function hasUnknown(operations: readonly Operation[]): boolean {
  return operations.some(({ outcome }) => outcome.type === 'unknown');
}

/** Linearizable reads of one key that found it. */
export function gets(operations: readonly Operation[]): CompletedOperation[] {
  return operations.filter((item): item is CompletedOperation => isPlainRead(item, 'get'));
}

export function ranges(operations: readonly Operation[]): CompletedOperation[] {
  return operations.filter((item): item is CompletedOperation => isPlainRead(item, 'range'));
}

function isPlainRead(operation: Operation, kind: 'get' | 'range'): boolean {
  const { success, compares, serializable } = operation.call;
  const [step] = success;
  if (serializable || compares.length > 0 || success.length !== 1) return false;
  if (step?.kind !== kind || ('at' in step && step.at !== undefined)) return false;
  return isCompleted(operation) && foundBy(operation).length > 0;
}

export function keyOf(read: CompletedOperation): string {
  return (read.call.success[0] as TxnStep & { kind: 'get' }).key;
}

export function foundBy({ outcome }: Operation): readonly Version[] {
  if (outcome.type !== 'ok') return [];
  return outcome.answers.flatMap((answer) =>
    answer.kind === 'get' || answer.kind === 'range' ? answer.found : [],
  );
}

export function writerOf(
  operations: readonly Operation[],
  read: CompletedOperation,
): CompletedOperation | undefined {
  const [version] = foundBy(read);
  return operations
    .filter(isCompleted)
    .find(({ outcome }) => hasChanged(outcome) && outcome.revision === version?.modRevision);
}

export function versionBefore(
  operations: readonly Operation[],
  read: CompletedOperation,
): Version | undefined {
  const [version] = foundBy(read);
  return version && olderVersion(operations, version.key, version.modRevision);
}

/** Returns a version that an acknowledged put wrote below this revision. */
export function olderVersion(
  operations: readonly Operation[],
  key: string,
  below: number,
): Version | undefined {
  for (const { call, outcome } of operations.toReversed()) {
    if (outcome.type !== 'ok' || outcome.revision >= below) continue;
    const step = branchOf(call, outcome.succeeded).find(
      (item) => item.kind === 'put' && item.key === key,
    );
    if (step?.kind === 'put') return { key, value: step.value, modRevision: outcome.revision };
  }
  return undefined;
}

export function putsOf(
  operations: readonly Operation[],
  type: string,
  { key, value }: Version,
): Operation[] {
  return operations.filter(
    ({ call, outcome }) =>
      outcome.type === type &&
      call.success.some((step) => step.kind === 'put' && step.key === key && step.value === value),
  );
}
