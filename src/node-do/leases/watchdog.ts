/**
 * Makes sure that some member expires the leases. It runs on members that are not the leader.
 *
 * The alarm fires after the earliest deadline that the watchdog knows. The watchdog then queries
 * the leader for the next deadline, and waits for that one. The query wakes a leader that missed
 * its own alarm. If there is no leader, the query becomes a suspicion, so that a member campaigns.
 * If the leader has no leases, the watchdog stops. Without a response, its interval grows
 * (consensus rule 14).
 *
 * Only as many followers watch closely as it takes for every quorum without the leader to include
 * one. The others are on standby, and check a minute later.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import {
  AskDeadlineSchema,
  type NextDeadline,
  NextDeadlineSchema,
} from '../../common/gen/member_pb.js';
import type { LeaseChanges, StateMachine } from '../../kv/state-machine.ts';
import { allMembers, isJoint } from '../../raft/configuration.ts';
import type { Configuration, MemberId } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import { callMember } from '../peers/call-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Clock } from '../platform.ts';
import type { AlarmScheduler } from '../upkeep/alarms.ts';
import { skewAllowanceMs } from './clock.ts';

const graceMs = 2_000;
/**
 * Added for each rank among the voters, so that they do not all query and campaign at the same
 * time.
 */
const graceOfRankMs = 1_000;
const keySlackMs = 60_000;
const standbyMs = 60_000;
/** The alarm that was set before a query is kept if it is at most this early or late. */
const guessEarlyMs = 5_000;
const guessLateMs = 500;
/** A guess is based on the TTLs of this many leases. */
const guessedLeases = 8;
const queryTimeoutMs = 4_000;
const findTimeoutMs = 10_000;

interface Role {
  readonly leader: MemberId | null;
  readonly configuration: Configuration;
  readonly isStandby: boolean;
}

export class LeaseWatchdog {
  private readonly platform: Clock;
  private readonly member: LocalMember;
  private readonly peers: Peers;
  private readonly alarms: AlarmScheduler;
  /** The earliest check planned since the last query, or null if there is none. */
  private plannedAt: number | null = null;
  private role: Role;
  /** The earliest deadline of a key when entries were last applied. */
  private keyDeadline: number | null = null;

  constructor(platform: Clock, member: LocalMember, peers: Peers, alarms: AlarmScheduler) {
    this.platform = platform;
    this.member = member;
    this.peers = peers;
    this.alarms = alarms;
    this.role = roleOf(member);
  }

  /** Called after each turn. A member that leaves standby must not wait for its late alarm. */
  checkRole(): void {
    const { core, self } = this.member;
    const { leader, configuration, isStandby } = this.role;
    if (core.leaderHint === leader && core.configuration === configuration) return;
    this.role = roleOf(this.member);
    if (isStandby && !this.role.isStandby && core.leaderHint !== self) this.checkSoon();
  }

  /** Must be called within the transaction that contains the changes. */
  follow({ granted, reset }: LeaseChanges): void {
    // A snapshot brought leases whose deadlines this member does not know, so it queries the leader
    // soon.
    if (reset) this.checkSoon();
    for (const { ttl } of granted) this.watch(ttl * 1_000 + skewAllowanceMs + this.delay);
    const { machine } = this.member;
    const at = machine.nextDeadline === this.keyDeadline ? null : keyCheckAt(machine);
    this.keyDeadline = machine.nextDeadline;
    if (at !== null) this.watch(Math.max(0, at - this.platform.wallTime()) + this.delay);
    this.alarms.save();
  }

  /**
   * Used if the member knows no deadline, because its leases are new or its alarm fired for an
   * unknown reason.
   */
  checkSoon(): void {
    if (this.member.machine.hasLeases) this.watch(this.grace);
  }

  /** There may be no leader now, so this counts as a query without a response. */
  onLeadershipEnd(): void {
    if (this.member.machine.hasLeases) this.alarms.backOffWatchdog();
  }

  /** `isDue` is true if the alarm was set for the watchdog. */
  onAlarm(isDue: boolean): void {
    if (isDue) this.query();
    else if (!this.alarms.isWatching) this.checkSoon();
  }

  private query(): void {
    const guess = this.alarms.beginWatchdogQuery(this.guessNextCheck());
    this.plannedAt = null;
    this.findDeadline()
      .catch(() => null)
      .then((response) => {
        this.handleResponse(response, guess);
        this.member.runEmptyTurn();
      })
      .catch(() => {});
  }

  /**
   * The alarm must be set before the response arrives, in case this instance stops. A good guess
   * saves setting it a second time. Clients usually renew a lease when two thirds of its TTL are
   * left.
   */
  private guessNextCheck(): number {
    const now = this.platform.wallTime();
    if (this.plannedAt !== null && this.plannedAt > now) return this.plannedAt;
    const ttls = this.member.machine.leasePage(null, guessedLeases).map(({ ttl }) => ttl);
    return now + Math.floor((Math.min(...ttls) * 2_000) / 3) + skewAllowanceMs + this.delay;
  }

  private handleResponse(response: NextDeadline | null, guess: number): void {
    // This member has become the leader, so its lease clock takes over.
    if (!this.alarms.isWatchdogQuerying) return;
    // The interval also grows if the leader cannot expire its leases.
    if (response === null || response.inMs === 0n) this.alarms.backOffWatchdog();
    else if (response.inMs === undefined) this.alarms.watchNext(null);
    else {
      const at = this.platform.wallTime() + Number(response.inMs) + this.delay;
      const isNear = guess >= at - guessEarlyMs && guess <= at + guessLateMs;
      this.alarms.watchNext(isNear ? guess : at);
    }
    // A lease may have been granted after the leader responded.
    if (this.plannedAt !== null) this.alarms.watchFrom(this.plannedAt);
  }

  private watch(inMs: number): void {
    const at = this.platform.wallTime() + inMs;
    this.plannedAt = Math.min(this.plannedAt ?? at, at);
    this.alarms.watchFrom(at);
  }

  /** How long after a deadline this member checks. */
  private get delay(): number {
    return this.grace + (this.role.isStandby ? standbyMs : 0);
  }

  private get grace(): number {
    const { core, self } = this.member;
    const { voters } = core.configuration;
    const rank = voters.includes(self) ? voters.indexOf(self) : voters.length;
    return graceMs + graceOfRankMs * rank;
  }

  private async findDeadline(): Promise<NextDeadline | null> {
    const { core, self } = this.member;
    const hint = core.leaderHint === self ? null : core.leaderHint;
    const response = hint === null ? null : await this.queryLeader(hint);
    if (response) return response;
    const deadline = this.platform.now() + findTimeoutMs;
    const leader = await this.member.findLeader(core.term, deadline);
    if (leader === null) return null;
    // If this member is the leader, its lease clock takes over.
    return leader === self ? create(NextDeadlineSchema) : this.queryLeader(leader);
  }

  private async queryLeader(leader: MemberId): Promise<NextDeadline | null> {
    if (!this.peers.mayRelay) return null;
    const op = { case: 'askDeadline', value: create(AskDeadlineSchema) } as const;
    const outcome = await callMember(this.peers, leader, op, queryTimeoutMs);
    return outcome?.case === 'response' ? fromBinary(NextDeadlineSchema, outcome.value) : null;
  }
}

/**
 * When the next key with a deadline should be gone, or null if there is none. Requests find a new leader on
 * their own, so a late check delays only watches, and one check may cover many keys.
 */
export function keyCheckAt({ nextDeadline, nextTtlMs }: StateMachine): number | null {
  return nextDeadline === null
    ? null
    : nextDeadline + Math.min(nextTtlMs, keySlackMs) + skewAllowanceMs;
}

function roleOf({ core, self }: LocalMember): Role {
  const { leaderHint: leader, configuration } = core;
  const followers = allMembers(configuration).filter((id) => id !== leader);
  const watchers = Math.max(1, Math.floor((configuration.voters.length - 1) / 2));
  const isStable = leader !== null && !isJoint(configuration);
  return { leader, configuration, isStandby: isStable && followers.indexOf(self) >= watchers };
}
