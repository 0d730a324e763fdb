/** The tables in which version 0.1.0 or a conversion may have left rows for upkeep/garbage.ts. */
import { type SetTables, tableSets } from '../common/table-sets.ts';
import type { Store } from '../state/store.ts';
import { servingTables, type TableLayout } from '../storage/staging.ts';

/** Until the store is converted, the packed tables hold at most an unfinished conversion by 0.1.0. */
export function legacyLeftovers({ sql, versions }: Store): TableLayout[] {
  const unusedFormat = versions.tables.isPacked ? rowTables(tableSets[sql.set]) : servingTables;
  return [...unusedFormat, ...rowTables(tableSets[sql.other().set])];
}

/** The index comes first, because version 0.1.0 finds its rows through kv_data. */
function rowTables({ index, data }: SetTables): TableLayout[] {
  return [
    { name: index, key: 'key, rev', bytes: 'length(key)' },
    { name: data, key: 'position', bytes: 'length(key) + ifnull(length(value), 0)' },
  ];
}
