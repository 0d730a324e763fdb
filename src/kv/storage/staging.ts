/**
 * A second set of packed tables, which a received snapshot or a conversion fills while the first set serves.
 *
 * Renaming the tables puts them into service. The tables in use thus always have the same names.
 */
import type { Sql } from '../common/sql.ts';
import { backlogTable } from './backlog.ts';
import { historyTable } from './history.ts';
import { overflowTable } from './overflow.ts';
import { pageTable } from './pages.ts';

export interface TableLayout {
  readonly name: string;
  /** The columns of its primary key. */
  readonly key: string;
  /** An expression for the size of a row. */
  readonly bytes: string;
}

export const servingTables: readonly TableLayout[] = [
  { name: 'kv_history', key: 'position', bytes: 'length(data)' },
  { name: 'kv_page', key: 'id', bytes: 'length(data)' },
  { name: 'kv_backlog', key: 'one', bytes: '0' },
  { name: 'kv_older', key: 'key, rev', bytes: 'length(key)' },
];
const packedTableNames = servingTables.map(({ name }) => name);
const stagedName = (table: string) => `${table}_next`;
export const stagingTables = servingTables.map((table) => ({
  ...table,
  name: stagedName(table.name),
}));

const tableName = new RegExp(`\\b(${packedTableNames.join('|')})\\b`, 'g');
const stagedQueries = new Map<string, string>();

function staged(query: string): string {
  return stagedQueries.getOrInsertComputed(query, () => query.replace(tableName, stagedName));
}

/** Runs the statements of the packed tables on the staging tables. */
export function stagingSql(sql: Sql): Sql {
  return {
    run: (query, ...bindings) => sql.run(staged(query), ...bindings),
    all: (query, ...bindings) => sql.all(staged(query), ...bindings),
    first: (query, ...bindings) => sql.first(staged(query), ...bindings),
    iterate: (query, ...bindings) => sql.iterate(staged(query), ...bindings),
  };
}

/** Creates the packed tables that are missing. */
export function createPackedTables(sql: Sql): void {
  for (const table of [historyTable, pageTable, backlogTable, overflowTable]) sql.run(table);
}

/** Exchanges the two sets. The staging tables then hold the rows that were in use. */
export function swapStaging(sql: Sql): void {
  createPackedTables(sql);
  for (const table of packedTableNames) {
    sql.run(`ALTER TABLE ${table} RENAME TO kv_swapped`);
    sql.run(`ALTER TABLE ${stagedName(table)} RENAME TO ${table}`);
    sql.run(`ALTER TABLE kv_swapped RENAME TO ${stagedName(table)}`);
  }
}
