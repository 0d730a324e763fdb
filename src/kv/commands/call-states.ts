/**
 * What `schedule` and `retry` make of a call. src/node-do/scheduled/README.md has the diagram that these functions
 * follow. Logs still have entries of rules 21, whose effect must not change.
 */
import { create } from '@bufbuild/protobuf';
import {
  type CallProgress,
  CallProgressSchema,
  type CallStep,
  type NewCall,
  ScheduledCallSchema,
} from '../../common/gen/schedule_pb.js';
import { callStatesRulesVersion } from '../common/rules-versions.ts';
import type { Call, FoundCall } from '../state/calls.ts';

/** After this many calls that each schedule the next at once, every further one waits for `chainPauseMs`. */
export const chainDepthMax = 16;
const chainPauseMs = 1_000;

/** The log entry that has the step. */
export interface StepContext {
  readonly rules: number;
  readonly now: number;
  readonly revision: number;
  /** As in `Increments`. */
  readonly depth: number;
}

/** `begunMs` is that of the call's run, if it is running. */
export type Existing = FoundCall & { readonly begunMs: number };

/** Returns null if the existing call stays. */
export function scheduled(added: NewCall, old: Existing | null, context: StepContext): Call | null {
  const { rules, now, revision } = context;
  const hasNewRules = rules >= callStatesRulesVersion;
  const isKeeping = old !== null && added.keepsExisting && hasYetToRun(old);
  // A receiver may have seen the old call's idempotency key, and would ignore the newer change.
  if (isKeeping && !(hasNewRules && isBegunTask(old.call))) return null;
  const { isTask, input, key, everyMs, afterMs } = added;
  const wantedMs = added.atMs || now + afterMs;
  // A successor would lose the remaining attempts of a period, or the number of those that were skipped.
  if (hasNewRules && old && isUnchangedAndDue(old, added, wantedMs, now)) return null;
  const isDelayed = wantedMs >= now + chainPauseMs || (hasNewRules && !added.atMs && afterMs > 0);
  const depth = isDelayed ? 0 : context.depth;
  const earliestMs = depth > chainDepthMax ? now + chainPauseMs : now;
  const period = hasNewRules && everyMs > 0 ? firstPeriod(wantedMs, everyMs, old, now) : null;
  const { atMs } = period ?? { atMs: wantedMs };
  const keptMs = isKeeping && everyMs === 0 ? old.call.progress.dueMs : null;
  const progress = keptMs
    ? { atMs: Math.min(atMs, keptMs), dueMs: keptMs }
    : { ...period, atMs, dueMs: Math.max(atMs, earliestMs) };
  const fields = { isTask, input, key, everyMs, depth, revision, progress };
  return create(ScheduledCallSchema, fields) as Call;
}

/** Returns null if the call stays. Nobody can make a call run early, or more often than it was scheduled. */
export function retried({ call, isRunning }: FoundCall, { rules, now }: StepContext): Call | null {
  const { progress, everyMs } = call;
  const { attempts, failedAtMs } = progress;
  if (isRunning || attempts + failedAtMs === 0) return null;
  const hasNewRules = rules >= callStatesRulesVersion;
  const endsPause = progress.dueMs > 0 && attempts > 0 && !(hasNewRules && failedAtMs > 0);
  if (endsPause) return { ...call, progress: { ...progress, dueMs: now } };
  // The progress of a repeating call is that of a later period.
  const firstAttemptMs = hasNewRules ? (!everyMs && progress.firstAttemptMs) || failedAtMs : 0;
  const again = { atMs: failedAtMs, dueMs: now, firstAttemptMs };
  return { ...call, progress: create(CallProgressSchema, again) };
}

/**
 * Whether rules 21 would get the step wrong. With `isChanging`, earlier entries are pending, so a running attempt may
 * fail before the step is applied.
 */
export function needsNewRules(
  { action }: CallStep,
  old: FoundCall | null,
  { now, depth }: Pick<StepContext, 'now' | 'depth'>,
  isChanging: boolean,
): boolean {
  const mayFail = old?.isRunning === true && isChanging;
  if (action.case === 'retry' && old) {
    const { attempts, dueMs, failedAtMs } = old.call.progress;
    return failedAtMs > 0 && (old.isRunning ? mayFail : dueMs > 0 && attempts > 0);
  }
  if (action.case !== 'add') return false;
  const { atMs, afterMs, everyMs, keepsExisting } = action.value;
  if (keepsExisting && old && hasYetToRun(old)) return isBegunTask(old.call);
  if (keepsExisting && mayFail) return true;
  if (!atMs) return depth > chainDepthMax && afterMs > 0 && afterMs < chainPauseMs;
  if (!everyMs || atMs > now) return false;
  return atMs + everyMs <= now || (old !== null && isInPhase(old.call, atMs, everyMs));
}

/** Whether an attempt of the call, or of its current period, has ended without success. */
export const hasBegun = ({ attempts, firstAttemptMs }: CallProgress) =>
  attempts + firstAttemptMs > 0;

/** Returns the progress of an attempt that is claimed at `now`. A new period gives way to the current one. */
export function progressAt({ progress, everyMs }: Call, now: number): CallProgress {
  // Under rules 21, only this shows that a past period was retried.
  const isRetried = progress.dueMs >= progress.atMs + everyMs;
  if (!everyMs || hasBegun(progress) || isRetried) return progress;
  const atMs = currentPeriod(progress.atMs, everyMs, now);
  const skippedPeriods = progress.skippedPeriods + (atMs - progress.atMs) / everyMs;
  return { ...progress, atMs, skippedPeriods };
}

/** Returns the latest period that is due, but none before `firstMs`. */
export function currentPeriod(firstMs: number, everyMs: number, now: number): number {
  return now > firstMs ? now - ((now - firstMs) % everyMs) : firstMs;
}

/** A task that is running has already read its data, whereas a procedure's commit would see later writes. */
function hasYetToRun({ call, isRunning }: FoundCall): boolean {
  return call.everyMs > 0 || (call.progress.dueMs > 0 && !(isRunning && call.isTask));
}

const isBegunTask = ({ isTask, everyMs, progress }: Call) =>
  isTask && everyMs === 0 && hasBegun(progress);

const isInPhase = (call: Call, atMs: number, everyMs: number) =>
  call.everyMs === everyMs && (call.progress.atMs - atMs) % everyMs === 0;

/** Whether the step changes nothing about a repeating call that has an unfinished period. */
function isUnchangedAndDue(old: FoundCall, added: NewCall, atMs: number, now: number): boolean {
  const { call, isRunning } = old;
  if (!added.everyMs || atMs > now || !isInPhase(call, atMs, added.everyMs)) return false;
  const isSame = added.isTask === call.isTask && added.input === call.input;
  return isSame && (isRunning || call.progress.atMs <= now);
}

function firstPeriod(wantedMs: number, everyMs: number, old: Existing | null, now: number) {
  // If the call begins with the next period, a later one that replaces it must still know that the current one has run.
  const currentMs = currentPeriod(wantedMs - everyMs, everyMs, now);
  if (old && currentMs <= now && isInPhase(old.call, wantedMs, everyMs) && hasTaken(old, currentMs))
    return { atMs: currentMs + everyMs };
  return { atMs: Math.max(wantedMs, currentMs), isFirstPeriod: true };
}

/** Whether the call has finished the period, or may have had an effect in it. */
function hasTaken({ call, isRunning, begunMs }: Existing, periodMs: number): boolean {
  const { progress, everyMs } = call;
  if (progress.atMs > periodMs)
    return progress.atMs === periodMs + everyMs && !progress.isFirstPeriod;
  if (!call.isTask || !(isRunning || hasBegun(progress))) return false;
  return progressAt(call, begunMs).atMs === periodMs;
}
