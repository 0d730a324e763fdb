/**
 * Reads what releases before 0.13.0 have left in a member's own tables. kv/legacy does that for the state machine's.
 *
 * Up to version 0.3.0, a group could create its unused founding slots without a hint, and left them empty. That is why
 * region.ts has to confirm a founding slot's hint.
 */
import type { Sql } from '../../kv/common/sql.ts';

/**
 * Version 0.2.0 wrote this table instead of `creation_hint`. It did so only when the slot joined a group, so the object
 * may be elsewhere.
 */
export function loadOldRegion(sql: Sql): string | null {
  if (!sql.first("SELECT 1 FROM sqlite_master WHERE name = 'member_region'")) return null;
  return (sql.first('SELECT name FROM member_region')?.[0] ?? null) as string | null;
}
