/**
 * Checks that a history of transactions is strictly serializable: one serial order explains every read, and puts each
 * transaction after those that had ended when it began. The commits' revisions give the order of the writers, so the
 * search only has to place the readers and the expiry of keys. It shares no code with the client or the server.
 */
import type { Moment } from '../ledger.ts';
import { Violation } from '../run.ts';

type Row = readonly [key: string, value: string];

export interface Filter {
  readonly groups?: readonly number[] | undefined;
  readonly rankBelow?: number | undefined;
}

export type Step =
  | { readonly type: 'get'; readonly key: string; readonly value: string | null }
  | {
      readonly type: 'list';
      readonly start: string;
      readonly end: string;
      readonly limit: number | undefined;
      readonly isDescending?: boolean;
      readonly items: readonly (readonly [key: string, value: string])[];
    }
  /** A query of the keys `k/?`, whose values are JSON objects with the numbers `group` and `rank`. */
  | {
      readonly type: 'query';
      readonly where: Filter;
      /** Rows are sorted by rank and then by key, or only by key if this is 0. */
      readonly sign: 1 | -1 | 0;
      /** The last row of the previous page. */
      readonly after?: Row | undefined;
      readonly items: readonly Row[];
      readonly hasMore: boolean;
    }
  | {
      readonly type: 'put' | 'create';
      readonly key: string;
      readonly value: string;
      readonly ttlMs?: number | 'keep' | undefined;
    }
  | { readonly type: 'delete'; readonly key: string }
  /** A transaction has at most one increment with `min` for each key, and counters have no TTL. */
  | {
      readonly type: 'increment';
      readonly key: string;
      readonly by: number;
      readonly min?: number;
    };

/** One run of a callback. */
export interface Attempt {
  readonly name: string;
  readonly steps: readonly Step[];
  readonly invoked: Moment;
  /** Infinite if the attempt has committed, but its client never learned that. */
  readonly completed: Moment;
  /** The revision of its commit. Without one, the attempt must have written nothing. */
  readonly revision?: number | undefined;
  /** Whether it has thrown `counter-limit`. */
  readonly isExceeded?: boolean | undefined;
  /** The key whose `create` has thrown `Conflict`. */
  readonly existing?: string | undefined;
}

interface Entry {
  readonly value: string;
  /** The deadline lies between these two times. */
  readonly expiry: readonly [earliestMs: number, latestMs: number];
}

type State = ReadonlyMap<string, Entry>;

const never = [Infinity, Infinity] as const;

/** Throws a Violation unless the history is strictly serializable. The store starts empty. */
export function checkHistory(history: readonly Attempt[]): void {
  const visited = new Set<string>();
  let furthest = { left: Infinity, text: '' };

  const search = (pending: readonly Attempt[], state: State): boolean => {
    if (pending.length === 0) return true;
    const point = JSON.stringify([pending.map(({ name }) => name), [...state.keys()].sort()]);
    if (visited.has(point)) return false;
    visited.add(point);
    const firstEnd = Math.min(...pending.map(({ completed }) => completed.order));
    const nextRevision = Math.min(...pending.map(({ revision = Infinity }) => revision));
    const candidates = pending.filter(
      ({ invoked, revision = nextRevision }) =>
        invoked.order < firstEnd && revision === nextRevision,
    );
    if (pending.length < furthest.left) {
      const lines = [[...state], ...candidates].map((part) => JSON.stringify(part));
      furthest = { left: pending.length, text: lines.join('\n') };
    }
    const moves = candidates.flatMap((attempt) => {
      const after = apply(attempt, state);
      return after ? [{ attempt, after }] : [];
    });
    // A reader that needs no key to expire takes nothing from the others, so it never has to wait.
    const free = moves.find(({ attempt, after }) => !attempt.revision && after.size === state.size);
    return (free ? [free] : moves).some(({ attempt, after }) =>
      search(
        pending.filter((other) => other !== attempt),
        after,
      ),
    );
  };

  if (!search(history, new Map()))
    throw new Violation(
      `the transactions are not strictly serializable. The longest order ends in this state, before these attempts:\n${furthest.text}`,
    );
}

/** Returns the state after the attempt, or null if the attempt cannot have run in this state. */
function apply(attempt: Attempt, before: State): State | null {
  const { steps, invoked, completed, revision, existing, isExceeded = false } = attempt;
  const stored = new Map(before);
  const written = new Map<string, Entry | undefined>();
  const seen = new Set<string>();
  const entryOf = (key: string) => (written.has(key) ? written.get(key) : stored.get(key));

  // A key expires as late as the reads allow, but never in the middle of an attempt.
  const reads = (key: string, value: string | null): boolean => {
    const entry = entryOf(key);
    if (!entry || written.has(key)) return value === (entry?.value ?? null);
    const [earliestMs, latestMs] = entry.expiry;
    if (value === null) return !seen.has(key) && earliestMs <= completed.ms && stored.delete(key);
    seen.add(key);
    return value === entry.value && invoked.ms <= latestMs;
  };

  const limits: [key: string, min: number][] = [];
  let hasFound = false;
  for (const step of steps) {
    if (step.type === 'get') {
      if (!reads(step.key, step.value)) return null;
    } else if (step.type === 'list') {
      if (!isListRight(step, [...stored.keys(), ...written.keys()], reads)) return null;
    } else if (step.type === 'query') {
      const rows = [...new Set([...stored.keys(), ...written.keys()])].flatMap((key): Row[] => {
        const entry = entryOf(key);
        return entry && /^k\/.$/.test(key) ? [[key, entry.value]] : [];
      });
      if (!isQueryRight(step, rows, reads)) return null;
    } else if (step.type === 'delete') {
      written.set(step.key, undefined);
    } else if (step.type === 'increment') {
      const value = String(Number(entryOf(step.key)?.value ?? 0) + step.by);
      written.set(step.key, { value, expiry: never });
      if (step.min !== undefined) limits.push([step.key, step.min]);
    } else {
      const { key, value, ttlMs = Infinity } = step;
      // Only the commit checks that the key is missing.
      if (step.type === 'create' && (revision || isExceeded) && !reads(key, null)) return null;
      if (step.type === 'create' && key === existing)
        hasFound ||= reads(key, entryOf(key)?.value ?? '');
      const expiry =
        ttlMs === 'keep'
          ? (entryOf(key)?.expiry ?? never)
          : ([invoked.ms + ttlMs, completed.ms + ttlMs] as const);
      written.set(key, { value, expiry });
    }
  }
  if (existing !== undefined && !hasFound) return null;
  const passesLimit = limits.some(([key, min]) => {
    const [from, to] = [stored, written].map((map) => Number(map.get(key)?.value ?? 0));
    return (to as number) < Math.min(from as number, min);
  });
  if ((revision || isExceeded) && passesLimit !== isExceeded) return null;
  if (revision)
    for (const [key, entry] of written) {
      if (entry) stored.set(key, entry);
      else stored.delete(key);
    }
  return stored;
}

/** Whether the list has the right items in the right order. It says nothing about the keys beyond its limit. */
function isListRight(
  step: Extract<Step, { type: 'list' }>,
  candidates: readonly string[],
  reads: (key: string, value: string | null) => boolean,
): boolean {
  const { limit = Infinity, isDescending } = step;
  const items = isDescending ? step.items.toReversed() : step.items;
  const isCut = items.length === limit;
  const start = isCut && isDescending ? `${items[0]?.[0]}` : step.start;
  const end = isCut && !isDescending ? `${items.at(-1)?.[0]}\0` : step.end;
  const listed = new Map(items);
  const keys = [...new Set([...candidates, ...listed.keys()])]
    .filter((key) => key >= start && key >= step.start && key < end && key < step.end)
    .sort();
  const isOrdered =
    keys.filter((key) => listed.has(key)).join() === items.map(([key]) => key).join();
  return (
    isOrdered && items.length <= limit && keys.every((key) => reads(key, listed.get(key) ?? null))
  );
}

/** Whether the query has returned the first matching rows in order. A row that it has left out must have expired. */
function isQueryRight(
  { where, sign, after, items, hasMore }: Extract<Step, { type: 'query' }>,
  rows: readonly Row[],
  reads: (key: string, value: string | null) => boolean,
): boolean {
  const compare = ([keyA, a]: Row, [keyB, b]: Row) =>
    sign * (JSON.parse(a).rank - JSON.parse(b).rank) ||
    (sign || 1) * (keyA.charCodeAt(2) - keyB.charCodeAt(2));
  const matching = rows.filter((row) => {
    const { group, rank } = JSON.parse(row[1]);
    const passes = (where.groups?.includes(group) ?? true) && rank < (where.rankBelow ?? Infinity);
    return passes && (!after || compare(row, after) > 0);
  });
  const last = items.at(-1);
  const page = matching.filter((row) => !hasMore || !last || compare(row, last) <= 0).sort(compare);
  const returned = new Map(items);
  return (
    hasMore === page.length < matching.length &&
    page.filter(([key]) => returned.has(key)).join() === items.join() &&
    page.every(([key]) => reads(key, returned.get(key) ?? null))
  );
}
