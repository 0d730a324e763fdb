/**
 * Runs the due procedures while this member leads, and ends the runs that nobody else will. One commit claims the
 * calls before any begins, so a later leader knows which runs were interrupted, and code that crashes the leader cannot
 * do so forever.
 */

import type { CallStep } from '../../common/gen/schedule_pb.js';
import type { ListedProcedure } from '../../common/protocol/scheduled.ts';
import { type DueCall, nameOf, type Run } from '../../kv/state/calls.ts';
import type { ClockCheck } from '../leases/clock-check.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { type Lane, Slots } from './choice.ts';
import {
  type Claim,
  claimOf,
  logStart,
  proposeSteps,
  stepBeginning,
  stepDropping,
  stepEnding,
  stepTimeoutMs,
} from './claims.ts';
import { type Ending, interruption } from './endings.ts';
import { FullTenant } from './full-tenant.ts';
import { tenantNameOf } from './home.ts';
import { type RunProcedure, runProcedure } from './procedure-attempt.ts';
import { endOf, logAttempt } from './retries.ts';

/** How many procedures run at once, and how many of them may have one function. */
const proceduresMax = 40;
export const procedureConcurrency = 32;

type OwnRun = Omit<Claim, 'call'>;

export class CallRunner {
  /** The member's services start after the member, and set this. */
  runProcedure: RunProcedure | undefined;
  /** When a claim stalled or an attempt was postponed, or infinity if nothing waits for the next alarm. */
  waitingSinceMs = Infinity;
  /** When the next call behind the blocked ones is due, or infinity if none is blocked. */
  behindBlockedMs = Infinity;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly clockCheck: ClockCheck;
  private readonly slots = new Slots(proceduresMax);
  /** The runs that this instance has claimed or is claiming, by their tokens. */
  private readonly own = new Map<string, OwnRun>();
  /** The tokens of the claims that may still commit, although this instance has given them up. */
  private unstarted = new Set<string>();
  private readonly fullTenant: FullTenant;
  private isClaiming = false;
  /** The term and state in which a claim has changed nothing. It is repeated only at the next alarm. */
  private stalledAt = '';
  /** The functions whose attempts were postponed. They wait for the next alarm too, unless only single calls are blocked. */
  private readonly paused = new Map<string, 'postponed' | 'blocked'>();

  constructor(platform: Platform, member: LocalMember, clockCheck: ClockCheck) {
    this.platform = platform;
    this.member = member;
    this.clockCheck = clockCheck;
    this.fullTenant = new FullTenant(platform, member);
  }

  get isBusy(): boolean {
    return this.isClaiming || this.own.size > 0;
  }

  onAlarm(): void {
    this.stalledAt = '';
    this.paused.clear();
    this.waitingSinceMs = Infinity;
  }

  /** Called after each turn of a leader, with the procedures that are due, and the stray entries among the tasks. */
  startDue(lanes: readonly Lane[], stray: readonly DueCall[]): void {
    const { platform } = this;
    const { calls } = this.member.machine;
    const now = platform.wallTime();
    if (lanes.length + stray.length + calls.runs.size === 0) return;
    if (this.isClaiming || this.stalledAt === this.state) return;
    // A new instance may not have replayed the entry that has ended a run.
    const { isUpToDateLeader } = this.member.core;
    const abandoned = [...calls.runs.values()].filter(
      ({ token, untilMs }) => isUpToDateLeader && !this.own.has(token) && untilMs <= now,
    );
    this.behindBlockedMs = Infinity;
    const open = lanes.flatMap((lane) => this.openPartOf(lane) ?? []);
    const choice = this.slots.choose(calls, open, [...this.own.values()], now);
    const steps = [
      ...abandoned.map((run) => this.endOfAbandoned(run)),
      ...[...stray, ...choice.stray].map(stepDropping),
    ];
    const runs = choice.chosen.map((chosen) => {
      const run = { token: platform.randomId(), begunMs: now };
      const own = { function: chosen.function, id: chosen.id, ...run };
      steps.push(stepBeginning(chosen, run));
      this.slots.recordStart(chosen);
      this.own.set(run.token, own);
      return own;
    });
    if (steps.length > 0) this.inBackground(this.claim(steps, runs));
  }

  private get state(): string {
    return `${this.member.core.term} ${this.member.machine.recordChanges}`;
  }

  private openPartOf(lane: Lane): Lane | null {
    const pause = this.paused.get(lane.head.function);
    if (pause !== 'blocked') return pause ? null : lane;
    const rest = this.fullTenant.behindBlocked(lane);
    if (rest === 'continue') this.inBackground(this.platform.yieldTurn());
    if (rest === 'continue' || rest === null) return null;
    this.behindBlockedMs = Math.min(this.behindBlockedMs, rest.head.dueMs);
    return rest;
  }

  private endOfAbandoned(run: Run): CallStep {
    const claim = claimOf(this.member.machine.calls, run);
    if (!claim) return stepEnding(run);
    return this.endOf(claim, this.unstarted.has(run.token) ? { type: 'postponed' } : interruption);
  }

  private async claim(steps: CallStep[], runs: readonly OwnRun[]): Promise<void> {
    const { platform, member } = this;
    const [state, sinceMs] = [this.state, platform.wallTime()];
    this.isClaiming = true;
    // Nothing is proposed within the turn. A clock that is ahead would run calls early.
    const refused = await this.clockCheck.refusal(platform.now() + stepTimeoutMs);
    const outcome = refused ? null : await proposeSteps(platform, member, steps);
    this.isClaiming = false;
    this.stalledAt = state;
    if (this.state === state) this.waitingSinceMs = Math.min(this.waitingSinceMs, sinceMs);
    const { machine, isStopped } = member;
    // No earlier claim can commit after this one.
    if (outcome?.type === 'applied' && this.unstarted.size > 0) {
      const tokens = Array.from(machine.calls.runs.values(), ({ token }) => token);
      this.unstarted = new Set(tokens.filter((token) => this.unstarted.has(token)));
    }
    for (const run of runs) {
      const isClaimed = !isStopped && machine.calls.runs.get(nameOf(run))?.token === run.token;
      if (isClaimed) this.inBackground(this.perform(run).finally(() => this.own.delete(run.token)));
      else this.own.delete(run.token);
      if (!isClaimed && outcome?.type === 'unknown') this.unstarted.add(run.token);
    }
  }

  private async perform(run: OwnRun): Promise<void> {
    const { platform, member } = this;
    const { calls } = member.machine;
    const claim = claimOf(calls, run);
    if (!claim) return void (await proposeSteps(platform, member, [stepEnding(run)]));
    logStart(platform, claim);
    const listed = platform.functionOf(run.function) as ListedProcedure;
    const serve = this.runProcedure as RunProcedure;
    const ending = await runProcedure(platform, member, listed, claim, serve, (commit) =>
      this.fullTenant.reserve(run.token, commit),
    );
    this.fullTenant.release(run.token);
    if (!ending || member.isStopped) return;
    const { type } = ending;
    if (
      (type === 'postponed' || type === 'blocked') &&
      calls.find(run)?.call.key === claim.call.key
    ) {
      this.paused.set(run.function, type);
      this.waitingSinceMs = Math.min(this.waitingSinceMs, platform.wallTime());
    }
    // If this fails, the run counts as interrupted.
    await proposeSteps(platform, member, [this.endOf(claim, ending)]);
  }

  private endOf(claim: Claim, ending: Ending): CallStep {
    const { platform, member } = this;
    const policy = platform.functionOf(claim.function);
    logAttempt(platform, tenantNameOf(platform, member.machine), claim, policy, ending);
    return endOf(platform, claim, policy, ending);
  }

  /** A rejection means that the member has already aborted the object. */
  private inBackground(work: Promise<void>): void {
    work.then(() => this.member.runEmptyTurn()).catch(() => {});
  }
}
