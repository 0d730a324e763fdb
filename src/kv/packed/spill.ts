/**
 * Versions of one change that is not finished and too large for memory, such as a delete of 100,000 keys.
 *
 * They wait in kv_spill until the change is finished or taken back. The table is no part of the state: a new life
 * ignores its rows, and applies the entry again.
 */
import { type Bounds, compareBytes, keyAfter } from '../bounds.ts';
import type { Sql } from '../sql.ts';
import type { PackedLimits } from './limits.ts';
import { RowWriter, type Version, versionsIn } from './version.ts';

export const spillTable =
  'CREATE TABLE IF NOT EXISTS kv_spill (id INTEGER PRIMARY KEY, data BLOB NOT NULL)';
export const clearSpill = 'DELETE FROM kv_spill';
const saveRow = 'REPLACE INTO kv_spill VALUES (?, ?)';
const selectRow = 'SELECT data FROM kv_spill WHERE id = ?';

/** A row here is as long as so many rows of the history. */
const historyRowsInRow = 16;

/** The first and the last of keys that came in their order. */
interface Run {
  readonly first: Uint8Array;
  last: Uint8Array;
}

export class Spill {
  readonly rev: number;
  count = 0;
  private readonly sql: Sql;
  private readonly rowBytesMax: number;
  private readonly writer = new RowWriter();
  private rows = 0;
  /** One for each operation of the change at most. */
  private readonly runs: Run[] = [];
  /** Null: the next version begins one. */
  private run: Run | null = null;

  constructor(sql: Sql, { historyRowBytesMax }: PackedLimits, rev: number) {
    this.sql = sql;
    this.rowBytesMax = historyRowsInRow * historyRowBytesMax;
    this.rev = rev;
  }

  add(version: Version): void {
    const { key } = version;
    if (!this.run || compareBytes(key, this.run.last) <= 0) {
      this.run = { first: key, last: key };
      this.runs.push(this.run);
    }
    this.run.last = key;
    this.count += 1;
    this.writer.add(version);
    if (this.writer.length < this.rowBytesMax) return;
    this.sql.run(saveRow, this.rows, this.writer.view());
    this.rows += 1;
  }

  /** The next operation of a transaction begins. No version lies between its keys and those of the last one. */
  endRun(): void {
    this.run = null;
  }

  /** False: none of the versions belongs to a key of the interval. */
  mayHave({ start, end }: Pick<Bounds, 'start' | 'end'>): boolean {
    return this.runs.some(
      ({ first, last }) => compareBytes(start, last) <= 0 && (!end || compareBytes(first, end) < 0),
    );
  }

  mayHaveKey(key: Uint8Array): boolean {
    return this.mayHave({ start: key, end: keyAfter(key) });
  }

  /** Gives out all versions in their order, a row at a time. Nothing is added afterwards. */
  *take(): Generator<Version[], void> {
    for (let id = 0; id < this.rows; id += 1)
      yield [...versionsIn(this.sql.first(selectRow, id)?.[0] as Uint8Array)];
    if (this.writer.length > 0) yield [...versionsIn(this.writer.view())];
    this.drop();
  }

  drop(): void {
    if (this.rows > 0) this.sql.run(clearSpill);
  }
}
