/**
 * The leader's part of running tasks (../README.md#task-objects). One command ends the runs that a task object has
 * reported, and claims its next batch. Each run names its object, so any later leader can continue.
 */
import { create } from '@bufbuild/protobuf';
import type { CallStep } from '../../../common/gen/schedule_pb.js';
import {
  type TaskBatch,
  TaskBatchSchema,
  type TaskEnding,
  type TaskReport,
} from '../../../common/gen/tasks_pb.js';
import type { ListedTask } from '../../../common/protocol/scheduled.ts';
import { type CallId, type DueCall, nameOf, type Run } from '../../../kv/state/calls.ts';
import type { ClockCheck } from '../../leases/clock-check.ts';
import type { LocalMember, ProposeOutcome, ReadOutcome } from '../../local-member.ts';
import type { Platform } from '../../platform.ts';
import { type Chosen, type Lane, Slots, waitingIn } from '../choice.ts';
import {
  claimOf,
  logStart,
  proposeSteps,
  stepBeginning,
  stepEnding,
  stepTimeoutMs,
} from '../claims.ts';
import type { Ending } from '../endings.ts';
import { tenantNameOf } from '../home.ts';
import { idempotencyKeyOf } from '../keys.ts';
import { endOf } from '../retries.ts';
import { claimMarginMs } from './attempt.ts';
import { TaskObjectPool } from './pool.ts';

/** How many of a tenant's tasks run at once. One function can take only half. */
const tasksMax = 256;
/** An object has six connections, so five tasks and their report fit. */
const batchMax = 5;
/** A task is quick if it takes less than this, and less than a tenth of its timeout. */
const quickMs = 1_000;
/** After a slow attempt, the function's tasks get an object each for this long. */
const slowForMs = 10_000;
/** The log names a function whose calls wait this long for its `concurrency`. */
const backlogMs = 1_000;

type Outcome = ProposeOutcome | ReadOutcome;
type TaskRun = Pick<Run, 'function' | 'id' | 'token' | 'object' | 'instance'>;

export class TaskDispatcher {
  readonly pool: TaskObjectPool;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly clockCheck: ClockCheck;
  /** Returns the queues of the tasks that are due, and may start. */
  private readonly dueLanes: () => readonly Lane[];
  private readonly slots = new Slots(tasksMax);
  /** The latest report of each instance that is being served. */
  private readonly served = new Map<string, Promise<unknown>>();
  /** The runs whose beginning or end is proposed, but perhaps not applied, by their tokens. */
  private readonly beginning = new Map<string, TaskRun>();
  private readonly ending = new Set<string>();
  /** From when on each function's tasks may share an object. A function that has not run here is missing. */
  private readonly sharesFrom = new Map<string, number>();
  private readonly loggedBacklogs = new Set<string>();
  private readonly aborted = new Set<string>();

  constructor(
    platform: Platform,
    member: LocalMember,
    clockCheck: ClockCheck,
    dueLanes: () => readonly Lane[],
  ) {
    this.platform = platform;
    this.member = member;
    this.clockCheck = clockCheck;
    this.dueLanes = dueLanes;
    this.pool = new TaskObjectPool(platform, member);
  }

  get isBusy(): boolean {
    return this.served.size > 0 || this.pool.isBusy;
  }

  /** Wakes objects for the due tasks. Returns the entries that belong to no call. */
  afterTurn(): readonly DueCall[] {
    this.pool.afterTurn();
    const running = this.running;
    const { batches, stray } = this.choose(running);
    this.pool.setDemand(batches.length, objectsOf(batches.length > 0 ? running : []));
    return stray;
  }

  abortAll(): void {
    const runs = this.running.filter(({ token, object }) => object && !this.aborted.has(token));
    for (const { token } of runs) this.aborted.add(token);
    this.pool.abort(objectsOf(runs));
  }

  /** A report may arrive several times, and at several leaders. Its instance gets the same batch until it reports that. */
  async serve(report: TaskReport): Promise<TaskBatch | Exclude<Outcome, 'ready'>> {
    const { instance, object } = report;
    this.pool.recordArrival(object);
    // A second copy waits for the first, or it would miss that copy's batch.
    const commit = () => this.commit(report);
    const committed = Promise.resolve(this.served.get(instance)).then(commit, commit);
    this.served.set(instance, committed);
    try {
      const outcome = await committed;
      return outcome === 'ready' || isCommitted(outcome) ? this.batchOf(report) : outcome;
    } finally {
      if (this.served.get(instance) === committed) this.served.delete(instance);
      this.member.runEmptyTurn();
    }
  }

  /** The tasks' runs as they will be once the pending commands are applied. */
  private get running(): TaskRun[] {
    const runs: TaskRun[] = [...this.beginning.values()];
    for (const run of this.member.machine.calls.runs.values())
      if (run.untilMs > 0 && !this.beginning.has(run.token) && !this.ending.has(run.token))
        runs.push(run);
    return runs;
  }

  private async commit(report: TaskReport): Promise<Outcome> {
    const { platform, member, pool } = this;
    const { core, machine } = member;
    const deadline = platform.now() + stepTimeoutMs;
    // A new leader may not have applied its predecessor's claims.
    const isBehind = !core.isUpToDateLeader && machine.appliedIndex < core.lastIndex;
    const point = isBehind ? await member.readPoint(deadline) : 'ready';
    // A clock that is ahead would run calls early.
    const refused = await this.clockCheck.refusal(deadline);
    pool.recordServed(report.object);
    if (point !== 'ready' || member.isStopped) return point === 'ready' ? 'notLeader' : point;

    const steps = report.endings.flatMap((ending) => {
      const run = machine.calls.runs.get(nameOf(ending));
      if (run?.token !== ending.token) return [];
      this.ending.add(run.token);
      return this.stepFor(report.object, run, ending);
    });
    const claimed = refused ? [] : this.claimFor(report);
    steps.push(...claimed.map(({ step }) => step));
    // Without a commit, only a quorum shows that this member knows all runs.
    const outcome = await (steps.length > 0
      ? proposeSteps(platform, member, steps)
      : member.readPoint(deadline));
    for (const { token } of report.endings) this.ending.delete(token);
    for (const { token } of claimed) this.beginning.delete(token);
    if (refused || !isCommitted(outcome))
      pool.recordMiss(report.object, 'the tenant cannot commit its claims');
    return outcome;
  }

  private stepFor(object: string, run: Run, ending: TaskEnding): CallStep {
    const { type, error, tookMs, attempts, timeoutMs, onFailure } = ending;
    const { platform, pool, sharesFrom } = this;
    const claim = claimOf(this.member.machine.calls, run);
    if (!claim) return stepEnding(run);
    if (type === 'postponed') pool.recordMiss(object, `it has given ${run.function} back`);
    else {
      const isQuick = tookMs < Math.min(quickMs, timeoutMs / 10);
      const fromMs = isQuick ? (sharesFrom.get(run.function) ?? 0) : platform.now() + slowForMs;
      sharesFrom.set(run.function, fromMs);
      pool.recordAttempt(object);
    }
    return endOf(platform, claim, { attempts, timeoutMs, onFailure }, { type, error } as Ending);
  }

  /** Returns the steps that claim the instance's next batch, unless it has one that it has not received. */
  private claimFor({ object, instance, wantsBatch }: TaskReport) {
    const { platform, running } = this;
    if (!wantsBatch || running.some((run) => run.instance === instance)) return [];
    const begunMs = platform.wallTime();
    const [batch = []] = this.choose(running).batches;
    return batch.map((chosen) => {
      const { timeoutMs } = platform.functionOf(chosen.function) as ListedTask;
      const untilMs = begunMs + timeoutMs + claimMarginMs;
      const run = { token: platform.randomId(), untilMs, begunMs, object, instance };
      this.slots.recordStart(chosen);
      this.beginning.set(run.token, { function: chosen.function, id: chosen.id, ...run });
      return { token: run.token, step: stepBeginning(chosen, run) };
    });
  }

  /** A task shares an object only with quick ones of its function, because neighbors share six connections. */
  private choose(running: readonly TaskRun[]) {
    const { platform } = this;
    const [lanes, now] = [this.dueLanes(), platform.wallTime()];
    const { chosen, stray } = this.slots.choose(this.member.machine.calls, lanes, running, now);
    const batches: Chosen[][] = [];
    const shared = new Map<string, Chosen[]>();
    for (const one of chosen) {
      const isQuick = (this.sharesFrom.get(one.function) ?? Infinity) <= platform.now();
      const mayShare = isQuick && one.call.progress.interruptions === 0;
      const open = mayShare ? shared.get(one.function) : undefined;
      const batch = open && open.length < batchMax ? open : [];
      if (batch.push(one) === 1) batches.push(batch);
      if (mayShare) shared.set(one.function, batch);
    }
    for (const lane of lanes) this.logBacklog(lane, [...running, ...chosen], now);
    return { batches, stray };
  }

  private logBacklog(lane: Lane, running: readonly CallId[], now: number): void {
    const { function: name, dueMs } = lane.head;
    if (dueMs > now - backlogMs || this.loggedBacklogs.has(name)) return;
    const ids = new Set(running.flatMap((run) => (run.function === name ? run.id : [])));
    const waiting = waitingIn(this.member.machine.calls, lane, now - backlogMs);
    if (ids.size < lane.concurrency || waiting.every(({ id }) => ids.has(id))) return;
    this.loggedBacklogs.add(name);
    this.platform.log(
      `calls of ${name} are waiting, because it runs ${lane.concurrency} at a time; raise its \`concurrency\` if its service can take more`,
    );
  }

  /** A run whose call has been replaced is included without the call, so that the object gives it back. */
  private batchOf({ instance, endings, wantsBatch }: TaskReport): TaskBatch {
    const { platform } = this;
    const { machine } = this.member;
    const isNew = (run: Run) =>
      run.instance === instance && !endings.some(({ token }) => token === run.token);
    const tasks = (wantsBatch ? [...machine.calls.runs.values()].filter(isNew) : []).map((run) => {
      const claim = claimOf(machine.calls, run);
      if (claim) logStart(platform, claim);
      const attempt = claim && {
        call: claim.call,
        idempotencyKey: idempotencyKeyOf(claim.call, machine.calls.home),
      };
      return { function: run.function, id: run.id, run, ...attempt };
    });
    return create(TaskBatchSchema, { tenant: tenantNameOf(platform, machine), tasks });
  }
}

const objectsOf = (runs: readonly TaskRun[]) => new Set(runs.map(({ object }) => object));

function isCommitted(outcome: Outcome): boolean {
  if (typeof outcome === 'string') return outcome === 'ready';
  return outcome.type === 'applied' && outcome.result.ok;
}
