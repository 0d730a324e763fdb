/** What a scheduled procedure sees of its own call, and which of its steps its commit has. */
import { create } from '@bufbuild/protobuf';
import { type CallStep, CallStepSchema } from '../../common/gen/schedule_pb.js';
import type { View } from '../../common/protocol/procedures.ts';
import { type CallId, type Calls, nameOf } from '../../kv/state/calls.ts';
import type { Platform } from '../platform.ts';
import type { Claim } from './claims.ts';

/** Shows the procedure its own call as the step `end` leaves it, so that it does not take itself for its next call. */
export function viewAfter(view: View, end: CallStep): View {
  const progress = end.action.case === 'end' ? end.action.value.progress : undefined;
  return {
    revision: view.revision,
    read: (range) => view.read(range),
    query: (kind, body) => view.query(kind, body),
    readMetadata: (key, property) => view.readMetadata(key, property),
    readCall(name, id) {
      const listed = view.readCall(name, id);
      if (nameOf({ function: name, id }) !== nameOf(end)) return listed;
      if (!listed?.call || !progress) return null;
      return { ...listed, state: 'waiting', call: { ...listed.call, progress } };
    },
  };
}

/** The step that ends the run already compares the procedure's own call. */
export function withoutOwnComparison(steps: readonly CallStep[], own: CallId): CallStep[] {
  return steps.filter((step) => step.action.case !== 'expect' || nameOf(step) !== nameOf(own));
}

/**
 * An `onFailure` procedure runs in a later commit than the failure, so its ID may have a newer call by then. It cancels
 * that ID only while the call is the failed one.
 */
export function withGuardedCancel(
  steps: readonly CallStep[],
  handler: Claim,
  calls: Calls,
  platform: Pick<Platform, 'functionOf'>,
): readonly CallStep[] {
  if (!steps.some(({ action }) => action.case === 'cancel')) return steps;
  const failed: CallId & { scheduledAtMs?: number } = Object(JSON.parse(handler.call.input || '0'));
  const isHandler =
    failed.scheduledAtMs && platform.functionOf(failed.function)?.onFailure === handler.function;
  const concerns = (step: CallStep, action: string) =>
    step.action.case === action && nameOf(step) === nameOf(failed);
  const at = isHandler ? steps.findIndex((step) => concerns(step, 'cancel')) : -1;
  // The handler may also cancel a call that it has just scheduled.
  if (at < 0 || steps.slice(0, at).some((step) => concerns(step, 'add'))) return steps;
  const found = calls.find(failed);
  if (!found || found.call.progress.failedAtMs !== failed.scheduledAtMs)
    return steps.filter((step) => !concerns(step, 'cancel'));
  const action = { case: 'expect', value: found.version } as const;
  return [create(CallStepSchema, { function: failed.function, id: failed.id, action }), ...steps];
}
