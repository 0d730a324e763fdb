/** Packed rows of a state that another one has replaced. */
import type { Sql } from '../sql.ts';
import { clearSpill } from './spill.ts';

const findTable = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'kv_history'";
const findRow =
  'SELECT 1 WHERE EXISTS (SELECT 1 FROM kv_history) OR EXISTS (SELECT 1 FROM kv_page) OR EXISTS (SELECT 1 FROM kv_spill)';
const deletes = [
  'DELETE FROM kv_history WHERE position IN (SELECT position FROM kv_history LIMIT ?)',
  'DELETE FROM kv_page WHERE id IN (SELECT id FROM kv_page LIMIT ?)',
];

export function holdsPacked(sql: Sql): boolean {
  return sql.first(findTable) !== undefined && sql.first(findRow) !== undefined;
}

export function clearPacked(sql: Sql, rowsMax: number): void {
  for (const query of deletes) sql.run(query, rowsMax);
  sql.run(clearSpill);
}
