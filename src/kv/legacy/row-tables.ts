/**
 * The tables of schemas 5 and 6, which version 0.1.0 wrote: a row in kv_data for each version, by position, and
 * one in kv_index, by key and revision. A value of NULL marks a tombstone. If one revision wrote a key twice,
 * kv_index has only the last write, and kv_sibling has the earlier ones that are events.
 *
 * They are the source of the conversion to packed rows, and they serve the tenant until that is finished, which
 * may take days if storage or the daily row allowance runs out. The code is simple rather than fast.
 */
import { keyAfter } from '../../common/util/bytes.ts';
import { endOf, maxRevision, type Position, positionOf, startOf } from '../common/position.ts';
import type { Row, SqlValue } from '../common/sql.ts';
import { perSet, type SetSql, type SetTables } from '../common/table-sets.ts';
import { Backlog } from '../storage/backlog.ts';
import type { Entry, Page, PageHead } from '../storage/page-types.ts';
import { pageWith } from '../storage/pages.ts';
import { tableNames } from '../storage/schema.ts';
import type { HistoryTable, KeyIndex, Located, Removed, VersionTables } from '../storage/tables.ts';
import type { Attachment, Version } from '../storage/version.ts';
import { addTimes, rowsSchema } from './schema.ts';

/** A statement returns at most this many rows, and ends with the row that exceeds `bytesAtOnce`. */
const rowsAtOnce = 256;
const bytesAtOnce = 256 * 1_024;
/** Many callers need only the first few versions. */
const firstRows = 16;
/** Shorter values are read with their keys. */
const inlineBytesMax = 512;

const first = positionOf('?1', '?2');
const isWithin = `d.position BETWEEN ${first} AND ${positionOf('?3', '?4')}`;

function historyQueries(order: 'ASC' | 'DESC') {
  const versions = (times: string) =>
    perSet(
      ({ index, data }) => `
      SELECT d.rev, d.sub, d.key, d.value, i.created, i.version, i.lease, ${times}, (
        SELECT rev || ' ' || sub FROM ${index} WHERE key = i.key AND rev < d.rev ORDER BY rev DESC LIMIT 1)
      FROM ${data} d LEFT JOIN ${index} i ON i.key = d.key AND i.rev = d.rev AND i.sub = d.sub
      WHERE ${isWithin} ORDER BY d.position ${order} LIMIT ?5`,
    );
  return {
    // length() does not read the blob.
    sizes: perSet(
      ({ data }) => `
      SELECT length(key) + ifnull(length(value), 0) FROM ${data} d
      WHERE ${isWithin} ORDER BY position ${order} LIMIT ?5`,
    ),
    withTimes: versions('i.time, i.who'),
    withoutTimes: versions('NULL, NULL'),
  };
}
const [ascending, descending] = [historyQueries('ASC'), historyQueries('DESC')];

const selectLastRevision = perSet(
  ({ data }) => `SELECT rev FROM ${data} ORDER BY position DESC LIMIT 1`,
);
// An empty blob may be bound as NULL.
const insertData = perSet(
  ({ data }) => `INSERT INTO ${data} VALUES (${first}, ?3, iif(?5, coalesce(?4, x''), NULL))`,
);
const insertIndex = perSet(
  ({ index }) => `INSERT INTO ${index} (key, rev, sub, created, version, lease, time, who)
  VALUES (?, ?, ?, ?, ?, ?, ?, ?)`,
);
const deleteIndex = perSet(
  ({ index }) => `DELETE FROM ${index} WHERE key = ? AND rev = ? AND sub = ?`,
);
const deleteData = perSet(({ data }) => `DELETE FROM ${data} WHERE position = ${first}`);

export const siblingTable = `CREATE TABLE IF NOT EXISTS kv_sibling (
    key BLOB, rev INTEGER, sub INTEGER, created INTEGER, version INTEGER, lease TEXT, time INTEGER, who TEXT,
    PRIMARY KEY (key, rev, sub)
  )`;
const insertSibling = 'INSERT INTO kv_sibling VALUES (?, ?, ?, ?, ?, ?, ?, ?)';
const selectSiblings =
  'SELECT sub, created, version, lease, time, who FROM kv_sibling WHERE key = ? AND rev = ?';
const deleteSibling = 'DELETE FROM kv_sibling WHERE key = ? AND rev = ? AND sub = ?';

/** The columns of an entry, and the join that finds them for `key` at the revision ?1. */
const entryColumns = `i.rev, i.sub, i.created, i.version, i.lease,
  iif(length(d.value) <= ${inlineBytesMax}, d.value, length(d.value))`;
const entryJoin = ({ index, data }: SetTables) => `
  LEFT JOIN ${index} i ON i.key = k.key AND i.rev = (
    SELECT rev FROM ${index} WHERE key = k.key AND rev <= ?1 ORDER BY rev DESC LIMIT 1)
  LEFT JOIN ${data} d ON d.position = ${positionOf('i.rev', 'i.sub')}`;
const selectEntry = perSet(
  (tables) => `SELECT NULL, ${entryColumns} FROM (SELECT ?2 AS key) k ${entryJoin(tables)}`,
);
/** Seeks from key to key, so a key with a long history costs no more than any other. */
const selectKeys = (firstKey: string, nextKey: string, isWanted: string) =>
  perSet(
    (tables) => `
    WITH RECURSIVE k(key, n, bytes) AS (
      SELECT (${firstKey.replace('%', tables.index)}), 1, 0
      UNION ALL
      SELECT (${nextKey.replace('%', tables.index)}), n + 1, bytes + length(key) FROM k
      WHERE key IS NOT NULL AND n < ${rowsAtOnce} AND bytes + length(key) < ${bytesAtOnce} AND ${isWanted})
    SELECT k.key, ${entryColumns} FROM k ${entryJoin(tables)}`,
  );
const selectAscending = selectKeys(
  "SELECT min(key) FROM % WHERE key >= coalesce(+?2, x'')",
  'SELECT min(key) FROM % WHERE key > k.key',
  '(?3 IS NULL OR key < ?3)',
);
const [selectLast, selectDescending] = ['?2 IS NULL', 'key < +?2'].map((condition) =>
  selectKeys(
    `SELECT max(key) FROM % WHERE ${condition}`,
    'SELECT max(key) FROM % WHERE key < k.key',
    '1',
  ),
) as [typeof selectAscending, typeof selectAscending];

const noBytes: Uint8Array = new Uint8Array();

/** Returns null for a store with packed rows. */
export function openRowTables(sql: SetSql, schema: number, revision: number): RowTables | null {
  return schema > rowsSchema ? null : new RowTables(sql, revision, schema === rowsSchema);
}

export const lastRevisionInRows = (tables: VersionTables): number =>
  tables instanceof RowTables ? tables.history.lastRevision : 0;

export class RowTables implements VersionTables {
  readonly isPacked = false;
  readonly history: RowHistory;
  readonly pages: RowIndex;
  readonly backlog: Backlog;

  /** Rows above `revision` are ignored. `hasTimes` is false for schema 5. */
  constructor(sql: SetSql, revision: number, hasTimes: boolean) {
    this.backlog = Backlog.inMemory(revision);
    this.history = new RowHistory(sql, revision, hasTimes);
    this.pages = new RowIndex(sql, this.backlog);
  }
}

class RowHistory implements HistoryTable {
  private readonly sql: SetSql;
  private readonly openedAt: number;
  private hasTimes: boolean;
  private isWritable = false;
  /** kv_sibling is created with its first row. */
  private hasSiblings: boolean;

  constructor(sql: SetSql, revision: number, hasTimes: boolean) {
    this.sql = sql;
    this.openedAt = revision;
    this.hasTimes = hasTimes;
    this.hasSiblings = tableNames(sql.common).has('kv_sibling');
  }

  /** This may be above the saved progress, which version 0.1.0 wrote only every few puts. */
  get lastRevision(): number {
    return (this.sql.first(selectLastRevision)?.[0] ?? 0) as number;
  }

  find({ rev, sub }: Position): Version | undefined {
    const query = this.hasTimes ? ascending.withTimes : ascending.withoutTimes;
    const row = this.sql.first(query, rev, sub, rev, sub, 1);
    return row && this.withSiblingData(versionOf(row));
  }

  /** Adds what kv_sibling has about the version. */
  private withSiblingData(found: Version): Version {
    const rows = this.hasSiblings ? this.sql.common.all(selectSiblings, found.key, found.rev) : [];
    if (rows.length === 0) return found;
    const own = rows.find(([sub]) => sub === found.sub);
    if (!own) return { ...found, hasSiblings: true };
    const [, created, version, lease, time, who] = own;
    return { ...found, created, version, lease, time, who, hasSiblings: true } as Version;
  }

  *findEach(positions: readonly Position[]): Generator<Version | undefined, void> {
    for (const position of positions) yield this.find(position);
  }

  between(from: Position, to: Position): Generator<Version, void> {
    return this.read(ascending, from, to);
  }

  betweenDescending(from: Position, to: Position): Generator<Version, void> {
    return this.read(descending, from, to);
  }

  createsAndDeletesBetween(from: Position, to: Position): Generator<Version, void> {
    return this.between(from, to);
  }

  reach(rev: number): number {
    return rev;
  }

  /** Reads the sizes first, because an unfinished statement would hold up SQLite's checkpoints. */
  private *read(queries: typeof ascending, from: Position, to: Position): Generator<Version, void> {
    let range = [from.rev, from.sub, to.rev, to.sub];
    for (let rowsMax = firstRows; ; rowsMax = rowsAtOnce) {
      const sizes = this.sql.all(queries.sizes, ...range, rowsMax);
      let count = 0;
      for (let bytes = 0; count < sizes.length && bytes < bytesAtOnce; count += 1)
        bytes += sizes[count]?.[0] as number;
      if (count === 0) return;
      const query = this.hasTimes ? queries.withTimes : queries.withoutTimes;
      const versions = this.sql
        .all(query, ...range, count)
        .map((row) => this.withSiblingData(versionOf(row)));
      yield* versions;
      const { rev, sub } = versions.at(-1) as Version;
      range =
        queries === ascending ? [rev, sub + 1, to.rev, to.sub] : [from.rev, from.sub, rev, sub - 1];
    }
  }

  append(versions: readonly Version[]): void {
    const { sql } = this;
    this.makeWritable();
    for (const {
      rev,
      sub,
      key,
      value,
      created,
      version,
      lease,
      time,
      who,
      isReplaced,
      hasSiblings,
    } of versions) {
      sql.runIdempotent(insertData, rev, sub, key, value, value ? 1 : 0);
      if (!isReplaced)
        sql.runIdempotent(insertIndex, key, rev, sub, created, version, lease, time, who);
      else if (hasSiblings) {
        sql.common.run(siblingTable);
        sql.common.run(insertSibling, key, rev, sub, created, version, lease, time, who);
        this.hasSiblings = true;
      }
    }
  }

  /** Deletes the rows above the saved progress, because the log's entries have been applied again. */
  private makeWritable(): void {
    if (this.isWritable) return;
    for (const version of this.between(startOf(this.openedAt + 1), endOf(maxRevision)))
      this.delete(version);
    if (!this.hasTimes) addTimes(this.sql.common);
    this.hasTimes = true;
    this.isWritable = true;
  }

  remove(positions: readonly Position[], rowsMax: number): Removed {
    const attachments: Attachment[] = [];
    let done = 0;
    for (
      let bytes = 0;
      done < Math.min(positions.length, rowsMax) && bytes < 32 * bytesAtOnce;
      done += 1
    ) {
      const version = this.find(positions[done] as Position);
      if (!version) continue;
      const { key, value, lease } = version;
      this.delete(version);
      if (lease !== '') attachments.push({ lease, key });
      bytes += key.length + (value?.length ?? 0);
    }
    return { attachments, done };
  }

  private delete({ key, rev, sub }: Version): void {
    this.sql.runIdempotent(deleteIndex, key, rev, sub);
    this.sql.runIdempotent(deleteData, rev, sub);
    if (this.hasSiblings) this.sql.common.run(deleteSibling, key, rev, sub);
  }
}

/** Builds pages from kv_index when they are read. `RowHistory` writes its rows. */
class RowIndex implements KeyIndex {
  readonly lastId = 0;
  private readonly sql: SetSql;
  private readonly backlog: Backlog;

  constructor(sql: SetSql, backlog: Backlog) {
    this.sql = sql;
    this.backlog = backlog;
  }

  find(key: Uint8Array, rev = this.backlog.pagedTo): Entry | null {
    const row = this.sql.first(selectEntry, rev, key) as Row;
    return row[1] === null ? null : entryOf(key, row);
  }

  locate({ key }: Entry, rev: number): Located {
    const position = this.find(key, rev);
    return position ? { kind: 'found', position } : { kind: 'absent' };
  }

  pageFor(key: Uint8Array, end: Uint8Array | null = null): Page {
    const rows = this.sql.all(selectAscending, this.backlog.pagedTo, key, end);
    const last = lastKeyOf(rows);
    return pageWith(key, last && keyAfter(last), entriesOf(rows));
  }

  before(key: Uint8Array | null): Page {
    const rows = this.sql.all(key ? selectDescending : selectLast, this.backlog.pagedTo, key);
    return pageWith(lastKeyOf(rows) ?? noBytes, key, entriesOf(rows).reverse());
  }

  heads(): PageHead[] {
    return [];
  }

  liveAround(): number {
    return Number.POSITIVE_INFINITY;
  }

  update(): void {}

  purge(): void {}
}

/** The last row has no key if the statement has reached the end of the table. */
function lastKeyOf(rows: readonly Row[]): Uint8Array | null {
  return rows.at(-1)?.[0] as Uint8Array | null;
}

function entriesOf(rows: readonly Row[]): Entry[] {
  return rows.filter(([, rev]) => rev !== null).map((row) => entryOf(row[0] as Uint8Array, row));
}

function entryOf(key: Uint8Array, row: Row): Entry {
  const [, rev, sub, created, version, lease, value] = row as [
    SqlValue,
    number,
    number,
    number,
    number,
    string,
    Entry['value'],
  ];
  return { key, rev, sub, created, version, lease, value, positions: noBytes, isTruncated: true };
}

function versionOf(row: Row): Version {
  const [rev, sub, key, value, created, version, lease, time, who, previous] = row;
  const [beforeRev, beforeSub] = previous === null ? [] : (previous as string).split(' ');
  return {
    rev: rev as number,
    sub: sub as number,
    key: key as Uint8Array,
    value: value as Uint8Array | null,
    created: (created ?? 0) as number,
    version: (version ?? 0) as number,
    lease: (lease ?? '') as string,
    time: time as number | null,
    who: (who ?? '') as string,
    before: previous === null ? null : { rev: Number(beforeRev), sub: Number(beforeSub) },
    isReplaced: version === null,
    hasSiblings: false,
  };
}
