/**
 * Wakes a member for the tenant's scheduled calls, and notices their problems (src/node-do/scheduled/README.md).
 *
 * While its state has a call that may run, every voter has an alarm (consensus rule 27). The leader's is for the first
 * call. The others check the leader a few seconds later, and then at growing intervals, until a commit has removed that call.
 */
import { AlarmType } from '../../common/gen/maintenance_pb.js';
import {
  type CallProblem,
  type CallsStatus,
  callProblems,
} from '../../common/protocol/scheduled.ts';
import type { DueCall } from '../../kv/state/calls.ts';
import { isVoter } from '../../raft/configuration.ts';
import type { Component } from '../component.ts';
import type { ClockCheck } from '../leases/clock-check.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { frontOf, type Lane, waitingIn } from './choice.ts';
import { heldIn, isHeld } from './home.ts';
import { CallRunner, procedureConcurrency } from './runner.ts';
import { claimMarginMs } from './tasks/attempt.ts';
import { TaskDispatcher } from './tasks/dispatcher.ts';

const graceMs = 3_000;
/** The time of a check is rounded, so that a stream of calls does not move the alarm for each. */
const gridMs = 4_000;
const checkIntervalMaxMs = 3_600_000;
const findTimeoutMs = 10_000;
/** A call that has waited for this long needs attention. That is longer than any attempt. */
const overdueMs = 600_000;
/** After a suspension or a restore, the leader has this long to catch up before it reports overdue calls. */
const catchUpMs = 60_000;

const noProblems: readonly CallProblem[] = [];

export class ScheduledCalls implements Component {
  readonly writes = true;
  readonly runner: CallRunner;
  readonly tasks: TaskDispatcher;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  /** The functions that the log has named as missing. */
  private readonly unlisted = new Set<string>();
  private hasHadTurn = false;
  /** When no call was last being started or run. */
  private idleAt: number;

  constructor(platform: Platform, member: LocalMember, clockCheck: ClockCheck) {
    this.platform = platform;
    this.member = member;
    this.runner = new CallRunner(platform, member, clockCheck);
    this.tasks = new TaskDispatcher(platform, member, clockCheck, () => this.dueLanes(true));
    this.idleAt = platform.now();
  }

  get isBusy(): boolean {
    return this.runner.isBusy || this.tasks.isBusy;
  }

  /** When the oldest call that may run is due, or infinity if there is none. */
  get firstDueMs(): number {
    return this.heads.reduce((first, { dueMs }) => Math.min(first, dueMs), Infinity);
  }

  /** For how long the oldest call that may run has been due. */
  get lateMs(): number {
    return Math.max(0, this.platform.wallTime() - this.firstDueMs);
  }

  get status(): CallsStatus {
    const held = heldIn(this.platform, this.member.machine);
    return { held, problems: this.problems, overdueMs: this.lateMs };
  }

  get problems(): readonly CallProblem[] {
    const { machine } = this.member;
    if (!this.isOpen) return noProblems;
    const applies = {
      'failed-calls': machine.calls.hasFailed,
      'held-calls': heldIn(this.platform, machine) !== 'none',
      'overdue-calls': this.hasOverdue,
    };
    return callProblems.filter((problem) => applies[problem]);
  }

  private get hasOverdue(): boolean {
    const { platform, member } = this;
    if (this.isWorking && platform.now() - this.idleAt < catchUpMs) return false;
    const sinceMs = platform.wallTime() - overdueMs;
    const waits = (head: DueCall) =>
      waitingIn(member.machine.calls, this.laneOf(head), sinceMs).length > 0;
    return this.heads.some((head) => head.dueMs <= sinceMs && waits(head));
  }

  /** The leader may be idle while a task object starts or runs its tasks. */
  private get isWorking(): boolean {
    return (
      this.isBusy || this.tasks.pool.wakeAt !== null || this.member.machine.calls.runs.size > 0
    );
  }

  /** When the alarm must fire, or null if no call needs it. */
  get checkAt(): number | null {
    const { core, machine } = this.member;
    const times = this.times;
    if (times.length === 0) return null;
    const now = this.platform.wallTime();
    const activeAt = Math.min(now, this.activeAt);
    // The checks for an overdue call are rare, and must not replace those for a later call.
    const check = Math.min(...times.map((at) => nextCheck(Math.max(at, activeAt), now)));
    if (core.role !== 'leader') return check;
    const next = this.heads.flatMap((head) => frontOf(machine.calls, this.laneOf(head), now));
    const exact = [...times, ...next.map(({ dueMs }) => dueMs), Math.min(...times) + overdueMs];
    exact.push(this.runner.behindBlockedMs);
    // Each commit moves the check, so steady writes would keep a waiting runner from its alarm forever.
    const waitingSinceMs = Math.min(this.runner.waitingSinceMs, this.tasks.pool.waitingSinceMs);
    const retryAt = activeAt >= waitingSinceMs ? waitingSinceMs + graceMs : Infinity;
    return Math.min(check, retryAt, ...exact.filter((at) => at > now));
  }

  /**
   * A commit shows that there was a leader at its time, so the checks start again from there. In a tenant that refuses
   * commits, the leader's own futile attempts would then repeat every few seconds.
   */
  private get activeAt(): number {
    const { alarms, latestTime } = this.member.machine;
    const isRefusing = alarms.isRaised(AlarmType.NOSPACE) || alarms.isRaised(AlarmType.CORRUPT);
    return isRefusing ? 0 : latestTime;
  }

  /** The platform, or a version without scheduled calls, may have dropped the alarm. A turn sets it again. */
  wakeAt(): number | null {
    return !this.hasHadTurn && this.times.length > 0 ? this.platform.now() : this.tasks.pool.wakeAt;
  }

  onAlarm(): void {
    const { member, platform } = this;
    this.runner.onAlarm();
    this.tasks.pool.onAlarm();
    const isLate = this.times.some((at) => at + graceMs <= platform.wallTime());
    // This wakes a leader that has missed its alarm, and replaces one that is lost.
    if (isLate && member.core.role !== 'leader')
      member.findLeader(0, platform.now() + findTimeoutMs).catch(() => {});
  }

  afterTurn(): void {
    const { core, machine } = this.member;
    const isFirstTurn = !this.hasHadTurn;
    this.hasHadTurn = true;
    if (!machine.calls.home) return;
    if (!this.isWorking) this.idleAt = this.platform.now();
    // A leader sleeps between the reports of slow tasks, and must not take each wake for the start of their backlog.
    else if (isFirstTurn && !this.isBusy) this.idleAt = -Infinity;
    const stray = this.tasks.afterTurn();
    if (core.role !== 'leader') return;
    if (machine.settings.closed === 'TenantDeleted') this.tasks.abortAll();
    else if (this.isOpen) this.runner.startDue(this.dueLanes(false), stray);
  }

  /** The queues of the tasks or procedures that this member may start now. */
  private dueLanes(isTask: boolean): Lane[] {
    if (this.member.core.role !== 'leader') return [];
    const now = this.platform.wallTime();
    return this.heads
      .filter((head) => head.isTask === isTask && head.dueMs <= now && this.mayStart(head))
      .map((head) => this.laneOf(head));
  }

  private laneOf(head: DueCall): Lane {
    const listed = this.platform.functionOf(head.function);
    return { head, concurrency: listed?.isTask ? listed.concurrency : procedureConcurrency };
  }

  /** A call waits for a deployment that lists its function, and becomes overdue meanwhile. */
  private mayStart(head: DueCall): boolean {
    const listed = this.platform.functionOf(head.function);
    if (listed?.isTask === head.isTask)
      return !listed.isTask || !this.mayHaveRival(listed.timeoutMs + claimMarginMs);
    if (!this.unlisted.has(head.function))
      this.platform.log(
        `calls of ${head.function} are waiting, because withProcedures() lists no ${head.isTask ? 'task' : 'procedure'} of that name; list it again, or cancel them`,
      );
    this.unlisted.add(head.function);
    return false;
  }

  /** After a restore in place, a task of the replaced group may still run under a claim that this group lacks. */
  private mayHaveRival(claimMs: number): boolean {
    const { machine } = this.member;
    return machine.calls.predateSettings && machine.wasReopened(this.platform.wallTime(), claimMs);
  }

  /** A closed tenant runs nothing, and catches up when it opens. */
  private get isOpen(): boolean {
    const { calls, settings } = this.member.machine;
    return calls.home !== null && settings.writeRefusal === null;
  }

  /** The first call of each function, unless it is held. */
  private get heads(): readonly DueCall[] {
    const { machine } = this.member;
    if (!this.isOpen) return [];
    const held = heldIn(this.platform, machine);
    return machine.calls.heads.filter((head) => !isHeld(held, head));
  }

  /** When a leader has to act: at the first call of each function, and at the end of each task's claim. */
  private get times(): number[] {
    const { core, machine, self } = this.member;
    if (!this.isOpen || !isVoter(core.configuration, self)) return [];
    const claims = [...machine.calls.runs.values()].flatMap(({ untilMs }) => untilMs || []);
    return [...this.heads.map(({ dueMs }) => dueMs), ...claims];
  }
}

/** The first check follows `since` by 3 to 7 seconds. The interval then doubles, without any stored state. */
function nextCheck(since: number, now: number): number {
  const first = Math.ceil((since + graceMs) / gridMs) * gridMs;
  if (first > now) return first;
  const lateMs = now - first;
  const doubled = gridMs * 2 ** Math.ceil(Math.log2(1 + lateMs / gridMs));
  const intervalMs = Math.min(checkIntervalMaxMs, doubled);
  return first + (Math.floor(lateMs / intervalMs) + 1) * intervalMs;
}
