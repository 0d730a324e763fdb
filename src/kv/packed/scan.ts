/** Reads the keys of an interval as they were at one revision, in key order and in pages. */
import { type Bounds, compareBytes, isIn, keyAfter } from '../bounds.ts';
import type { SetSql } from '../table-sets.ts';
import { countValues, type LiveVersion, type PageLimits } from '../versions/scan.ts';
import { lastOf, turnOf } from './fresh.ts';
import type { PackedVersions } from './packed.ts';
import {
  type Entry,
  entriesFrom,
  type Latest,
  type Page,
  type PageHead,
  valueBytesOf,
} from './pages.ts';
import { cutAtOnce } from './row-index.ts';
import type { Version } from './version.ts';

/** Pages that are counted at once, without being read. */
const headsAtOnce = 1_000;
/** One step reads pages of this size together, so that one statement finds the values of many keys. */
const pageBytesAtOnce = 256 * 1_024;

export class PackedScan {
  private readonly sql: SetSql;
  private readonly versions: PackedVersions;
  private readonly bounds: Bounds;
  private readonly rev: number;
  private readonly limits: PageLimits;
  private next: Uint8Array | null;
  /** Pages to count, and how often the tables had changed when they were read. */
  private heads: PageHead[] = [];
  private headsAt = 0;
  /** Pages with later versions than this are read to be counted. */
  private reach = 0;
  /** Keys that were looked at, live or not. */
  rowsRead = 0;

  constructor(
    sql: SetSql,
    versions: PackedVersions,
    bounds: Bounds,
    rev: number,
    limits: PageLimits,
  ) {
    this.sql = sql;
    this.versions = versions;
    this.bounds = bounds;
    this.rev = rev;
    this.limits = limits;
    this.next = isEmpty(bounds) ? null : bounds.start;
  }

  get done(): boolean {
    return this.next === null;
  }

  /** What is left to read; null: nothing. */
  get rest(): Bounds | null {
    return this.next && { ...this.bounds, start: this.next };
  }

  indexPage(): LiveVersion[] {
    return this.read(this.limits.rowsMax).map(withoutValue);
  }

  valuePage(keysMax: number): LiveVersion[] {
    return this.joinedPage(keysMax).map((version) => ({
      ...version,
      key: version.key.slice(),
      value: (version.value as Uint8Array).slice(),
    }));
  }

  joinedPage(keysMax: number): LiveVersion[] {
    const rowsMax = Math.min(this.limits.rowsMax, Math.max(1, keysMax));
    const page = this.versions.withValues(this.read(rowsMax, true));
    countValues(
      this.sql,
      page.reduce((bytes, { value }) => bytes + value.length, 0),
    );
    return page;
  }

  /** Whole pages are counted without being read. */
  countPage(): number {
    const start = this.startOfNext();
    const whole = this.takeHeads(start);
    const end = this.heads[0]?.first;
    if (whole.length === 0 || !end) return this.read(this.limits.rowsMax).length;
    this.next = end;
    this.count(whole.length);
    const interval = { start, end };
    let keys = whole.reduce((sum, { live }) => sum + live, 0);
    for (const version of this.versions.unpagedIn(interval, this.rev).turns)
      if (version.rev <= this.rev && isIn(interval, version.key)) keys += turnOf(version);
    if (whole.some(({ newest }) => newest > this.rev)) keys -= this.gainedIn(interval);
    return keys;
  }

  /** Pages that lie in the interval, from `start` on. The next one is the first that is left. */
  private takeHeads(start: Uint8Array): PageHead[] {
    const { versions, rev, bounds } = this;
    const isCurrent = this.headsAt === versions.changes && this.heads.length > 1;
    if (!isCurrent) {
      this.heads = versions.pages.heads(start, bounds.end, headsAtOnce);
      const isOld = this.heads.some(({ newest }) => newest > rev);
      this.reach = isOld ? versions.laterThan(rev).reach : rev;
    }
    this.headsAt = versions.changes;
    while (this.heads[0] && compareBytes(this.heads[0].first, start) < 0) this.heads.shift();
    if (!this.heads[0] || compareBytes(this.heads[0].first, start) > 0) return [];
    const tooNew = this.heads.findIndex(({ newest }) => newest > this.reach);
    // The last page may end behind the interval.
    const last = this.heads.length - 1;
    return this.heads.splice(0, tooNew < 0 ? last : Math.min(tooNew, last));
  }

  private gainedIn(interval: Pick<Bounds, 'start' | 'end'>): number {
    const later = this.versions.laterThan(this.rev);
    const { looked } = later;
    const keys = later.gainedIn(interval);
    this.count(later.looked - looked);
    return keys;
  }

  countNewest(): { count: number; newest: number } {
    const page = this.read(this.limits.rowsMax);
    return { count: page.length, newest: page.reduce((rev, one) => Math.max(rev, one.rev), 0) };
  }

  valueBytesPage(): number {
    const page = this.read(this.limits.rowsMax);
    return page.reduce((bytes, latest) => bytes + valueBytesOf(latest), 0);
  }

  /** The live keys of the next page; perhaps none. `withValues`: their size ends the page, too. */
  private read(keysMax: number, withValues = false): Latest[] {
    const start = this.startOfNext();
    const pages = this.pagesFrom(start, withValues ? keysMax : 0);
    const end = earlier(pages.at(-1)?.end ?? null, this.bounds.end);
    const found: Latest[] = [];
    let bytes = 0;
    let looked = 0;
    for (const [key, version] of keysIn(this.versions, pages, { start, end }, this.rev, keysMax)) {
      looked += 1;
      if (version && version.version > 0) {
        found.push(version);
        // An old version has come with its value.
        const isHeld = withValues || version.value instanceof Uint8Array;
        bytes += key.length + (isHeld ? valueBytesOf(version) : 0);
      }
      const isFull = found.length >= keysMax || looked >= this.limits.rowsMax;
      if (!isFull && bytes <= this.limits.bytesMax) continue;
      this.count(looked);
      const next = keyAfter(key);
      this.next = this.bounds.end && compareBytes(next, this.bounds.end) >= 0 ? null : next;
      return found;
    }
    this.count(looked);
    this.next = end && (!this.bounds.end || compareBytes(end, this.bounds.end) < 0) ? end : null;
    return found;
  }

  /** The page of `start`, and further ones until they have about so many keys. */
  private pagesFrom(start: Uint8Array, keys: number): Page[] {
    const pages: Page[] = [];
    let [live, bytes] = [0, 0];
    for (let page = this.versions.pages.holding(start); page; ) {
      pages.push(page);
      live += page.live;
      bytes += page.data.length;
      const { end } = page;
      if (!end || live >= keys || bytes >= pageBytesAtOnce || !isIn(this.bounds, end)) break;
      page = this.versions.pages.holding(end);
    }
    return pages;
  }

  private count(keys: number): void {
    this.rowsRead += keys;
    this.sql.work += keys;
  }

  private startOfNext(): Uint8Array {
    if (this.next === null) throw new Error('kv: the scan is done');
    return this.next;
  }
}

/** The same from the last key down, without values. */
export class FallingPackedScan {
  private readonly sql: SetSql;
  private readonly versions: PackedVersions;
  private readonly rev: number;
  private readonly limits: PageLimits;
  private left: Bounds;
  private isAtStart: boolean;
  private counting: PackedScan | null = null;

  constructor(
    sql: SetSql,
    versions: PackedVersions,
    bounds: Bounds,
    rev: number,
    limits: PageLimits,
  ) {
    this.sql = sql;
    this.versions = versions;
    this.rev = rev;
    this.left = bounds;
    this.limits = limits;
    this.isAtStart = isEmpty(bounds);
  }

  get rest(): Bounds {
    return this.counting?.rest ?? this.left;
  }

  get done(): boolean {
    return this.isAtStart || (this.counting?.done ?? false);
  }

  indexPage(): LiveVersion[] {
    const { versions, left: rest, rev } = this;
    const page = versions.pages.before(rest.end);
    const start = page && compareBytes(page.first, rest.start) > 0 ? page.first : rest.start;
    const keys = Array.from(
      keysIn(versions, page ? [page] : [], { start, end: rest.end }, rev),
      ([key, version]) => [key, version && withoutValue(version)] as const,
    );
    keys.reverse();
    this.sql.work += keys.length;
    const found: LiveVersion[] = [];
    for (const [at, [key, version]] of keys.entries()) {
      if (version && version.version > 0) found.push(version);
      if (found.length < this.limits.rowsMax || at === keys.length - 1) continue;
      this.left = { ...rest, end: key };
      return found;
    }
    this.left = { ...rest, end: start };
    this.isAtStart = compareBytes(start, rest.start) <= 0;
    return found;
  }

  /** After this only further counts are possible. */
  countPage(): number {
    this.counting ??= new PackedScan(this.sql, this.versions, this.left, this.rev, this.limits);
    return this.counting.countPage();
  }
}

/**
 * Each key of the pages, and each key in memory, that lies in the interval, and what it was at the revision.
 * The caller may stop after `keysMax`.
 */
function* keysIn(
  versions: PackedVersions,
  pages: readonly Page[],
  { start, end }: Pick<Bounds, 'start' | 'end'>,
  rev: number,
  keysMax = cutAtOnce,
): Generator<readonly [Uint8Array, Latest | null], void> {
  const changed = versions.unpagedIn({ start, end }, rev).within(start, end);
  let next = changed.next().value;
  for (const entries of stretchesOf(pages, { start, end }, Math.min(keysMax, cutAtOnce))) {
    const stored = versions.eachAsOf(entries, rev);
    for (const { key } of entries) {
      let order = -1;
      for (; next; next = changed.next().value) {
        order = compareBytes(key, keyOf(next));
        if (order <= 0) break;
        yield [keyOf(next), lastOf(next, rev) ?? null];
      }
      const isChanged = next !== undefined && order === 0;
      const version = stored.next().value ?? null;
      yield [key, (isChanged && lastOf(next as Version[], rev)) || version];
      if (isChanged) next = changed.next().value;
    }
  }
  for (; next; next = changed.next().value) yield [keyOf(next), lastOf(next, rev) ?? null];
}

/** The entries of the pages that lie in the interval, `size` at a time, because a read may need only the first. */
function* stretchesOf(
  pages: readonly Page[],
  { start, end }: Pick<Bounds, 'start' | 'end'>,
  size: number,
): Generator<Entry[], void> {
  let entries: Entry[] = [];
  for (const page of pages)
    for (const entry of entriesFrom(page, start)) {
      if (end && compareBytes(entry.key, end) >= 0) break;
      if (entries.push(entry) < size) continue;
      yield entries;
      entries = [];
    }
  yield entries;
}

/** The key of an old version is a view of its row, which may have a large value. */
function withoutValue({ key, rev, sub, created, version, lease, value }: Latest): LiveVersion {
  const own = value instanceof Uint8Array ? key.slice() : key;
  return { key: own, rev, sub, created, version, lease, value: null };
}

function keyOf([version]: readonly Version[]): Uint8Array {
  return (version as Version).key;
}

function earlier(a: Uint8Array | null, b: Uint8Array | null): Uint8Array | null {
  if (!a || !b) return a ?? b;
  return compareBytes(a, b) < 0 ? a : b;
}

function isEmpty({ start, end }: Bounds): boolean {
  return end !== null && compareBytes(start, end) >= 0;
}
