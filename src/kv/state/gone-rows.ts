/**
 * Rows of a table that nobody but open snapshots sees: their column `gone` has the log index at which
 * they ended. They are deleted in bounded steps when all snapshots are closed.
 */

import { perSet, type SetQuery, type SetSql, type SetTables } from '../common/table-sets.ts';
import type { OpenSnapshots } from './open-snapshots.ts';

export class GoneRows {
  private readonly sql: SetSql;
  private readonly snapshots: OpenSnapshots;
  private readonly countRows: SetQuery;
  private readonly deleteRows: SetQuery;
  private areLeft: boolean;

  /** `key`: the columns of the primary key. */
  constructor(
    sql: SetSql,
    snapshots: OpenSnapshots,
    table: keyof SetTables & ('lease' | 'record'),
    key: string,
  ) {
    this.sql = sql;
    this.snapshots = snapshots;
    const rows = (tables: SetTables, columns: string) =>
      `SELECT ${columns} FROM ${tables[table]} WHERE gone IS NOT NULL LIMIT ?`;
    this.countRows = perSet((tables) => `SELECT count(*) FROM (${rows(tables, '1')})`);
    this.deleteRows = perSet(
      (tables) => `DELETE FROM ${tables[table]} WHERE (${key}) IN (${rows(tables, key)})`,
    );
    this.areLeft = this.count(1) > 0;
  }

  /** A row has ended, and an open snapshot sees it. */
  noteOne(): void {
    this.areLeft = true;
  }

  /** A snapshot was installed, so the table has none. */
  installed(): void {
    this.areLeft = false;
  }

  /** Some are left, and no snapshot needs them. */
  get canSweep(): boolean {
    return this.areLeft && !this.snapshots.any;
  }

  /** Deletes at most `rowsMax`; returns how many. */
  sweep(rowsMax: number): number {
    if (!this.canSweep) return 0;
    const count = this.count(rowsMax);
    this.sql.run(this.deleteRows, count);
    this.areLeft = count === rowsMax;
    return count;
  }

  private count(atMost: number): number {
    return this.sql.first(this.countRows, atMost)?.[0] as number;
  }
}
