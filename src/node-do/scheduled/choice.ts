/** Chooses the due calls that start next. */
import {
  type CallId,
  type Calls,
  type DueCall,
  entryOf,
  type FoundCall,
  nameOf,
} from '../../kv/state/calls.ts';
import { blockedError } from './endings.ts';

/** One function's queue, from the entry `head` on. */
export interface Lane {
  readonly head: DueCall;
  /** How many of the function's calls may run at once. */
  readonly concurrency: number;
  /** Leaves out the calls that the full tenant has already refused. */
  readonly skipsBlocked?: true;
}

export type Chosen = FoundCall & DueCall;

export interface Choice {
  readonly chosen: readonly Chosen[];
  /** Entries that belong to no call. */
  readonly stray: readonly DueCall[];
}

/** The entries of a queue that are due or come next. Those that cannot start yet may precede those that can. */
export function frontOf(calls: Calls, { head, concurrency }: Lane, now: number) {
  return head.dueMs > now ? [head] : calls.queue(head, 2 * concurrency + 16);
}

/** The entries of a queue that are due, and have no run. */
export function waitingIn(calls: Calls, lane: Lane, now: number): DueCall[] {
  const { runs } = calls;
  return frontOf(calls, lane, now).filter((due) => due.dueMs <= now && !runs.has(nameOf(due)));
}

export const isBlocked = (found: FoundCall | null) => found?.call.progress.error === blockedError;

/** Shares a number of slots among either the procedures or the tasks. */
export class Slots {
  private readonly count: number;
  /** The functions that have started a call. The latest one comes last. */
  private readonly starters = new Set<string>();

  constructor(count: number) {
    this.count = count;
  }

  /** The functions take turns. The one with the fewest runs goes first, and then the one that has waited longest. */
  choose(calls: Calls, lanes: readonly Lane[], running: readonly CallId[], now: number): Choice {
    const [chosen, stray]: [Chosen[], DueCall[]] = [[], []];
    const runs = new Map<string, number>();
    const runsOf = ({ head }: Lane) => runs.get(head.function) ?? 0;
    for (const { function: name } of running) runs.set(name, (runs.get(name) ?? 0) + 1);
    const hasSlot = (lane: Lane) =>
      runsOf(lane) < lane.concurrency && running.length + chosen.length < this.count;
    const open = lanes.filter(hasSlot);
    // A claim that is not applied yet is only in `running`.
    const taken = new Set(open.length > 0 ? running.map(nameOf) : []);
    const candidates = open.flatMap((lane) => {
      const recency = [...this.starters].indexOf(lane.head.function);
      const turn = runsOf(lane);
      return waitingIn(calls, lane, now)
        .filter((due) => !taken.has(nameOf(due)))
        .map((due, n) => ({ due, lane, turn: turn + n, recency }));
    });
    candidates.sort(
      (a, b) => a.turn - b.turn || a.recency - b.recency || a.due.dueMs - b.due.dueMs,
    );
    let hasSuspect: boolean | undefined;
    for (const { due, lane } of candidates) {
      if (!hasSlot(lane)) continue;
      const found = calls.find(due);
      if (!found || entryOf(due, found.call) !== due.entry) {
        stray.push(due);
        continue;
      }
      if (lane.skipsBlocked && isBlocked(found)) continue;
      if (isSuspect(found)) {
        hasSuspect ??= running.some((run) => isSuspect(calls.find(run)));
        if (hasSuspect) continue;
        hasSuspect = true;
      }
      runs.set(due.function, runsOf(lane) + 1);
      chosen.push({ ...found, ...due });
    }
    return { chosen, stray };
  }

  recordStart({ function: name }: CallId): void {
    this.starters.delete(name);
    this.starters.add(name);
  }
}

/**
 * Any of the calls that were interrupted may have caused the crash. Suspects run one at a time, so that the culprit
 * stops interrupting the others. A task first gets an object to itself, which is enough unless objects share an isolate.
 */
function isSuspect(found: FoundCall | null): boolean {
  return found !== null && found.call.progress.interruptions > Number(found.call.isTask);
}
