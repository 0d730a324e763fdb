/**
 * Checks a history of any length by its revisions. etcd assigns one revision to each transaction
 * that changes something, and every response has a revision, so all operations have a total order.
 *
 *   - Each revision has one write, acknowledged or of unknown outcome, and each write one revision.
 *   - No operation sees an older state than one that completed before it began. A serializable
 *     read is compared only with the operations that the same member served.
 *   - Every result (of current, serializable and historical reads, compares and deletes) matches
 *     the state at its revision, for all keys of a transaction at once.
 *   - Failed writes are never observed, and neither are values that nobody wrote.
 *
 * A correct history always passes. Anything that an unobserved write of unknown outcome could
 * explain is accepted; the linearizability checker is exact in that case, for single keys. Sorting
 * dominates the cost, unless many revisions were written unobserved: then it is their number times
 * the number of unknown writes.
 */

import {
  type CompletedOperation,
  hasChanged,
  isCompleted,
  type Operation,
  type Version,
} from '../../../cli/linearizability/history.ts';
import { keysOf } from '../../../cli/linearizability/keys.ts';
import { textOf } from '../../../cli/linearizability/text.ts';
import { explain } from './explain.ts';
import { Observations } from './observations.ts';
import { Replay } from './replay.ts';
import { Report, type Violation } from './report.ts';
import { checkMembers, checkRealTime, floorsOf } from './revision-order.ts';

/** The state with which a history begins. */
export interface InitialState {
  readonly revision: number;
  readonly versions: readonly Version[];
}

/** Revisions that nobody has written: those above `after`, up to and including `to`. */
export interface SkippedRevisions {
  readonly after: number;
  readonly to: number;
}

export interface RevisionReport {
  /** The first violations. The list is empty if the history is consistent. */
  readonly violations: readonly Violation[];
  readonly violationCount: number;
  /** The number of revisions with an acknowledged write. */
  readonly acknowledged: number;
  /** The number of revisions that only one write of unknown outcome can have. */
  readonly explained: number;
  /** The number of revisions that any of several writes of unknown outcome can have. */
  readonly open: number;
}

/** etcd's empty store. */
const empty: InitialState = { revision: 1, versions: [] };

interface Recorded {
  readonly operations: readonly Operation[];
}

export function checkRevisions(
  { operations }: Recorded,
  initial = empty,
  skipped: SkippedRevisions | null = null,
): RevisionReport {
  const report = new Report();
  const floors = floorsOf(operations);
  checkRealTime(operations, floors, report);
  checkMembers(operations, report);
  const acknowledged = acknowledgedWrites(operations, initial.revision, report);
  const names = keysOf(operations);
  for (const { key } of initial.versions) names.add(key);
  const keys = [...names].sort();
  const observations = new Observations(operations, keys, deletableKeys(operations));
  const initialRevision = initial.revision;
  const explanation = explain(
    { operations, floors, observations, acknowledged, initialRevision, skipped },
    report,
  );
  new Replay(
    {
      operations,
      keys,
      initial: initial.versions,
      initialRevision,
      observations,
      acknowledged,
      explanation,
      floorOf: ({ id }) => floors.get(id)?.outcome.revision ?? 0,
    },
    report,
  ).run();
  return {
    violations: report.violations,
    violationCount: report.count,
    acknowledged: acknowledged.size,
    explained: explanation.certain.size,
    open: explanation.open.length,
  };
}

/** Throws, with the first violations, unless the history is consistent. */
export function assertRevisions(
  history: Recorded,
  initial = empty,
  skipped: SkippedRevisions | null = null,
): RevisionReport {
  const report = checkRevisions(history, initial, skipped);
  if (report.violationCount === 0) return report;
  const lines = report.violations.map(({ rule, text }) => `  ${rule}: ${text}`);
  throw new Error(
    [`the revisions of the history have ${report.violationCount} faults:`, ...lines].join('\n'),
  );
}

function acknowledgedWrites(
  operations: readonly Operation[],
  initialRevision: number,
  report: Report,
): Map<number, CompletedOperation> {
  const writes = new Map<number, CompletedOperation>();
  for (const operation of operations) {
    if (!isCompleted(operation) || !hasChanged(operation.outcome)) continue;
    const { revision } = operation.outcome;
    const other = writes.get(revision);
    if (other)
      report.add('one write a revision', `${textOf(operation)}, and also ${textOf(other)}`);
    else if (revision <= initialRevision)
      report.add('one write a revision', `written before the history: ${textOf(operation)}`);
    else writes.set(revision, operation);
  }
  return writes;
}

/** Keys that may have been deleted by somebody. */
function deletableKeys(operations: readonly Operation[]): Set<string> {
  const keys = new Set<string>();
  for (const { call, outcome } of operations) {
    if (outcome.type === 'failed') continue;
    for (const branch of [call.success, call.failure])
      for (const step of branch) if (step.kind === 'delete') keys.add(step.key);
  }
  return keys;
}
