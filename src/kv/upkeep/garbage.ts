/**
 * Empties the tables that nothing reads any more, in bounded steps.
 *
 * A snapshot is received into spare tables: the staging tables for keys (staging.ts), and the inactive set for
 * everything else (table-sets.ts). Afterwards, they hold either the former state or an abandoned snapshot.
 */

import type { Sql } from '../common/sql.ts';
import { parsedOnce, type SetTables, tableSets } from '../common/table-sets.ts';
import { legacyLeftovers } from '../legacy/leftovers.ts';
import { cancelOldConversion, truncateRowTable } from '../legacy/schema.ts';
import type { Store } from '../state/store.ts';
import { tableNames } from '../storage/schema.ts';
import { servingTables, stagingTables, type TableLayout } from '../storage/staging.ts';

/** A step ends early after this much, because a large value takes many pages of the file. */
const bytesPerStep = 8 * 1024 * 1024;
const destroyedRowsMax = 2_000;

/** The operation that is filling spare tables. A conversion (legacy/) needs only those for keys. */
export type StagingUser = 'snapshot' | 'conversion' | null;

function tablesInSet({ lease, leaseKey, once, record }: SetTables): TableLayout[] {
  return [
    { name: leaseKey, key: 'lease, key', bytes: 'length(key)' },
    { name: lease, key: 'id, granted', bytes: '0' },
    { name: once, key: 'seq', bytes: 'length(result)' },
    { name: record, key: 'kind, name, since', bytes: 'length(data)' },
  ];
}

function deleteRows(sql: Sql, { name, key, bytes }: TableLayout, rowsMax: number): number {
  const select = (columns: string) => parsedOnce(`SELECT ${columns} FROM ${name} LIMIT ?`);
  const sizes = sql.all(select(bytes), rowsMax);
  let count = 0;
  for (let sum = 0; count < sizes.length && sum < bytesPerStep; count += 1)
    sum += sizes[count]?.[0] as number;
  sql.run(`DELETE FROM ${name} WHERE (${key}) IN (${select(key)})`, count);
  return count;
}

/** One step of destroying a store. Returns how many packed rows it has deleted, which is 0 at the end. */
export function deleteSomeVersions(sql: Sql): number {
  const existing = tableNames(sql);
  const table = [...servingTables, ...stagingTables].find(
    ({ name }) => existing.has(name) && sql.first(`SELECT 1 FROM ${name} LIMIT 1`),
  );
  return table ? deleteRows(sql, table, destroyedRowsMax) : 0;
}

export class Garbage {
  private readonly store: Store;
  /** Unused tables that have rows. */
  private tables: TableLayout[] = [];

  constructor(store: Store) {
    this.store = store;
  }

  get isPending(): boolean {
    return this.tables.length > 0;
  }

  /** Called when tables go out of use. Only reads. */
  find(user: StagingUser, existing = tableNames(this.sql)): void {
    const inactiveSet = tableSets[this.store.sql.other().set];
    const unused = [
      ...(user === null ? stagingTables : []),
      ...legacyLeftovers(this.store),
      ...(user === 'snapshot' ? [] : tablesInSet(inactiveSet)),
    ].filter(({ name }) => existing.has(name));
    const columns = unused.map(({ name }) => `EXISTS (SELECT 1 FROM ${name})`);
    const hasRows = columns.length > 0 ? this.sql.first(`SELECT ${columns.join()}`) : [];
    this.tables = unused.filter((_, at) => hasRows?.[at] === 1);
  }

  /** Deletes at most `rowsMax` rows, and returns how many. `mayDrop` allows `truncateRowTable` instead. */
  step(rowsMax: number, mayDrop: boolean): number {
    const [table] = this.tables;
    if (!table) return 0;
    cancelOldConversion(this.sql);
    const deleted =
      mayDrop && truncateRowTable(this.sql, table.name) ? 0 : deleteRows(this.sql, table, rowsMax);
    if (!this.sql.first(`SELECT 1 FROM ${table.name} LIMIT 1`)) this.tables.shift();
    return deleted;
  }

  private get sql(): Sql {
    return this.store.sql.common;
  }
}
