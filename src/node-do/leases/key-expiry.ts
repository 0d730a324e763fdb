/**
 * The host's part in keys with deadlines (src/node-do/leases/README.md). The leader sweeps the keys that are
 * due, and a linearizable read waits until those that it could see are deleted (consensus rule 21). Writes
 * need nothing here, because the state machine deletes the overdue keys that they access.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../common/gen/command_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import type { Needs } from '../../kv/access/needs.ts';
import { noValues } from '../../kv/commands/kept-values.ts';
import { innermost, needsOfCommand, rulesOf } from '../../kv/commands/table.ts';
import { deadlineRulesVersion } from '../../kv/common/rules-versions.ts';
import type { CommandResult } from '../../kv/state-machine.ts';
import { encodeCommand } from '../commands.ts';
import type { LocalMember, ProposeOutcome } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Platform } from '../platform.ts';
import { type Proposals, sharedVersionsMax } from '../queues/proposals.ts';
import { onAlarmGrid, skewAllowanceMs } from './clock.ts';
import { ClockCheck } from './clock-check.ts';

/** Every member applies a sweep in one turn. */
const leasesPerSweep = 256;
/** At this cost, two sweeps don't fit into one entry. */
const versionsPerLease = (0.6 * sharedVersionsMax) / leasesPerSweep;
/** During a mass expiry, a write or a keep-alive waits for at most this many sweeps. */
const sweepsInFlightMax = 4;
/** The alarm's delay during a mass expiry or a check of the clock, in case this instance stops. */
const resumeAlarmMs = 5_000;
/** Every deadline has passed at this time. */
const endOfTime = Number.MAX_SAFE_INTEGER;

/** Why a request that waited for one of the leader's own commands has failed. It is safe to repeat. */
export type ExpiryFailure = EtcdErrorName | 'notLeader';

export class KeyExpiry {
  readonly clockCheck: ClockCheck;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly proposals: Proposals;
  /** The sweeps that await their outcome. Those of an earlier term may never get one. */
  private sweeps = { term: 0, inFlight: 0, wasFull: false };
  /** A read is waiting for all deadlines up to this time. */
  private awaitedUntil = 0;

  constructor(platform: Platform, member: LocalMember, peers: Peers, proposals: Proposals) {
    this.platform = platform;
    this.member = member;
    this.proposals = proposals;
    this.clockCheck = new ClockCheck(platform, member, peers);
  }

  /** A closed tenant serves no keys, and catches up when it opens. */
  private get nextDeadline(): number | null {
    const { nextDeadline, settings } = this.member.machine;
    return nextDeadline === null || settings.writeRefusal !== null ? null : nextDeadline;
  }

  /** The latest time that another member's clock may show now. */
  latestTime(routerTimeMs: number): number {
    if (this.clockCheck.mayBeSlow && this.member.core.role === 'leader') return endOfTime;
    return Math.max(this.platform.wallTime(), routerTimeMs) + skewAllowanceMs;
  }

  /** The time from which a snapshot's TTLs count. 0 if it needs none, and null if clocks disagree. */
  async snapshotTime(isPast: boolean, deadline: number): Promise<number | null> {
    if (this.member.machine.nextDeadline === null && !isPast) return 0;
    return (await this.clockCheck.refusal(deadline)) ? null : this.platform.wallTime();
  }

  /** Whether any key may be overdue. If none is, a read needs no further check. */
  isAnyNear(routerTimeMs: number): boolean {
    const next = this.nextDeadline;
    return next !== null && next <= this.latestTime(routerTimeMs);
  }

  /** Whether a read could see a key that is overdue at `time`. */
  blocks(needs: Needs, time: number): boolean {
    if (this.nextDeadline === null) return false;
    const ids = this.member.machine.overdueLeases(needs, time);
    return ids === 'backlog' || ids.length > 0;
  }

  /** Whether a command sets a deadline, or accesses a key that has one. */
  dependsOnDeadline(data: Uint8Array): boolean {
    try {
      const command = innermost(fromBinary(CommandSchema, data));
      return (
        rulesOf(command) >= deadlineRulesVersion || this.blocks(needsOfCommand(command), endOfTime)
      );
    } catch {
      // The state machine refuses a malformed command.
      return false;
    }
  }

  /** Deletes the keys that a read could see although they are overdue by the leader's clock. */
  async expireFor(needs: Needs, deadline: number): Promise<ExpiryFailure | null> {
    const { member, platform } = this;
    await platform.refreshClock();
    if (member.core.role !== 'leader') return 'notLeader';
    const refused = await this.clockCheck.refusal(deadline);
    if (refused) return refused === 'notLeader' || this.blocks(needs, endOfTime) ? refused : null;
    // Later deadlines don't count, or a large range might never get its turn.
    for (let time = platform.wallTime(); ; time = Math.min(time, platform.wallTime())) {
      if (member.core.role !== 'leader' || member.isStopped) return 'notLeader';
      if (!this.blocks(needs, time)) return null;
      const failed = await this.unblock(needs, time, deadline);
      if (failed) return failed;
    }
  }

  /** Afterwards the caller must check again. */
  private async unblock(
    needs: Needs,
    time: number,
    deadline: number,
  ): Promise<ExpiryFailure | null> {
    const { member } = this;
    if (this.platform.now() >= deadline) return 'Timeout';
    const ids = member.machine.overdueLeases(needs, time);
    if (ids !== 'backlog') {
      const command = encodeCommand({ case: 'expire', value: { ids: ids.map(BigInt) } });
      return failureOf(await member.propose(command, deadline, ids.length * versionsPerLease));
    }
    if (member.refusal) return member.refusal;
    this.awaitedUntil = Math.max(this.awaitedUntil, time);
    member.runEmptyTurn();
    const isOver = () => member.core.role !== 'leader' || (this.nextDeadline ?? time + 1) > time;
    return (await member.waitUntil(isOver, deadline)) ? null : 'Timeout';
  }

  /** Turns fixed leases into ordinary ones, or deletes them if they are overdue. */
  async convert(ids: bigint[], deadline: number): Promise<ExpiryFailure | null> {
    await this.platform.refreshClock();
    const command = encodeCommand({ case: 'leaseConvert', value: { ids } });
    return failureOf(await this.member.propose(command, deadline, ids.length * versionsPerLease));
  }

  /** Called in each of the leader's turns. Before the alarm is due, a sweep only joins other commands' entry. */
  sweep(): void {
    const next = this.nextDeadline;
    if (next === null) return;
    const { term } = this.member.core;
    if (this.sweeps.term !== term) this.sweeps = { term, inFlight: 0, wasFull: false };
    const { sweeps, proposals } = this;
    const now = this.platform.wallTime();
    if (this.clockCheck.mayBeSlow) this.clockCheck.consult();
    if (!this.isSweepDue(next, now) || this.clockCheck.consult() !== 'agreed') return;
    const value = { limit: leasesPerSweep, untilMs: BigInt(now) };
    const isQueued = proposals.enqueue({
      command: encodeCommand({ case: 'expire', value }),
      versions: leasesPerSweep * versionsPerLease,
      kept: noValues,
      queuedAt: this.platform.now(),
      proposed: false,
      settle: (outcome) => {
        const result = outcome.type === 'applied' ? outcome.results[outcome.at] : undefined;
        sweeps.inFlight -= 1;
        sweeps.wasFull = countOf(result as CommandResult | undefined) === leasesPerSweep;
      },
    });
    if (isQueued) sweeps.inFlight += 1;
  }

  private isSweepDue(next: number, now: number): boolean {
    const { inFlight, wasFull } = this.sweeps;
    if (next > now || inFlight >= (wasFull ? sweepsInFlightMax : 1)) return false;
    const isAwaited = next <= this.awaitedUntil;
    return wasFull || isAwaited || this.proposals.isWaiting || onAlarmGrid(next) <= now;
  }

  /** Whether the leader needs another turn to propose a sweep. Queued commands cause one anyway. */
  get needsTurn(): boolean {
    const next = this.nextDeadline;
    const { isChecking, verdict } = this.clockCheck;
    if (next === null || this.proposals.isWaiting || isChecking || verdict === 'disputed')
      return false;
    return this.isSweepDue(next, this.platform.wallTime());
  }

  alarmAt(): number | null {
    const next = this.nextDeadline;
    if (next === null) return null;
    const now = this.platform.wallTime();
    if (onAlarmGrid(next) > now) return onAlarmGrid(next);
    // An ordinary sweep ends soon. If this instance stops before that, a watchdog starts the next.
    const isInLog = this.sweeps.inFlight > 0 && !this.proposals.isWaiting;
    return isInLog && !this.sweeps.wasFull ? null : now + resumeAlarmMs;
  }
}

function countOf(result: CommandResult | undefined): number {
  return result?.ok && result.response.case === 'expire' ? result.response.value.count : 0;
}

function failureOf(outcome: ProposeOutcome): ExpiryFailure | null {
  if (outcome.type === 'applied') return outcome.result.ok ? null : outcome.result.error;
  return outcome.type === 'refused' ? outcome.error : 'notLeader';
}
