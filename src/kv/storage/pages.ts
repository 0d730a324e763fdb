/**
 * The newest version of each key, in pages in the order of keys (kv_page).
 *
 * A page holds the keys from its `first` one up to that of the next page. It is written again when one
 * of its keys has changed. It is split when it has grown too long, and joined with its neighbour when both
 * have shrunk. Short values are in the page, too, as long as the tenant is small, so that a list reads few rows.
 */
import { compareBytes, joinBytes } from '../../common/util/bytes.ts';
import { keepShape } from '../../common/util/keep-shape.ts';
import type { Position } from '../common/position.ts';
import type { Row, Sql } from '../common/sql.ts';
import { parsedOnce } from '../common/table-sets.ts';
import { ByteReader, ByteWriter } from './bytes.ts';
import type { PackedLimits } from './limits.ts';
import { OlderReader, type OlderVersions, OlderWriter } from './older.ts';
import { Overflow } from './overflow.ts';
import { PageCache } from './page-cache.ts';
import { KeyReader, KeySeeker, sharedLength, writeKey } from './page-keys.ts';
import type { Entry, Latest, Page, PageHead, PurgedKey, WrittenKey } from './page-types.ts';
import type { KeyIndex, Located } from './tables.ts';

/** A page as it is stored, if there is one yet, and its new data. */
interface PageUpdate {
  readonly page: Page | undefined;
  readonly data: Uint8Array;
}

export const pageTable = `CREATE TABLE IF NOT EXISTS kv_page (
    id INTEGER PRIMARY KEY, first BLOB NOT NULL UNIQUE, live INTEGER NOT NULL, newest INTEGER NOT NULL,
    data BLOB NOT NULL
  )`;

// An empty blob may be bound as NULL. Without `+`, SQLite compiles the statement again at each call.
const bound = "coalesce(+?1, x'')";
const holding = `(SELECT max(first) FROM kv_page WHERE first <= ${bound})`;
const selectHolding = `SELECT id, first, live, newest, data,
  (SELECT min(first) FROM kv_page WHERE first > p.first) FROM kv_page p WHERE first = ${holding}`;
const selectBefore = `SELECT id, first, live, newest, data,
  (SELECT min(first) FROM kv_page WHERE first > p.first)
  FROM kv_page p WHERE first = (SELECT max(first) FROM kv_page WHERE ?1 IS NULL OR first < ?1)`;
const selectHeads =
  parsedOnce(`SELECT id, iif(length(first) <= ?4, first, NULL), live, newest FROM kv_page
  WHERE first >= ${bound} AND (?2 IS NULL OR first < ?2) ORDER BY first LIMIT ?3`);
const selectLive = `SELECT coalesce(sum(live), 0) FROM kv_page
  WHERE first >= ${holding} AND (?2 IS NULL OR first < ?2)`;
const selectLater = parsedOnce(
  `SELECT first FROM kv_page WHERE first >= ${bound} ORDER BY first LIMIT 1 OFFSET ?2`,
);
const selectLastId = 'SELECT max(id) FROM kv_page';
const insertPage = `INSERT INTO kv_page (first, live, newest, data)
  VALUES (coalesce(?, x''), ?, ?, coalesce(?, x''))`;
const updatePage = "UPDATE kv_page SET live = ?, newest = ?, data = coalesce(?, x'') WHERE id = ?";
const deletePage = 'DELETE FROM kv_page WHERE id = ?';

/** The first keys of the heads that are read at once may have this size together. */
const headBytesMax = 256 * 1_024;
/** The pieces of a split page are at most this full. Fuller pages are fewer rows to write again. */
const splitFill = 0.8;
const noBytes: Uint8Array = new Uint8Array();

const flags = { value: 1, lease: 2, older: 4, cut: 8 } as const;

/** Returns the length of a value without reading it. */
export function valueBytesOf(latest: Pick<Latest, 'value'> | null): number {
  const value = latest?.value ?? null;
  return typeof value === 'number' ? value : (value?.length ?? 0);
}

export class KeyPages implements KeyIndex {
  private readonly sql: Sql;
  private readonly limits: PackedLimits;
  private readonly overflow: Overflow;
  private readonly cache = new PageCache();
  /** Cached until the pages change. */
  private knownLastId: number | null = null;

  constructor(sql: Sql, limits: PackedLimits) {
    this.sql = sql;
    this.limits = limits;
    this.overflow = new Overflow(sql);
  }

  /** The entry's value and positions are views of the page. */
  find(key: Uint8Array): Entry | null {
    const page = this.pageFor(key);
    const seeker = page && new KeySeeker(page.data);
    return seeker?.find(key) ? entryAt(seeker.payload, key) : null;
  }

  locate(entry: Entry, rev: number): Located {
    let list: OlderVersions & Position = entry;
    let position = olderAt(list, rev);
    if (position.rev > rev && entry.isTruncated) {
      list = this.overflow.after(entry.key, rev) ?? entry;
      position = olderAt(list, rev);
    }
    if (position.rev <= rev) return { kind: 'found', position };
    return list.isTruncated ? { kind: 'unlisted', oldest: position } : { kind: 'absent' };
  }

  purge(revision: number): void {
    this.overflow.purge(revision);
  }

  pageFor(key: Uint8Array): Page | undefined {
    const known = this.cache.pageFor(key);
    if (known) return known;
    const page = pageOf(this.sql.first(selectHolding, key));
    if (page) this.cache.keep(page);
    return page;
  }

  /** Returns the last page that begins before the key, or the very last page for null. */
  before(key: Uint8Array | null): Page | undefined {
    return pageOf(this.sql.first(selectBefore, key));
  }

  /** The pages that begin within the interval, without their keys. */
  heads(start: Uint8Array, end: Uint8Array | null, atMost: number): PageHead[] {
    // The keys are probably about as long as `start`. The list ends before one that is much longer.
    const lengthMax = Math.max(headBytesMax / atMost, 2 * start.length);
    const count = Math.max(2, Math.floor(headBytesMax / lengthMax));
    const rows = this.sql.all(selectHeads, start, end, count, Math.floor(lengthMax));
    const tooLong = rows.findIndex(([, first]) => first === null);
    return rows.slice(0, tooLong < 0 ? undefined : tooLong).map(headOf);
  }

  get count(): number {
    return this.sql.first('SELECT count(*) FROM kv_page')?.[0] as number;
  }

  /** Yields the first page, and then every `stride`th one. */
  *every(stride: number): Generator<Page, void> {
    for (let page = this.pageFor(noBytes); page;) {
      yield page;
      const next = this.sql.first(selectLater, page.first, stride);
      page = next && pageOf(this.sql.first(selectHolding, next[0] as Uint8Array));
    }
  }

  /** The highest page ID, which approximates the number of pages. */
  get lastId(): number {
    this.knownLastId ??= (this.sql.first(selectLastId)?.[0] ?? 0) as number;
    return this.knownLastId;
  }

  /** The live keys of all pages that have a part of the interval. */
  liveAround(start: Uint8Array, end: Uint8Array | null): number {
    return this.sql.first(selectLive, start, end)?.[0] as number;
  }

  /**
   * Writes the pages that the changes belong to. The changes are sorted by key. Versions that were
   * replaced at or before `purgedRevision` no longer exist.
   */
  update(changes: readonly (WrittenKey | PurgedKey)[], purgedRevision = 0): void {
    if (changes.length === 0) return;
    const { lastId } = this;
    this.knownLastId = null;
    const { pageBytesMax, pagesWithValues, valueBytesMax, olderMax } = this.limits;
    const hasValues = lastId <= pagesWithValues;
    const bytesMax = hasValues ? pageBytesMax : pageBytesMax / 2;
    const writer = new PageWriter(
      hasValues ? valueBytesMax : -1,
      olderMax,
      purgedRevision,
      this.overflow,
    );
    let pending: PageUpdate | null = null;
    for (let from = 0; from < changes.length;) {
      const page = this.pageFor((changes[from] as WrittenKey).key);
      let to = from + 1;
      while (to < changes.length && isBefore((changes[to] as WrittenKey).key, page?.end)) to += 1;
      writer.merge(page?.data ?? new Uint8Array(), changes.slice(from, to));
      const next = { page, data: writer.take() };
      const both: PageUpdate | null = pending && this.join(pending, next, bytesMax / 2);
      if (pending && !both) this.write(pending, bytesMax);
      pending = both ?? next;
      from = to;
    }
    if (pending) this.write(pending, bytesMax);
  }

  /** Merges adjacent pages that have shrunk. Returns null if they cannot be merged. */
  private join(previous: PageUpdate, next: PageUpdate, bytesMax: number): PageUpdate | null {
    if (!previous.page?.end || !next.page || previous.data.length + next.data.length > bytesMax)
      return null;
    if (compareBytes(previous.page.end, next.page.first) !== 0) return null;
    this.sql.run(deletePage, next.page.id);
    this.cache.forget(next.page);
    // The first key of a page is stored whole.
    return {
      page: { ...previous.page, end: next.page.end },
      data: joinBytes([previous.data, next.data]),
    };
  }

  private write({ page, data }: PageUpdate, bytesMax: number): void {
    if (data.length === 0 && page && page.first.length > 0) {
      this.sql.run(deletePage, page.id);
      // The previous page now ends at a later key, so its cached copy is stale.
      this.cache.clear();
      return;
    }
    if (page && data.length <= bytesMax) {
      const { id, first, end } = page;
      const { live, newest } = summaryOf(data);
      this.sql.run(updatePage, live, newest, data, id);
      this.cache.keep({ id, first, live, newest, data, end });
      return;
    }
    if (page) this.cache.forget(page);
    let isFirst = true;
    for (const piece of data.length > bytesMax ? piecesOf(data, bytesMax) : [data]) {
      const { first, live, newest } = summaryOf(piece);
      if (isFirst && page) this.sql.run(updatePage, live, newest, piece, page.id);
      else this.sql.run(insertPage, isFirst ? null : first, live, newest, piece);
      isFirst = false;
    }
  }
}

/** Stops at the last version up to the revision, or else at the oldest one in the list. */
function olderAt(list: OlderVersions & Position, rev: number): OlderReader {
  const older = new OlderReader(list);
  while (older.rev > rev && older.next());
  return older;
}

/** Builds a page that is not stored. The entries are sorted by key. */
export function pageWith(
  first: Uint8Array,
  end: Uint8Array | null,
  entries: readonly Entry[],
): Page {
  const [page, payload] = [new ByteWriter(), new ByteWriter()];
  for (const entry of entries) {
    writeKey(page, entry.key, 0);
    writeEntry(payload, entry, entry, Number.POSITIVE_INFINITY);
    page.blobFrom(payload);
  }
  const data = page.view();
  return { ...summaryOf(data), id: 0, first, end, data };
}

/** Writes the part of an entry that follows the key. */
function writeEntry(
  writer: ByteWriter,
  latest: Latest,
  older: OlderVersions,
  valueBytesMax: number,
): void {
  const { rev, sub, created, version, lease, value } = latest;
  const { positions, isTruncated } = older;
  const isShort = value instanceof Uint8Array && value.length <= valueBytesMax;
  writer.number(
    (isShort ? flags.value : 0) |
      (lease === '' ? 0 : flags.lease) |
      (positions.length === 0 ? 0 : flags.older) |
      (isTruncated ? flags.cut : 0),
  );
  writer.number(rev);
  writer.number(sub);
  writer.number(version);
  if (version > 0) writer.number(rev - created);
  if (lease !== '') writer.text(lease);
  if (positions.length > 0) writer.blob(positions);
  if (isShort) writer.blob(value);
  else if (version > 0) writer.number(valueBytesOf(latest));
}

/** Cuts a page into pieces of equal size, each of which can grow. */
function* piecesOf(data: Uint8Array, bytesMax: number): Generator<Uint8Array, void> {
  const target = data.length / Math.ceil(data.length / (splitFill * bytesMax));
  const reader = new KeyReader(data);
  const piece = new ByteWriter();
  let from = 0;
  while (reader.next()) {
    if (piece.length === 0) {
      writeKey(piece, reader.key, 0);
      from = reader.payload.at;
    }
    const isFull = piece.length + reader.end - from >= target;
    if (!isFull && !reader.isAtEnd) continue;
    piece.raw(data.subarray(from, reader.end));
    yield piece.take();
  }
}

function summaryOf(data: Uint8Array): Pick<PageHead, 'first' | 'live' | 'newest'> {
  const reader = new ByteReader(data);
  let [first, live, newest] = [noBytes, 0, 0];
  while (!reader.isAtEnd) {
    const isFirst = reader.at === 0;
    reader.number();
    const own = reader.number();
    if (isFirst) first = data.subarray(reader.at, reader.at + own);
    reader.at += own;
    const end = reader.number() + reader.at;
    reader.number();
    newest = Math.max(newest, reader.number());
    reader.number();
    live += reader.number() > 0 ? 1 : 0;
    reader.at = end;
  }
  return { first, live, newest };
}

function isBefore(key: Uint8Array, end: Uint8Array | null | undefined): boolean {
  return !end || compareBytes(key, end) < 0;
}

interface RemovedKey {
  readonly key: Uint8Array;
  readonly shared: number;
}

class PageWriter {
  private readonly page = new ByteWriter();
  private readonly payload = new ByteWriter();
  private readonly positions = new ByteWriter();
  private readonly valueBytesMax: number;
  private readonly olderMax: number;
  private readonly purgedRevision: number;
  private readonly overflow: Overflow;

  /** Values longer than `valueBytesMax` stay only in the history. With -1, all values do. */
  constructor(valueBytesMax: number, olderMax: number, purgedRevision: number, overflow: Overflow) {
    this.overflow = overflow;
    this.valueBytesMax = valueBytesMax;
    this.olderMax = olderMax;
    this.purgedRevision = purgedRevision;
  }

  /** Copies a page with these changes. */
  merge(data: Uint8Array, changes: readonly (WrittenKey | PurgedKey)[]): void {
    const seeker = new KeySeeker(data);
    /** The old page has been processed up to this offset. */
    let done = 0;
    /** The last removed key, if nothing was written after it, and its shared prefix length. */
    let removed: RemovedKey | null = null;
    let last: Uint8Array = noBytes;
    const copyTo = (end: number) => {
      if (end <= done) return;
      if (removed) done = this.rejoin(data, done, removed);
      removed = null;
      this.page.raw(data, done, end);
      done = end;
    };
    for (const change of changes) {
      const { key } = change;
      const isFound = seeker.find(key);
      copyTo(seeker.start);
      const shared = Math.min(
        seeker.shared,
        (removed as RemovedKey | null)?.shared ?? seeker.shared,
      );
      const existing = isFound ? entryAt(seeker.payload, key) : null;
      if (!('isGone' in change)) {
        writeKey(this.page, key, Math.max(shared, sharedLength(last, key)));
        this.add(change, existing);
        last = key;
        removed = null;
      } else if (existing?.rev !== change.rev) {
        // The key may have been written again since it was compacted.
        continue;
      } else removed = { key, shared };
      if (isFound) done = seeker.end;
    }
    copyTo(data.length);
  }

  /** Rewrites the key that follows a removed key. Returns the offset that it has read up to. */
  private rejoin(data: Uint8Array, from: number, removed: RemovedKey): number {
    const reader = new ByteReader(data, from);
    const shared = reader.number();
    if (shared <= removed.shared) return from;
    const own = reader.blob();
    const key = new Uint8Array(shared + own.length);
    key.set(removed.key.subarray(0, shared));
    key.set(own, shared);
    writeKey(this.page, key, removed.shared);
    return reader.at;
  }

  private add(change: WrittenKey, existing: Entry | null): void {
    writeEntry(this.payload, change.latest, this.olderOf(change, existing), this.valueBytesMax);
    this.page.blobFrom(this.payload);
  }

  /** The versions before the last one, unless they are compacted. A list that is too long overflows. */
  private olderOf({ key, latest, older }: WrittenKey, existing: Entry | null): OlderVersions {
    if (!existing && older.length === 0) return { positions: noBytes, isTruncated: false };
    let hasMore = existing?.isTruncated ?? false;
    const all: Position[] = [];
    for (const { rev, sub } of allOlder(older, existing)) {
      all.push({ rev, sub });
      if (rev > this.purgedRevision) continue;
      hasMore = false;
      break;
    }
    if (all.length <= this.olderMax)
      return { positions: this.listOf(latest, all), isTruncated: hasMore };
    // Half of the list moves, so that not every update of the page writes a row there.
    const moved = all.splice(Math.floor(this.olderMax / 2));
    const { rev, sub } = all.at(-1) ?? latest;
    this.overflow.add(key, {
      rev,
      sub,
      positions: this.listOf({ rev, sub }, moved),
      isTruncated: hasMore,
    });
    return { positions: this.listOf(latest, all), isTruncated: true };
  }

  /** Returns a view, which the next call overwrites. */
  private listOf({ rev }: Position, older: readonly Position[]): Uint8Array {
    const writer = new OlderWriter(this.positions, rev);
    for (const position of older) writer.add(position);
    return this.positions.view();
  }

  take(): Uint8Array {
    return this.page.take();
  }
}

function* allOlder(older: readonly Position[], existing: Entry | null): Generator<Position, void> {
  yield* older;
  if (!existing) return;
  yield existing;
  for (const reader = new OlderReader(existing); reader.next();) yield reader;
}

/** The keys of a page from `start` on, in their order. Values are views. */
export function* entriesFrom({ data }: Page, start: Uint8Array): Generator<Entry, void> {
  const reader = new KeyReader(data);
  let isInRange = false;
  while (reader.next()) {
    const { key } = reader;
    isInRange ||= compareBytes(key, start) >= 0;
    if (isInRange) yield entryAt(reader.payload, key);
  }
}

function entryAt(reader: ByteReader, key: Uint8Array): Entry {
  // Skips the entry's length.
  reader.number();
  const bits = reader.number();
  const rev = reader.number();
  const sub = reader.number();
  const version = reader.number();
  const created = version > 0 ? rev - reader.number() : 0;
  const lease = bits & flags.lease ? reader.text() : '';
  const positions = bits & flags.older ? reader.blob() : noBytes;
  const isTruncated = (bits & flags.cut) !== 0;
  const value = bits & flags.value ? reader.blob() : version === 0 ? null : reader.number();
  return { key, rev, sub, created, version, lease, value, positions, isTruncated };
}

function headOf([id, first, live, newest]: Row): PageHead {
  return {
    id: id as number,
    first: first as Uint8Array,
    live: live as number,
    newest: newest as number,
  };
}

function pageOf(row: Row | undefined): Page | undefined {
  if (!row) return undefined;
  const { id, first, live, newest } = headOf(row);
  return { id, first, live, newest, data: row[4] as Uint8Array, end: row[5] as Uint8Array | null };
}

keepShape(new PageWriter(0, 0, 0, {} as Overflow));
