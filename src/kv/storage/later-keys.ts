/**
 * Tracks the keys that the pages have gained or lost since a revision, so that whole pages can be
 * counted as they were then. All requests for a long list read at one revision, so the result is
 * cached for the next request.
 */
import { binaryString } from '../../common/util/intervals.ts';
import { type Bounds, isIn } from '../common/bounds.ts';
import { endOf, type Position, startOf } from '../common/position.ts';
import { keyCountDeltaOf } from './memtable.ts';
import type { HistoryTable } from './tables.ts';
import type { Version } from './version.ts';

/** The parts of the version store that LaterKeys reads. */
interface VersionHistory {
  readonly changes: number;
  readonly history: HistoryTable;
  find(position: Position): Version | undefined;
  pagedCreatesAndDeletes(first: Position, last: Position): Iterable<Version>;
}

interface KeyCountChange {
  readonly key: Uint8Array;
  /** 1 if the key was created, and -1 if it was deleted. */
  readonly delta: number;
}

export class LaterKeys {
  private readonly versions: VersionHistory;
  readonly rev: number;
  /** The value of `VersionStore.changes` when this object was created. */
  readonly changes: number;
  /** The revision up to which the history after `rev` is short enough to read. */
  readonly reach: number;
  private countChanges: readonly KeyCountChange[] | null = null;
  /** The number of versions that were read. */
  versionsRead = 0;

  constructor(versions: VersionHistory, rev: number, bytesMax: number) {
    this.versions = versions;
    this.rev = rev;
    this.changes = versions.changes;
    this.reach = versions.history.reach(rev, bytesMax);
  }

  /** Returns the net number of keys in the interval that the pages have gained. */
  gainedIn(interval: Pick<Bounds, 'start' | 'end'>): number {
    this.countChanges ??= [...this.read()];
    return this.countChanges.reduce(
      (sum, { key, delta }) => sum + (isIn(interval, key) ? delta : 0),
      0,
    );
  }

  private *read(): Generator<KeyCountChange, void> {
    const { versions, rev, reach } = this;
    // The keys that one revision has written twice.
    const replaced = new Set<string>();
    for (const version of versions.pagedCreatesAndDeletes(startOf(rev + 1), endOf(reach))) {
      this.versionsRead += 1;
      const { key } = version;
      let delta = keyCountDeltaOf(version);
      if (version.isReplaced) {
        replaced.add(binaryString(key));
        continue;
      }
      if (replaced.size > 0 && replaced.delete(binaryString(key)))
        delta = liveCountOf(version) - liveCountOf(version.before && versions.find(version.before));
      if (delta !== 0) yield { key: key.slice(), delta };
    }
  }
}

function liveCountOf(version: Version | null | undefined): number {
  return version && version.version > 0 ? 1 : 0;
}
