/**
 * A Durable Object that runs tasks, so that they use none of a member's connections, subrequests or call depth
 * (../README.md#task-objects).
 *
 * The leader only wakes it. From its alarm, the object then asks whichever member leads for a batch, and reports the
 * endings in the same way. It stores nothing but that alarm, and deletes its database when it has no more work.
 */
import { create } from '@bufbuild/protobuf';
import {
  type ClaimedTask,
  type TaskBatch,
  type TaskEnding,
  TaskEndingSchema,
  type TaskReport,
  TaskReportSchema,
} from '../../../common/gen/tasks_pb.js';
import { unknownPathResponse } from '../../../common/protocol/encoding/short-messages.ts';
import { type Exchanged, taskObjectPaths } from '../../../common/protocol/task-objects.ts';
import type { Call } from '../../../kv/state/calls.ts';
import type { Platform } from '../../platform.ts';
import { type Ending, isFailure } from '../endings.ts';
import { logAttempt } from '../retries.ts';
import { claimMarginMs, runTask } from './attempt.ts';

export interface TaskPlatform
  extends Pick<Platform, 'wallTime' | 'now' | 'randomId' | 'functionOf' | 'logFailure' | 'abort'> {
  /** The object's name, without the tenant's ID. */
  readonly name: string;
  /** Sends the report to the tenant's leader. */
  exchange(report: TaskReport): Promise<Exchanged>;
  /** Calls `TaskObject.onAlarm` as soon as possible. */
  setAlarm(): void;
  /** Deletes the database, which even an alarm needs. */
  erase(): Promise<void>;
}

/** An object without events is evicted after 70 seconds, despite its timers, and an alarm can be a minute late. */
const keepAliveMs = 10_000;
/** If its alarm takes longer, the object gives its batch back. */
const alarmWaitMs = 1_000;
/** A task's ending waits this long for its neighbors, so that one commit serves them all. */
const reportWaitMs = 250;
/** A lost batch is fetched again often, as long as its claims may still be used or given back. */
const firstPauseMs = 500;
/** Later pauses are long, because the leader wakes further objects while none can reach it. */
const laterPauseMs = 4_000;
/** A report is repeated at least this long, because its lost response may have had a batch. */
const repeatMs = 60_000;

export class TaskObject {
  private readonly platform: TaskPlatform;
  /** Distinguishes this instance's runs from those of one that has crashed. */
  private readonly instance: string;
  /** Null while the object has no work. */
  private stop: AbortController | null = null;
  private isAlarmSet = false;
  /** Whether an alarm has fired since the object last asked for a batch. */
  private mustAsk = false;
  /** Resolves when the current invocation is an alarm's, and has run no task. It has the full call depth and subrequests then. */
  private freshInvocation = Promise.withResolvers<true>();
  /** Whether a task has ignored its signal. Only a reset stops it, and frees its connections. */
  private isStuck = false;

  constructor(platform: TaskPlatform) {
    this.platform = platform;
    this.instance = platform.randomId();
  }

  /** Serves a request of the leader at once, so that it holds none of the leader's connections. */
  respond(path: string): Response {
    if (path === taskObjectPaths.wake) this.setAlarm();
    else if (path === taskObjectPaths.abort)
      this.stop?.abort(new DOMException('the tenant was deleted or replaced', 'AbortError'));
    else return unknownPathResponse();
    return new Response();
  }

  onAlarm(): void {
    this.isAlarmSet = false;
    this.mustAsk = true;
    this.freshInvocation.resolve(true);
    if (!this.stop) void this.work();
  }

  private setAlarm(): void {
    this.isAlarmSet = true;
    this.platform.setAlarm();
  }

  private async work(): Promise<void> {
    while (this.mustAsk) {
      this.stop = new AbortController();
      // A rejection means that the object has been reset. Its claims then run out.
      await this.runBatches(this.stop.signal).catch(() => {});
    }
    this.stop = null;
  }

  private async runBatches(stop: AbortSignal): Promise<void> {
    const keepAlive = () => {
      timer = setTimeout(keepAlive, keepAliveMs);
      this.setAlarm();
    };
    let timer = setTimeout(keepAlive, keepAliveMs);
    try {
      let batch = await this.exchange([], true);
      while (batch?.tasks.length) batch = await this.run(batch, stop);
      if (!this.isAlarmSet) await this.platform.erase();
    } finally {
      clearTimeout(timer);
    }
    if (this.isStuck) this.platform.abort('a task has ignored its signal');
  }

  /** Runs a batch, reports its endings, and returns the next one. */
  private async run(batch: TaskBatch, stop: AbortSignal): Promise<TaskBatch | null> {
    const { tasks } = batch;
    const untilMs = Math.max(...tasks.map(({ run }) => run?.untilMs ?? 0));
    const canStart = await this.beginInvocation();
    const endings: TaskEnding[] = [];
    let isPostponed = false;
    const all = Promise.all(
      tasks.map(async (task) => {
        const sinceMs = this.platform.now();
        const ending = canStart ? await this.attempt(batch, task, stop) : postponed;
        const { function: name, id, run } = task;
        const { type } = ending;
        const error = isFailure(ending) ? ending.error : '';
        const tookMs = this.platform.now() - sinceMs;
        const { attempts = 0, timeoutMs = 0, onFailure } = this.platform.functionOf(name) ?? {};
        const fields = { function: name, id, token: run?.token ?? '', type, error, tookMs };
        endings.push(create(TaskEndingSchema, { ...fields, attempts, timeoutMs, onFailure }));
        isPostponed ||= type === 'postponed';
      }),
    );
    while (tasks.length > 1 && !(await within(reportWaitMs, all)))
      if (endings.length > 0) await this.exchange(endings.splice(0), false, untilMs);
    await all;
    this.freshInvocation = Promise.withResolvers();
    return this.exchange(endings, !isPostponed && !this.isStuck, untilMs);
  }

  /** Returns false if the alarm is late. */
  private async beginInvocation(): Promise<boolean> {
    const { promise } = this.freshInvocation;
    if (await Promise.race([promise, false])) return true;
    this.setAlarm();
    return (await within(alarmWaitMs, promise)) ?? false;
  }

  private async attempt(batch: TaskBatch, task: ClaimedTask, stop: AbortSignal): Promise<Ending> {
    const { platform } = this;
    const { call, run } = task;
    const listed = platform.functionOf(task.function);
    // During a deployment, this object may run other code than the leader.
    if (!listed?.isTask || !call || !run) return postponed;
    const { tenant, tasks } = batch;
    const leftMs = run.untilMs - platform.wallTime();
    const hasNeighbors = tasks.length > 1;
    const claim = { ...task, ...run, call: call as Call, tenant, leftMs, hasNeighbors };
    const ending = await runTask(listed, claim, stop, () => {
      this.isStuck = true;
    });
    logAttempt(platform, tenant, claim, listed, ending);
    return ending;
  }

  /** Repeats the report until a leader has it, or it can no longer matter. `untilMs` is the end of the endings' claims. */
  private async exchange(
    endings: TaskEnding[],
    wantsBatch: boolean,
    untilMs = 0,
  ): Promise<TaskBatch | null> {
    const { platform, instance } = this;
    const fields = { object: platform.name, instance, endings, wantsBatch };
    const deadline = platform.now() + Math.max(repeatMs, untilMs - platform.wallTime());
    this.mustAsk = false;
    const hurryUntil = platform.now() + claimMarginMs;
    for (let mustRepeat = endings.length > 0; ;) {
      const result = await platform.exchange(create(TaskReportSchema, fields));
      if (typeof result !== 'string') return result;
      mustRepeat ||= result === 'unknown';
      if (!mustRepeat || result === 'deleted' || platform.now() >= deadline) return null;
      const pauseMs = platform.now() < hurryUntil ? firstPauseMs : laterPauseMs;
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
  }
}

const postponed: Ending = { type: 'postponed' };

/** Resolves to undefined if `work` takes longer. It leaves no timer behind, which would be billed. */
function within<T>(ms: number, work: Promise<T>): Promise<T | undefined> {
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const timer = setTimeout(() => resolve(undefined), ms);
  return Promise.race([work, promise]).finally(() => clearTimeout(timer));
}
