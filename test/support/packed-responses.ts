import type { Sql } from '../../src/kv/common/sql.ts';
import { tableSets } from '../../src/kv/common/table-sets.ts';
import { packedKey } from '../../src/kv/storage/response-rows.ts';
import { tableNames } from '../../src/kv/storage/schema.ts';

/** Whether a member has saved responses under rules 19. */
export function hasPackedResponses(sql: Sql): boolean {
  const tables = tableNames(sql);
  return tableSets.some(
    ({ once }) => tables.has(once) && sql.first(`SELECT 1 FROM ${once} WHERE key = ?`, packedKey),
  );
}
