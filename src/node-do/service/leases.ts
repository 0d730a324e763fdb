/**
 * Lease requests that are not commands (member.proto), served by the leader: keep-alives, time to
 * live, lists, and the queries of other members' watchdogs.
 */
import { create, type DescMessage, type MessageShape, toBinary } from '@bufbuild/protobuf';
import {
  LeaseKeepAliveRepliesSchema,
  type MemberReply,
  NextDeadlineSchema,
} from '../../common/gen/member_pb.js';
import {
  LeaseKeepAliveResponseSchema,
  LeaseLeasesResponseSchema,
  type LeaseTimeToLiveRequest,
  LeaseTimeToLiveResponseSchema,
} from '../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { leasesMax } from '../../common/protocol/limits.ts';
import {
  anyChange,
  anyUser,
  type Needs,
  needsOfLeases,
  needsOfRead,
} from '../../kv/access/needs.ts';
import type { RemainingTtlOf } from '../../kv/browse/lease-list.ts';
import type { AnyLease } from '../../kv/state/key-leases.ts';
import type { Outcome } from '../../kv/state/outcome.ts';
import { skewAllowanceMs } from '../leases/clock.ts';
import type { LeaseKeeper } from '../leases/leases.ts';
import { keyCheckAt } from '../leases/watchdog.ts';
import type { LocalMember, ReadOutcome } from '../local-member.ts';
import { inPages } from '../pages.ts';
import type { Platform } from '../platform.ts';
import { earliest } from '../upkeep/alarms.ts';
import { readInPages } from './reads.ts';
import { failure, type Replies, reply } from './replies.ts';

const leasesPerPage = 1_000;
/** etcd's list has no pages, and only the quota limits the number of fixed leases. */
const listedMax = leasesMax + 50_000;
/** How long a watchdog's query waits for due leases to expire. */
const settleMs = 2_000;
const allKeys = needsOfRead({ key: Uint8Array.of(0), rangeEnd: Uint8Array.of(0) });

export type LeaseOutcome = MemberReply | Exclude<ReadOutcome, 'ready'>;

/** Returns an error if the caller lacks these permissions. */
type Permitted = (needs: Needs) => EtcdErrorName | null;

export class LeaseService {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly leases: LeaseKeeper;
  private readonly replies: Replies;

  constructor(platform: Platform, member: LocalMember, leases: LeaseKeeper, replies: Replies) {
    this.platform = platform;
    this.member = member;
    this.leases = leases;
    this.replies = replies;
  }

  /** Returns a response for each ID, which has no TTL if the lease does not exist. */
  keepAlive(ids: readonly bigint[], permitted: Permitted, deadline: number): Promise<LeaseOutcome> {
    const { keepAlives, keys } = this.leases;
    // A jump is detected only if the clock is examined before it is corrected.
    keys.clockCheck.consult();
    // The keep-alive arrived in time, so it postpones the expiry from now on, even while it is
    // being checked.
    keepAlives.begin({ ids });
    return this.renew(ids, permitted, deadline).finally(() => keepAlives.release({ ids }));
  }

  private async renew(
    ids: readonly bigint[],
    permitted: Permitted,
    deadline: number,
  ): Promise<LeaseOutcome> {
    const receivedAt = this.platform.now();
    const denialOf = (id: bigint) => permitted(needsOfLeases('write', [id]));
    const { machine } = this.member;
    const refusal = () => permitted(anyChange) ?? machine.settings.writeRefusal;
    // A new leader may not have applied the entries that allow or forbid this yet.
    if (!this.member.core.isUpToDateLeader || refusal() || ids.some(denialOf)) {
      const point = await this.member.readPoint(deadline);
      if (point !== 'ready') return point;
    }
    const refused = refusal();
    if (refused) return failure(refused);
    const denials = ids.map(denialOf);
    const at = denials.findIndex((denial) => denial !== null);
    // etcd handles the IDs in order, so those before the refused one are renewed.
    const allowed = at < 0 ? ids : ids.slice(0, at);
    const isFixed = (id: bigint) =>
      machine.nextDeadline !== null && !!machine.anyLease(id)?.deadline;
    const fixed = allowed.filter(isFixed);
    if (fixed.length > 0) {
      if (this.leases.clock.deadlines.size >= leasesMax) return failure('TooManyLeases');
      const failed = await this.leases.keys.convert(fixed, deadline);
      if (failed) return failed === 'notLeader' ? failed : failure(failed);
    }
    const outcome = await this.leases.keepAlives.request(allowed, deadline, receivedAt);
    if (outcome.type === 'refused') return outcome.reason;
    // The grant may have been applied only while the keep-alive was waiting.
    if (allowed.some(isFixed)) return this.renew(ids, permitted, deadline);
    this.member.counters.totals.leasesRenewed += outcome.ttls.filter((ttl) => ttl > 0).length;
    const responses = allowed.map((ID, index) => {
      const TTL = BigInt(outcome.ttls[index] ?? 0);
      return this.replies.atRevision(create(LeaseKeepAliveResponseSchema, { ID, TTL }));
    });
    const all = create(LeaseKeepAliveRepliesSchema, { responses, error: denials[at] ?? '' });
    return reply(toBinary(LeaseKeepAliveRepliesSchema, all));
  }

  async timeToLive(
    request: LeaseTimeToLiveRequest,
    permitted: Permitted,
    deadline: number,
  ): Promise<LeaseOutcome> {
    const point = await this.readPoint(needsOfLeases('read', [request.ID]), deadline);
    if (point !== 'ready') return point;
    const { ID, keys } = request;
    const { machine } = this.member;
    const refused =
      machine.settings.refusal ?? permitted(keys ? needsOfLeases('read', [ID]) : anyUser);
    if (refused) return failure(refused);
    const response = create(LeaseTimeToLiveResponseSchema, { ID, TTL: -1n });
    const lease = machine.anyLease(ID);
    if (lease && lease.ttl > 0) {
      response.TTL = BigInt(this.remaining(lease));
      response.grantedTTL = BigInt(lease.ttl);
      const attached = keys ? await inPages(this.platform, machine.leaseKeys(ID)) : [];
      if (!attached) return failure('ReplyTooLarge');
      response.keys = attached;
    }
    return this.replies.current(LeaseTimeToLiveResponseSchema, response);
  }

  /** As in etcd, the leases are sorted by their deadline. */
  async list(permitted: Permitted, deadline: number): Promise<LeaseOutcome> {
    const point = await this.readPoint(allKeys, deadline);
    if (point !== 'ready') return point;
    const leases = (await inPages(this.platform, this.liveLeases())) ?? [];
    if (leases.length > listedMax) return failure('ReplyTooLarge');
    const needs = needsOfLeases(
      'read',
      leases.map(({ id }) => id),
    );
    const refused = this.member.machine.settings.refusal ?? permitted(needs);
    if (refused) return failure(refused);
    leases.sort((a, b) => this.deadlineOf(a) - this.deadlineOf(b));
    const response = create(LeaseLeasesResponseSchema, {
      leases: leases.map(({ id }) => ({ ID: id })),
    });
    return this.replies.current(LeaseLeasesResponseSchema, response);
  }

  /**
   * Serves the lists for browsing (kv/browse/browse.ts). `read` is passed a function that returns a
   * lease's remaining TTL.
   */
  async browse<D extends DescMessage>(
    schema: D,
    read: (leftOf: RemainingTtlOf) => Generator<void, Outcome<MessageShape<D>>>,
    deadline: number,
  ): Promise<LeaseOutcome> {
    const point = await this.readPoint(allKeys, deadline);
    if (point !== 'ready') return point;
    const closed = this.member.machine.settings.refusal;
    if (closed) return failure(closed);
    const pages = read((lease) => this.remaining(lease));
    const result = await readInPages(this.platform, pages, deadline);
    return result.ok
      ? this.replies.current(schema, result.response as never)
      : failure(result.error);
  }

  private *liveLeases(): Generator<void, AnyLease[]> {
    const leases: AnyLease[] = [];
    for (let after: bigint | null = null; ; yield) {
      const page: AnyLease[] = this.member.machine.anyLeasePage(after, leasesPerPage);
      leases.push(...page.filter(({ ttl }) => ttl > 0));
      after = page.at(-1)?.id ?? null;
      if (page.length < leasesPerPage || leases.length > listedMax) return leases;
    }
  }

  /**
   * Returns an encoded NextDeadline once all due leases have expired. No quorum confirms it: a
   * deposed leader finds out when it proposes that lease's expiry.
   */
  async nextDeadline(deadline: number): Promise<LeaseOutcome> {
    const { clock } = this.leases;
    const isClosed = () => this.member.machine.settings.writeRefusal !== null;
    const isKnown = () => !this.leases.isBusy && !this.leases.isCatchingUp;
    const isSettled = () => isKnown() && (isClosed() || !clock.deadlines.hasOverdue);
    // If this query started the instance, the leader needs a turn to resume its term.
    await this.member.withCore(() => {});
    await this.member.waitUntil(isSettled, Math.min(deadline, this.platform.now() + settleMs));
    if (!clock.isRunning) return 'notLeader';
    const response = create(NextDeadlineSchema);
    // Nothing expires while the tenant is suspended or migrating. The watchdogs query again
    // afterwards.
    if (isClosed()) return reply(toBinary(NextDeadlineSchema, response));
    const next = earliest(clock.deadlines.next, keyCheckAt(this.member.machine));
    if (!isSettled()) response.inMs = 0n;
    else if (next !== null) response.inMs = BigInt(Math.max(0, next - this.platform.wallTime()));
    return reply(toBinary(NextDeadlineSchema, response));
  }

  /**
   * Only the leader knows the deadlines, and only after it has read its rows and checked for a
   * clock jump. The overdue keys among `needs` are deleted first.
   */
  private async readPoint(needs: Needs, deadline: number): Promise<LeaseOutcome | 'ready'> {
    const { clock, keys } = this.leases;
    const outcome = await this.member.readPoint(deadline);
    if (outcome !== 'ready') return outcome;
    const failed = keys.isAnyNear(0) ? await keys.expireFor(needs, deadline) : null;
    if (failed) return failed === 'notLeader' ? failed : failure(failed);
    if (!(await this.member.waitUntil(() => !this.leases.isBusy, deadline))) return 'timeout';
    return clock.isRunning ? 'ready' : 'notLeader';
  }

  /** Returns whole seconds, as etcd does. A lease whose expiry is proposed has none left. */
  private remaining(lease: AnyLease): number {
    if (this.member.machine.settings.migration) return lease.ttl;
    const leftMs = this.deadlineOf(lease) - skewAllowanceMs - this.platform.wallTime();
    return Math.max(0, Math.floor(leftMs / 1_000));
  }

  private deadlineOf({ id, deadline }: AnyLease): number {
    if (deadline !== undefined) return deadline + skewAllowanceMs;
    return this.leases.clock.deadlines.find(id)?.at ?? 0;
  }
}
