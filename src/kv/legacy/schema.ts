/**
 * Schemas 5 and 6, in which version 0.1.0 kept the versions of keys in kv_index and kv_data (row-tables.ts).
 * A newer store has these tables too, although empty, because 0.1.0 needs them after a rollback.
 */

import { positionColumns } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import { type SetNumber, tableSets } from '../common/table-sets.ts';
import { currentSchema, metaTime } from '../storage/schema.ts';
import { spillTable } from '../storage/spill.ts';

/** Schema 5 lacks only its time columns, which are added before the first write (`addTimes`). */
export const rowsSchema = 6;

/** The row of kv_snapshot that holds the progress of a conversion (conversion.ts). */
export const conversionRow = 7;
/** The same for version 0.1.0's own conversion, which fills the packed tables directly. */
const oldConversionRow = 6;

const indexTimes = ['time INTEGER', 'who TEXT'] as const;

/** The statements that create kv_index and kv_data of both sets, by table name. */
const rowTableSchemas: ReadonlyMap<string, string> = new Map(
  tableSets.flatMap(({ index, data }) => [
    [
      index,
      `CREATE TABLE ${index} (
    key BLOB NOT NULL, rev INTEGER NOT NULL, sub INTEGER NOT NULL,
    created INTEGER NOT NULL, version INTEGER NOT NULL, lease TEXT NOT NULL,
    ${indexTimes.join()}, PRIMARY KEY (key, rev DESC)
  ) WITHOUT ROWID`,
    ],
    [
      data,
      `CREATE TABLE ${data} (
    position INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB,
    ${positionColumns}
  )`,
    ],
  ]),
);

const selectTimeless = `SELECT name FROM sqlite_master
  WHERE type = 'table' AND name IN (?, ?) AND instr(sql, ?) = 0`;
const raiseSchema = 'UPDATE kv_meta SET schema = ?1 WHERE schema < ?1';

export function createRowTables(sql: Sql, set: SetNumber): void {
  const { index, data } = tableSets[set];
  for (const name of [index, data]) sql.run(rowTableSchemas.get(name) as string);
}

/**
 * Empties kv_index or kv_data by dropping it, and returns false if that is not possible. The platform
 * does not bill this, but it takes about a millisecond per megabyte.
 */
export function truncateRowTable(sql: Sql, name: string): boolean {
  const schema = rowTableSchemas.get(name);
  if (!schema) return false;
  try {
    sql.run(`DROP TABLE ${name}`);
  } catch (error) {
    // SQLite drops no table while any statement is unfinished.
    if (String(error).includes('table is locked')) return false;
    throw error;
  }
  sql.run(schema);
  return true;
}

/** Records that the versions are now in the packed tables. */
export function storePacked(sql: Sql): void {
  addTimes(sql);
  sql.run(spillTable);
  sql.run(raiseSchema, currentSchema);
  cancelOldConversion(sql);
}

/** After a rollback, version 0.1.0 must not continue to fill packed tables that have changed. */
export function cancelOldConversion(sql: Sql): void {
  sql.run(`DELETE FROM kv_snapshot WHERE one = ${oldConversionRow}`);
}

/** Adds the columns that schema 5 lacks, unless they exist. */
export function addTimes(sql: Sql): void {
  const indexes = tableSets.map(({ index }) => index) as [string, string];
  const add = (column: string, ...tables: readonly [string, string]) => {
    for (const [name] of sql.all(selectTimeless, ...tables, column))
      sql.run(`ALTER TABLE ${name} ADD COLUMN ${column}`);
  };
  for (const column of indexTimes) add(column, ...indexes);
  add(metaTime, 'kv_meta', 'kv_meta');
  sql.run(raiseSchema, rowsSchema);
}
