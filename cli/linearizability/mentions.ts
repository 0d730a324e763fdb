/**
 * Collects what a history reveals about the versions of a key that writes of unknown outcome may
 * have created. This leaves the search only a few ways in which such a write may have happened,
 * without losing any that could matter.
 */
import { branchOf, type CompletedOperation, type Operation, stepsOf } from './history.ts';
import { hidden } from './register.ts';

export class Mentions {
  /** Values that a compare may have needed. */
  readonly compared = new Set<string>();
  /** Mod revisions that a compare may have needed. */
  readonly comparedRevisions = new Set<number>();
  /** Mod revisions, without those of acknowledged writes, at which a read saw this value. */
  readonly seen = new Map<string, Set<number>>();
  /** The number of puts of each value in writes of unknown outcome. */
  readonly writers = new Map<string, number>();

  /** Returns whether any compare or read distinguishes this value from unobserved ones. */
  isKnown(value: string): boolean {
    return this.compared.has(value) || this.seen.has(value);
  }

  /**
   * Returns the revisions that an unknown write of this value may have had. `hidden` stands for one
   * that no operation names.
   */
  revisionsOf(value: string): number[] {
    const seen = this.seen.get(value) ?? [];
    const unseenCompared = [...this.comparedRevisions].filter((revision) => !this.isSeen(revision));
    // Every read must be explained, so a value's only writer has a revision at which that value was
    // read.
    const isNeeded = this.seen.has(value) && this.writers.get(value) === 1;
    return isNeeded ? [...seen] : [...seen, ...unseenCompared, hidden];
  }

  private isSeen(revision: number): boolean {
    for (const revisions of this.seen.values()) if (revisions.has(revision)) return true;
    return false;
  }
}

/**
 * Collects the mentions of each key. Serializable and historical reads are left out, because they need
 * not be linearizable.
 */
export function mentionsByKey(operations: readonly Operation[]): Map<string, Mentions> {
  const byKey = new Map<string, Mentions>();
  const mentionsOf = (key: string) => byKey.getOrInsertComputed(key, () => new Mentions());
  const acknowledged = acknowledgedPuts(operations);
  for (const operation of operations) {
    const { call, outcome } = operation;
    if (call.serializable || outcome.type === 'failed') continue;
    addCompares(operation, acknowledged, mentionsOf);
    if (outcome.type === 'ok') addReads({ ...operation, outcome }, acknowledged, mentionsOf);
    else addUnknownPuts(operation, mentionsOf);
  }
  return byKey;
}

type MentionsOf = (key: string) => Mentions;

function addCompares(
  operation: Operation,
  acknowledged: ReadonlySet<number>,
  mentionsOf: MentionsOf,
): void {
  for (const { key, target, relation, operand } of operation.call.compares) {
    if (!mayHaveRun(operation, relation === '=', key)) continue;
    const { compared, comparedRevisions } = mentionsOf(key);
    if (target === 'value') compared.add(operand);
    else if (operand > 0 && !acknowledged.has(operand)) comparedRevisions.add(operand);
  }
}

function addReads(
  operation: CompletedOperation,
  acknowledged: ReadonlySet<number>,
  mentionsOf: MentionsOf,
): void {
  for (const { step, answer } of stepsOf(operation)) {
    if (answer.kind === 'put' || answer.kind === 'delete' || 'at' in step) continue;
    for (const { key, value, modRevision } of answer.found) {
      if (acknowledged.has(modRevision)) continue;
      const { seen } = mentionsOf(key);
      seen.set(value, (seen.get(value) ?? new Set()).add(modRevision));
    }
  }
}

/** Counts the puts of both branches, because either may have run. */
function addUnknownPuts({ call }: Operation, mentionsOf: MentionsOf): void {
  for (const step of [...call.success, ...call.failure]) {
    if (step.kind !== 'put') continue;
    const { writers } = mentionsOf(step.key);
    writers.set(step.value, (writers.get(step.value) ?? 0) + 1);
  }
}

/**
 * Returns whether the branch that depends on a compare's operand ran, or may have written the key.
 * That is the success branch for =, and the failure branch for !=. The other branch works equally
 * well with an unobserved value.
 */
function mayHaveRun({ call, outcome }: Operation, succeeded: boolean, key: string): boolean {
  if (outcome.type === 'ok') return outcome.succeeded === succeeded;
  return branchOf(call, succeeded).some((step) => step.kind !== 'range' && step.key === key);
}

/** Revisions of acknowledged transactions that put something. */
function acknowledgedPuts(operations: readonly Operation[]): Set<number> {
  const revisions = new Set<number>();
  for (const { call, outcome } of operations)
    if (outcome.type === 'ok' && branchOf(call, outcome.succeeded).some(isPut))
      revisions.add(outcome.revision);
  return revisions;
}

function isPut({ kind }: { kind: string }): boolean {
  return kind === 'put';
}
