/**
 * Schedules a member's next turn, with a timer for this instance and an alarm that survives a
 * restart.
 */
import type { RaftCore } from '../../raft/core.ts';
import type { Component } from '../component.ts';
import type { LeaseKeeper } from '../leases/leases.ts';
import type { Peers } from '../peers/peers.ts';
import type { Clock, Network } from '../platform.ts';
import type { Roster } from '../roster.ts';
import { type AlarmScheduler, earliest } from '../upkeep/alarms.ts';
import type { WriteRefusal } from '../write-refusals.ts';

interface Member {
  readonly core: RaftCore;
  readonly roster: Roster;
  readonly leases: LeaseKeeper;
  readonly peers: Peers;
  readonly usageReports: { readonly awaitsLeader: boolean };
  readonly refusal: WriteRefusal | null;
}

/** Work that needs the alarm at a wall time which follows from stored state. */
interface Check {
  readonly checkAt: number | null;
}

export function firstCheckAt(checks: readonly Check[]): number | null {
  let first: number | null = null;
  for (const { checkAt } of checks) first = earliest(first, checkAt);
  return first;
}

export class Schedule {
  private readonly platform: Clock & Network;
  private readonly member: Member;
  private readonly components: readonly Component[];
  private readonly alarms: AlarmScheduler;
  private readonly checks: readonly Check[];

  constructor(
    platform: Clock & Network,
    member: Member,
    components: readonly Component[],
    alarms: AlarmScheduler,
    checks: readonly Check[],
  ) {
    this.platform = platform;
    this.member = member;
    this.components = components;
    this.alarms = alarms;
    this.checks = checks;
  }

  get isIdle(): boolean {
    return this.nextTurnAt() === null && !this.isBusy;
  }

  /** Must be called after anything that may need an earlier turn. */
  setTimer(at = this.nextTurnAt()): void {
    this.platform.setTimer(at);
  }

  /** Sets the timer and the alarm after each turn. Returns whether the member is idle. */
  arrange(): boolean {
    const { core, leases, usageReports } = this.member;
    const at = this.nextTurnAt();
    this.setTimer(at);
    const isIdle = at === null && !this.isBusy;
    const { clock } = leases;
    this.alarms.arrange({
      isIdle,
      needsRepair: isIdle && (core.needsRepair || this.hasToPromote || usageReports.awaitsLeader),
      isDormant: core.isDormantLeader,
      hasHeldBack: this.member.peers.areHeldBack || this.platform.needsAlarm(),
      leaseEndsAt: clock.isRunning ? leases.alarmAt() : undefined,
      readsLeases: clock.isLoading || (!isIdle && leases.isCatchingUp),
      nextCheckAt: firstCheckAt(this.checks),
    });
    return isIdle;
  }

  /**
   * Whether a member that was added as a voter is still a learner, because the instance that was to
   * promote it has stopped or given up.
   */
  private get hasToPromote(): boolean {
    const { core, roster } = this.member;
    return core.role === 'leader' && roster.toPromote(core.configuration).length > 0;
  }

  private get isBusy(): boolean {
    return this.components.some(({ isBusy }) => isBusy);
  }

  private nextTurnAt(): number | null {
    let earliest = this.member.core.nextDeadline();
    for (const component of this.components) {
      if (component.writes && this.member.refusal) continue;
      const at = component.wakeAt?.() ?? null;
      if (at !== null && (earliest === null || at < earliest)) earliest = at;
    }
    return earliest;
  }
}
