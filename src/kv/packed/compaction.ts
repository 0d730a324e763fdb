/**
 * Physical compaction of packed rows (versions/compaction.ts says what it deletes, and why).
 *
 * It finds some thousand versions first and takes them out row by row afterwards, because a row that
 * loses several versions at once is written once. If a life ends meanwhile, the next one finds the rest
 * of them again.
 */
import { compareBytes } from '../bounds.ts';
import { endOf, type Position, startOf } from '../position.ts';
import type { Progress } from '../schema.ts';
import type { Attachment } from '../versions/attachments.ts';
import type { PackedVersions } from './packed.ts';
import type { Gone } from './pages.ts';
import { comparePositions } from './version.ts';

/** Versions that are looked at before any is deleted. */
const lookedMax = 8_192;
/** Compacted keys that one step takes out of their pages. */
const goneAtOnce = 1_024;

export class PackedCompaction {
  private readonly packed: PackedVersions;
  /** Versions to delete, in their order. Null: they have to be found. */
  private places: Position[] | null = null;
  /** Keys of which nothing is left, in their order. */
  private gone: Gone[] = [];
  /** Up to here everything was found; null: up to the compact revision. */
  private end: Position | null = null;
  private target = 0;

  constructor(packed: PackedVersions) {
    this.packed = packed;
  }

  /**
   * Writes at most `rowsMax` rows of the history. Returns the attachments of the versions that it has
   * deleted, and how many these were.
   */
  step(progress: Progress, rowsMax: number): { attachments: Attachment[]; count: number } {
    this.places ??= this.find(progress);
    // The pages first: the next life finds these keys by their tombstones.
    if (this.gone.length > 0) {
      this.packed.forget(this.gone.splice(0, goneAtOnce));
      return { attachments: [], count: goneAtOnce };
    }
    const { attachments, done } = this.packed.history.remove(this.places, rowsMax);
    this.places = this.places.slice(done);
    if (this.places.length === 0) this.finish(progress);
    return { attachments, count: done };
  }

  private find(progress: Progress): Position[] {
    const { packed } = this;
    // Only rows of the tables are deleted.
    packed.save(progress);
    packed.completePages(progress);
    this.target = progress.compactRevision;
    this.end = null;
    const places: Position[] = [];
    let looked = 0;
    const first = { rev: progress.scanRevision, sub: progress.scanSub };
    for (const version of packed.history.between(first, endOf(this.target))) {
      const { rev, sub, key, before } = version;
      const isDeleted = version.version === 0 && rev < this.target;
      if (version.isReplaced || isDeleted) places.push({ rev, sub });
      if (isDeleted && !version.isReplaced)
        this.gone.push({ rev, sub, key: key.slice(), isGone: true });
      if (before) places.push(before);
      looked += 1;
      if (looked < lookedMax) continue;
      this.end = { rev, sub: sub + 1 };
      break;
    }
    this.gone.sort((a, b) => compareBytes(a.key, b.key));
    places.sort(comparePositions);
    return places;
  }

  private finish(progress: Progress): void {
    this.places = null;
    const { rev, sub } = this.end ?? startOf(this.target);
    progress.scanRevision = rev;
    // The tombstones of the target were kept. If the target has been raised since, they may go.
    progress.scanSub = rev === this.target && this.target < progress.compactRevision ? 0 : sub;
    if (!this.end) progress.purgedRevision = this.target;
  }
}
