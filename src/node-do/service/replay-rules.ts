/**
 * Adopts the rules under which transactions and their responses stay unsaved (docs/decisions/storage.md). That saves
 * rows but prevents a rollback, so only the transactions of rate limiters, `kvNamespace` and locks cause it, and
 * the regular use of idempotent commands. No request waits for it.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../common/gen/command_pb.js';
import type { Increments } from '../../common/gen/increment_pb.js';
import type { TxnResponse } from '../../common/gen/rpc_pb.js';
import { systemTenant } from '../../common/protocol/member.ts';
import { binaryString } from '../../common/util/intervals.ts';
import { packedResponseRulesVersion, replayRulesVersion } from '../../kv/common/rules-versions.ts';
import { encodeCommand } from '../commands.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';

/** Healthy members reply sooner. */
const waitMs = 1_000;
/** A tenant that has stored fewer responses would save too little to give up a rollback. */
const responsesMin = 32;

/**
 * Called once, at the member that has just created a group. A registry with daily reports begins with packed
 * responses. No registry adopts them later, so one whose founder fails here keeps the older rules.
 */
export async function adoptAtCreation(platform: Platform, member: LocalMember): Promise<void> {
  if (platform.tenant !== systemTenant || !platform.settings.reportsDaily) return;
  // The founding members have just announced their versions, so this need not wait for them.
  await adoptRules(member, packedResponseRulesVersion, platform.now());
}

async function adoptRules(member: LocalMember, version: number, deadline: number): Promise<void> {
  // The empty sweep puts the rules into the log, because this instance may get no further write.
  if (await member.mayWriteRules(version, deadline))
    await member.propose(encodeCommand({ case: 'expire', value: {} }), deadline + waitMs);
}

export class ReplayRules {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private isAdopting = false;

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  /** Called when this command has been applied. A conditional put with a TTL and a fenced write are transactions too, but don't count. */
  adoptFor({ txn, increments }: Increments): void {
    if (!txn || this.isAdopting || this.member.rules >= replayRulesVersion) return;
    const writes = txn.success.filter(
      ({ request }) => request.case === 'requestPut' || request.case === 'requestDeleteRange',
    );
    if (writes.length < (increments.length > 0 ? 1 : 2)) return;
    this.adopt().catch(() => {});
  }

  /** Recognizes the transaction with which router/rest/locks/join.ts enters a lock's queue. */
  adoptForLock(command: Uint8Array, { responses }: TxnResponse): void {
    if (this.isAdopting || this.member.rules >= replayRulesVersion) return;
    if (responses[1]?.response.case !== 'responseRange') return;
    const { op } = fromBinary(CommandSchema, command);
    const [put, read] = op.case === 'txn' ? op.value.success.map(({ request }) => request) : [];
    if (put?.case !== 'requestPut' || read?.case !== 'requestRange' || !read.value.countOnly)
      return;
    const { key, lease } = put.value;
    if (lease && binaryString(key).endsWith(`/${lease.toString(16)}`)) this.adopt().catch(() => {});
  }

  /** Called when an idempotent command has been applied. */
  adoptForResponse(): void {
    const { member, platform } = this;
    // Without the registry, an older version could serve no tenant.
    if (this.isAdopting || platform.tenant === systemTenant) return;
    const version = platform.settings.allowsRollback
      ? replayRulesVersion
      : packedResponseRulesVersion;
    if (member.rules < version && member.machine.responses.total >= responsesMin)
      this.adopt(version).catch(() => {});
  }

  private async adopt(version = replayRulesVersion): Promise<void> {
    const { member } = this;
    const deadline = this.platform.now() + waitMs;
    this.isAdopting = true;
    // The birth record is not enough, because a founder may have been rolled back since.
    const isKnown =
      member.hasHeardAll || (await member.waitUntil(() => member.hasHeardAll, deadline));
    if (isKnown) await adoptRules(member, version, deadline);
    this.isAdopting = false;
  }
}
