/** The leader's checks of a command that changes scheduled calls. */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../common/gen/command_pb.js';
import type { Increments } from '../../common/gen/increment_pb.js';
import type { MemberReply } from '../../common/gen/member_pb.js';
import { incrementsOf } from '../../common/keys/increments.ts';
import { needsNewRules } from '../../kv/commands/call-states.ts';
import { innermost } from '../../kv/commands/table.ts';
import { callStatesRulesVersion } from '../../kv/common/rules-versions.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { homeHere } from '../scheduled/home.ts';
import { failure } from './replies.ts';

/** Returns the command to propose, or the reply that refuses it. `request` is decoded from `data`. */
export async function admitCalls(
  platform: Platform,
  member: LocalMember,
  data: Uint8Array,
  request: Increments,
  deadline: number,
): Promise<Uint8Array | MemberReply> {
  const { machine } = member;
  const unlisted = request.calls.find(
    ({ function: name, action }) =>
      action.case === 'add' && platform.functionOf(name)?.isTask !== action.value.isTask,
  );
  // A resend gets its first response, even if a deployment has removed the function since.
  if (unlisted && !machine.hasStoredResult(fromBinary(CommandSchema, data)))
    return failure('FunctionUnlisted', false, `the function is ${unlisted.function}`);
  const isAdding = request.calls.some(({ action }) => action.case === 'add');
  if (member.rules < callStatesRulesVersion && wantsNewRules(platform, member, request, isAdding)) {
    // A leader that has just woken hears from its followers only once it has work for them.
    await member.readPoint(deadline);
    // While a member lacks these rules, the steps have their old effect.
    await member.mayWriteRules(callStatesRulesVersion, deadline);
  }
  // Only a tenant's first call gives it a home.
  if (!isAdding) return data;
  const here = homeHere(platform, machine);
  const { home } = machine.calls;
  if (home?.tenant === here.tenant && home.deployment === here.deployment) return data;
  const command = fromBinary(CommandSchema, data);
  (incrementsOf(innermost(command)) as Increments).home = here;
  return toBinary(CommandSchema, command);
}

/** Adopting rules ends the tenant's rollback, so a tenant that has calls of 0.13.0 keeps its rules while they do. */
function wantsNewRules(
  platform: Platform,
  { machine, core }: LocalMember,
  { calls: steps, depth }: Increments,
  isAdding: boolean,
): boolean {
  const { calls } = machine;
  if (!calls.home) return isAdding;
  const context = { now: platform.wallTime(), depth };
  const isChanging = machine.appliedIndex < core.lastIndex;
  return steps.some((step) => needsNewRules(step, calls.find(step), context, isChanging));
}
