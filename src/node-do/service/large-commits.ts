/** Lets a commit have more operations than etcd's transactions, by adopting the rules for that. */
import { fromBinary } from '@bufbuild/protobuf';
import { exceedsEtcdLimit } from '../../common/etcd/checks.ts';
import { CommandSchema } from '../../common/gen/command_pb.js';
import type { Increments } from '../../common/gen/increment_pb.js';
import type { MemberReply } from '../../common/gen/member_pb.js';
import { maxTxnOps } from '../../common/protocol/limits.ts';
import { needsOfCommand } from '../../kv/commands/table.ts';
import { largeCommitRulesVersion } from '../../kv/common/rules-versions.ts';
import type { Credentials } from '../callers.ts';
import type { LocalMember } from '../local-member.ts';
import { failure } from './replies.ts';

export const needsLargerRules = ({ rules }: LocalMember, { txn }: Increments): boolean =>
  rules < largeCommitRulesVersion && txn !== undefined && exceedsEtcdLimit(txn);

/**
 * Returns null if the command may be proposed. The old rules would store their refusal under its idempotency key, and
 * so repeat it after the upgrade.
 */
export async function admitLargeCommit(
  member: LocalMember,
  command: Uint8Array,
  credentials: Credentials | null,
  deadline: number,
): Promise<MemberReply | null> {
  // A leader that has just woken hears from its followers only once it has work for them.
  await member.readPoint(deadline);
  // Adopting rules cannot be undone, so a command that will be denied must not cause it.
  const needs = needsOfCommand(fromBinary(CommandSchema, command));
  if (member.machine.permit(credentials, needs)) return null;
  if (await member.mayWriteRules(largeCommitRulesVersion, deadline)) return null;
  const detail = `a tenant's first commit with more than ${maxTxnOps} writes or comparisons needs every member to be reachable and upgraded`;
  return failure('TooManyOps', false, detail);
}
