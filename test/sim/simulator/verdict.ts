/**
 * Checks all responses to clients as one history.
 *
 * After a recovery there are two histories. The old group's is checked without exceptions. The new
 * group's starts from the survivor's state, and only writes that the old group acknowledged beyond
 * that state may be lost.
 */

import { assertLinearizable } from '../../../cli/linearizability/check.ts';
import {
  History,
  hasChanged,
  isCompleted,
  type Operation,
} from '../../../cli/linearizability/history.ts';
import { numericId } from '../../../src/node-do/ids.ts';
import { assertRevisions, type SkippedRevisions } from '../../support/history/revisions.ts';
import type { Simulation } from './simulation.ts';

const linearizabilityStepsMax = 200_000;

export function checkHistories(simulation: Simulation): void {
  const { groups, history } = simulation;
  if (groups.successorId === null) checkHistory(simulation, history);
  else {
    checkTokens(simulation, groups.successorId);
    checkHistory(simulation, oldGroupHistory(simulation, groups.successorId));
    checkHistory(
      simulation,
      newGroupHistory(simulation, groups.successorId),
      groups.current.skipped,
    );
  }
}

function checkHistory(
  simulation: Simulation,
  recorded: History,
  skipped: SkippedRevisions | null = null,
): void {
  const history = simulation.counters.resolve(recorded);
  try {
    assertLinearizable(history, { stepsMax: linearizabilityStepsMax });
  } catch (error) {
    simulation.fail(error instanceof Error ? error.message : String(error));
  }
  try {
    assertRevisions(history, undefined, skipped);
  } catch (error) {
    simulation.fail(error instanceof Error ? error.message : String(error));
  }
}

/**
 * The old group does not see the new group's operations, which began once the old one could no
 * longer write.
 */
function oldGroupHistory(simulation: Simulation, successorId: string): History {
  const begunMs = simulation.recovery.requestedAtMs ?? 0;
  return historyOf(simulation, (operation) => {
    if (isServedBy(operation, successorId))
      return operation.invokedMs < begunMs ? unknown(operation) : null;
    return isCompleted(operation) || operation.invokedMs < begunMs ? operation : null;
  });
}

function newGroupHistory(simulation: Simulation, successorId: string): History {
  const { groups, counts } = simulation;
  const held = groups.first.commonRevision(groups.current);
  return historyOf(simulation, (operation) => {
    if (!isCompleted(operation) || isServedBy(operation, successorId)) return operation;
    if (operation.outcome.revision <= held) return operation;
    if (!hasChanged(operation.outcome)) return null;
    counts.set(
      'writes that a recovery may lose',
      1 + (counts.get('writes that a recovery may lose') ?? 0),
    );
    return unknown(operation);
  });
}

/**
 * Revisions are fencing tokens, so every revision of the new group must exceed those of the old
 * one. The new group may repeat the stored result of an idempotent write that the old one committed.
 */
function checkTokens(simulation: Simulation, successorId: string): void {
  const { groups, recovery, writes } = simulation;
  const held = groups.first.commonRevision(groups.current);
  const begunMs = recovery.requestedAtMs ?? 0;
  const written = simulation.history.operations
    .filter(isCompleted)
    .filter(({ outcome }) => hasChanged(outcome));
  const isNew = (operation: (typeof written)[number]) =>
    isServedBy(operation, successorId) &&
    !(writes.haveKeys && operation.invokedMs < begunMs && operation.outcome.revision <= held);
  const [later, former] = [true, false].map((isLater) =>
    written
      .filter((operation) => isNew(operation) === isLater)
      .map(({ outcome }) => outcome.revision),
  ) as [number[], number[]];
  const lowest = Math.min(...later);
  const highest = Math.max(...former);
  if (lowest <= highest)
    simulation.fail(`the new group writes revision ${lowest}, and the old one had ${highest}`);
}

function isServedBy(operation: Operation, groupId: string): boolean {
  if (!isCompleted(operation)) return false;
  return operation.outcome.servedBy?.startsWith(`${numericId(groupId)}/`) ?? false;
}

function unknown(operation: Operation): Operation {
  const never = Number.POSITIVE_INFINITY;
  return { ...operation, completed: never, completedMs: never, outcome: { type: 'unknown' } };
}

function historyOf(
  { history }: Simulation,
  seen: (operation: Operation) => Operation | null,
): History {
  const part = new History(() => 0);
  for (const operation of history.operations) {
    const kept = seen(operation);
    if (kept) part.operations.push({ ...kept, id: part.operations.length });
  }
  return part;
}
