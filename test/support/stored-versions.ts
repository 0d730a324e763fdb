/** Reads and rewrites the versions of keys directly in a member's tables. */

import { partsOf, positionOf } from '../../src/kv/common/position.ts';
import type { Sql } from '../../src/kv/common/sql.ts';
import { tableSets } from '../../src/kv/common/table-sets.ts';
import { siblingTable } from '../../src/kv/legacy/row-tables.ts';
import { indexOfRow } from '../../src/kv/storage/row-index.ts';
import { currentSchema, loadStored, tableNames } from '../../src/kv/storage/schema.ts';
import { RowWriter, type Version, versionsIn } from '../../src/kv/storage/version.ts';

/** The versions in packed rows. `kv_history_next` is the staging table. */
export function storedVersions(sql: Sql, table = 'kv_history'): Version[] {
  if (!tableNames(sql).has(table)) return [];
  const rows = sql.all(`SELECT data FROM ${table} ORDER BY position`);
  return rows.flatMap(([data]) => [...versionsIn(data as Uint8Array)]);
}

/**
 * Changes the saved versions of a revision, as a faulty disk or faulty code might. A null `change`
 * removes them.
 */
export function falsify(
  sql: Sql,
  rev: number,
  change: Partial<Version> | null,
  table = 'kv_history',
): void {
  let count = 0;
  for (const row of sql.all(`SELECT ${partsOf('position')}, data FROM ${table}`)) {
    const [firstRev, firstSub, data] = row as [number, number, Uint8Array];
    const writer = new RowWriter();
    for (const version of versionsIn(data)) {
      if (version.rev === rev) count += 1;
      if (version.rev !== rev) writer.add(version);
      else if (change) writer.add({ ...version, ...change });
    }
    const bytes = writer.view();
    const where = `WHERE position = ${positionOf('?1', '?2')}`;
    if (bytes.length === 0) sql.run(`DELETE FROM ${table} ${where}`, firstRev, firstSub);
    else {
      const index = indexOfRow(bytes, { rev: firstRev, sub: firstSub });
      sql.run(
        `UPDATE ${table} SET data = ?3, places = ?4 ${where}`,
        firstRev,
        firstSub,
        bytes,
        index,
      );
    }
  }
  if (count === 0) throw new Error(`revision ${rev} is not saved in ${table}`);
}

/**
 * Turns a closed store with packed rows into one with a row for each version, as version 0.1.0 writes it.
 * Schema 5 has no columns for times. Does nothing to a store that has such rows already.
 */
export function rewriteAsRows(sql: Sql, schema: 5 | 6 = 6): void {
  const { schema: stored, activeSet } = loadStored(sql);
  if (stored !== currentSchema) return;
  const { index, data } = tableSets[activeSet];
  for (const table of [index, data]) sql.run(`DELETE FROM ${table}`);
  sql.run('DROP TABLE IF EXISTS kv_sibling');
  for (const found of storedVersions(sql)) {
    const { rev, sub, key, value, created, version, lease, time, who } = found;
    const stored = "iif(?5, coalesce(?4, x''), NULL)";
    sql.run(
      `INSERT INTO ${data} VALUES (${positionOf('?1', '?2')}, ?3, ${stored})`,
      rev,
      sub,
      key,
      value,
      value ? 1 : 0,
    );
    if (found.isReplaced && found.hasSiblings) {
      const stamp = schema === 5 ? [null, ''] : [time, who];
      sql.run(siblingTable);
      sql.run(
        'INSERT INTO kv_sibling VALUES (?, ?, ?, ?, ?, ?, ?, ?)',
        key,
        rev,
        sub,
        created,
        version,
        lease,
        ...stamp,
      );
    }
    if (found.isReplaced) continue;
    const row = [key, rev, sub, created, version, lease, time, time === null ? null : who];
    sql.run(`INSERT INTO ${index} VALUES (?, ?, ?, ?, ?, ?, ?, ?)`, ...row);
  }
  for (const table of ['kv_history', 'kv_page', 'kv_backlog', 'kv_older', 'kv_spill'])
    sql.run(`DROP TABLE IF EXISTS ${table}`);
  if (schema === 5)
    for (const [table, column] of [
      [index, 'time'],
      [index, 'who'],
      ['kv_meta', 'time'],
    ])
      sql.run(`ALTER TABLE ${table} DROP COLUMN ${column}`);
  sql.run('UPDATE kv_meta SET schema = ?', schema);
}
