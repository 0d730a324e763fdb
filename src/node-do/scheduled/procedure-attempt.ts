/** Runs one attempt of a procedure that the leader has claimed. */
import { create } from '@bufbuild/protobuf';
import type { Increments } from '../../common/gen/increment_pb.js';
import { type ProcedureCall, ProcedureCallSchema } from '../../common/gen/member_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import type { Declined, Outcome, Planner } from '../../common/protocol/procedures.ts';
import type { ListedProcedure } from '../../common/protocol/scheduled.ts';
import { areCallsUnchanged } from '../../kv/commands/schedule.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { attemptOf, type Claim } from './claims.ts';
import { type Ending, failureOf } from './endings.ts';
import { tenantNameOf } from './home.ts';
import { withDerivedKeys } from './keys.ts';
import { viewAfter, withGuardedCancel, withoutOwnComparison } from './own-steps.ts';
import { endOf } from './retries.ts';

/** Runs a procedure at this member until its commit succeeds, or it cannot continue. */
export type RunProcedure = (
  call: ProcedureCall,
  planner: Planner,
  deadline: number,
) => Promise<Outcome>;

const busyPauseMs = 100;

/** These refusals of a commit end by themselves or through an operator, and have alerts of their own. */
const tenantErrors: ReadonlySet<EtcdErrorName> = new Set<EtcdErrorName>([
  ...(['Corrupt', 'WritesRefused', 'DiskFull', 'TenantSuspended'] as const),
  ...(['ClocksDisagree', 'ClockUnconfirmed', 'NotCapable'] as const),
]);

const reasons: Readonly<Partial<Record<Declined, string>>> = {
  busy: 'txn-conflict: its keys stayed busy until its timeout',
  'too-large':
    'txn-too-large: it reads more than 1 MiB, or its commit has more than 1,000 comparisons or 1.5 MiB',
  'too-slow': 'it has waited for something other than `tx`; use a task for such work',
  unawaited: 'it has used `tx` after it returned; await every function that uses `tx`',
  'too-many-operations': 'txn-too-large: it has made more than 10,000 operations of `tx`',
};

/** Returns null if the procedure's own commit has ended the run. */
export async function runProcedure(
  platform: Platform,
  member: LocalMember,
  procedure: ListedProcedure,
  claim: Claim,
  run: RunProcedure,
  hasRoomFor: (commit: Increments) => boolean,
): Promise<Ending | null> {
  const { input, depth } = claim.call;
  const planner = procedure.plannerFor(attemptOf(tenantNameOf(platform, member.machine), claim));
  const end = () => endOf(platform, claim, procedure, { type: 'succeeded' });
  const isCurrent = () => areCallsUnchanged(member.machine.calls, [end()]);
  const { calls } = member.machine;
  let lacksRoom = false;
  const withEnd: Planner = async (call, view) => {
    lacksRoom = false;
    if (!isCurrent()) return { declined: 'other' };
    const ownEnd = end();
    const plan = await planner(call, viewAfter(view, ownEnd));
    if (!('commit' in plan)) return plan;
    const planned = withoutOwnComparison(plan.commit.calls, claim);
    const guarded = withGuardedCancel(planned, claim, calls, platform);
    // The end comes first, so that the procedure can schedule or cancel its own ID.
    const steps = [ownEnd, ...withDerivedKeys(guarded, claim, calls.home?.tenant)];
    const commit = { ...plan.commit, calls: steps };
    lacksRoom = !hasRoomFor(commit);
    return lacksRoom ? { declined: 'other' } : { ...plan, commit };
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
  if (lacksRoom || refusal === 'NoSpace') return { type: 'blocked' };
  if (refusal && tenantErrors.has(refusal)) return { type: 'postponed' };
  return failureOf(declined === 'threw' ? error : (error ?? reasons[declined] ?? declined));
}

const isBusy = (outcome: Outcome) => 'declined' in outcome && outcome.declined === 'busy';
