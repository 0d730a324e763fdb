/**
 * Finds the revision that was current at a given time. Times never decrease from one revision to
 * the next, and revisions written by older code, which have no time, come before all others. So a
 * binary search reads only a few rows.
 *
 * Physical compaction changes no result, because nothing below the compact revision is read.
 */
import type { Moment } from '../../api/gen/history_pb.js';
import { endOf, startOf } from '../common/position.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import type { Store } from '../state/store.ts';

/** Returns the oldest revision that can be read. Revision 1 is the empty store. */
export function oldestRevision({ progress }: Store): number {
  return Math.max(1, progress.compactRevision);
}

/** Returns the error for a read at this revision, or null if the revision is readable. */
export function revisionError(store: Store, revision: number): 'FutureRev' | 'Compacted' | null {
  if (revision > store.progress.revision) return 'FutureRev';
  return revision < oldestRevision(store) ? 'Compacted' : null;
}

/** Returns null if the revision has no time, or is compacted. */
export function timeOf({ versions }: Store, revision: number): number | null {
  for (const { time, isReplaced } of versions.between(startOf(revision), endOf(revision)))
    if (!isReplaced) return time;
  return null;
}

/**
 * Returns the first revision after the oldest one that was written later than `timeMs`. If there is
 * none, returns the next revision to be written.
 */
export function firstAfter(store: Store, timeMs: number): number {
  const { progress } = store;
  let from = oldestRevision(store) + 1;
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
  const oldest = oldestRevision(store);
  // Nothing was written before the second revision.
  if (revision === 1 && oldest === 1) return known;
  const time = timeOf(store, revision);
  if (time !== null && time <= timeMs) return known;
  return failure(time === null && revision > oldest ? 'TimeUnknown' : 'Compacted');
}

/**
 * Returns the first revision that may have been written at or after the given point, or 0 if all
 * may have been.
 */
export function firstSince(store: Store, { moment }: Moment): number {
  const value = Number(moment.value ?? 0n);
  if (moment.case !== 'timeMs') return value;
  const revision = firstAfter(store, value - 1);
  if (store.progress.timeMs > 0 && value > store.progress.timeMs) return revision;
  const before = timeOf(store, revision - 1);
  return before !== null && before < value ? revision : 0;
}

/** Returns the last revision that may have been written at or before the given point. */
export function lastUntil(store: Store, { moment }: Moment): number {
  const value = Number(moment.value ?? 0n);
  if (moment.case !== 'timeMs') return value;
  const revision = firstAfter(store, value) - 1;
  return (timeOf(store, revision) ?? 0) > value ? revision - 1 : revision;
}
