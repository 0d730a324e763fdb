/**
 * A model of scheduled calls. Each run of a callback writes a receipt, so the receipts' revisions show which steps have
 * committed, and in which order. The model replays those steps, and compares the result with what has run.
 */
import { Violation } from '../run.ts';

export interface Target {
  readonly function: string;
  readonly id: string;
  readonly isTask: boolean;
}

/** `call` is a number that only one `tx.schedule` has in its input. */
export interface Added extends Target {
  readonly type: 'add';
  readonly call: number;
  /** The call's time is this one if `isExact`, and otherwise no earlier. */
  readonly earliestMs: number;
  readonly isExact: boolean;
  readonly everyMs: number;
  readonly keeps: boolean;
}

export interface Started extends Target {
  readonly call: number;
  readonly scheduledAtMs: number;
  readonly startMs: number;
  readonly attempt: number;
  readonly skippedPeriods: number;
}

export type Step =
  | Added
  | (Target & { readonly type: 'cancel' })
  | (Target & { readonly type: 'read'; readonly call: number | null })
  /** The commit is that of a scheduled procedure. */
  | (Started & { readonly type: 'run' })
  /** The commit is that of an `onFailure` procedure. */
  | (Target & { readonly type: 'report'; readonly call: number });

export interface Commit {
  readonly steps: readonly Step[];
  readonly plannedAtMs: number;
  /** A member had applied the commit by this time. */
  readonly appliedByMs: number;
}

export interface TaskRun extends Started {
  /** The ID of the group that has run the task. */
  readonly group: string;
  readonly idempotencyKey: string;
  /** When the task returned, or when its signal was aborted if it ignores that. */
  endMs: number;
  hasSucceeded: boolean;
}

/** A call that the tenant still stores. */
export interface Stored extends Target {
  readonly call: number;
  readonly isSetAside: boolean;
}

/** A task that was claimed just before its call was canceled can still start, within its timeout and the claim's margin. */
const lateStartMsMax = 10_000;

export const nameOf = (target: Target) => `${target.function} ${target.id}`;

function ensure(isTrue: unknown, problem: string, subject: object): asserts isTrue {
  if (!isTrue) throw new Violation(`${problem}: ${JSON.stringify(subject)}`);
}

/** The calls of one group. */
export class Model {
  /** Those of all groups, because a copy inherits the results of its source's runs. */
  private readonly taskRuns: readonly TaskRun[];
  /**
   * The calls that each ID may have. A procedure has one at most. The end of a task leaves no receipt, so it is unknown
   * whether a later call with `keep` has found the earlier one.
   */
  private readonly candidates = new Map<string, Added[]>();
  private readonly added = new Map<number, Added>();
  private readonly lastAddedAtMs = new Map<string, number>();
  private readonly removedByMs = new Map<number, number>();
  private readonly periods = new Map<number, number>();
  private readonly reported = new Set<number>();
  private readonly events: Set<string>;

  /** Throws if a commit contradicts the earlier ones. */
  constructor(
    group: string,
    commits: readonly Commit[],
    taskRuns: readonly TaskRun[],
    events = new Set<string>(),
  ) {
    this.taskRuns = taskRuns;
    this.events = events;
    for (const commit of commits) for (const step of commit.steps) this.apply(step, commit);
    for (const run of taskRuns) if (run.group === group) this.checkTaskRun(run);
  }

  /** Checks that every call has either run or is still stored, and that no other is. */
  checkStored(stored: readonly Stored[]): void {
    for (const one of stored) {
      ensure(this.mayBe(one), 'a call is stored that should not exist', one);
      ensure(one.isSetAside === this.reported.has(one.call), 'a failure is misreported', one);
    }
    for (const [name, [first]] of this.candidates)
      if (first && !stored.some((one) => nameOf(one) === name))
        ensure(this.mayHaveEnded(first), 'a call is lost', first);
  }

  private apply(step: Step, commit: Commit): void {
    const [first] = this.candidatesOf(step);
    switch (step.type) {
      case 'add':
        this.add(step, commit);
        break;
      case 'cancel':
        this.remove(step, commit, 'canceled');
        break;
      case 'read': {
        const { call } = step;
        const isRight =
          call === null
            ? !first || this.mayHaveEnded(first, commit.appliedByMs)
            : this.mayBe({ ...step, call });
        ensure(isRight, 'a transaction has committed with a wrong read of a call', step);
        this.events.add(call === null ? 'read no call' : 'read a call');
        break;
      }
      case 'run':
        ensure(first?.call === step.call, 'a procedure has committed without its call', step);
        this.checkTime(step, first);
        ensure(this.periods.get(step.call) !== step.scheduledAtMs, 'a period has run twice', step);
        this.checkPeriod(step, first, this.periods.get(step.call));
        this.periods.set(step.call, step.scheduledAtMs);
        if (first.everyMs === 0) this.candidates.delete(nameOf(step));
        break;
      case 'report':
        ensure(this.added.has(step.call), 'an unknown call has failed', step);
        ensure(!this.reported.has(step.call), 'a failure is reported twice', step);
        this.reported.add(step.call);
        this.events.add(`${kindOf(step)} set aside`);
    }
  }

  private add(step: Added, commit: Commit): void {
    const [first] = this.candidatesOf(step);
    if (step.keeps && first && (!step.isTask || first.everyMs > 0)) {
      this.events.add(`${kindOf(step)} kept`);
      return;
    }
    if (!step.keeps) this.remove(step, commit, 'replaced');
    this.candidates.set(nameOf(step), [...this.candidatesOf(step), step]);
    // A task that has had an attempt passes its due time on.
    const mayInherit = step.keeps && step.everyMs === 0 && first !== undefined;
    const inherited = {
      earliestMs: Math.min(step.earliestMs, commit.plannedAtMs, first?.earliestMs ?? 0),
      isExact: false,
    };
    this.added.set(step.call, mayInherit ? { ...step, ...inherited } : step);
    this.lastAddedAtMs.set(nameOf(step), commit.plannedAtMs);
  }

  private remove(target: Target, { appliedByMs }: Commit, how: string): void {
    for (const { call } of this.candidatesOf(target)) {
      this.removedByMs.set(call, appliedByMs);
      this.events.add(`${kindOf(target)} ${how}`);
    }
    this.candidates.delete(nameOf(target));
  }

  private checkTaskRun(run: TaskRun): void {
    const added = this.added.get(run.call);
    ensure(added, 'a task has run without its call', run);
    this.checkTime(run, added);
    const isEarlier = (other: TaskRun) =>
      other.call === run.call &&
      other.group === run.group &&
      other.scheduledAtMs < run.scheduledAtMs;
    this.checkPeriod(run, added, this.taskRuns.findLast(isEarlier)?.scheduledAtMs);
    const removedByMs = this.removedByMs.get(run.call) ?? Infinity;
    if (run.endMs > removedByMs) this.events.add('running task removed');
    if (run.startMs <= removedByMs) return;
    const isLate = (other: TaskRun) =>
      other.call === run.call && other.group === run.group && other.startMs > removedByMs;
    const wasClaimed =
      run.scheduledAtMs <= removedByMs &&
      run.startMs <= removedByMs + lateStartMsMax &&
      this.taskRuns.filter(isLate).length === 1;
    ensure(wasClaimed, 'a task has started after its call was canceled or replaced', run);
  }

  private checkTime(run: Started, { earliestMs, isExact, everyMs }: Added): void {
    const { scheduledAtMs, startMs } = run;
    ensure(earliestMs <= scheduledAtMs && scheduledAtMs <= startMs, 'a call has run early', run);
    const offsetMs = (scheduledAtMs - earliestMs) % (everyMs || Infinity);
    ensure(!isExact || offsetMs === 0, 'a call has drifted', run);
    if (everyMs > 0 && scheduledAtMs >= earliestMs + everyMs)
      this.events.add(`${kindOf(run)} repeated`);
  }

  /** Periods that have passed are skipped, and counted. `lastMs` is the call's last period that has run. */
  private checkPeriod(run: Started, { everyMs, earliestMs }: Added, lastMs?: number): void {
    if (everyMs === 0) return;
    const { scheduledAtMs, skippedPeriods, startMs, attempt } = run;
    if (skippedPeriods > 0) this.events.add(`${kindOf(run)} skipped periods`);
    if (lastMs !== undefined)
      ensure(
        scheduledAtMs - lastMs === (skippedPeriods + 1) * everyMs,
        'a period has vanished',
        run,
      );
    // Under rules 21, a call may start with a period that is long past.
    const isFresh = startMs < scheduledAtMs + everyMs + lateStartMsMax;
    ensure(isFresh || attempt > 1 || scheduledAtMs === earliestMs, 'a past period has run', run);
  }

  /** A task has ended if a run has succeeded that began after the last `tx.schedule` for its ID, even one with `keep`. */
  private mayHaveEnded(target: Target, byMs = Infinity): boolean {
    const sinceMs = this.lastAddedAtMs.get(nameOf(target)) ?? 0;
    const single = this.candidatesOf(target).filter(({ everyMs }) => everyMs === 0);
    return this.taskRuns.some(
      ({ call, hasSucceeded, startMs, endMs }) =>
        hasSucceeded &&
        startMs >= sinceMs &&
        endMs <= byMs &&
        single.some((added) => added.call === call),
    );
  }

  private mayBe(target: Target & { readonly call: number }): boolean {
    return this.candidatesOf(target).some(({ call }) => call === target.call);
  }

  private candidatesOf(target: Target): readonly Added[] {
    return this.candidates.get(nameOf(target)) ?? [];
  }
}

const kindOf = ({ isTask }: Target) => (isTask ? 'task' : 'procedure');

/** Checks a task's run, which has just begun, against all earlier ones. `isRival` selects the groups of the same tenant. */
export function checkTaskStart(
  run: TaskRun,
  earlier: readonly TaskRun[],
  isRival: (group: string) => boolean,
): void {
  for (const other of earlier) {
    const isSame = other.call === run.call && other.scheduledAtMs === run.scheduledAtMs;
    const hasSameKey = other.idempotencyKey === run.idempotencyKey;
    ensure(isSame === hasSameKey, 'a task has a wrong idempotency key', [other, run]);
    if (nameOf(other) === nameOf(run) && isRival(other.group))
      ensure(other.endMs <= run.startMs, 'two runs of one ID overlap', [other, run]);
  }
}
