/**
 * The records of scheduled calls, from rules 22 on. They change with every call, and Cloudflare bills each row, so many
 * share a page (page-rows.ts). Changed pages stay in memory until the progress is saved, because the log can replay
 * their changes.
 *
 * records.ts merges these records with those that have rows of their own, so hashes and snapshots do not show the pages.
 */
import type { SetSql } from '../common/table-sets.ts';
import { ByteReader, ByteWriter, DamagedRow } from '../storage/bytes.ts';
import type { PackedLimits } from '../storage/limits.ts';
import type { Progress } from '../storage/schema.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import { lastName, latest, type PageRow, PageRows } from './page-rows.ts';
import type { RetainedRows } from './retained-rows.ts';
import { compareNames, localKinds, type StateRecord } from './state-record.ts';

interface Item extends StateRecord {
  readonly key: string;
}

interface Page extends PageRow {
  /** The page has all records with keys from this one up to and including its name. */
  from: string;
  /** In the order of their keys. */
  readonly items: Item[];
  isChanged: boolean;
}

/** Besides the changed ones. The leader reads the front of each function's queue after every turn. */
const cachedPagesMax = 8;
/** About what a record takes in a page besides its name and data. */
const itemOverheadBytes = 8;
/** A split leaves its pages this full. */
const splitShare = 0.75;

export class PagedRecords {
  unsavedChanges = 0;
  /** How much the unsaved changes add to the pages. It may be negative. */
  unsavedBytes = 0;
  private readonly rows: PageRows<Uint8Array>;
  private readonly limits: PackedLimits;
  private cached: Page[] = [];
  private changedPages = 0;

  constructor(sql: SetSql, progress: Progress, limits: PackedLimits) {
    this.rows = new PageRows(localKinds.callPage, sql, progress);
    this.limits = limits;
  }

  /** The memory budget cannot reclaim changed pages, so their number is limited. */
  get isSavingDue(): boolean {
    const { unsavedMax, unsavedBytesMax } = this.limits;
    return this.changedPages >= unsavedMax / 2 || this.unsavedBytes >= unsavedBytesMax;
  }

  find(kind: number, name: string): StateRecord | null {
    const key = keyOf(kind, name);
    const { items } = this.pageFor(key);
    const item = items[indexOf(items, key)];
    return item?.key === key ? item : null;
  }

  /** Yields the records in order, from this kind and name on. With `index`, they are those of the snapshot that was opened there. */
  *from(kind: number, name: string, index?: number): Generator<StateRecord, void> {
    for (let key = keyOf(kind, name); ;) {
      const page = index === undefined ? this.pageFor(key) : this.readPage(key, index);
      for (let at = indexOf(page.items, key); at < page.items.length; at += 1)
        yield page.items[at] as Item;
      if (page.name === lastName) return;
      // No name has a control character, so no key sorts between these two.
      key = `${page.name}\x01`;
    }
  }

  /** Replaces a record, or deletes it for null. Returns whether that has changed anything. */
  set(kind: number, name: string, value: Pick<StateRecord, 'since' | 'data'> | null): boolean {
    const key = keyOf(kind, name);
    const page = this.pageFor(key);
    const at = indexOf(page.items, key);
    const added = value ? [{ ...value, key, kind, name }] : [];
    const removed = page.items.splice(at, page.items[at]?.key === key ? 1 : 0, ...added);
    if (added.length + removed.length === 0) return false;
    if (!page.isChanged) this.changedPages += 1;
    page.isChanged = true;
    this.unsavedChanges += 1;
    this.unsavedBytes += bytesOf(added) - bytesOf(removed);
    return true;
  }

  /** Must be called in the transaction that saves the progress. */
  save(snapshots: OpenSnapshots, retained: RetainedRows): void {
    if (this.changedPages === 0) return;
    for (const page of this.cached.filter(({ isChanged }) => isChanged)) {
      const parts = split(page.items, this.limits.pageBytesMax);
      const last = parts.pop();
      for (const part of parts) this.rows.add((part.at(-1) as Item).key, encode(part));
      this.rows.replace(page, last ? encode(last) : null, snapshots, retained);
    }
    this.reset();
  }

  /** Forgets all pages in memory. */
  reset(): void {
    this.cached = [];
    this.changedPages = 0;
    this.unsavedChanges = 0;
    this.unsavedBytes = 0;
  }

  private pageFor(key: string): Page {
    const covers = ({ from, name }: Page) =>
      compareNames(key, name) <= 0 && compareNames(from, key) <= 0;
    const cached = this.cached.find(covers);
    if (cached) return cached;
    const read = this.readPage(key, latest);
    // The key precedes those that the page was known to have.
    const same = this.cached.find(({ name }) => name === read.name);
    if (same) return Object.assign(same, { from: key });
    if (this.cached.length >= this.changedPages + cachedPagesMax)
      this.cached.splice(
        this.cached.findLastIndex(({ isChanged }) => !isChanged),
        1,
      );
    this.cached.unshift(read);
    return read;
  }

  private readPage(key: string, index: number): Page {
    const { name, since, data } = this.rows.read(key, index);
    const items = data ? decode(data) : [];
    const first = items[0]?.key ?? key;
    return {
      name,
      since,
      from: compareNames(first, key) < 0 ? first : key,
      items,
      isChanged: false,
    };
  }
}

/** Keys sort like their kinds, and then like their names. */
const keyOf = (kind: number, name: string) => `${String(kind).padStart(2, '0')} ${name}`;

/** The index of the first item whose key is not below this one. */
function indexOf(items: readonly Item[], key: string): number {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compareNames((items[middle] as Item).key, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

function bytesOf(items: readonly Item[]): number {
  return items.reduce(
    (sum, { name, data }) => sum + name.length + data.length + itemOverheadBytes,
    0,
  );
}

/** Splits a page evenly if it has grown too large. No part is empty. */
function split(items: Item[], bytesMax: number): Item[][] {
  const bytes = bytesOf(items);
  const partBytes = bytes / (bytes > bytesMax ? Math.ceil(bytes / (splitShare * bytesMax)) : 1);
  let before = 0;
  const parts = Map.groupBy(items, (item) => {
    const part = Math.floor(before / partBytes);
    before += bytesOf([item]);
    return part;
  });
  return [...parts.values()];
}

/** A page begins with all its names, as JSON, so that a single call decodes them. */
function encode(items: readonly Item[]): Uint8Array {
  const writer = new ByteWriter();
  writer.text(JSON.stringify(items.map(({ name }) => name)));
  for (const { kind, since, data } of items) {
    writer.number(kind);
    writer.number(since);
    writer.blob(data);
  }
  return writer.view();
}

function decode(page: Uint8Array): Item[] {
  const reader = new ByteReader(page);
  return namesIn(reader.text()).map((name) => {
    const kind = reader.number();
    return { key: keyOf(kind, name), kind, name, since: reader.number(), data: reader.blob() };
  });
}

function namesIn(json: string): string[] {
  try {
    return JSON.parse(json);
  } catch {
    throw new DamagedRow('kv: a page of records cannot be decoded');
  }
}
