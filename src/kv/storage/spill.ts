/**
 * The versions of one unfinished change that is too large for memory, such as a delete of 100,000 keys.
 *
 * They wait in kv_spill until the change is finished or rolled back. The table is not part of the state:
 * after a restart its rows are ignored, and the entry is applied again.
 *
 * A transaction can read what it has spilled. Each operation writes its keys in order, so a binary search
 * over the rows finds a key, and only one row is in memory at a time.
 */

import { compareBytes, keyAfter } from '../../common/util/bytes.ts';
import { binaryString } from '../../common/util/intervals.ts';
import { lowerBound } from '../../common/util/lower-bound.ts';
import type { Bounds } from '../common/bounds.ts';
import type { Sql } from '../common/sql.ts';
import type { PackedLimits } from './limits.ts';
import type { Latest } from './page-types.ts';
import { RowReader, RowWriter, type Version, versionsIn } from './version.ts';

export const spillTable =
  'CREATE TABLE IF NOT EXISTS kv_spill (id INTEGER PRIMARY KEY, data BLOB NOT NULL)';
export const clearSpill = 'DELETE FROM kv_spill';
const saveRow = 'REPLACE INTO kv_spill VALUES (?, ?)';
const selectRow = 'SELECT data FROM kv_spill WHERE id = ?';

/** A row here is as long as this many rows of the history. */
const historyRowsInRow = 16;

type Interval = Pick<Bounds, 'start' | 'end'>;

/** Consecutive versions whose keys ascend. */
interface Run {
  readonly firstKey: Uint8Array;
  readonly firstSub: number;
  lastKey: Uint8Array;
  lastSub: number;
}

export class Spill {
  readonly rev: number;
  count = 0;
  private readonly sql: Sql;
  private readonly rowBytesMax: number;
  /** Holds the last row until it is full. */
  private readonly writer = new RowWriter();
  /** The `sub` of the first version in each row. */
  private readonly rowStarts: number[] = [];
  private savedRows = 0;
  private cached: { readonly id: number; readonly data: Uint8Array } | null = null;
  /** The sorted runs of versions, at most one for each operation of the change. */
  private readonly runs: Run[] = [];
  private openRun: Run | null = null;
  /** `hasSiblings` by `sub`, for each version whose key the change has written again. */
  private readonly replaced = new Map<number, boolean>();

  constructor(sql: Sql, { historyRowBytesMax }: PackedLimits, rev: number) {
    this.sql = sql;
    this.rowBytesMax = historyRowsInRow * historyRowBytesMax;
    this.rev = rev;
  }

  add(version: Version): void {
    const { sub } = version;
    // The key of a put shares its buffer with the value.
    const key = version.value ? version.key.slice() : version.key;
    if (!this.openRun || compareBytes(key, this.openRun.lastKey) <= 0) {
      this.openRun = { firstKey: key, firstSub: sub, lastKey: key, lastSub: sub };
      this.runs.push(this.openRun);
    }
    this.openRun.lastKey = key;
    this.openRun.lastSub = sub;
    this.count += 1;
    if (this.writer.length === 0) this.rowStarts.push(sub);
    this.writer.add(version);
    if (this.writer.length < this.rowBytesMax) return;
    // A store that is not converted yet may lack the table.
    if (this.savedRows === 0) this.sql.run(spillTable);
    this.sql.run(saveRow, this.savedRows, this.writer.view());
    this.savedRows += 1;
  }

  /** Called between operations, so that a key between those of two operations needs no search. */
  endRun(): void {
    this.openRun = null;
  }

  /** The change is about to write the key of this version again. */
  markReplaced(sub: number, hasSiblings: boolean): void {
    this.replaced.set(sub, hasSiblings);
  }

  /** Whether the interval may contain a spilled key. */
  overlaps(interval: Interval): boolean {
    return this.runs.some((run) => overlaps(run, interval));
  }

  find(key: Uint8Array): Version | undefined {
    if (!this.runs.some((run) => covers(run, key))) return undefined;
    const [version] = this.versionsIn({ start: key, end: keyAfter(key) });
    return version;
  }

  at(sub: number): Version | undefined {
    const id = this.rowOf(sub);
    if (id < 0) return undefined;
    for (const reader = new RowReader(this.row(id)); reader.next();)
      if (reader.sub === sub) return reader.read();
    return undefined;
  }

  /** The spilled keys of an interval by their binary strings, with the lengths of their values. */
  within(interval: Interval): Map<string, Latest> {
    const found = new Map<string, Latest>();
    for (const { key, rev, sub, created, version, lease, value } of this.versionsIn(interval)) {
      const latest = { key: key.slice(), rev, sub, created, version, lease };
      found.set(binaryString(key), { ...latest, value: value?.length ?? null });
    }
    return found;
  }

  /** Yields all versions in their order, one row at a time, and empties the table. */
  *drain(): Generator<Version[], void> {
    for (const id of this.rowStarts.keys())
      yield Array.from(versionsIn(this.row(id)), (version) => {
        const hasSiblings = this.replaced.get(version.sub);
        return hasSiblings === undefined ? version : { ...version, isReplaced: true, hasSiblings };
      });
    this.drop();
  }

  drop(): void {
    if (this.savedRows > 0) this.sql.run(clearSpill);
  }

  private *versionsIn(interval: Interval): Generator<Version, void> {
    for (const run of this.runs)
      if (overlaps(run, interval)) yield* this.versionsOfRun(run, interval);
  }

  private *versionsOfRun(
    { firstSub, lastSub }: Run,
    { start, end }: Interval,
  ): Generator<Version, void> {
    const [firstRow, lastRow] = [this.rowOf(firstSub), this.rowOf(lastSub)];
    // Every row after the first one begins with a version of this run.
    const beginsBefore = (at: number) => {
      const [first] = versionsIn(this.row(firstRow + 1 + at));
      return compareBytes((first as Version).key, start) <= 0;
    };
    for (let id = firstRow + lowerBound(lastRow - firstRow, beginsBefore); id <= lastRow; id += 1)
      for (const reader = new RowReader(this.row(id)); reader.next() && reader.sub <= lastSub;) {
        if (reader.sub < firstSub || this.replaced.has(reader.sub)) continue;
        const version = reader.read();
        if (end && compareBytes(version.key, end) >= 0) return;
        if (compareBytes(version.key, start) >= 0) yield version;
      }
  }

  /** Returns -1 for a version that the change wrote before it began to spill. */
  private rowOf(sub: number): number {
    const { rowStarts } = this;
    return lowerBound(rowStarts.length, (at) => (rowStarts[at] as number) <= sub) - 1;
  }

  private row(id: number): Uint8Array {
    if (id === this.savedRows) return this.writer.copyOfRow();
    if (this.cached?.id !== id)
      this.cached = { id, data: this.sql.first(selectRow, id)?.[0] as Uint8Array };
    return this.cached.data;
  }
}

function covers({ firstKey, lastKey }: Run, key: Uint8Array): boolean {
  return compareBytes(key, lastKey) <= 0 && compareBytes(firstKey, key) <= 0;
}

function overlaps({ firstKey, lastKey }: Run, { start, end }: Interval): boolean {
  return compareBytes(start, lastKey) <= 0 && (!end || compareBytes(firstKey, end) < 0);
}
