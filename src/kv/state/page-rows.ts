/**
 * Rows of kv_record that each hold a page of many small items, and are named after the highest item that they may
 * hold. Members may divide their pages differently. A page that an open snapshot sees is retained, like any other
 * record.
 */
import { perSet, type SetSql } from '../common/table-sets.ts';
import type { Progress } from '../storage/schema.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import type { RetainedRows } from './retained-rows.ts';

/** The name of the last page, which sorts after every item. */
export const lastName = '~';
/** The log index at which the current pages are read. */
export const latest = Number.MAX_SAFE_INTEGER;
/** Reading a page takes as long as scanning this many keys. */
const workPerPage = 20;

export interface PageRow {
  readonly name: string;
  /** The log index of its row, or null if it has no row. */
  readonly since: number | null;
}

const select = perSet(
  ({ record }) => `
  SELECT name, since, data FROM ${record}
  WHERE kind = ?1 AND name >= ?2 AND since <= ?3 AND (gone IS NULL OR gone > ?3)
  ORDER BY name LIMIT 1`,
);
const oneRow = 'kind = ?1 AND name = ?2 AND since = ?3';
const write = perSet(({ record }) => `REPLACE INTO ${record} VALUES (?, ?, ?, ?, NULL)`);
const retain = perSet(({ record }) => `UPDATE ${record} SET gone = ?4 WHERE ${oneRow}`);
const remove = perSet(({ record }) => `DELETE FROM ${record} WHERE ${oneRow}`);

export class PageRows<Data extends string | Uint8Array> {
  private readonly kind: number;
  private readonly sql: SetSql;
  private readonly progress: Pick<Progress, 'appliedIndex'>;

  constructor(kind: number, sql: SetSql, progress: Pick<Progress, 'appliedIndex'>) {
    this.kind = kind;
    this.sql = sql;
    this.progress = progress;
  }

  /** Reads the page to which an item belongs, as it was at a log index. Only the last page may lack a row. */
  read(item: string, index: number): PageRow & { readonly data: Data | null } {
    const row = this.sql.first(select, this.kind, item, index);
    if (!row) return { name: lastName, since: null, data: null };
    this.sql.work += workPerPage;
    const [name, since, data] = row as [string, number, Data];
    return { name, since, data };
  }

  /** Writes a page that was split off another. */
  add(name: string, data: Data): void {
    this.sql.runIdempotent(write, this.kind, name, this.progress.appliedIndex, data);
  }

  /** Rewrites a page, or deletes it for null. */
  replace(
    { name, since }: PageRow,
    data: Data | null,
    snapshots: OpenSnapshots,
    retained: RetainedRows,
  ): void {
    const { kind, sql } = this;
    const { appliedIndex } = this.progress;
    const isSeen = since !== null && snapshots.sees(since);
    if (isSeen) {
      sql.runIdempotent(retain, kind, name, since, appliedIndex);
      retained.markRetained();
    }
    const own = isSeen ? null : since;
    if (data !== null) sql.runIdempotent(write, kind, name, own ?? appliedIndex, data);
    else if (own !== null) sql.runIdempotent(remove, kind, name, own);
  }
}
