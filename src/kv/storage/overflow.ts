/**
 * The positions of older versions that no longer fit into the page of their key (kv_older). With them, a read
 * at any revision finds its version without searching the history.
 *
 * A row lists the consecutive versions of one key before the version at `rev` and `sub`. A stored
 * list may have gaps, and the table is created when the first row is written.
 */
import type { Position } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import type { OlderVersions } from './older.ts';

export const overflowTable = `CREATE TABLE IF NOT EXISTS kv_older (
    key BLOB NOT NULL, rev INTEGER NOT NULL, sub INTEGER NOT NULL, cut INTEGER NOT NULL,
    places BLOB NOT NULL, PRIMARY KEY (key, rev)
  ) WITHOUT ROWID`;

const findTable = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'kv_older'";
const insertRow = 'REPLACE INTO kv_older VALUES (?, ?, ?, ?, ?)';
const selectRow = `SELECT rev, sub, cut, places FROM kv_older
  WHERE key = +? AND rev > ? ORDER BY rev LIMIT 1`;
const deleteRows = 'DELETE FROM kv_older WHERE rev <= ?';

export class Overflow {
  private readonly sql: Sql;
  private hasTable: boolean | undefined;

  constructor(sql: Sql) {
    this.sql = sql;
  }

  add(key: Uint8Array, { rev, sub, isTruncated, positions }: OlderVersions & Position): void {
    if (!this.exists) this.sql.run(overflowTable);
    this.hasTable = true;
    this.sql.run(insertRow, key, rev, sub, isTruncated ? 1 : 0, positions);
  }

  /** The list that begins closest after the revision. */
  after(key: Uint8Array, revision: number): (OlderVersions & Position) | undefined {
    const row = this.exists ? this.sql.first(selectRow, key, revision) : undefined;
    if (!row) return undefined;
    const [rev, sub, cut, positions] = row as [number, number, number, Uint8Array];
    return { rev, sub, isTruncated: cut === 1, positions };
  }

  /** Deletes the lists that no read at or above the revision needs. */
  purge(revision: number): void {
    if (this.exists) this.sql.run(deleteRows, revision);
  }

  private get exists(): boolean {
    this.hasTable ??= this.sql.first(findTable) !== undefined;
    return this.hasTable;
  }
}
