/** Decides what becomes of a call after an attempt (README.md). */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import {
  CallProgressSchema,
  type CallStep,
  CallStepSchema,
  type RunEndSchema,
} from '../../common/gen/schedule_pb.js';
import type { RetryPolicy } from '../../common/protocol/scheduled.ts';
import { currentPeriod } from '../../kv/commands/call-states.ts';
import type { Call } from '../../kv/state/calls.ts';
import type { Platform } from '../platform.ts';
import { type Claim, firstAttemptOf, stepEnding } from './claims.ts';
import { blockedError, type Ending, type Failure, isFailure } from './endings.ts';

type Host = Pick<Platform, 'wallTime' | 'random' | 'randomId'>;
type Change = Omit<MessageInitShape<typeof RunEndSchema>, 'token' | '$typeName'>;
/** Undefined if this Worker does not list the function. */
type Policy = RetryPolicy | undefined;

/** The first pause is 2 to 4 seconds, and each is four times the last, so nine attempts take about 18 hours. */
const firstPauseMs = 2_000;
const pauseFactor = 4;
const growingPausesMax = 8;

/** Returns the step that ends the run. */
export function endOf(host: Host, claim: Claim, policy: Policy, ending: Ending): CallStep {
  return stepEnding(claim, changeAfter(host, claim, policy, ending));
}

/** The object that has run the attempt logs it, because only that has the error's stack. */
export function logAttempt(
  log: Pick<Platform, 'logFailure'>,
  tenant: string,
  claim: Claim,
  policy: Policy,
  ending: Ending,
): void {
  if (!isFailure(ending)) return;
  const attempt = `attempt ${claim.call.progress.attempts + 1} of ${claim.function} ${JSON.stringify(claim.id)}`;
  const outcome = isFinal(claim.call, policy, ending) ? 'has failed for good' : 'has failed';
  log.logFailure(`Tenant ${tenant}: ${attempt} ${outcome}:`, ending.cause ?? ending.error);
}

function changeAfter(host: Host, claim: Claim, policy: Policy, ending: Ending): Change {
  const { call } = claim;
  const { progress, everyMs } = call;
  const now = host.wallTime();
  if (ending.type === 'postponed') return { progress };
  if (ending.type === 'blocked') return { progress: { ...progress, error: blockedError } };
  if (!isFailure(ending)) return everyMs > 0 ? { progress: nextPeriod(call, now) } : {};
  const { error } = ending;
  const { attempts, interruptions, counted, isExcused } = countsAfter(call, ending);
  const firstAttemptMs = firstAttemptOf(call) || claim.begunMs || progress.dueMs;
  // A repeating call shows the error of the period that has failed for good.
  const shown = progress.failedAtMs > 0 ? progress.error : error;
  const failed = { ...progress, attempts, interruptions, error: shown, firstAttemptMs };
  if (isExcused) return { progress: failed };
  if (!isFinal(call, policy, ending))
    return { progress: { ...failed, dueMs: now + pauseMs(host, counted, everyMs) } };
  const rest = everyMs > 0 ? nextPeriod(call, now) : { ...failed, dueMs: 0 };
  const handler = ending.type !== 'unclear' && policy?.onFailure;
  return {
    progress: { ...rest, error, failedAtMs: progress.atMs },
    ...(handler && { onFailure: report(host, claim, handler, attempts, error) }),
  };
}

/** A single interruption may have been another call's fault, or nobody's, so it costs no attempt and no pause. */
function countsAfter({ progress }: Call, { type }: Failure) {
  const attempts = progress.attempts + 1;
  const interruptions = progress.interruptions + Number(type === 'interrupted');
  const counted = attempts - Number(interruptions === 1);
  const isExcused = type === 'interrupted' && interruptions === 1;
  return { attempts, interruptions, counted, isExcused };
}

/** Whether the failure sets the call aside, or gives up its current period. */
function isFinal(call: Call, policy: Policy, failure: Failure): boolean {
  const { counted, isExcused } = countsAfter(call, failure);
  if (failure.type === 'rejected' || failure.type === 'unclear') return true;
  return !isExcused && counted >= (policy?.attempts ?? Infinity);
}

/** Periods count from the first time, so they do not drift. If several have fallen due, the latest runs at once. */
function nextPeriod({ progress, everyMs }: Call, now: number) {
  const nextMs = progress.atMs + everyMs;
  // Under rules 21, a call can start with a period that is long past. That run stands for the then current one too.
  const startedMs = currentPeriod(
    progress.atMs,
    everyMs,
    progress.firstAttemptMs || progress.dueMs,
  );
  const atMs = currentPeriod(startedMs + everyMs, everyMs, now);
  const skippedPeriods = (atMs - nextMs) / everyMs;
  return create(CallProgressSchema, { atMs, dueMs: Math.max(atMs, now), skippedPeriods });
}

/** The jitter separates the calls that have failed together. A repeating call never pauses for longer than its period. */
function pauseMs(host: Host, attempts: number, everyMs: number): number {
  const shortest = firstPauseMs * pauseFactor ** (Math.min(attempts, growingPausesMax) - 1);
  return Math.min(everyMs || Infinity, Math.round(shortest * (1 + host.random())));
}

/** Schedules the procedure that takes a `FailedCall` (client/scheduled/types.ts). */
function report(host: Host, claim: Claim, name: string, attempts: number, error: string) {
  const { id, call } = claim;
  const failed = { function: claim.function, id, scheduledAtMs: call.progress.atMs };
  // The input is already JSON.
  const given = call.input && `,"input":${call.input}`;
  const input = JSON.stringify({ ...failed, attempts, error }).replace(/}$/, () => `${given}}`);
  const key = host.randomId();
  const action = { case: 'add', value: { input, key } } as const;
  return create(CallStepSchema, { function: name, id: key, action });
}
