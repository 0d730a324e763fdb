/**
 * Which revision was the newest at a time. Times never fall from one revision to the next, and revisions
 * of older code, which have none, come before all others. So a binary search finds it in a few rows.
 *
 * Physical compaction changes no answer: nothing below the compact revision is looked at.
 */
import type { Moment } from '../../api/gen/history_pb.js';
import { endOf, startOf } from '../common/position.ts';
import { failure, type Outcome, type Store } from '../state/store.ts';

/** The oldest revision that can be read. The first one of all is an empty store. */
export function oldestOf({ progress }: Store): number {
  return Math.max(1, progress.compactRevision);
}

/** Why the keys cannot be read at that revision; null: they can. */
export function pastFault(store: Store, revision: number): 'FutureRev' | 'Compacted' | null {
  if (revision > store.progress.revision) return 'FutureRev';
  return revision < oldestOf(store) ? 'Compacted' : null;
}

/** Returns null if the revision has no time, or is compacted. */
export function timeOf({ versions }: Store, revision: number): number | null {
  for (const { time, isReplaced } of versions.between(startOf(revision), endOf(revision)))
    if (!isReplaced) return time;
  return null;
}

/**
 * The first revision after the oldest one that was made later than `timeMs`; if there is none, the one
 * that is yet to come.
 */
function firstAfter(store: Store, timeMs: number): number {
  const { progress } = store;
  let from = oldestOf(store) + 1;
  let to = progress.revision + 1;
  if (progress.timeMs > 0 && timeMs >= progress.timeMs) return to;
  while (from < to) {
    const middle = Math.floor((from + to) / 2);
    if ((timeOf(store, middle) ?? 0) > timeMs) to = middle;
    else from = middle + 1;
  }
  return from;
}

/** The revision that a read at that time saw. */
export function revisionAt(store: Store, timeMs: number): Outcome<number> {
  const { progress } = store;
  const revision = firstAfter(store, timeMs) - 1;
  const known = { ok: true, response: revision } as const;
  if (progress.timeMs > 0 && timeMs >= progress.timeMs) return known;
  const oldest = oldestOf(store);
  // Nothing was written before the second revision.
  if (revision === 1 && oldest === 1) return known;
  const time = timeOf(store, revision);
  if (time !== null && time <= timeMs) return known;
  return failure(time === null && revision > oldest ? 'TimeUnknown' : 'Compacted');
}

/** The first revision that may have been made at that moment or later; 0: all of them may. */
export function firstSince(store: Store, { moment }: Moment): number {
  const value = Number(moment.value ?? 0n);
  if (moment.case !== 'timeMs') return value;
  const revision = firstAfter(store, value - 1);
  if (store.progress.timeMs > 0 && value > store.progress.timeMs) return revision;
  const before = timeOf(store, revision - 1);
  return before !== null && before < value ? revision : 0;
}

/** The last revision that may have been made at that moment or earlier. */
export function lastUntil(store: Store, { moment }: Moment): number {
  const value = Number(moment.value ?? 0n);
  if (moment.case !== 'timeMs') return value;
  const revision = firstAfter(store, value) - 1;
  return (timeOf(store, revision) ?? 0) > value ? revision - 1 : revision;
}
