/**
 * Physical compaction deletes the versions that no read at or above the compact revision can see.
 * The compact command only raises that revision. The deletion follows in bounded steps, and no
 * response depends on its progress.
 *
 * Compaction scans the history from the previous compact revision to the new one. Each version
 * there supersedes the previous version of its key. Every superseded version has such a successor,
 * and earlier compactions left at most one version per key below the start, so the scan finds all
 * of them.
 *
 * A tombstone below the compact revision is deleted too. A tombstone exactly at that revision
 * stays, so that a watch from there can report the delete. The next compaction therefore starts at
 * that revision and not after it.
 *
 * A few thousand versions are collected first and then removed row by row, so that a row that loses
 * several versions is written once. After a restart, the remaining ones are collected again.
 */

import { compareBytes } from '../../common/util/bytes.ts';
import { endOf, type Position, startOf } from '../common/position.ts';
import type { PurgedKey } from './page-types.ts';
import type { Progress } from './schema.ts';
import type { VersionTables } from './tables.ts';
import { type Attachment, comparePositions } from './version.ts';

/** The parts of the version store that compaction uses. */
interface CompactedStore extends Pick<VersionTables, 'history' | 'pages'> {
  save(progress: Progress): void;
  completePages(progress: Progress): void;
  removeKeys(keys: readonly PurgedKey[]): void;
}

/** The most versions and bytes that are scanned before any version is deleted. */
const scannedMax = 8_192;
const scannedBytesMax = 8 * 1_024 * 1_024;
/** The most compacted keys that one step removes from their pages. */
const purgedKeysPerStep = 1_024;

export function compactionPending({ compactRevision, purgedRevision }: Progress): boolean {
  return compactRevision > purgedRevision;
}

/** Called when the compact revision rises. A compaction that is still running continues to the new one. */
export function startCompaction(progress: Progress, revision: number): void {
  progress.compactRevision = revision;
  // The walk may have kept the tombstones of its last revision, because that was the old target.
  progress.scanSub = 0;
}

export class Compaction {
  private readonly store: CompactedStore;
  /**
   * The positions of the versions to delete, in order. If this is null, the next step collects
   * them.
   */
  private positions: Position[] | null = null;
  /** The keys that have no version left, in key order. */
  private purgedKeys: PurgedKey[] = [];
  /** The position at which the last scan stopped, or null if it reached the compact revision. */
  private end: Position | null = null;
  private target = 0;

  constructor(store: CompactedStore) {
    this.store = store;
  }

  /**
   * Writes at most `rowsMax` rows of the history. Returns the attachments of the versions that it has
   * deleted, and how many these were.
   */
  step(progress: Progress, rowsMax: number): { attachments: Attachment[]; count: number } {
    this.positions ??= this.collect(progress);
    // The pages are updated first, because after a restart these keys are found by their
    // tombstones.
    if (this.purgedKeys.length > 0) {
      this.store.removeKeys(this.purgedKeys.splice(0, purgedKeysPerStep));
      return { attachments: [], count: 0 };
    }
    const { attachments, done } = this.store.history.remove(this.positions, rowsMax);
    this.positions = this.positions.slice(done);
    if (this.positions.length === 0) this.finish(progress);
    return { attachments, count: done };
  }

  private collect(progress: Progress): Position[] {
    const { store } = this;
    // Only saved versions can be deleted.
    store.save(progress);
    store.completePages(progress);
    this.target = progress.compactRevision;
    this.end = null;
    const positions: Position[] = [];
    let [scanned, bytes] = [0, 0];
    const first = { rev: progress.scanRevision, sub: progress.scanSub };
    for (const version of store.history.between(first, endOf(this.target))) {
      const { rev, sub, key, before } = version;
      const isDeleted = version.version === 0 && rev < this.target;
      if (version.isReplaced || isDeleted) positions.push({ rev, sub });
      if (isDeleted && !version.isReplaced)
        this.purgedKeys.push({ rev, sub, key: key.slice(), isGone: true });
      if (before) positions.push(before);
      scanned += 1;
      bytes += key.length + (version.value?.length ?? 0);
      if (scanned < scannedMax && bytes < scannedBytesMax) continue;
      this.end = { rev, sub: sub + 1 };
      break;
    }
    this.purgedKeys.sort((a, b) => compareBytes(a.key, b.key));
    positions.sort(comparePositions);
    return positions;
  }

  private finish(progress: Progress): void {
    this.positions = null;
    const { rev, sub } = this.end ?? startOf(this.target);
    progress.scanRevision = rev;
    // The tombstones of the target were kept. If the target has been raised since, they may be
    // deleted.
    progress.scanSub = rev === this.target && this.target < progress.compactRevision ? 0 : sub;
    if (this.end) return;
    progress.purgedRevision = this.target;
    this.store.pages.purge(this.target);
  }
}
