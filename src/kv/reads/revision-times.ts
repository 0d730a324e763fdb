/**
 * Finds the revision that was current at a given time. Times never decrease from one revision to
 * the next, so a binary search reads only a few rows. Revisions have no time if older code wrote them,
 * or a leader without a majority of clocks. They count as written with the last revision that has one.
 *
 * Physical compaction changes no result, because nothing below the compact revision is read.
 */
import type { Moment } from '../../common/gen/history_pb.js';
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

/** Returns the last revision with a time from `from` to `to`. Assumes that at most one run has none. */
function lastDated(store: Store, from: number, to: number): number | null {
  if (timeOf(store, to) !== null) return to;
  if (timeOf(store, from) === null) return null;
  let [dated, undated] = [from, to];
  while (undated - dated > 1) {
    const middle = Math.floor((dated + undated) / 2);
    if (timeOf(store, middle) === null) undated = middle;
    else dated = middle;
  }
  return dated;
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
    const time = timeOf(store, middle);
    const dated = time === null ? lastDated(store, from, middle) : middle;
    if (dated !== null && (time ?? timeOf(store, dated) ?? 0) > timeMs) to = dated;
    else from = middle + 1;
  }
  return from;
}

/** The revision that a read at that time saw. */
export function revisionAt(store: Store, timeMs: number): Outcome<number> {
  const { progress } = store;
  const revision = firstAfter(store, timeMs) - 1;
  const known = { ok: true, response: revision } as const;
  const oldest = oldestRevision(store);
  if (progress.timeMs > 0 && timeMs >= progress.timeMs) {
    // A write without a time may be later than the last entry with one. A migration may skip to an empty revision.
    const [last] = store.versions.between(startOf(revision), endOf(revision));
    const isUndated = last?.time === null && revision > oldest;
    return isUndated && timeOf(store, oldest + 1) !== null ? failure('TimeUnknown') : known;
  }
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
