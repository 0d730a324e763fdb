/**
 * Replays a history in revision order, and checks every response against the state.
 *
 * The state is exact except at revisions whose writer is open (explain.ts). There, a key may have
 * been written or deleted unobserved, and any response that fits such a write is accepted, so the
 * replay reports no false violations.
 */

import {
  type Compare,
  type CompletedOperation,
  hasChanged,
  isCompleted,
  type Operation,
  type StepResult,
  stepsOf,
  type TxnStep,
  type Version,
} from '../../../cli/linearizability/history.ts';
import { firstAtLeast, keysBetween } from '../../../cli/linearizability/keys.ts';
import { textOf } from '../../../cli/linearizability/text.ts';
import type { Choice, Explanation } from './explain.ts';
import type { Observations } from './observations.ts';
import type { Report } from './report.ts';

/** One key at the revision that the replay has reached. */
interface KeyState {
  /** Null if the key is absent, and undefined if its value was never observed. */
  value: string | null | undefined;
  modRevision: number;
  /** The key cannot have changed up to this revision. */
  confirmedAt: number;
}

interface ReplayEvent {
  readonly revision: number;
  readonly run: () => void;
}

export interface ReplayInput {
  readonly operations: readonly Operation[];
  /** All keys, sorted. */
  readonly keys: readonly string[];
  readonly initial: readonly Version[];
  readonly initialRevision: number;
  readonly observations: Observations;
  readonly acknowledged: ReadonlyMap<number, CompletedOperation>;
  readonly explanation: Explanation;
  /** Returns the revision that had been reached when a write of unknown outcome began. */
  readonly floorOf: (operation: Operation) => number;
}

export class Replay {
  private readonly input: ReplayInput;
  private readonly report: Report;
  private readonly state = new Map<string, KeyState>();
  /** For each key, the sorted floors of the writes that may have changed it unobserved. */
  private readonly hiddenWrites: ReadonlyMap<string, readonly number[]>;
  private readonly hiddenDeletes: ReadonlyMap<string, readonly number[]>;
  private readonly deletesUsed = new Map<string, number>();

  constructor(input: ReplayInput, report: Report) {
    this.input = input;
    this.report = report;
    this.hiddenWrites = this.looseFloors(() => true);
    this.hiddenDeletes = this.looseFloors(({ kind }) => kind === 'delete');
    for (const { key, value, modRevision } of input.initial)
      this.state.set(key, { value, modRevision, confirmedAt: input.initialRevision });
  }

  run(): void {
    const reads: ReplayEvent[] = [];
    for (const operation of this.input.operations) {
      if (!isCompleted(operation)) continue;
      const { revision } = operation.outcome;
      if (!hasChanged(operation.outcome))
        reads.push({ revision, run: () => this.replaySuccess(operation, revision) });
      for (const { step, answer } of stepsOf(operation)) {
        if ((step.kind !== 'get' && step.kind !== 'range') || step.at === undefined) continue;
        const { at } = step;
        if (at > revision)
          this.report.add('reads show the state', `the future: ${textOf(operation)}`);
        reads.push({ revision: at, run: () => this.read(operation, step, answer, at) });
      }
    }
    // The sort is stable, so a read comes after the write of its revision.
    const events = [...this.writes(), ...reads].sort((a, b) => a.revision - b.revision);
    for (const { run } of events) run();
  }

  private *writes(): Generator<ReplayEvent> {
    const { acknowledged, explanation, observations, initialRevision } = this.input;
    for (const [revision, operation] of acknowledged)
      yield { revision, run: () => this.replaySuccess(operation, revision - 1) };
    for (const [revision, choice] of explanation.certain)
      yield { revision, run: () => this.replayUnknownWrite(choice, revision) };
    for (const revision of observations.writtenRevisions) {
      if (revision <= initialRevision) continue;
      if (acknowledged.has(revision) || explanation.certain.has(revision)) continue;
      const run = () => {
        for (const { key, value } of observations.writtenAt(revision))
          this.state.set(key, { value, modRevision: revision, confirmedAt: revision });
      };
      yield { revision, run };
    }
  }

  /** Replays a successful operation that saw the state at revision `at`. */
  private replaySuccess(operation: CompletedOperation, at: number): void {
    this.compares(operation, operation.outcome.succeeded, at);
    for (const { step, answer } of stepsOf(operation)) {
      switch (step.kind) {
        case 'put':
          this.write(step, operation.outcome.revision);
          break;
        case 'delete':
          this.deletion(operation, step, answer.kind === 'delete' && answer.deleted, at);
          break;
        case 'get':
        case 'range':
          if (step.at === undefined) this.read(operation, step, answer, at);
      }
    }
  }

  /** Replays a write of unknown outcome that is certain to have this revision. */
  private replayUnknownWrite({ operation, succeeded, writes }: Choice, revision: number): void {
    this.compares(operation, succeeded, revision - 1);
    const changesNothing = writes.every((step) => {
      const held = this.stateOf(step.key);
      const isGone = held.value === null && this.isCertain(step.key, held, revision - 1);
      return step.kind === 'delete' && isGone;
    });
    if (changesNothing) {
      const text = `revision ${revision} would be that of ${textOf(operation)}, which changes nothing`;
      this.report.add('every revision is written', text);
    }
    for (const step of writes) this.write(step, revision);
  }

  private deletion(
    operation: CompletedOperation,
    step: TxnStep & { kind: 'delete' },
    deleted: boolean,
    at: number,
  ): void {
    const held = this.stateOf(step.key);
    const fits = deleted
      ? held.value !== null || !this.isCertain(step.key, held, at)
      : held.value === null || this.mayBeGone(step.key, held, at);
    if (!fits) this.reportViolation('answers fit the state', operation, step.key, held, at);
    if (deleted) this.write(step, operation.outcome.revision);
  }

  private write(step: TxnStep & { kind: 'put' | 'delete' }, revision: number): void {
    const isPut = step.kind === 'put';
    this.state.set(step.key, {
      value: isPut ? step.value : null,
      modRevision: isPut ? revision : 0,
      confirmedAt: revision,
    });
  }

  private read(
    operation: CompletedOperation,
    step: TxnStep & { kind: 'get' | 'range' },
    answer: StepResult,
    at: number,
  ): void {
    const found = answer.kind === 'get' || answer.kind === 'range' ? answer.found : [];
    const queriedKeys =
      step.kind === 'get' ? [step.key] : keysBetween(this.input.keys, step.start, step.end);
    let next = 0;
    for (const key of queriedKeys) {
      const version = found[next]?.key === key ? found[next] : undefined;
      if (version) next += 1;
      const held = this.stateOf(key);
      const fits = version
        ? isSame(held, version)
        : held.value === null || this.mayBeGone(key, held, at);
      if (!fits) {
        this.reportViolation('reads show the state', operation, key, held, at, version);
        continue;
      }
      held.confirmedAt = Math.max(held.confirmedAt, at);
      if (version) held.value = version.value;
    }
    if (next < found.length)
      this.report.add(
        'reads show the state',
        `not in order, or not asked for: ${textOf(operation)}`,
      );
  }

  private compares(operation: Operation, succeeded: boolean, at: number): void {
    let allHold: boolean | null = true;
    for (const compare of operation.call.compares) {
      const holds = this.holds(compare, at);
      if (holds === false) allHold = false;
      if (holds === null && allHold) allHold = null;
    }
    if (allHold === null || allHold === succeeded) return;
    const key = operation.call.compares[0]?.key ?? '';
    this.reportViolation('answers fit the state', operation, key, this.stateOf(key), at);
  }

  /** Returns null if the result depends on an unobserved write. */
  private holds({ key, target, relation, operand }: Compare, at: number): boolean | null {
    const held = this.stateOf(key);
    if (!this.isCertain(key, held, at)) return null;
    if (target === 'modRevision') return (held.modRevision === operand) === (relation === '=');
    if (held.value === undefined) return null;
    return held.value !== null && (held.value === operand) === (relation === '=');
  }

  /** Whether no unseen write can have touched the key since it was last confirmed. */
  private isCertain(key: string, held: KeyState, at: number): boolean {
    return this.unseenCount(this.hiddenWrites.get(key), held, at) === 0;
  }

  /**
   * Returns whether an unobserved delete explains the key's absence, and if so uses up that delete.
   */
  private mayBeGone(key: string, held: KeyState, at: number): boolean {
    const used = this.deletesUsed.get(key) ?? 0;
    if (this.unseenCount(this.hiddenDeletes.get(key), held, at) <= used) return false;
    this.deletesUsed.set(key, used + 1);
    Object.assign(held, { value: null, modRevision: 0, confirmedAt: at });
    return true;
  }

  /**
   * Counts the writes with these floors that may have an open revision after the key was last
   * confirmed.
   */
  private unseenCount(floors: readonly number[] | undefined, held: KeyState, at: number): number {
    const { open } = this.input.explanation;
    const latest = open[firstAtLeast(open, at + 1) - 1];
    if (floors === undefined || latest === undefined || latest <= held.confirmedAt) return 0;
    return firstAtLeast(floors, latest);
  }

  private stateOf(key: string): KeyState {
    let held = this.state.get(key);
    if (held === undefined) {
      held = { value: null, modRevision: 0, confirmedAt: this.input.initialRevision };
      this.state.set(key, held);
    }
    return held;
  }

  private looseFloors(isCounted: (step: TxnStep) => boolean): Map<string, number[]> {
    const operationsByKey = new Map<string, Set<Operation>>();
    for (const { operation, writes } of this.input.explanation.unassigned) {
      for (const step of writes) {
        if (!isCounted(step)) continue;
        const operations = operationsByKey.get(step.key) ?? new Set();
        operationsByKey.set(step.key, operations.add(operation));
      }
    }
    return new Map(
      [...operationsByKey].map(([key, operations]) => [
        key,
        [...operations].map(this.input.floorOf).sort((a, b) => a - b),
      ]),
    );
  }

  private reportViolation(
    rule: 'answers fit the state' | 'reads show the state',
    operation: Operation,
    key: string,
    { value, modRevision }: KeyState,
    at: number,
    found?: Version,
  ): void {
    const isFailed = found !== undefined && isFailedPut(this.input.operations, found);
    const state = value === null ? 'absent' : `${value ?? '?'}@${modRevision}`;
    this.report.add(
      isFailed ? 'a failed write is never seen' : rule,
      `at revision ${at}, ${key} is ${state}: ${textOf(operation)}`,
    );
  }
}

function isSame(held: KeyState, { value, modRevision }: Version): boolean {
  if (held.value === null || held.modRevision !== modRevision) return false;
  return held.value === undefined || held.value === value;
}

function isFailedPut(operations: readonly Operation[], { key, value }: Version): boolean {
  return operations.some(
    ({ call, outcome }) =>
      outcome.type === 'failed' &&
      [...call.success, ...call.failure].some(
        (step) => step.kind === 'put' && step.key === key && step.value === value,
      ),
  );
}
