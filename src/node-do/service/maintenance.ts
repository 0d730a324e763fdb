/**
 * etcd's maintenance service, except for its commands (src/node-do/upkeep/README.md). Some
 * requests are served by the member that receives them, whether or not it leads, because an
 * operator needs the state of a member that lags or has no leader.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { reportedTarget } from '../../common/etcd/downgrade-target.ts';
import { etcdSeries, etcdVersions } from '../../common/etcd/version.ts';
import {
  type AlarmMember,
  AlarmResponseSchema,
  AlarmType,
  DefragmentResponseSchema,
  DowngradeRequest_DowngradeAction,
  DowngradeResponseSchema,
  HashKVResponseSchema,
  HashResponseSchema,
  MoveLeaderResponseSchema,
  StatusResponseSchema,
} from '../../common/gen/maintenance_pb.js';
import {
  HistoryHashSchema,
  type MaintenanceQuery,
  type MemberReply,
} from '../../common/gen/member_pb.js';
import { TableResultSchema } from '../../common/gen/query_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { etcdErrors } from '../../common/protocol/errors.ts';
import { mayBeOutdated } from '../../common/protocol/outdated-refusals.ts';
import { anyUser, type Needs, rootOnly } from '../../kv/access/needs.ts';
import { foldTo32Bits } from '../../kv/hashes/logical.ts';
import { allMembers } from '../../raft/configuration.ts';
import type { Credentials } from '../callers.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import type { HashCheck } from '../upkeep/hash-check.ts';
import type { Hashed, Hashing } from '../upkeep/hashing.ts';
import { quotaBytesOf } from '../upkeep/quota.ts';
import type { ReadableMember } from './reads.ts';
import { failure, type Replies, reply } from './replies.ts';
import { roleOf } from './status.ts';

type Member = Pick<ReadableMember, 'restartBarrier'> & LocalMember;
type Query = MaintenanceQuery['query'];

/**
 * Whether the receiving member serves the query from its own state. `serializable` means that no
 * quorum is required.
 */
export function isMemberLocal({ query }: MaintenanceQuery, serializable: boolean): boolean {
  switch (query.case) {
    case 'status':
    case 'hash':
    case 'hashKv':
    case 'defragment':
    case 'dropCopies':
    case 'historyHash':
      return true;
    case 'health':
      return serializable;
    default:
      return false;
  }
}

export class MaintenanceService {
  private readonly platform: Platform;
  private readonly member: Member;
  private readonly hashing: Hashing;
  private readonly hashCheck: HashCheck;
  private readonly replies: Replies;

  constructor(
    platform: Platform,
    member: Member,
    { hashing, hashCheck }: { readonly hashing: Hashing; readonly hashCheck: HashCheck },
    replies: Replies,
  ) {
    this.platform = platform;
    this.member = member;
    this.hashing = hashing;
    this.hashCheck = hashCheck;
    this.replies = replies;
  }

  /** Serves a query about this member or, after a read point, about the group. */
  async serve(
    request: MaintenanceQuery,
    credentials: Credentials | null,
    deadline: number,
  ): Promise<MemberReply> {
    const { query } = request;
    const refusal = () => {
      const error = this.member.machine.permit(credentials, needsOf(query));
      // An invalid token is refused even for queries that allow anonymous callers.
      return error === 'InvalidAuthToken' || !allowsAnonymous(query) ? error : null;
    };
    // This member may lack a new token. Without a quorum, nobody else can report on it, so its refusal stands.
    if (isMemberLocal(request, false) && mayBeOutdated(refusal()))
      await this.member.readPoint((this.platform.now() + deadline) / 2);
    const refused = refusal();
    if (refused) return failure(refused);
    const { restartBarrier } = this.member;
    if (isMemberLocal(request, false) && !restartBarrier.isCaughtUp) await restartBarrier.wait();
    switch (query.case) {
      case 'status':
        return this.status();
      case 'hash':
        return this.hash(deadline);
      case 'hashKv':
        return this.hashKv(query.value.revision, deadline);
      case 'defragment':
        return this.defragment(deadline);
      case 'dropCopies':
        return this.dropCopies(deadline);
      case 'alarms':
        return this.alarms(query.value.alarm);
      case 'health':
        return this.alarms(AlarmType.NONE);
      case 'downgrade':
        return this.downgrade(query.value.action, query.value.version);
      case 'historyHash':
        return this.historyHash(Number(query.value.revision));
      default:
        return failure('NotCapable');
    }
  }

  /** Cloudflare manages its files itself. On a self-hosted node, see self-hosted/node/serving/defragment.ts. */
  private async defragment(deadline: number): Promise<MemberReply> {
    const { member } = this;
    const { disk, log } = this.platform;
    if (disk) {
      const isRequested = await disk.defragmentAtNextStart().then(
        () => true,
        () => false,
      );
      if (!isRequested && member.refusal) return failure(member.refusal);
      if (!isRequested) return failure('Stopped', false, 'cannot write to the data directory');
      const isCompacted = () => member.refusal !== null || !member.machine.compactionPending();
      await member.waitUntil(isCompacted, (this.platform.now() + deadline) / 2);
      member.trimLog();
      member.eraseTrimmedLog();
      log('its database file will be defragmented when this server starts the next time');
    }
    return reply(toBinary(DefragmentResponseSchema, create(DefragmentResponseSchema)));
  }

  /** The compactor drops the copies in steps. */
  private async dropCopies(deadline: number): Promise<MemberReply> {
    const { member } = this;
    const { copies } = member.machine;
    if (member.isStopped) return failure('Stopped');
    if (copies.all.length > 0) {
      if (member.refusal) return failure(member.refusal);
      this.platform.transaction(() => copies.discardAll());
      member.runEmptyTurn();
      if (!(await member.waitUntil(() => !copies.obsolete, deadline))) return failure('Timeout');
    }
    return this.replies.query(create(TableResultSchema));
  }

  private async status(): Promise<MemberReply> {
    const fileBytes = (await this.platform.disk?.bytes().catch(() => 0)) ?? 0;
    const { core, machine } = this.member;
    const leader = core.leaderHint;
    const errors: string[] = leader === null ? [etcdErrors.NoLeader.message] : [];
    if (this.member.refusal === 'DiskFull') errors.push(etcdErrors.DiskFull.message);
    const target = machine.downgradeTarget;
    return this.replies.current(
      StatusResponseSchema,
      create(StatusResponseSchema, {
        version: etcdVersions.etcdserver,
        // This includes the log. On Cloudflare, the free part of the file cannot be seen.
        dbSize: BigInt(Math.max(fileBytes, this.platform.databaseBytes())),
        dbSizeInUse: BigInt(this.member.stateBytes),
        leader: leader === null ? 0n : this.member.roster.idOf(leader),
        raftIndex: BigInt(core.commitIndex),
        raftTerm: BigInt(core.term),
        raftAppliedIndex: BigInt(machine.appliedIndex),
        errors: [...errors, ...machine.alarms.raised.map(formatAlarm)],
        isLearner: roleOf(this.member) === 'learner',
        storageVersion: etcdVersions.storage,
        dbSizeQuota: BigInt(quotaBytesOf(this.member, this.platform)),
        downgradeInfo:
          target === null ? {} : { enabled: true, targetVersion: reportedTarget(target) },
      }),
    );
  }

  private async hash(deadline: number): Promise<MemberReply> {
    const { machine } = this.member;
    const hashed = await this.hashing.run(() => machine.logicalHash(), this.isWaitedFor(deadline));
    if (hashed.type !== 'done') return failure(hashError(hashed));
    const hash = foldTo32Bits(hashed.value);
    return this.replies.current(HashResponseSchema, create(HashResponseSchema, { hash }));
  }

  private async hashKv(revision: bigint, deadline: number): Promise<MemberReply> {
    const { machine } = this.member;
    // The client may have seen a revision that this member has not applied yet.
    if (revision > machine.revision) await this.member.readPoint(deadline);
    const hashed = await this.hashing.run(
      () => machine.keysHash(revision),
      this.isWaitedFor(deadline),
    );
    if (hashed.type !== 'done') return failure(hashError(hashed));
    const outcome = hashed.value;
    if (!outcome.ok && outcome.error === 'Compacted' && revision <= 0n)
      return this.hashKv(revision, deadline);
    if (!outcome.ok) return failure(outcome.error);
    const { hash, compactRevision, revision: hashRevision, newestRevision } = outcome.response;
    const response = create(HashKVResponseSchema, {
      // If the request has no revision, the header reports which one was hashed.
      header: { revision: BigInt(newestRevision) },
      hash,
      compactRevision: BigInt(compactRevision),
      hashRevision: BigInt(hashRevision),
    });
    return this.replies.filled(HashKVResponseSchema, response);
  }

  /** Serves the leader, which compares the hash with its own. */
  private historyHash(revision: number): MemberReply {
    const hash = this.hashCheck.hashAt(revision);
    if (typeof hash !== 'string') return reply(toBinary(HistoryHashSchema, hash));
    return failure(hash === 'not yet' ? 'TooStale' : 'Compacted');
  }

  private isWaitedFor(deadline: number): () => boolean {
    return () => this.platform.now() < deadline;
  }

  private alarms(type: AlarmType): MemberReply {
    const alarms = this.member.machine.alarms.list(type);
    return this.replies.current(AlarmResponseSchema, create(AlarmResponseSchema, { alarms }));
  }

  private downgrade(action: DowngradeRequest_DowngradeAction, version: string): MemberReply {
    const isKnown = action === DowngradeRequest_DowngradeAction.VALIDATE;
    const refused = isKnown ? this.member.machine.downgradeRefusal(version) : 'UnknownMethod';
    if (refused) return failure(refused);
    const response = create(DowngradeResponseSchema, { version: etcdSeries });
    return this.replies.current(DowngradeResponseSchema, response);
  }

  /** Returns null if no member has that ID. */
  slotOfMember(id: bigint): number | null {
    const members = allMembers(this.member.core.configuration);
    const found = members.find((member) => this.member.roster.idOf(member) === id);
    return found === undefined ? null : slotOf(found);
  }

  /** etcd's response has no header. */
  moved(): MemberReply {
    return reply(toBinary(MoveLeaderResponseSchema, create(MoveLeaderResponseSchema)));
  }
}

/** As in etcd, any user may see the status and the alarms, and the rest needs root. */
function needsOf({ case: name }: Query): Needs {
  return name === 'status' || name === 'alarms' ? anyUser : rootOnly;
}

/** Routers and other members send these queries without credentials. */
function allowsAnonymous({ case: name }: Query): boolean {
  return name === 'health' || name === 'historyHash';
}

/** Formats the alarm as Go prints the protobuf message. */
function formatAlarm({ memberID, alarm }: AlarmMember): string {
  const member = memberID === 0n ? '' : `memberID:${memberID} `;
  return `${member}alarm:${AlarmType[alarm]} `;
}

function hashError({ type }: Exclude<Hashed<unknown>, { type: 'done' }>): EtcdErrorName {
  return type === 'overloaded' ? 'TooManyRequests' : 'Timeout';
}
