/**
 * Checks a history for linearizability, key by key, with Wing and Gong's search and Lowe's cache
 * ("Testing for linearizability", 2017). Values, mod revisions and compares must match a register
 * with etcd's semantics (register.ts).
 *
 * Writes with a known revision are placed in revision order. An operation that changes nothing is
 * placed as soon as it fits, and a write of unknown outcome only where the next operation needs it.
 * So the search rarely backtracks, except where many such writes are equivalent.
 *
 * The search cannot check atomicity across keys. The tests check that, as well as serializable and
 * historical reads, with checkRevisions (test/support/history/revisions.ts).
 */

import type { Operation } from './history.ts';
import { entriesByKey } from './project.ts';
import {
  type Attempt,
  absent,
  applyAttempt,
  type Entry,
  hidden,
  type Register,
} from './register.ts';
import { textOf } from './text.ts';

export type Verdict =
  | { readonly verdict: 'linearizable' }
  | ({ readonly verdict: 'not linearizable' } & DeadEnd)
  /** The step limit was reached, which also counts as a failure. */
  | ({ readonly verdict: 'undecided'; readonly steps: number } & DeadEnd);

export interface DeadEnd {
  readonly key: string;
  /** The longest valid order that was found. */
  readonly placed: readonly Operation[];
  readonly register: Register;
  /** The operation that completed before any other candidate, but does not fit here. */
  readonly blocked: Operation;
}

export interface SearchOptions {
  /** The maximum number of attempts to place an operation, per key. */
  readonly stepsMax?: number;
}

const stepsMaxDefault = 1_000_000;

/** How many operations of the longest order an error message shows. */
const operationsPrintedMax = 12;

interface Recorded {
  readonly operations: readonly Operation[];
}

export function checkLinearizability(
  { operations }: Recorded,
  { stepsMax = stepsMaxDefault }: SearchOptions = {},
): Verdict {
  for (const [key, entries] of entriesByKey(operations)) {
    const verdict = new Search(key, entries, stepsMax).run();
    if (verdict.verdict !== 'linearizable') return verdict;
  }
  return { verdict: 'linearizable' };
}

/** Throws unless it is certain that every key of the history is linearizable: undecided is a failure. */
export function assertLinearizable(history: Recorded, options: SearchOptions = {}): void {
  const verdict = checkLinearizability(history, options);
  switch (verdict.verdict) {
    case 'linearizable':
      return;
    case 'not linearizable':
      throw new Error(`key ${verdict.key} is not linearizable. ${explanation(verdict)}`);
    case 'undecided':
      throw new Error(
        `key ${verdict.key} is undecided: raise stepsMax above ${verdict.steps}, or inspect the ` +
          `earlier operations that got no response. ${explanation(verdict)}`,
      );
  }
}

export function explanation({ key, placed, register, blocked }: DeadEnd): string {
  const printedLines = placed
    .slice(-operationsPrintedMax)
    .map((operation) => `  ${textOf(operation)}`);
  if (printedLines.length < placed.length)
    printedLines.unshift(`  (${placed.length - printedLines.length} earlier operations)`);
  const state = register.value === null ? 'absent' : `${register.value}@${register.modRevision}`;
  return [
    'The longest valid order:',
    ...printedLines,
    `After that, ${key} is ${state}, so this operation cannot come next:`,
    `  ${textOf(blocked)}`,
  ].join('\n');
}

/** A choice point of the search: the candidates for the next entry, and the register before it. */
interface Frame {
  readonly candidates: readonly number[];
  readonly before: Register;
  /** The index of the next candidate to try. */
  at: number;
  attempt: number;
}

/**
 * Completed entries come first, in order of invocation, followed by those of unknown outcome. An
 * operation that may never have happened is therefore tried only when no other fits.
 */
class Search {
  private readonly entries: readonly Entry[];
  private readonly completedCount: number;
  /**
   * A signature for each entry of unknown outcome. Entries with the same signature can happen in
   * the same ways.
   */
  private readonly signatures: readonly string[];
  private readonly isPlaced: Uint8Array;
  /** Whether each completed entry wrote the key. */
  private readonly isWrite: readonly boolean[];
  /**
   * A doubly linked list of the completed entries that are not placed yet, in order of invocation.
   */
  private readonly next: Int32Array;
  private readonly previous: Int32Array;
  /**
   * The writes that certainly happened at a known revision, sorted by revision, which is the order
   * in which they must be placed. They are the acknowledged writes, and those that are the only
   * possible writer of a value that was read.
   */
  private readonly writes: readonly number[];
  private writesPlaced = 0;
  private completedPlaced = 0;
  private readonly seen = new Set<string>();
  private readonly stack: Frame[] = [];
  private readonly order: number[] = [];
  private longest: { order: number[]; register: Register; blocked: number } | null = null;
  private steps = 0;
  private readonly key: string;
  private readonly stepsMax: number;

  constructor(key: string, entries: readonly Entry[], stepsMax: number) {
    this.key = key;
    this.stepsMax = stepsMax;
    const isUnknown = ({ operation }: Entry) => operation.outcome.type === 'unknown';
    const byInvocation = [...entries].sort((a, b) => a.operation.invoked - b.operation.invoked);
    const completedEntries = byInvocation.filter((entry) => !isUnknown(entry));
    this.entries = [...completedEntries, ...byInvocation.filter(isUnknown)];
    this.completedCount = completedEntries.length;
    this.signatures = this.entries.map((entry) =>
      isUnknown(entry) ? JSON.stringify(entry.attempts) : '',
    );
    this.isPlaced = new Uint8Array(this.entries.length);
    this.isWrite = completedEntries.map(hasWritten);
    // The last element of both arrays is the list's head.
    this.next = Int32Array.from({ length: completedEntries.length + 1 }, (_, index) => index + 1);
    this.previous = Int32Array.from(
      { length: completedEntries.length + 1 },
      (_, index) => index - 1,
    );
    this.next[completedEntries.length] = 0;
    this.previous[0] = completedEntries.length;
    this.writes = [...this.entries.keys()]
      .filter((index) => this.isWrite[index] ?? this.hasHappened(index))
      .sort((a, b) => this.revisionOf(a) - this.revisionOf(b));
  }

  run(): Verdict {
    let register: Register | null = absent;
    while (this.completedPlaced < this.completedCount) {
      if (this.steps >= this.stepsMax) {
        if (register !== null) this.noteDeadEnd(register);
        return { verdict: 'undecided', steps: this.steps, ...this.deadEnd() };
      }
      if (register !== null) this.stack.push(this.frame(register));
      register = this.advance();
      if (register !== null) continue;
      this.stack.pop();
      if (this.stack.length === 0) return { verdict: 'not linearizable', ...this.deadEnd() };
      this.backtrack();
    }
    return { verdict: 'linearizable' };
  }

  /** Places the next fitting candidate of the top frame. Returns null if none fits. */
  private advance(): Register | null {
    const frame = this.stack.at(-1);
    if (frame === undefined) throw new Error('no frame');
    for (; frame.at < frame.candidates.length; frame.at += 1, frame.attempt = 0) {
      const index = frame.candidates[frame.at] as number;
      const attempts = this.attemptsOf(index);
      while (frame.attempt < attempts.length) {
        const attempt = attempts[frame.attempt] as Attempt;
        frame.attempt += 1;
        this.steps += 1;
        if (!this.isInOrder(index, attempt)) continue;
        const after = applyAttempt(attempt, frame.before);
        if (after === null || this.isRedundant(index, attempt, frame.before, after)) continue;
        // An operation that leaves the register unchanged can always go first, so no other
        // candidate needs to be tried.
        if (after === frame.before) frame.at = frame.candidates.length;
        this.place(index);
        const state = this.fingerprint(after);
        if (!this.seen.has(state)) {
          this.seen.add(state);
          return after;
        }
        this.backtrack();
      }
    }
    this.noteDeadEnd(frame.before);
    return null;
  }

  /**
   * Returns whether the order would also be valid without this write of unknown outcome, or without
   * the one just before it. If any order exists, then one with the fewest such writes exists.
   */
  private isRedundant(index: number, attempt: Attempt, before: Register, after: Register): boolean {
    if (index >= this.completedCount && dominates(before, after)) return true;
    const beforeThat = this.stack.at(-2)?.before;
    if (beforeThat === undefined || (this.order.at(-1) as number) < this.completedCount)
      return false;
    const without = applyAttempt(attempt, beforeThat);
    return without !== null && dominates(without, after);
  }

  private frame(before: Register): Frame {
    return { candidates: this.candidates().list, before, at: 0, attempt: 0 };
  }

  /**
   * Returns the entries that may come next: those invoked before the earliest completion of an
   * unplaced entry.
   */
  private candidates(): { list: number[]; firstToEnd: number } {
    const [reads, writes]: [number[], number[]] = [[], []];
    let [end, firstToEnd] = [Number.POSITIVE_INFINITY, -1];
    const head = this.completedCount;
    for (let index = this.next[head] as number; index < head; index = this.next[index] as number) {
      const { invoked, completed } = this.operationOf(index);
      if (invoked > end) break;
      (this.isWrite[index] ? writes : reads).push(index);
      if (completed < end) [end, firstToEnd] = [completed, index];
    }
    const list = [...reads, ...writes];
    // Among equivalent entries, the first to be invoked represents all, because it can happen
    // wherever the others can.
    const seenSignatures = new Set<string>();
    for (let index = head; index < this.entries.length; index += 1) {
      if (this.operationOf(index).invoked > end) break;
      const kind = this.signatures[index] as string;
      if (this.isPlaced[index] === 1 || seenSignatures.has(kind)) continue;
      seenSignatures.add(kind);
      list.push(index);
    }
    return { list, firstToEnd };
  }

  /**
   * A key's revisions increase, so placing a write before one with a lower revision is a dead end.
   */
  private isInOrder(index: number, { revision }: Attempt): boolean {
    const expected = this.writes[this.writesPlaced];
    if (expected === undefined || expected === index) return true;
    if (index >= this.completedCount) return revision < this.revisionOf(expected);
    return !this.isWrite[index];
  }

  private place(index: number): void {
    this.order.push(index);
    this.isPlaced[index] = 1;
    if (this.writes[this.writesPlaced] === index) this.writesPlaced += 1;
    if (index >= this.completedCount) return;
    this.completedPlaced += 1;
    const [before, after] = [this.previous[index] as number, this.next[index] as number];
    this.next[before] = after;
    this.previous[after] = before;
  }

  private backtrack(): void {
    const index = this.order.pop();
    if (index === undefined) throw new Error('nothing is placed');
    this.isPlaced[index] = 0;
    if (this.writes[this.writesPlaced - 1] === index) this.writesPlaced -= 1;
    if (index >= this.completedCount) return;
    this.completedPlaced -= 1;
    this.next[this.previous[index] as number] = index;
    this.previous[this.next[index] as number] = index;
  }

  /** Encodes the placed entries and the register, which together determine what can follow. */
  private fingerprint({ value, modRevision, floor }: Register): string {
    const first = this.next[this.completedCount] as number;
    const parts: (number | string | null)[] = [first];
    // All entries before the first unplaced one are placed, and only a few after it are.
    for (let index = first, left = this.completedPlaced - first; left > 0; index += 1) {
      if (this.isPlaced[index] === 0) continue;
      parts.push(index);
      left -= 1;
    }
    for (let index = this.completedCount; index < this.entries.length; index += 1)
      if (this.isPlaced[index] === 1) parts.push(index);
    parts.push(modRevision, floor, value === null ? 'absent' : `=${value}`);
    return parts.join();
  }

  private noteDeadEnd(register: Register): void {
    if (this.longest !== null && this.order.length <= this.longest.order.length) return;
    const { firstToEnd } = this.candidates();
    this.longest = { order: [...this.order], register, blocked: firstToEnd };
  }

  private deadEnd(): DeadEnd {
    if (this.longest === null) throw new Error('a search ended without a dead end');
    const { order, register, blocked } = this.longest;
    return {
      key: this.key,
      placed: order.map((index) => this.operationOf(index)),
      register,
      blocked: this.operationOf(blocked),
    };
  }

  /**
   * Returns whether a write of unknown outcome must have happened (mentions.ts), at a known
   * revision.
   */
  private hasHappened(index: number): boolean {
    const attempts = this.attemptsOf(index);
    return attempts.length === 1 && attempts[0]?.revision !== hidden;
  }

  private attemptsOf(index: number): readonly Attempt[] {
    return (this.entries[index] as Entry).attempts;
  }

  private operationOf(index: number): Operation {
    return (this.entries[index] as Entry).operation;
  }

  private revisionOf(index: number): number {
    return this.attemptsOf(index)[0]?.revision ?? 0;
  }
}

/** Returns whether everything that can follow `other` can also follow `register`. */
function dominates(register: Register, other: Register): boolean {
  const { value, modRevision, floor } = register;
  return value === other.value && modRevision === other.modRevision && floor <= other.floor;
}

/** Returns whether a completed operation wrote this key. */
function hasWritten({ attempts }: Entry): boolean {
  return attempts.some(({ steps }) =>
    steps.some((step) => step.kind === 'put' || (step.kind === 'delete' && step.deleted === true)),
  );
}
