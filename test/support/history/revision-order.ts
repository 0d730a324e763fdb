/**
 * Checks revisions against real time: an operation that begins after another has completed is
 * served at no lower revision, and a write gets a higher one. This takes one sweep over the events,
 * in O(n log n).
 */

import {
  type CompletedOperation,
  hasChanged,
  isCompleted,
  type Operation,
} from '../../../cli/linearizability/history.ts';
import { textOf } from '../../../cli/linearizability/text.ts';
import type { Report } from './report.ts';

/**
 * For each operation ID, the operation with the highest revision that had completed when it began.
 */
export type Floors = ReadonlyMap<number, CompletedOperation>;

/**
 * Serializable reads raise the floor too, because they return committed data, although they may be
 * stale themselves.
 */
export function floorsOf(operations: readonly Operation[]): Floors {
  const ended = operations.filter(isCompleted).sort((a, b) => a.completed - b.completed);
  const begun = [...operations].sort((a, b) => a.invoked - b.invoked);
  const floors = new Map<number, CompletedOperation>();
  let newest: CompletedOperation | undefined;
  let at = 0;
  for (const operation of begun) {
    for (; (ended[at]?.completed ?? Number.POSITIVE_INFINITY) < operation.invoked; at += 1) {
      const candidate = ended[at] as CompletedOperation;
      if (!newest || candidate.outcome.revision >= newest.outcome.revision) newest = candidate;
    }
    if (newest) floors.set(operation.id, newest);
  }
  return floors;
}

export function checkRealTime(
  operations: readonly Operation[],
  floors: Floors,
  report: Report,
): void {
  for (const operation of operations) {
    if (!isCompleted(operation) || operation.call.serializable) continue;
    const floor = floors.get(operation.id);
    if (floor === undefined || isAbove(operation, floor)) continue;
    const rule = floor.client === operation.client ? 'client order' : 'real time';
    report.add(rule, `${textOf(operation)} began after the end of ${textOf(floor)}`);
  }
}

/** The revisions that one member serves never decrease, even for serializable reads. */
export function checkMembers(operations: readonly Operation[], report: Report): void {
  const byMember = new Map<string, CompletedOperation[]>();
  for (const operation of operations) {
    if (!isCompleted(operation) || operation.outcome.servedBy === undefined) continue;
    const served = byMember.get(operation.outcome.servedBy);
    if (served) served.push(operation);
    else byMember.set(operation.outcome.servedBy, [operation]);
  }
  for (const served of byMember.values()) {
    const floors = floorsOf(served);
    for (const operation of served) {
      const floor = floors.get(operation.id);
      if (!operation.call.serializable || !floor || isAbove(operation, floor)) continue;
      report.add('member order', `${textOf(operation)} began after the end of ${textOf(floor)}`);
    }
  }
}

function isAbove({ outcome }: CompletedOperation, floor: CompletedOperation): boolean {
  if (outcome.revision > floor.outcome.revision) return true;
  return outcome.revision === floor.outcome.revision && !hasChanged(outcome);
}
