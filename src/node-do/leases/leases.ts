/**
 * One member's work on leases (src/node-do/leases/README.md). The leader tracks their deadlines,
 * handles keep-alives and proposes expiries. Every other member runs a watchdog. The clock only
 * triggers a proposal: a lease expires through a log entry.
 */

import { noValues } from '../../kv/commands/kept-values.ts';
import type { StateMachine } from '../../kv/state-machine.ts';
import { encodeCommand } from '../commands.ts';
import type { Component } from '../component.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Platform } from '../platform.ts';
import { type Proposals, sharedVersionsMax } from '../queues/proposals.ts';
import type { Requests } from '../queues/requests.ts';
import { type AlarmScheduler, earliest } from '../upkeep/alarms.ts';
import { type LeaderTerm, LeaseClock, onAlarmGrid } from './clock.ts';
import type { Deadline } from './deadlines.ts';
import { KeepAlives } from './keep-alives.ts';
import { KeyExpiry } from './key-expiry.ts';
import { LeaseWatchdog } from './watchdog.ts';

/**
 * The maximum number of expiries in one entry. Each expiry deletes a lease and its keys, and every
 * member applies the whole entry in one turn.
 */
const expiriesPerEntryMax = 64;
/**
 * The maximum number of expiries in flight. They fill as many entries as may be in flight to a
 * distant quorum (pacing.ts).
 */
const expiriesInFlightMax = 8 * expiriesPerEntryMax;
/** How long an unconfirmed keep-alive postpones the expiry of its lease. */
const postponementMs = 2_000;
/** The alarm's delay if many leases expire together and some are left over. */
const backlogAlarmMs = 5_000;
/** The delay after an expiry that did not remove its lease, or that found the queue full. */
const retryMs = 20;
/** A clock that goes back by less is not treated as set. */
const setBackMsMin = 1_000;

interface Dependencies {
  readonly peers: Peers;
  readonly alarms: AlarmScheduler;
  readonly proposals: Proposals;
  readonly requests: Requests;
}

export class LeaseKeeper implements Component {
  readonly writes = true;
  readonly clock: LeaseClock;
  readonly keys: KeyExpiry;
  readonly keepAlives: KeepAlives;
  /** Active while this member is not the leader. */
  readonly watchdog: LeaseWatchdog;
  private readonly platform: Platform;
  private readonly machine: StateMachine;
  private readonly alarms: AlarmScheduler;
  private readonly proposals: Proposals;
  private readonly member: LocalMember;
  /** Deadlines up to this wall time have really passed, because the clock has not jumped. */
  private verifiedUntil: number;
  /** The wall time of the last turn as the leader. */
  private lastTurnAt = 0;
  /** Whether a check for a clock jump is in progress. */
  private isCheckingClock = false;
  /**
   * Whether the clock has jumped since the deadlines were computed, so that all TTLs must restart.
   */
  wasClockSet = false;
  /**
   * Whether there are leases and this instance has not yet run a turn, which sets the alarm. The
   * platform may have dropped the last alarm, and a serializable read that wakes this member runs
   * no turn.
   */
  private needsFirstTurn: boolean;

  constructor(
    platform: Platform,
    member: LocalMember,
    { peers, alarms, proposals, requests }: Dependencies,
    exactRowsMax?: number,
  ) {
    this.platform = platform;
    this.member = member;
    this.verifiedUntil = platform.clockSetAt ? 0 : Number.POSITIVE_INFINITY;
    this.machine = member.machine;
    this.needsFirstTurn = this.machine.hasLeases;
    this.alarms = alarms;
    this.proposals = proposals;
    this.clock = new LeaseClock(platform, member, () => member.runEmptyTurn(), exactRowsMax);
    this.keepAlives = new KeepAlives(member.machine, this.clock, requests);
    this.keys = new KeyExpiry(platform, member, peers, proposals);
    this.watchdog = new LeaseWatchdog(platform, member, peers, alarms);
  }

  /**
   * The clock runs while this member leads, once its term is durable. Null means that this member
   * is not the leader.
   */
  setLeaderTerm(leaderTerm: LeaderTerm | null): void {
    const { clock } = this;
    const wasLeader = clock.isRunning;
    clock.setLeaderTerm(leaderTerm);
    if (wasLeader && !clock.isRunning) this.watchdog.onLeadershipEnd();
    if (!wasLeader && clock.isRunning) this.alarms.onLeadershipStart();
  }

  /** Called when entries are committed, which proves that this leader has a quorum. */
  committed(): void {
    if (this.clock.isRunning) this.alarms.onLeadershipConfirmed();
  }

  /**
   * Must be called within the transaction that contains the changes. Returns how many leases were
   * removed, and whether the TTLs of the others must restart.
   */
  follow(): { readonly ended: number; readonly restartTtls: boolean } {
    const changes = this.machine.takeLeaseChanges();
    if (this.clock.isRunning) this.clock.follow(changes);
    else this.watchdog.follow(changes);
    return { ended: changes.ended.length, restartTtls: changes.reset };
  }

  /** Clients of a suspended or migrating tenant cannot renew leases, so none expires. */
  private get isExpiryPaused(): boolean {
    return this.machine.settings.writeRefusal !== null;
  }

  /**
   * Whether this leader has yet to apply the end of its log. An earlier instance may have granted
   * or removed leases there, so the deadlines are incomplete.
   */
  get isCatchingUp(): boolean {
    return this.clock.isRunning && !this.member.core.isUpToDateLeader;
  }

  afterTurn(): void {
    this.needsFirstTurn = false;
    this.keepAlives.respondToConfirmed();
    this.watchdog.checkRole();
  }

  get isBusy(): boolean {
    return this.clock.isLoading || this.isCheckingClock || this.keys.clockCheck.isChecking;
  }

  stop(): void {
    this.clock.setLeaderTerm(null);
    this.keepAlives.respondToConfirmed();
  }

  /** Gives each lease its whole TTL from `now`. Must be called within a transaction. */
  restartTtls(now: number): void {
    this.wasClockSet = false;
    this.clock.restartTtls(now);
  }

  private due(now: number): Iterable<Deadline> {
    return this.clock.deadlines.due(Math.min(now, this.verifiedUntil));
  }

  /** Finds out whether a deadline has really passed, or the clock has jumped forward. */
  private async checkClock(isSetBack = false): Promise<void> {
    if (this.isCheckingClock) return;
    this.isCheckingClock = true;
    const now = this.platform.wallTime();
    // Without a response the clock is trusted, because leases must expire.
    const setAt = (await this.platform.clockSetAt?.().catch(() => 0)) ?? 0;
    this.isCheckingClock = false;
    const beganAt = this.clock.beganAt ?? now;
    // If the term began by a clock that was fast, later jumps seem to precede it.
    this.wasClockSet =
      isSetBack || setAt > beganAt || (setAt > 0 && beganAt > this.platform.wallTime());
    if (!this.wasClockSet) this.verifiedUntil = now;
    this.member.runEmptyTurn();
  }

  /**
   * Proposes the expiry of the due leases. An expiry names the grant that it applies to (rule 6).
   */
  proposeDue(): void {
    if (!this.clock.isRunning || this.isExpiryPaused || this.isCatchingUp) return;
    this.keys.sweep();
    const now = this.platform.wallTime();
    const { deadlines } = this.clock;
    this.noticeSetBack(now);
    for (const deadline of this.due(now)) {
      if (deadlines.proposedCount >= expiriesInFlightMax) return;
      if (this.isPostponed(deadline, now)) continue;
      if (!this.propose(deadline)) return;
    }
    if ((deadlines.next ?? now + 1) <= now) this.checkClock().catch(() => {});
  }

  /** Either earlier deadlines are too late, or new ones would pass unverified when the clock is corrected. */
  private noticeSetBack(now: number): void {
    if (!this.platform.clockSetAt || this.isCheckingClock) return;
    if (now < this.lastTurnAt - setBackMsMin) {
      this.verifiedUntil = 0;
      if (this.clock.deadlines.size > 0) this.checkClock(true).catch(() => {});
    }
    this.lastTurnAt = now;
  }

  private propose(deadline: Deadline): boolean {
    const { id, grant } = deadline;
    const { deadlines } = this.clock;
    const value = { id, grant: BigInt(grant) };
    const command = encodeCommand({ case: 'leaseExpire', value });
    const isQueued = this.proposals.enqueue({
      command,
      versions: Math.max(
        sharedVersionsMax / expiriesPerEntryMax,
        this.machine.leaseSize(id, sharedVersionsMax),
      ),
      kept: noValues,
      queuedAt: this.platform.now(),
      proposed: false,
      // If the lease still exists, it is due again, whatever the outcome.
      settle: () => deadlines.settle(deadline),
    });
    if (isQueued) deadlines.propose(deadline);
    return isQueued;
  }

  private isPostponed({ id, at }: Deadline, now: number): boolean {
    return now < at + postponementMs && this.keepAlives.waitingFor(id) > 0;
  }

  /** When to check an overdue lease again, by the steady clock, if nothing else happens. */
  wakeAt(): number | null {
    if (this.isExpiryPaused) return null;
    if (this.needsFirstTurn) return this.platform.now();
    if (this.isCatchingUp) return null;
    if (this.clock.isRunning && this.keys.needsTurn) return this.platform.now();
    const { deadlines } = this.clock;
    const now = this.platform.wallTime();
    let first: number | null = null;
    for (const deadline of this.due(now)) {
      // The outcome of the expiries in flight will cause a turn.
      if (deadlines.proposedCount >= expiriesInFlightMax) return null;
      const at = this.isPostponed(deadline, now) ? deadline.at + postponementMs : now + retryMs;
      first = earliest(first, at);
    }
    return first === null ? null : this.platform.now() + (first - now);
  }

  /** When the alarm must fire for the next expiry, or null if there is none. */
  alarmAt(): number | null {
    // A leader that goes idle before it has caught up has a repair alarm.
    if (this.isExpiryPaused || this.isCatchingUp) return null;
    const { deadlines } = this.clock;
    const now = this.platform.wallTime();
    const [due] = this.due(now);
    const { next } = deadlines;
    // The alarm is for the next instance, in case this one stops during the check.
    if (this.isCheckingClock) return now + backlogAlarmMs;
    // More leases are due than fit in one entry. The next turns handle them, or the next instance
    // if this one stops.
    const hasBacklog = due !== undefined || (deadlines.hasOverdue && this.proposals.isWaiting);
    const at = hasBacklog ? Math.min(now + backlogAlarmMs, next ?? Number.POSITIVE_INFINITY) : next;
    return earliest(at === null ? null : onAlarmGrid(at), this.keys.alarmAt());
  }
}
