/** The packed-row implementation of VersionTables, which every member uses. */
import type { Sql } from '../common/sql.ts';
import { Backlog } from './backlog.ts';
import { PackedHistory } from './history.ts';
import type { PackedLimits } from './limits.ts';
import { KeyPages } from './pages.ts';
import type { VersionTables } from './tables.ts';

export interface PackedTables extends VersionTables {
  readonly history: PackedHistory;
}

export function packedTables(sql: Sql, limits: PackedLimits): PackedTables {
  return {
    isPacked: true,
    history: new PackedHistory(sql, limits),
    pages: new KeyPages(sql, limits),
    backlog: Backlog.open(sql),
  };
}
