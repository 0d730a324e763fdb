/**
 * Runs the due calls while this member leads. One commit claims them before any begins, so a later leader knows which
 * runs were interrupted, and code that crashes the leader cannot do so forever.
 */

import { create, type MessageInitShape } from '@bufbuild/protobuf';
import { type CallStep, CallStepSchema } from '../../common/gen/schedule_pb.js';
import type { ListedFunction, ListedTask } from '../../common/protocol/scheduled.ts';
import { chainDepthMax } from '../../kv/commands/schedule.ts';
import { type DueCall, nameOf, type Run } from '../../kv/state/calls.ts';
import { encodeCommand } from '../commands.ts';
import type { ClockCheck } from '../leases/clock-check.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { claimMarginMs, type RunProcedure, runProcedure, runTask } from './attempts.ts';
import { type Choice, choose, type Running } from './choice.ts';
import { tenantNameOf } from './home.ts';
import {
  type Claim,
  type Ending,
  endOf,
  interruptedError,
  isFinalFailure,
  stepEnding,
} from './retries.ts';

const stepTimeoutMs = 10_000;
/**
 * A task that ignores its signal keeps its slot for this long after its claim. By then, Cloudflare has ended any request
 * that got no response.
 */
const lingerMs = 300_000;

interface OwnRun extends Claim, Running {
  readonly listed: ListedFunction;
  readonly version: number;
  readonly untilMs: number;
  readonly stop: AbortController;
}

export class CallRunner {
  /** The member's services start after the member, and set this. */
  runProcedure: RunProcedure | undefined;
  /** When a claim stalled or an attempt was postponed, or infinity if nothing waits for the next alarm. */
  waitingSinceMs = Infinity;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly clockCheck: ClockCheck;
  /** The runs that this instance has claimed or is claiming, by their tokens. */
  private readonly own = new Map<string, OwnRun>();
  /** The tasks whose functions have not returned, by their tokens. They may hold connections, so they keep their slots. */
  private readonly unfinished = new Map<string, OwnRun>();
  private isClaiming = false;
  /** The term and state in which a claim has changed nothing. It is repeated only at the next alarm. */
  private stalledAt = '';
  /** The functions whose attempts were postponed. They wait for the next alarm too. */
  private readonly paused = new Set<string>();

  constructor(platform: Platform, member: LocalMember, clockCheck: ClockCheck) {
    this.platform = platform;
    this.member = member;
    this.clockCheck = clockCheck;
  }

  get isBusy(): boolean {
    return this.isClaiming || this.own.size > 0;
  }

  /** When the tasks that have not returned lose their slots. */
  get slotsFreeAt(): number[] {
    return Array.from(this.unfinished.values(), ({ untilMs }) => untilMs + lingerMs);
  }

  onAlarm(): void {
    this.stalledAt = '';
    this.paused.clear();
    this.waitingSinceMs = Infinity;
  }

  abortTasks(reason: string): void {
    for (const { stop } of this.own.values()) stop.abort(new DOMException(reason, 'AbortError'));
  }

  /** Called after each turn of a leader. `heads` are those of the queues that are not held. */
  startDue(heads: readonly DueCall[]): void {
    const { calls } = this.member.machine;
    const now = this.platform.wallTime();
    const due = heads.filter((head) => head.dueMs <= now && this.mayStart(head));
    if (due.length + calls.runs.size === 0 || this.isClaiming || this.stalledAt === this.state)
      return;
    const abandoned = [...calls.runs.values()].filter(
      ({ token, untilMs }) => !this.own.has(token) && untilMs <= now,
    );
    const choice = choose(calls, due, this.occupants(now), now);
    if (abandoned.length + choice.chosen.length + choice.stray.length === 0) return;
    this.isClaiming = true;
    const runs = choice.chosen.map((call) => this.reserve(call, now));
    const steps = [
      ...abandoned.map((run) => this.endOfAbandoned(run)),
      ...choice.stray.map((due) => stepFor(due, { case: 'dropEntry', value: due.entry })),
      ...runs.map(beginOf),
    ];
    this.inBackground(this.claim(steps, runs));
  }

  private occupants(now: number): Iterable<Running> {
    for (const { token, untilMs } of this.unfinished.values())
      if (untilMs + lingerMs <= now) this.unfinished.delete(token);
    return new Map([...this.unfinished, ...this.own]).values();
  }

  /** A call waits for a deployment that lists its function, and becomes overdue meanwhile. */
  private mayStart(head: DueCall): boolean {
    const listed = this.platform.functionOf(head.function);
    if (listed?.isTask !== head.isTask || this.paused.has(head.function)) return false;
    return !listed.isTask || !this.mayHaveRival(listed.timeoutMs + claimMarginMs);
  }

  /** After a restore in place, a leader of the replaced group may still run a task under a claim that this group lacks. */
  private mayHaveRival(claimMs: number): boolean {
    const { machine } = this.member;
    return machine.calls.predateSettings && machine.wasReopened(this.platform.wallTime(), claimMs);
  }

  private get state(): string {
    return `${this.member.core.term} ${this.member.machine.recordChanges}`;
  }

  private reserve(chosen: Choice['chosen'][number], now: number): OwnRun {
    const listed = this.platform.functionOf(chosen.function) as ListedFunction;
    const run = {
      ...chosen,
      listed,
      interruptions: chosen.call.progress.interruptions,
      token: this.platform.randomId(),
      begunMs: now,
      untilMs: listed.isTask ? now + listed.timeoutMs + claimMarginMs : 0,
      stop: new AbortController(),
    };
    this.own.set(run.token, run);
    return run;
  }

  private endOfAbandoned(run: Run): CallStep {
    const found = this.member.machine.calls.find(run);
    if (!found?.isRunning) return stepEnding(run);
    return this.endOf({ ...run, call: found.call }, { type: 'interrupted' });
  }

  private async claim(steps: CallStep[], runs: readonly OwnRun[]): Promise<void> {
    const [state, sinceMs] = [this.state, this.platform.wallTime()];
    // Nothing is proposed within the turn. A clock that is ahead would run calls early.
    const refused = await this.clockCheck.refusal(this.platform.now() + stepTimeoutMs);
    if (!refused) await this.propose(steps);
    this.isClaiming = false;
    this.stalledAt = state;
    if (this.state === state) this.waitingSinceMs = Math.min(this.waitingSinceMs, sinceMs);
    const { machine, isStopped } = this.member;
    for (const run of runs) {
      const isClaimed = !isStopped && machine.calls.runs.get(nameOf(run))?.token === run.token;
      if (isClaimed) this.inBackground(this.perform(run).finally(() => this.own.delete(run.token)));
      else this.own.delete(run.token);
    }
  }

  private async perform(run: OwnRun): Promise<void> {
    const { platform, member } = this;
    const { listed } = run;
    if (run.call.depth === chainDepthMax + 1)
      platform.log(
        `${run.function} follows ${chainDepthMax} scheduled calls that each scheduled the next at once, so every further call waits a second; use \`after\` or \`every\``,
      );
    const ending = await (listed.isTask
      ? runTask(platform, member, this.keepingSlot(listed, run), run, run.stop)
      : runProcedure(platform, member, listed, run, this.runProcedure as RunProcedure));
    if (!ending || member.isStopped) return;
    const isCurrent = member.machine.calls.find(run)?.call.key === run.call.key;
    // A task is postponed only after a wait, so another claim cannot cause a busy loop.
    if (ending.type === 'postponed' && isCurrent && !listed.isTask) {
      this.paused.add(run.function);
      this.waitingSinceMs = Math.min(this.waitingSinceMs, platform.wallTime());
    }
    // If this fails, the run counts as interrupted.
    await this.propose([this.endOf(run, ending)]);
  }

  private keepingSlot(task: ListedTask, own: OwnRun): ListedTask {
    const run: ListedTask['run'] = (...args) => {
      const work = task.run(...args);
      const free = () => void this.unfinished.delete(own.token);
      this.unfinished.set(own.token, own);
      this.inBackground(work.then(free, free));
      return work;
    };
    return { ...task, run };
  }

  private endOf(claim: Claim, ending: Ending): CallStep {
    const step = endOf(this.platform, claim, this.platform.functionOf(claim.function), ending);
    if (ending.type === 'succeeded' || ending.type === 'postponed') return step;
    const { platform, member } = this;
    const attempt = `attempt ${claim.call.progress.attempts + 1} of ${claim.function} ${JSON.stringify(claim.id)}`;
    const outcome = isFinalFailure(claim, step) ? 'has failed for good' : 'has failed';
    platform.logFailure(
      `Tenant ${tenantNameOf(platform, member.machine)}: ${attempt} ${outcome}:`,
      ending.type === 'failed' ? ending.error : interruptedError,
    );
    return step;
  }

  private propose(steps: CallStep[]): Promise<unknown> {
    const command = encodeCommand({ case: 'runs', value: { steps } });
    return this.member.propose(command, this.platform.now() + stepTimeoutMs);
  }

  /** A rejection means that the member has already aborted the object. */
  private inBackground(work: Promise<void>): void {
    work.then(() => this.member.runEmptyTurn()).catch(() => {});
  }
}

function stepFor({ function: name, id }: DueCall | Claim, action: StepAction): CallStep {
  return create(CallStepSchema, { function: name, id, action });
}

type StepAction = NonNullable<MessageInitShape<typeof CallStepSchema>['action']>;

function beginOf(run: OwnRun): CallStep {
  const { version, token, untilMs, begunMs } = run;
  return stepFor(run, {
    case: 'begin',
    value: { version, run: { token, untilMs, begunMs, key: run.call.key } },
  });
}
