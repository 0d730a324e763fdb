/** Runs one attempt of a task, within its timeout and its claim. */
import type { ListedTask } from '../../../common/protocol/scheduled.ts';
import { attemptOf, type Claim, firstAttemptOf } from '../claims.ts';
import { type Ending, endingOfResult, failureOf } from '../endings.ts';

/** A claim outlasts its task's timeout by this much, for the claim's commit, the task's clean-up, its report, and clocks that differ. */
export const claimMarginMs = 5_000;
/** A task's signal is aborted at least this long before its claim ends. */
const abortMarginMs = 2_000;
/** After its signal, a task has this long to stop before its run ends. */
const cleanUpMs = 1_000;

export interface TaskClaim extends Claim {
  readonly tenant: string;
  readonly idempotencyKey: string;
  /** The time until the claim ends. */
  readonly leftMs: number;
  /** Whether other tasks run in the same object. */
  readonly hasNeighbors: boolean;
}

/** `stop` aborts the task early. `onStuck` is called if the task has ignored its signal, and is still running. */
export async function runTask(
  task: ListedTask,
  claim: TaskClaim,
  stop: AbortSignal,
  onStuck: () => void,
): Promise<Ending> {
  const leftMs = Math.min(task.timeoutMs, claim.leftMs - abortMarginMs);
  // With less time, the task would fail through no fault of its own.
  if (stop.aborted || leftMs < task.timeoutMs / 2) return { type: 'postponed' };
  const { call, tenant, idempotencyKey } = claim;
  const controller = new AbortController();
  const { signal } = controller;
  const abort = () => controller.abort(stop.reason);
  const firstAttemptMs = firstAttemptOf(call);
  const attempt = { ...attemptOf(tenant, claim), idempotencyKey, signal, firstAttemptMs };
  const message = `the task did not finish in ${task.timeoutMs} ms`;
  const abandoned = Promise.withResolvers<void>();
  const timers = [
    setTimeout(() => controller.abort(new DOMException(message, 'TimeoutError')), leftMs),
    setTimeout(() => abandoned.resolve(onStuck()), leftMs + cleanUpMs),
  ];
  stop.addEventListener('abort', abort);
  try {
    const result = await Promise.race([
      task.run(call.input, attempt, call.depth + 1),
      abandoned.promise,
    ]);
    // A task may return early because of its signal, and has not done its work then.
    signal.throwIfAborted();
    return endingOfResult(result);
  } catch (error) {
    const failure = failureOf(signal.reason ?? error);
    // A neighbor may have held the object's connections. The next attempt has none.
    return signal.aborted && claim.hasNeighbors ? { ...failure, type: 'interrupted' } : failure;
  } finally {
    stop.removeEventListener('abort', abort);
    for (const timer of timers) clearTimeout(timer);
  }
}
