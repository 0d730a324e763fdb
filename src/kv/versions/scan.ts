/**
 * Reads the keys of an interval as they were at one revision, in key order and in bounded pages. No
 * statement stays open between pages, so writes and other reads may come in between.
 *
 * There are two kinds of pages. A `dense` page reads rows of kv_index in order and keeps, for each
 * key, the newest version at or below the revision. That is cheapest while keys have few versions.
 * A `sparse` page seeks from key to key. That costs more for each key, but a key with a million
 * versions costs no more than a key with one. A scan starts dense, and takes a sparse page whenever
 * a dense one found mostly superseded rows.
 */
import { valueBytesPerVersion } from '../../api/limits.ts';
import { type Bounds, keyAfter } from '../bounds.ts';
import type { PackedVersions } from '../packed/packed.ts';
import { valueBytesOf } from '../packed/pages.ts';
import { maxRevision, positionOf } from '../position.ts';
import type { Row } from '../sql.ts';
import { perSet, type SetQuery, type SetSql } from '../table-sets.ts';
import {
  countPages,
  indexPages,
  joinedPageOf,
  joinedPages,
  keyPages,
  newestPages,
  type PageQueries,
  sizePages,
  tombstonePages,
  valuePages,
} from './scan-queries.ts';

/** The version of a key that is live at the revision of the read. */
export interface LiveVersion {
  readonly key: Uint8Array;
  readonly rev: number;
  readonly sub: number;
  readonly created: number;
  readonly version: number;
  readonly lease: string;
  /** null when the scan was not asked for values. */
  readonly value: Uint8Array | null;
}

export interface PageLimits {
  /** Rows of kv_index in a dense page. */
  readonly rowsMax: number;
  /** Rows in a page that only counts, so that nothing is copied out of SQLite. */
  readonly countRowsMax: number;
  /** Bytes of keys and values in a page (one record more may be read). */
  readonly bytesMax: number;
}

export const defaultPageLimits: PageLimits = {
  rowsMax: 1000,
  countRowsMax: 8000,
  bytesMax: 256 * 1024,
};

/** The same for a joined page, whose reader tells how many keys it needs. */
const firstJoinedRows = 512;

/** How much longer than `bytesMax` a joined page may be. */
const joinedBytesRatio = 4;

/** A dense page with fewer keys than a `1/sparseRatio` of its rows is followed by a sparse one. */
const sparseRatio = 8;

/** The first dense page of a scan; most ranges end within it, and a larger one would waste reads. */
const firstPageRows = 64;

// `+?`: for `key = ?` in an order SQLite compiles the statement again at each call.
const selectNewest = perSet(
  ({ index }) => `
  SELECT rev, sub, created, version, lease FROM ${index} WHERE key = +? ORDER BY rev DESC LIMIT 1`,
);
const selectLive = perSet(
  ({ index }) => `
  SELECT rev, sub, created, version, lease FROM ${index}
  WHERE key = +? AND rev <= ? ORDER BY rev DESC LIMIT 1`,
);
const selectLiveAnd = (column: string): SetQuery =>
  perSet(
    ({ index, data }) => `
  SELECT i.rev, i.sub, i.created, i.version, i.lease, ${column}
  FROM ${index} i LEFT JOIN ${data} d ON d.position = ${positionOf('i.rev', 'i.sub')}
  WHERE i.key = +? AND i.rev <= ? ORDER BY i.rev DESC LIMIT 1`,
  );
const selectLiveValue = selectLiveAnd('d.value');
const selectLiveLength = selectLiveAnd('length(d.value)');

const selectValue = perSet(
  ({ data }) => `SELECT value FROM ${data} WHERE position = ${positionOf('?', '?')}`,
);

const [countOpen, countBounded] = ['', 'AND key < ?3'].map((bound) =>
  perSet(
    ({ index }) =>
      `SELECT count(*) FROM (SELECT 1 FROM ${index} WHERE key >= ?1 ${bound} LIMIT ?2)`,
  ),
) as [SetQuery, SetQuery];

/** One key as it was at `rev`; undefined when it did not exist. */
export function readLive(
  sql: SetSql,
  key: Uint8Array,
  rev: number,
  withValue: boolean,
): LiveVersion | undefined {
  sql.work += 1;
  if (sql.packed) return livePacked(sql, sql.packed, key, rev, withValue);
  const row = sql.first(withValue ? selectLiveValue : selectLive, key, rev);
  if (!row || row[3] === 0) return undefined;
  const value = withValue ? (row[5] as Uint8Array) : null;
  countValues(sql, value?.length ?? 0);
  return {
    key,
    rev: row[0] as number,
    sub: row[1] as number,
    created: row[2] as number,
    version: row[3] as number,
    lease: row[4] as string,
    value,
  };
}

function livePacked(
  sql: SetSql,
  packed: PackedVersions,
  key: Uint8Array,
  rev: number,
  withValue: boolean,
): LiveVersion | undefined {
  const latest = packed.at(key, rev);
  if (!latest || latest.version === 0) return undefined;
  const value = withValue ? packed.copyOf(latest) : null;
  countValues(sql, value?.length ?? 0);
  return { ...latest, key, value };
}

/**
 * rev, sub, created, version, lease of the last version of a key. It may be a tombstone, or belong to a
 * change that is not finished. Packed rows leave out such a change after `rev`, because it may be spilled.
 */
export function newestVersion(sql: SetSql, key: Uint8Array, rev = maxRevision): Row | undefined {
  if (sql.packed) {
    const latest = sql.packed.at(key, rev);
    return latest
      ? [latest.rev, latest.sub, latest.created, latest.version, latest.lease]
      : undefined;
  }
  return sql.first(selectNewest, key);
}

/**
 * The versions in an interval, live or not; null: there are more than `atMost`. SQLite counts versions
 * many times faster than it tells keys apart.
 */
export function versionsIn(sql: SetSql, bounds: Bounds, atMost: number): number | null {
  const { start, end } = bounds;
  if (sql.packed) return sql.packed.keysIn(bounds, atMost);
  const row =
    end === null
      ? sql.first(countOpen, start, atMost + 1)
      : sql.first(countBounded, start, atMost + 1, end);
  const count = row?.[0] as number;
  return count > atMost ? null : count;
}

/** Length of the value of a key, without reading the value; 0: there is none. */
export function liveValueBytes(sql: SetSql, key: Uint8Array, rev: number): number {
  if (sql.packed) return valueBytesOf(sql.packed.at(key, rev));
  return (sql.first(selectLiveLength, key, rev)?.[5] as number | null | undefined) ?? 0;
}

/** Work of reading one value by its position: it takes as long as so many rows of a scan. */
const workPerRead = 15;

/** The value of a version that an index page named. */
export function readValue(sql: SetSql, rev: number, sub: number): Uint8Array {
  sql.work += workPerRead;
  if (sql.packed) {
    const value = sql.packed.copyAt({ rev, sub });
    countValues(sql, value.length);
    return value;
  }
  const row = sql.first(selectValue, rev, sub);
  if (!(row?.[0] instanceof Uint8Array)) throw new Error(`kv: no value at ${rev}.${sub}`);
  countValues(sql, row[0].length);
  return row[0];
}

/** Large values cost as much as many rows. */
export function countValues(sql: SetSql, bytes: number): void {
  sql.work += Math.floor(bytes / valueBytesPerVersion);
}

interface CountedPage {
  readonly start: Uint8Array;
  readonly limit: number;
  readonly isSparse: boolean;
  /** What the query has counted beside keys. */
  readonly extra: number;
}

/** Where a page ended, and why. */
interface PageEnd {
  /** Null: there was no key. */
  readonly last: Uint8Array | null;
  /** All versions of the last key that were read are too new. */
  readonly lastUndecided: boolean;
  /** The page ended before its limit. */
  readonly isCut: boolean;
  readonly rows: number;
  readonly keys: number;
  readonly limit: number;
  readonly isSparse: boolean;
}

export class Scan {
  private readonly sql: SetSql;
  private readonly bounds: Bounds;
  private readonly rev: number;
  private readonly limits: PageLimits;
  /** What the scan has cost so far: rows of kv_index in dense pages, keys in sparse ones. */
  rowsRead = 0;
  private next: Uint8Array | null;
  private rows = firstPageRows;
  private sparseNext = false;
  private counted: CountedPage | null = null;
  private hasLongRecords = false;

  constructor(sql: SetSql, bounds: Bounds, rev: number, limits: PageLimits = defaultPageLimits) {
    this.sql = sql;
    this.bounds = bounds;
    this.rev = rev;
    this.limits = limits;
    this.next = bounds.start;
  }

  get done(): boolean {
    return this.next === null;
  }

  /** What is left to read; null: nothing. */
  get rest(): Bounds | null {
    return this.next && { ...this.bounds, start: this.next };
  }

  /** Live versions without values; may be empty although the scan is not done. */
  indexPage(): LiveVersion[] {
    return this.page(indexPages, this.limits.rowsMax);
  }

  /**
   * Live versions with their values, of about `keysMax` keys at most. A caller that needs only a
   * few says so, and nothing is read for the rest.
   */
  valuePage(keysMax: number): LiveVersion[] {
    return this.page(valuePages, Math.min(this.limits.rowsMax, Math.max(keysMax, 1)));
  }

  /**
   * The same for a caller that keeps all versions of a page or none, because they share their memory.
   * Reads pages of short records twice as fast.
   */
  joinedPage(keysMax: number): LiveVersion[] {
    if (this.hasLongRecords) return this.valuePage(keysMax);
    if (this.rowsRead === 0) this.rows = firstJoinedRows;
    const rowsMax = Math.min(this.limits.rowsMax, Math.max(keysMax, 1));
    const { queries, limit, isSparse, start } = this.plan(joinedPages, rowsMax);
    const recordBytesMax = (joinedBytesRatio * this.limits.bytesMax) / limit;
    const page = this.sql.first(queries, this.rev, start, limit, this.bounds.end, recordBytesMax);
    const { rows, keys, last, lastUndecided, longRecords, versions } = joinedPageOf(page as Row);
    this.hasLongRecords = longRecords > 0;
    if (this.hasLongRecords) return this.valuePage(keysMax);
    this.sql.work += 2 * keys;
    const end = { last, lastUndecided, isCut: false, rows, keys, limit, isSparse };
    return this.endPage(versions, end, true);
  }

  /** How many keys of the next page are live; nothing is read into memory. */
  countPage(rowsMax = this.limits.countRowsMax): number {
    const ofKey = (key: Uint8Array) => (readLive(this.sql, key, this.rev, false) ? 1 : 0);
    return this.sumPage(countPages, rowsMax, ofKey);
  }

  /** The same with the newest revision in which one of them changed; 0: none is live. */
  countNewest(rowsMax = this.limits.countRowsMax): { count: number; newest: number } {
    let ofLast = 0;
    const ofKey = (key: Uint8Array) => {
      ofLast = readLive(this.sql, key, this.rev, false)?.rev ?? 0;
      return ofLast > 0 ? 1 : 0;
    };
    const count = this.sumPage(newestPages, rowsMax, ofKey);
    return { count, newest: Math.max(ofLast, this.lastCounted.extra) };
  }

  /** Whether a live key of the page that was counted last may have a lease. */
  get countedLeases(): boolean {
    return this.lastCounted.extra > 0;
  }

  /**
   * Of the live keys in the page that was counted last: those that have a lease or may be remembered
   * (recent-versions.ts), each with its lease.
   */
  countedKeys(): Iterable<Row> {
    const { start, limit, isSparse } = this.lastCounted;
    return this.iterate(this.queriesOf(keyPages, isSparse), start, limit);
  }

  /**
   * Writes a tombstone into kv_data for each live key of the page that was counted last, in key
   * order from position `sub` of revision `rev` on. The keys never leave SQLite.
   */
  buryCounted(rev: number, sub: number): void {
    const { start, limit, isSparse } = this.lastCounted;
    const query = this.queriesOf(tombstonePages, isSparse);
    this.sql.run(query, this.rev, start, limit, this.bounds.end, rev, sub);
  }

  private get lastCounted(): CountedPage {
    if (!this.counted) throw new Error('kv: no page was counted');
    return this.counted;
  }

  /** Bytes of the values of the next page, none of which is read. */
  valueBytesPage(): number {
    const ofKey = (key: Uint8Array) => liveValueBytes(this.sql, key, this.rev);
    return this.sumPage(sizePages, this.limits.rowsMax, ofKey);
  }

  private sumPage(
    variants: readonly [PageQueries, PageQueries],
    rowsMax: number,
    ofKey: (key: Uint8Array) => number,
  ): number {
    const { queries, limit, isSparse, start } = this.plan(variants, rowsMax);
    const row = this.first(queries, start, limit);
    const [live, rows, keys, last, lastLive, extra] = row;
    this.counted = { start, limit, isSparse, extra: (extra ?? 0) as number };
    if (last === null || last === undefined) {
      this.next = null;
      return 0;
    }
    const read = isSparse ? (keys as number) : (rows as number);
    let sum = live as number;
    // The page may have ended among versions of its last key that are all too new.
    if (!isSparse && read === limit && lastLive === null) sum += ofKey(last as Uint8Array);
    this.advance(last as Uint8Array, read === limit, isSparse, rows as number, keys as number);
    return sum;
  }

  private page(variants: readonly [PageQueries, PageQueries], rowsMax: number): LiveVersion[] {
    const { queries, limit, isSparse, start } = this.plan(variants, rowsMax);
    const versions: LiveVersion[] = [];
    let rows = 0;
    let keys = 0;
    let keyBytes = 0;
    let valueBytes = 0;
    let last: Uint8Array | null = null;
    let lastUndecided = false;
    let isCut = false;
    for (const row of this.iterate(queries, start, limit)) {
      last = row[0] as Uint8Array;
      rows += row[6] as number;
      keys += 1;
      lastUndecided = row[1] === null;
      if (lastUndecided || row[4] === 0) continue;
      const version = liveVersion(last, row);
      versions.push(version);
      valueBytes += version.value?.length ?? 0;
      keyBytes += last.length;
      if (keyBytes + valueBytes > this.limits.bytesMax) {
        isCut = true;
        break;
      }
    }
    countValues(this.sql, valueBytes);
    // A row that leaves SQLite takes twice as long as one that is only counted, or longer.
    this.sql.work += variants === valuePages ? 2 * keys : keys;
    const end = { last, lastUndecided, isCut, rows, keys, limit, isSparse };
    return this.endPage(versions, end, variants === valuePages);
  }

  private endPage(versions: LiveVersion[], end: PageEnd, withValue: boolean): LiveVersion[] {
    const { last, lastUndecided, isCut, rows, keys, limit, isSparse } = end;
    if (last === null) {
      this.next = null;
      return versions;
    }
    const isFull = (isSparse ? keys : rows) === limit;
    if (!isCut && !isSparse && isFull && lastUndecided) {
      const version = readLive(this.sql, last, this.rev, withValue);
      if (version) versions.push(version);
    }
    this.advance(last, isCut || isFull, isSparse, rows, keys);
    return versions;
  }

  private plan(variants: readonly [PageQueries, PageQueries], rowsMax: number) {
    if (this.next === null) throw new Error('kv: the scan is done');
    const isSparse = this.sparseNext;
    const limit = Math.min(this.rows, rowsMax);
    return { queries: this.queriesOf(variants, isSparse), limit, isSparse, start: this.next };
  }

  private queriesOf(variants: readonly [PageQueries, PageQueries], isSparse: boolean): SetQuery {
    const { dense, sparse } = variants[this.bounds.end === null ? 0 : 1];
    return isSparse ? sparse : dense;
  }

  /** Where and how the next page is read. */
  private advance(
    last: Uint8Array,
    more: boolean,
    wasSparse: boolean,
    rows: number,
    keys: number,
  ): void {
    this.rowsRead += rows;
    this.sql.work += rows;
    this.next = more ? keyAfter(last) : null;
    // After a sparse page a small dense one tells whether keys still have long histories.
    this.sparseNext = !wasSparse && rows > keys * sparseRatio;
    const mayGrow = !wasSparse && !this.sparseNext;
    this.rows = mayGrow ? this.rows * 4 : firstPageRows;
  }

  private iterate(query: SetQuery, start: Uint8Array, limit: number): Iterable<Row> {
    const { end } = this.bounds;
    return end === null
      ? this.sql.iterate(query, this.rev, start, limit)
      : this.sql.iterate(query, this.rev, start, limit, end);
  }

  private first(query: SetQuery, start: Uint8Array, limit: number): Row {
    const { end } = this.bounds;
    const row =
      end === null
        ? this.sql.first(query, this.rev, start, limit)
        : this.sql.first(query, this.rev, start, limit, end);
    return row as Row;
  }
}

/** `row`: as an index page has it, or with its value in the end. */
export function liveVersion(key: Uint8Array, row: Row): LiveVersion {
  return {
    key,
    rev: row[1] as number,
    sub: row[2] as number,
    created: row[3] as number,
    version: row[4] as number,
    lease: row[5] as string,
    value: (row[7] ?? null) as Uint8Array | null,
  };
}
