/** A claim is the committed run under which one attempt happens. This file has the steps that begin and end it. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import {
  type CallRunSchema,
  type CallStep,
  CallStepSchema,
  type RunEndSchema,
} from '../../common/gen/schedule_pb.js';
import type { Attempt } from '../../common/protocol/scheduled.ts';
import { chainDepthMax, progressAt } from '../../kv/commands/call-states.ts';
import type { Call, CallId, Calls, DueCall } from '../../kv/state/calls.ts';
import { encodeCommand } from '../commands.ts';
import type { LocalMember, ProposeOutcome } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import type { Chosen } from './choice.ts';

interface RunId extends CallId {
  readonly token: string;
}

export interface Claim extends RunId {
  readonly call: Call;
  readonly begunMs: number;
}

type Fields<Schema extends typeof CallRunSchema | typeof RunEndSchema> = Omit<
  MessageInitShape<Schema>,
  '$typeName'
>;
type Action = NonNullable<MessageInitShape<typeof CallStepSchema>['action']>;

export const stepTimeoutMs = 10_000;

/** Returns the call as the attempt sees it, or null if it has been replaced or canceled. */
export function claimOf(calls: Calls, run: Omit<Claim, 'call'>): Claim | null {
  const found = calls.find(run);
  if (!found?.isRunning) return null;
  return { ...run, call: { ...found.call, progress: progressAt(found.call, run.begunMs) } };
}

export function attemptOf(tenant: string, { id, call }: Claim): Attempt {
  const { attempts, atMs, skippedPeriods } = call.progress;
  return { tenant, id, attempt: attempts + 1, scheduledAt: new Date(atMs), skippedPeriods };
}

/** Returns 0 if the call has had no attempt. Version 0.13.0 does not record the time, so the call's own must do. */
export function firstAttemptOf({ progress }: Call): number {
  return progress.firstAttemptMs || (progress.attempts > 0 ? progress.atMs : 0);
}

/** Logs what is unusual about a call that is about to run. */
export function logStart(platform: Platform, { function: name, id, call }: Claim): void {
  const { skippedPeriods, attempts, atMs } = call.progress;
  if (skippedPeriods > 0 && attempts === 0)
    platform.log(
      `${name} ${JSON.stringify(id)} has skipped ${skippedPeriods} of its periods, because it could not run them in time; it continues with that of ${new Date(atMs).toJSON()}`,
    );
  if (call.depth === chainDepthMax + 1)
    platform.log(
      `${name} follows ${chainDepthMax} scheduled calls that each scheduled the next at once, so every further call waits a second; give it a delay with \`after\`, or use \`every\``,
    );
}

export function stepBeginning(chosen: Chosen, run: Fields<typeof CallRunSchema>): CallStep {
  const { version, call } = chosen;
  return stepFor(chosen, { case: 'begin', value: { version, run: { ...run, key: call.key } } });
}

export function stepEnding(run: RunId, change: Fields<typeof RunEndSchema> = {}): CallStep {
  return stepFor(run, { case: 'end', value: { ...change, token: run.token } });
}

export function stepDropping(stray: DueCall): CallStep {
  return stepFor(stray, { case: 'dropEntry', value: stray.entry });
}

export function proposeSteps(
  platform: Platform,
  member: LocalMember,
  steps: CallStep[],
): Promise<ProposeOutcome> {
  const command = encodeCommand({ case: 'runs', value: { steps } });
  return member.propose(command, platform.now() + stepTimeoutMs);
}

function stepFor({ function: name, id }: CallId, action: Action): CallStep {
  return create(CallStepSchema, { function: name, id, action });
}
