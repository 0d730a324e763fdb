/** Decides what becomes of a call after an attempt. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import {
  CallProgressSchema,
  type CallStep,
  CallStepSchema,
  type RunEndSchema,
} from '../../common/gen/schedule_pb.js';
import type { RetryPolicy } from '../../common/protocol/scheduled.ts';
import type { Call, CallId } from '../../kv/state/calls.ts';
import type { Platform } from '../platform.ts';

export type Ending =
  | { readonly type: 'succeeded' }
  | { readonly type: 'failed'; readonly error: unknown }
  /** The leader has stopped during the attempt, or does not know its outcome. */
  | { readonly type: 'interrupted' }
  /** The attempt has had no effect, for a reason that is not the function's fault. It does not count. */
  | { readonly type: 'postponed' };

/** A run of a call. */
export interface Claim extends CallId {
  readonly call: Call;
  readonly token: string;
  readonly begunMs: number;
}

type Host = Pick<Platform, 'wallTime' | 'random' | 'randomId'>;
type Change = Omit<MessageInitShape<typeof RunEndSchema>, 'token' | '$typeName'>;

/** The first pause is 2 to 4 seconds, and each is four times the last, so nine attempts take about 18 hours. */
const firstPauseMs = 2_000;
const pauseFactor = 4;
const growingPausesMax = 8;
const errorLengthMax = 500;
export const interruptedError =
  'the attempt was interrupted by a crash, a restart or a change of leader';

/** Returns the step that ends the run. `policy` is undefined if this Worker does not list the function. */
export function endOf(host: Host, claim: Claim, policy: RetryPolicy | undefined, ending: Ending) {
  return stepEnding(claim, changeAfter(host, claim, policy, ending));
}

export function stepEnding(
  run: CallId & { readonly token: string },
  change: Change = {},
): CallStep {
  const action = { case: 'end', value: { token: run.token, ...change } } as const;
  return create(CallStepSchema, { function: run.function, id: run.id, action });
}

/** Whether the step sets the call aside, or gives up its current period. */
export function isFinalFailure({ call }: Claim, { action }: CallStep): boolean {
  return action.case === 'end' && action.value.progress?.failedAtMs === call.progress.atMs;
}

/** Returns 0 if the call has had no attempt. Version 0.13.0 does not record the time, so the call's own must do. */
export function firstAttemptOf({ progress }: Call): number {
  return progress.firstAttemptMs || (progress.attempts > 0 ? progress.atMs : 0);
}

function changeAfter(
  host: Host,
  claim: Claim,
  policy: RetryPolicy | undefined,
  ending: Ending,
): Change {
  const { call } = claim;
  const { progress, everyMs } = call;
  const now = host.wallTime();
  if (ending.type === 'postponed') return { progress };
  if (ending.type === 'succeeded') return everyMs > 0 ? { progress: nextPeriod(call, now) } : {};
  const isInterrupted = ending.type === 'interrupted';
  const attempts = progress.attempts + 1;
  const interruptions = progress.interruptions + Number(isInterrupted);
  const error = isInterrupted ? interruptedError : textOf(ending.error);
  const firstAttemptMs = firstAttemptOf(call) || claim.begunMs || progress.dueMs;
  const failed = { ...progress, attempts, interruptions, error, firstAttemptMs };
  // A single interruption may have been another call's fault, or nobody's, so it costs no attempt and no pause.
  const counted = attempts - Number(interruptions === 1);
  if (isInterrupted && interruptions === 1) return { progress: failed };
  if (counted < (policy?.attempts ?? Infinity) && (isInterrupted || !isPermanent(ending.error)))
    return { progress: { ...failed, dueMs: now + pauseMs(host, counted, everyMs) } };
  const rest = everyMs > 0 ? nextPeriod(call, now) : { ...failed, dueMs: 0 };
  return {
    progress: { ...rest, error, failedAtMs: progress.atMs },
    ...(policy?.onFailure && { onFailure: report(host, claim, policy.onFailure, attempts, error) }),
  };
}

/** The client's class and its subclasses have the symbol. The class of Cloudflare's Workflows has only the name. */
const isPermanent = (error: unknown) =>
  Symbol.for('quorate.nonRetryable') in Object(error) || Object(error).name === 'NonRetryableError';

function textOf(error: unknown): string {
  if (error instanceof Response) return `it threw a response with the status ${error.status}`;
  // Not every object can be converted to a string.
  const text =
    typeof error === 'object' && !(error instanceof Error) ? Object(error).message : error;
  return String(text ?? 'it threw a value that is not an Error')
    .slice(0, errorLengthMax)
    .toWellFormed();
}

/** Periods count from the first time, so they do not drift. Those that have passed are skipped. */
function nextPeriod({ progress, everyMs }: Call, now: number) {
  const periods = Math.max(1, Math.floor((now - progress.atMs) / everyMs) + 1);
  const atMs = progress.atMs + periods * everyMs;
  return create(CallProgressSchema, { atMs, dueMs: atMs });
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
