/** Runs one attempt of a call that the leader has claimed. */
import { create } from '@bufbuild/protobuf';
import { type ProcedureCall, ProcedureCallSchema } from '../../common/gen/member_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import type { Declined, Outcome, Planner } from '../../common/protocol/procedures.ts';
import type { Attempt, ListedProcedure, ListedTask } from '../../common/protocol/scheduled.ts';
import { areCallsUnchanged } from '../../kv/commands/schedule.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { tenantNameOf } from './home.ts';
import { idempotencyKeyOf, withDerivedKeys } from './keys.ts';
import { type Claim, type Ending, endOf, firstAttemptOf } from './retries.ts';

/** Runs a procedure at this member until its commit succeeds, or it cannot continue. */
export type RunProcedure = (
  call: ProcedureCall,
  planner: Planner,
  deadline: number,
) => Promise<Outcome>;

/** A claim outlasts its task's timeout by this much, for the claim's commit, the task's clean-up, and clocks that differ. */
export const claimMarginMs = 5_000;
/** A task's signal is aborted at least this long before its claim ends. */
const abortMarginMs = 2_000;
/** After its signal, a task has this long to stop before its run ends. */
const cleanUpMs = 1_000;
const busyPauseMs = 100;

/** These refusals of a commit end by themselves or through an operator, and have alerts of their own. */
const tenantErrors: ReadonlySet<EtcdErrorName> = new Set<EtcdErrorName>([
  ...(['NoSpace', 'Corrupt', 'WritesRefused', 'DiskFull', 'TenantSuspended'] as const),
  ...(['ClocksDisagree', 'ClockUnconfirmed', 'NotCapable'] as const),
]);

const reasons: Readonly<Partial<Record<Declined, string>>> = {
  busy: 'txn-conflict: its keys stayed busy until its timeout',
  'too-large':
    'txn-too-large: it reads more than 1 MiB, or its commit has more than 128 comparisons or 1.5 MiB',
  'too-slow': 'it has waited for something other than `tx`; use a task for such work',
  unawaited: 'it has used `tx` after it returned; await every function that uses `tx`',
  'too-many-operations': 'txn-too-large: it has made more than 10,000 operations of `tx`',
};

function attemptOf(platform: Platform, member: LocalMember, { id, call }: Claim): Attempt {
  const { attempts, atMs } = call.progress;
  const tenant = tenantNameOf(platform, member.machine);
  return { tenant, id, attempt: attempts + 1, scheduledAt: new Date(atMs) };
}

const failureOf = (error: unknown): Ending => ({ type: 'failed', error });

/** `fetch` does not throw for an error status, and a short task simply returns its result. */
function endingOf({ status, body }: Response): Ending {
  // An unread body would keep its connection open.
  body?.cancel().catch(() => {});
  if (status >= 200 && status < 400) return { type: 'succeeded' };
  return failureOf(`it returned a response with the status ${status}`);
}

/** `untilMs` is the end of the claim. `stop` aborts the task early. */
export async function runTask(
  platform: Platform,
  member: LocalMember,
  task: ListedTask,
  claim: Claim & { readonly untilMs: number },
  stop: AbortController,
): Promise<Ending> {
  const isAdmitted = await platform.admitTask();
  const leftMs = Math.min(task.timeoutMs, claim.untilMs - abortMarginMs - platform.wallTime());
  if (member.isStopped || stop.signal.aborted) return { type: 'postponed' };
  // With less time, the task would fail through no fault of its own.
  if (!isAdmitted || leftMs < task.timeoutMs / 2) return { type: 'postponed' };
  const { input, depth } = claim.call;
  const idempotencyKey = idempotencyKeyOf(claim.call);
  const attempt = {
    ...attemptOf(platform, member, claim),
    idempotencyKey,
    signal: stop.signal,
    firstAttemptMs: firstAttemptOf(claim.call),
  };
  const timedOut = new DOMException(
    `the task did not finish in ${task.timeoutMs} ms`,
    'TimeoutError',
  );
  const abandoned = Promise.withResolvers<void>();
  const timers = [
    setTimeout(() => stop.abort(timedOut), leftMs),
    setTimeout(abandoned.resolve, leftMs + cleanUpMs),
  ];
  try {
    const result = await Promise.race([task.run(input, attempt, depth + 1), abandoned.promise]);
    // A task may return early because of its signal, and has not done its work then.
    stop.signal.throwIfAborted();
    return result instanceof Response ? endingOf(result) : { type: 'succeeded' };
  } catch (error) {
    return failureOf(stop.signal.reason ?? error);
  } finally {
    for (const timer of timers) clearTimeout(timer);
  }
}

/** Returns null if the procedure's own commit has ended the run. */
export async function runProcedure(
  platform: Platform,
  member: LocalMember,
  procedure: ListedProcedure,
  claim: Claim,
  run: RunProcedure,
): Promise<Ending | null> {
  const { input, depth } = claim.call;
  const planner = procedure.plannerFor(attemptOf(platform, member, claim));
  const end = () => endOf(platform, claim, procedure, { type: 'succeeded' });
  const isCurrent = () => areCallsUnchanged(member.machine.calls, [end()]);
  const withEnd: Planner = async (call, view) => {
    if (!isCurrent()) return { declined: 'other' };
    const plan = await planner(call, view);
    if (!('commit' in plan)) return plan;
    // The end comes first, so that the procedure can schedule or cancel its own ID.
    const steps = withDerivedKeys(plan.commit.calls, claim, member.machine.calls.home?.tenant);
    return { ...plan, commit: { ...plan.commit, calls: [end(), ...steps] } };
  };
  const call = create(ProcedureCallSchema, {
    name: claim.function,
    input,
    depth: depth + 1,
    mayWait: true,
  });
  const deadline = platform.now() + procedure.timeoutMs;
  let outcome = await run(call, withEnd, deadline);
  while (isBusy(outcome) && platform.now() + 2 * busyPauseMs < deadline) {
    await platform.yieldTurn(busyPauseMs);
    outcome = await run(call, withEnd, deadline);
  }
  if ('result' in outcome) return null;
  // A step that ends the run either follows the procedure's commit and does nothing, or precedes it and makes it fail.
  if (!isCurrent() || !('declined' in outcome)) return { type: 'postponed' };
  const { declined, refusal, error } = outcome;
  if (refusal && tenantErrors.has(refusal)) return { type: 'postponed' };
  return failureOf(declined === 'threw' ? error : (error ?? reasons[declined] ?? declined));
}

const isBusy = (outcome: Outcome) => 'declined' in outcome && outcome.declined === 'busy';
