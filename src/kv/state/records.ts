/**
 * The small records of the state, by kind and name: users, roles, alarms, named members, API
 * tokens, scheduled calls, and the secret that signs the tokens of users. Each row has the log
 * index of the entry that wrote it (`since`).
 *
 * While a snapshot is open, a replaced or deleted row that the snapshot sees is retained, with the
 * log index of its deletion (`gone`). Such rows are removed in bounded steps afterwards.
 */

import { concatBlobs } from '../common/bulk.ts';
import { pagedCallRulesVersion } from '../common/rules-versions.ts';
import type { Row, SqlValue } from '../common/sql.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import type { PackedLimits } from '../storage/limits.ts';
import type { Progress } from '../storage/schema.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import { PagedRecords } from './paged-records.ts';
import { RetainedRows } from './retained-rows.ts';
import { comparePositions, type RecordPosition, type StateRecord } from './state-record.ts';

/** A number is never given to another kind, because stores may hold rows of it. */
export const kinds = {
  secret: 0,
  user: 1,
  role: 2,
  alarm: 3,
  member: 4,
  /** The target version of an announced downgrade. The record has no name. */
  downgrade: 5,
  /** The most recent compactions (compactions.ts). The record has no name. */
  compactions: 6,
  /** API tokens, by ID (api-tokens.ts). */
  token: 7,
  /** The audit log, by number (commands/audit.ts). */
  audit: 8,
  /** The operator's settings for the tenant, and the state of a migration (settings.ts). */
  settings: 9,
  /** A large revision that a migration is receiving, by offset (commands/migration/events.ts). */
  migrationPart: 10,
  /** Scheduled calls (calls.ts). */
  call: 11,
  dueCall: 12,
  failedCall: 13,
  callRun: 14,
  callHome: 15,
} as const;
export type Kind = (typeof kinds)[keyof typeof kinds];

/**
 * A client's backup omits these records, because they belong to the service or grant access to the
 * tenant. A restore drops the secret if a file has one.
 */
export const notInBackups: ReadonlySet<number> = new Set([
  kinds.secret,
  kinds.token,
  kinds.audit,
  kinds.settings,
  kinds.migrationPart,
  kinds.callRun,
]);

/** From rules 22 on, these records are written to pages. Those of older rules or of a snapshot keep their rows until they change. */
const pagedKinds: ReadonlySet<number> = new Set([
  kinds.call,
  kinds.dueCall,
  kinds.failedCall,
  kinds.callRun,
]);

const select = perSet(
  ({ record }) => `SELECT since, data FROM ${record} WHERE kind = ? AND name = ? AND gone IS NULL`,
);
const selectNames = perSet(
  ({ record }) => `SELECT name FROM ${record} WHERE kind = ? AND gone IS NULL ORDER BY name`,
);
const selectFrom = perSet(
  ({ record }) => `
  SELECT kind, name, since, data FROM ${record}
  WHERE kind = ? AND name >= ? AND gone IS NULL ORDER BY name LIMIT ?`,
);
const selectLastName = perSet(
  ({ record }) => `
  SELECT name FROM ${record} WHERE kind = ? AND gone IS NULL ORDER BY name DESC LIMIT 1`,
);
const selectContaining = perSet(
  ({ record }) => `
  SELECT name, since, iif(instr(data, ?2), data, NULL) FROM ${record}
  WHERE kind = ?1 AND gone IS NULL AND name > ?3 ORDER BY name LIMIT ?4`,
);
const selectSize = perSet(
  ({ record }) => `
  SELECT count(*), coalesce(sum(length(CAST(name AS BLOB)) + length(data)), 0) FROM ${record}
  WHERE kind = ? AND gone IS NULL`,
);
const selectPage = perSet(
  ({ record }) => `
  SELECT kind, name, since, data FROM ${record}
  WHERE (kind, name, since) > (?, ?, ?) AND gone IS NULL ORDER BY kind, name, since LIMIT ?`,
);
const selectSnapshotPage = perSet(
  ({ record }) => `
  SELECT kind, name, since, data, since <= ?4 AND (gone IS NULL OR gone > ?4) FROM ${record}
  WHERE (kind, name, since) > (?1, ?2, ?3) ORDER BY kind, name, since LIMIT ?5`,
);
// An empty blob may be bound as NULL.
const insert = perSet(
  ({ record }) => `INSERT INTO ${record} VALUES (?, ?, ?, coalesce(?, x''), NULL)`,
);
const setGone = perSet(
  ({ record }) => `UPDATE ${record} SET gone = ? WHERE kind = ? AND name = ? AND since = ?`,
);
const remove = perSet(
  ({ record }) => `DELETE FROM ${record} WHERE kind = ? AND name = ? AND since = ?`,
);
// These statements take a JSON array with [name, since] for each record. The last one also takes
// the offset and length of the record's data in a blob.
const listed = 'SELECT ?1, (value ->> 0), (value ->> 1) FROM json_each(?2)';
const setAllGone = perSet(
  ({ record }) => `UPDATE ${record} SET gone = ?3 WHERE (kind, name, since) IN (${listed})`,
);
const removeAll = perSet(
  ({ record }) => `DELETE FROM ${record} WHERE (kind, name, since) IN (${listed})`,
);
const insertAll = perSet(
  ({ record }) => `
  INSERT INTO ${record} SELECT ?1, (value ->> 0), ?3, substr(?4, (value ->> 2), (value ->> 3)), NULL
  FROM json_each(?2)`,
);

/**
 * Reading, changing and writing a record takes about as long as reading this many versions, and so
 * does each KiB of it.
 */
const workPerRecord = 32;
/** The most records that one statement reads or writes. */
const pageRows = 1_000;
const bytesPerVersion = 1_024 / workPerRecord;

/** Returns the work of writing a record, in the unit of `Applied.work`. */
export function workOf(data: Uint8Array): number {
  return workPerRecord + Math.ceil(data.length / bytesPerVersion);
}

export class Records {
  private readonly sql: SetSql;
  private readonly snapshots: OpenSnapshots;
  /** Deleted rows that are retained for open snapshots. */
  readonly gone: RetainedRows;
  readonly paged: PagedRecords;
  private readonly progress: Progress;
  /** Whether a paged kind also has records in rows of their own, if that is known. */
  private readonly haveRows = new Map<number, boolean>();
  private changes = 0;
  private readonly changesOfKinds = new Map<Kind, number>();
  private installations = 0;

  constructor(sql: SetSql, snapshots: OpenSnapshots, progress: Progress, limits: PackedLimits) {
    this.progress = progress;
    this.paged = new PagedRecords(sql, progress, limits);
    this.sql = sql;
    this.snapshots = snapshots;
    this.gone = new RetainedRows(sql, snapshots, 'record', 'kind, name, since');
  }

  /** Counts every change, so that a paged read can detect that it has seen two states. */
  get changeCount(): number {
    return this.changes;
  }

  /** Like `changeCount`, for the records of one kind. */
  changeCountOf(kind: Kind): number {
    return this.installations + (this.changesOfKinds.get(kind) ?? 0);
  }

  /** Charges the caller's work on records, measured in versions read. */
  addWork(versions: number): void {
    this.sql.work += versions;
  }

  get(kind: Kind, name: string): Uint8Array | null {
    return this.find(kind, name)?.data ?? null;
  }

  find(kind: Kind, name: string): StateRecord | null {
    const paged = this.isPaged(kind) ? this.paged.find(kind, name) : null;
    if (paged || !this.hasRows(kind)) return paged;
    const row = this.sql.first(select, kind, name);
    return row ? rowOf([kind, name, ...row]) : null;
  }

  /** Up to `limit` records of this kind, from this name on. A negative limit means all. */
  from(kind: Kind, name: string, limit: number): StateRecord[] {
    const rows = this.hasRows(kind) ? this.sql.all(selectFrom, kind, name, limit).map(rowOf) : [];
    if (!this.isPaged(kind)) return rows;
    const countMax = limit < 0 ? Infinity : limit;
    const paged: StateRecord[] = [];
    for (const record of this.paged.from(kind, name))
      if (record.kind !== kind || paged.push(record) >= countMax) break;
    return merged(rows, paged).slice(0, countMax);
  }

  /** Names of this kind, in the order of their UTF-8 bytes. */
  names(kind: Kind): string[] {
    return this.sql.all(selectNames, kind).map(([name]) => name as string);
  }

  /** The last name of this kind, if there is any record. This and the other listings of a whole kind do not read pages. */
  lastName(kind: Kind): string | null {
    return (this.sql.first(selectLastName, kind)?.[0] as string | undefined) ?? null;
  }

  /**
   * Records whose data contain these bytes, in the order of their names and in pages. Reads every
   * row of the kind.
   */
  *containing(kind: Kind, part: Uint8Array): Generator<StateRecord[], void> {
    for (let after = ''; ;) {
      const rows = this.sql.all(selectContaining, kind, part, after, pageRows);
      this.sql.work += rows.length;
      yield rows
        .filter(([, , data]) => data !== null)
        .map(([name, since, data]) =>
          rowOf([kind, name as string, since as number, data as Uint8Array]),
        );
      if (rows.length < pageRows) return;
      after = rows.at(-1)?.[0] as string;
    }
  }

  /**
   * How many records there are, and the bytes of their names and data. Reads every row of the kind.
   */
  size(kind: Kind): { readonly count: number; readonly bytes: number } {
    const [count, bytes] = this.sql.first(selectSize, kind) as number[];
    return { count: count as number, bytes: bytes as number };
  }

  /** `index` is the log index of the entry that writes the record. */
  put(kind: Kind, name: string, data: Uint8Array, index: number): void {
    this.deleteRow(kind, name, index);
    if (this.isPaged(kind)) this.paged.set(kind, name, { since: index, data });
    else this.sql.run(insert, kind, name, index, data);
    this.sql.work += workOf(data);
    this.countChange(kind);
  }

  /** Rewrites records that `containing` returned, with new data. */
  replaceAll(kind: Kind, records: readonly StateRecord[], index: number): void {
    for (let from = 0; from < records.length; from += pageRows)
      this.replacePage(kind, records.slice(from, from + pageRows), index);
    for (const { data } of records) this.sql.work += workOf(data);
    this.countChange(kind);
  }

  private replacePage(kind: Kind, records: readonly StateRecord[], index: number): void {
    const inSnapshot = records.filter(({ since }) => this.snapshots.sees(since));
    const others = records.filter(({ since }) => !this.snapshots.sees(since));
    if (inSnapshot.length > 0) {
      this.sql.run(setAllGone, kind, listOf(inSnapshot), index);
      this.gone.markRetained();
    }
    if (others.length > 0) this.sql.run(removeAll, kind, listOf(others));
    const { bytes, spans } = concatBlobs(records.map(({ data }) => data));
    const list = records.map(({ name, since }, at) => [name, since, ...(spans[at] as number[])]);
    this.sql.run(insertAll, kind, JSON.stringify(list), index, bytes);
  }

  delete(kind: Kind, name: string, index: number): void {
    if (this.isPaged(kind) && this.paged.set(kind, name, null)) this.countChange(kind);
    else this.deleteRow(kind, name, index);
  }

  private deleteRow(kind: Kind, name: string, index: number): void {
    if (!this.hasRows(kind)) return;
    const since = this.sql.first(select, kind, name)?.[0] as number | undefined;
    if (since === undefined) return;
    if (this.snapshots.sees(since)) {
      this.sql.run(setGone, index, kind, name, since);
      this.gone.markRetained();
    } else this.sql.run(remove, kind, name, since);
    this.haveRows.delete(kind);
    this.countChange(kind);
  }

  private countChange(kind: Kind): void {
    this.changes += 1;
    this.changesOfKinds.set(kind, (this.changesOfKinds.get(kind) ?? 0) + 1);
  }

  private isPaged(kind: Kind): boolean {
    return this.progress.rulesVersion >= pagedCallRulesVersion && pagedKinds.has(kind);
  }

  /** False if no record of this kind has a row of its own, which saves a query for each access to a page. */
  private hasRows(kind: Kind): boolean {
    if (!this.isPaged(kind)) return true;
    return this.haveRows.getOrInsertComputed(kind, () => this.lastName(kind) !== null);
  }

  /** Up to `limit` records from the pages. With `index`, they are those of the snapshot that was opened there. */
  private pagedAfter(after: RecordPosition, limit: number, index?: number): StateRecord[] {
    const records: StateRecord[] = [];
    if (!this.isPaged(kinds.call)) return records;
    for (const record of this.paged.from(after.kind, after.name, index))
      if (comparePositions(record, after) > 0 && records.push(record) >= limit) break;
    return records;
  }

  page(after: RecordPosition, limit: number): StateRecord[] {
    const rows = this.sql.all(selectPage, after.kind, after.name, after.since, limit).map(rowOf);
    return merged(rows, this.pagedAfter(after, limit)).slice(0, limit);
  }

  /**
   * Returns the records that the snapshot at `index` sees among the `rowsMax` rows after `after`,
   * which may be none. `next` is the start of the next page, or null if no rows follow.
   */
  snapshotPage(
    index: number,
    after: RecordPosition,
    rowsMax: number,
  ): { rows: StateRecord[]; next: RecordPosition | null } {
    const bindings: SqlValue[] = [after.kind, after.name, after.since, index, rowsMax];
    const found = this.sql.all(selectSnapshotPage, ...bindings);
    const paged = this.pagedAfter(after, rowsMax, index);
    const last = merged(found.map(rowOf), paged)[rowsMax - 1] ?? null;
    const seen = merged(found.filter((row) => row[4] === 1).map(rowOf), paged);
    return { rows: seen.filter((row) => !last || comparePositions(row, last) <= 0), next: last };
  }

  /** Must be called in the transaction that saves the progress. */
  save(): void {
    this.paged.save(this.snapshots, this.gone);
  }

  /** Called after a snapshot is installed, which may have changed every record. */
  onSnapshotInstalled(): void {
    this.gone.onSnapshotInstalled();
    this.paged.reset();
    this.haveRows.clear();
    this.changes += 1;
    this.installations += 1;
  }
}

function merged(rows: StateRecord[], paged: StateRecord[]): StateRecord[] {
  return rows.length === 0 ? paged : [...rows, ...paged].sort(comparePositions);
}

function listOf(records: readonly StateRecord[]): string {
  return JSON.stringify(records.map(({ name, since }) => [name, since]));
}

function rowOf([kind, name, since, data]: Row): StateRecord {
  return {
    kind: kind as number,
    name: name as string,
    since: since as number,
    data: data as Uint8Array,
  };
}
