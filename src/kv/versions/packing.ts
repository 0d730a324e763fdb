/**
 * Copies the versions of a store with a row for each into packed rows, in steps, while the old rows
 * serve. The last step makes the packed rows the ones that serve.
 *
 * A snapshot is open meanwhile, so that no version is deleted. It also tells the next life that a copy
 * has begun. Each life finds in the copy how far it has come: first it has the history up to the revision
 * of the snapshot, then the newest version of each key at that revision, then what came later.
 */

import { PackedVersions } from '../packed/packed.ts';
import type { Latest, Written } from '../packed/pages.ts';
import type { Version } from '../packed/version.ts';
import { beginning, type Position, positionOf } from '../position.ts';
import { createPackedTables, storePacked } from '../schema.ts';
import { SnapshotSource } from '../snapshot.ts';
import type { Row } from '../sql.ts';
import type { Store } from '../store.ts';
import { perSet } from '../table-sets.ts';
import { versionsAfter } from './history.ts';

/** A step ends once it has copied keys and values of this size. */
const bytesPerStep = 2 * 1_024 * 1_024;

const selectBefore = perSet(
  ({ index }) => `
  SELECT rev, sub FROM ${index} WHERE key = +? AND rev < ? ORDER BY rev DESC LIMIT 1`,
);
// length() of a blob does not read the blob.
const selectSizes = perSet(
  ({ data }) => `
  SELECT length(key) + ifnull(length(value), 0) FROM ${data}
  WHERE position > ${positionOf('?1', '?2')} ORDER BY position LIMIT ?3`,
);
// A page may end within the versions of a key, whose newest one comes first. A long value is only measured.
const selectKeys = perSet(
  ({ index, data }) => `
  SELECT i.key, i.rev, i.sub, i.created, i.version, i.lease,
    iif(length(d.value) <= ?4, d.value, length(d.value)), i.places
  FROM (
    SELECT key, max(rev) AS rev, sub, created, version, lease,
      group_concat(rev || ',' || sub) AS places
    FROM (
      SELECT key, rev, sub, created, version, lease FROM ${index}
      WHERE key > ?1 AND rev <= ?2 ORDER BY key, rev DESC LIMIT ?3
    ) n GROUP BY key
  ) i CROSS JOIN ${data} d ON d.position = ${positionOf('i.rev', 'i.sub')} ORDER BY i.key`,
);

export class Packing {
  private readonly store: Store;
  private readonly source: SnapshotSource;
  /** Null: this life has not begun or gone on with it. */
  private copy: PackedVersions | null = null;

  constructor(store: Store, slot: number, saveProgress: () => void) {
    this.store = store;
    this.source = new SnapshotSource(store, slot, saveProgress);
  }

  get isUnderWay(): boolean {
    return this.source.open !== null;
  }

  /** The copy is of no use. Its rows are left for `clearStep`. */
  end(): void {
    this.source.end();
    this.copy = null;
  }

  /** Takes some milliseconds. Called when no entry is half applied. */
  step(): void {
    const { store } = this;
    if (!this.source.open) {
      createPackedTables(store.sql.common);
      this.source.begin(String(store.progress.purgedRevision));
    }
    // Code that knows no packed rows has served meanwhile, and has deleted versions.
    if (this.source.open?.id !== String(store.progress.purgedRevision)) {
      this.end();
      return;
    }
    this.copy ??= new PackedVersions(store.sql.common, store.limits.packed);
    const { revision } = this.source.open;
    if (this.copyHistory(this.copy, revision) || this.copyKeys(this.copy, revision)) return;
    const isMore = this.copyChanges(this.copy);
    if (!isMore) this.finish(this.copy);
  }

  /** Versions of one step. */
  private get rowsMax(): number {
    return this.store.limits.pages.rowsMax;
  }

  /** False: there was nothing left to copy. */
  private copyHistory(copy: PackedVersions, to: number): boolean {
    const versions = this.read(copy.history.last ?? beginning, to);
    copy.history.append(versions);
    return versions.length > 0;
  }

  private copyKeys({ pages }: PackedVersions, revision: number): boolean {
    const { sql, limits } = this.store;
    const done = pages.lastKey ?? new Uint8Array();
    const { valueBytesMax } = limits.packed;
    const rows = sql.all(selectKeys, done, revision, this.rowsMax, valueBytesMax);
    const written = rows.map(writtenOf);
    // The page of rows may have ended before the first versions of its last key.
    const last = written.pop();
    if (last) pages.update([...written, { ...last, isCut: true }]);
    return rows.length > 0;
  }

  /** Copies versions that are newer than the snapshot. True: there are more. */
  private copyChanges(copy: PackedVersions): boolean {
    const versions = this.read(copy.history.last ?? beginning, this.store.progress.revision);
    copy.history.append(versions);
    copy.addToPages(versions, this.store.progress.purgedRevision);
    return versions.length >= this.rowsMax || sizeOf(versions) >= bytesPerStep;
  }

  /** Asks for the sizes first, because a statement that is left unfinished holds up SQLite's checkpoints. */
  private read(after: Position, to: number): Version[] {
    const { store } = this;
    let [count, bytes] = [0, 0];
    for (const [size] of store.sql.all(selectSizes, after.rev, after.sub, this.rowsMax)) {
      if (bytes >= bytesPerStep) break;
      count += 1;
      bytes += size as number;
    }
    return [...versionsAfter(store, after, to, count)].map((row) => this.versionOf(row));
  }

  /** `row`: as `versionsAfter` has it. */
  private versionOf(row: Row): Version {
    const [rev, sub, key, value, created, version, lease, , time, who] = row;
    const isReplaced = version === null;
    const before = isReplaced
      ? undefined
      : this.store.sql.first(selectBefore, key ?? null, rev ?? null);
    return {
      ...{ rev: rev as number, sub: sub as number },
      ...{ key: key as Uint8Array, value: value as Uint8Array | null },
      ...{ created: (created ?? 0) as number, version: (version ?? 0) as number },
      ...{ lease: (lease ?? '') as string, time: (time ?? null) as number | null },
      ...{ who: (who ?? '') as string, isReplaced },
      before: before ? { rev: before[0] as number, sub: before[1] as number } : null,
    };
  }

  private finish(copy: PackedVersions): void {
    const { sql } = this.store;
    this.end();
    storePacked(sql.common);
    copy.backlog.clear(this.store.progress.revision);
    copy.open(this.store.progress.revision);
    sql.packed = copy;
  }
}

function sizeOf(versions: readonly Version[]): number {
  return versions.reduce((bytes, { key, value }) => bytes + key.length + (value?.length ?? 0), 0);
}

function writtenOf(row: Row): Written {
  const [key, rev, sub, created, version, lease, value, places] = row;
  const latest = { key, rev, sub, created, version, lease, value } as Latest;
  const numbers = JSON.parse(`[${places}]`) as number[];
  const older: Position[] = [];
  for (let at = 2; at < numbers.length; at += 2)
    older.push({ rev: numbers[at] as number, sub: numbers[at + 1] as number });
  return { key: latest.key, latest, older };
}
