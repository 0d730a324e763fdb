/**
 * Decides about an idempotent command that its client has sent before, with an unknown outcome (consensus rule 26).
 * Once the first response is evicted, the state machine takes a resend for a new command, so the leader must not
 * propose it.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../common/gen/command_pb.js';
import { onceRepeatedMs } from '../../common/protocol/limits.ts';
import { needsOfCommand } from '../../kv/commands/table.ts';
import type { Credentials } from '../callers.ts';
import type { LocalMember, ProposeOutcome } from '../local-member.ts';
import type { Platform } from '../platform.ts';

/** A younger response cannot have been evicted. The other half allows for routers' clocks and slow uploads. */
const youngMs = onceRepeatedMs / 2;

export interface Resend {
  readonly command: Uint8Array;
  readonly credentials: Credentials | null;
  /** When the client first sent the command, by this member's monotonic clock. */
  readonly firstSentAt: number;
}

/** Returns null if the command may be proposed now. */
export async function settleResend(
  platform: Platform,
  member: LocalMember,
  { command: encoded, credentials, firstSentAt }: Resend,
  deadline: number,
): Promise<ProposeOutcome | null> {
  const ageMs = platform.now() - firstSentAt;
  const { machine } = member;
  const isYoung = ageMs < youngMs;
  // A new leader may not have applied an undeletion yet.
  const isOpen = machine.settings.closed !== 'TenantDeleted';
  if (isYoung && isOpen && !hasTakenOver(platform, member, firstSentAt)) return null;
  const command = fromBinary(CommandSchema, encoded);
  if (command.op.case !== 'once') return null;
  // This member may not have applied the first attempt, or its eviction.
  const point = await member.readPoint(deadline);
  if (point === 'notLeader') return { type: 'notProposed' };
  if (point !== 'ready')
    return { type: 'refused', error: point === 'timeout' ? 'Timeout' : 'TooManyRequests' };
  const isOlderThanGroup = hasTakenOver(platform, member, firstSentAt);
  if (isYoung && !isOlderThanGroup) return null;
  const denied = machine.permit(credentials, needsOfCommand(command));
  if (denied) return { type: 'refused', error: denied };
  // Responses have the routers' times, so the earlier clock counts.
  const once = command.op.value;
  const firstSentMs = Math.min(Number(once.timeMs), platform.wallTime()) - ageMs;
  // If the command were proposed, its response could be evicted before it is applied.
  const result = machine.responses.resultOf(once, firstSentMs);
  if (result) return { type: 'applied', result, queueMs: 0, applyMs: 0 };
  const mayBeForgotten = isOlderThanGroup || !machine.responses.areCompleteSince(firstSentMs);
  return mayBeForgotten ? { type: 'refused', error: 'ResendTooLate' } : null;
}

/** Whether another group may have had the tenant's name since this time, and so may have applied the command. */
function hasTakenOver(platform: Platform, { birth, machine }: LocalMember, since: number): boolean {
  const [nowMs, ageMs] = [platform.wallTime(), platform.now() - since];
  const isNew = birth.successorMs > 0n && Math.abs(nowMs - Number(birth.successorMs)) < ageMs;
  return isNew || machine.wasReopened(nowMs, ageMs);
}
