/**
 * Which keys the pages have gained since a revision, so that whole pages are counted as they were then. The pages of
 * a long list are all read at one revision, so this is kept for the next of them.
 */
import { binaryString } from '../../api/intervals.ts';
import { type Bounds, isIn } from '../common/bounds.ts';
import { endOf, startOf } from '../common/position.ts';
import { turnOf } from './memtable.ts';
import type { Version } from './version.ts';
import type { VersionStore } from './version-store.ts';

interface Turn {
  readonly key: Uint8Array;
  /** 1: it has come; -1: it has gone. */
  readonly by: number;
}

export class LaterKeys {
  private readonly versions: VersionStore;
  readonly rev: number;
  /** How often the tables had changed. */
  readonly changes: number;
  /** Up to this revision the history after `rev` is short enough to be read. */
  readonly reach: number;
  private turns: readonly Turn[] | null = null;
  /** Versions that were read for it. */
  looked = 0;

  constructor(versions: VersionStore, rev: number, bytesMax: number) {
    this.versions = versions;
    this.rev = rev;
    this.changes = versions.changes;
    this.reach = versions.history.reach(rev, bytesMax);
  }

  /** How many more keys of the interval the pages have. */
  gainedIn(interval: Pick<Bounds, 'start' | 'end'>): number {
    this.turns ??= [...this.read()];
    return this.turns.reduce((sum, { key, by }) => sum + (isIn(interval, key) ? by : 0), 0);
  }

  private *read(): Generator<Turn, void> {
    const { versions, rev, reach } = this;
    // Names the keys that one revision has written twice.
    const replaced = new Set<string>();
    for (const version of versions.pagedTurns(startOf(rev + 1), endOf(reach))) {
      this.looked += 1;
      const { key } = version;
      let by = turnOf(version);
      if (version.isReplaced) {
        replaced.add(binaryString(key));
        continue;
      }
      if (replaced.size > 0 && replaced.delete(binaryString(key)))
        by = liveIn(version) - liveIn(version.before && versions.find(version.before));
      if (by !== 0) yield { key: key.slice(), by };
    }
  }
}

function liveIn(version: Version | null | undefined): number {
  return version && version.version > 0 ? 1 : 0;
}
