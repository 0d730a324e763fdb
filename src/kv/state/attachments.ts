/**
 * Tracks which keys are attached to each lease, in kv_lease_key. The table is derived from the
 * newest version of each key.
 *
 * Every write that changes a key's lease updates the table, so a long-lived lease does not
 * accumulate keys that it has lost. A row is valid only if the newest version of its key has that
 * lease, so the stale rows that a snapshot, a rolled-back change, a large range delete or the
 * end of a large lease leaves behind are harmless. Compaction deletes the rows of old versions.
 *
 * Changes stay in memory until the progress is saved, because they can be replayed from the log. A
 * key that is attached and deleted between two saves never gets a row. Nor does the first key of a
 * fixed lease, which is stored with the lease.
 */
import { bytesEqual, compareBytes, keyAfter } from '../../common/util/bytes.ts';
import { binaryString, fromBinaryString } from '../../common/util/intervals.ts';
import { isIn } from '../common/bounds.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import { defaultPageLimits } from '../storage/limits.ts';
import type { Progress } from '../storage/schema.ts';
import type { Attachment } from '../storage/version.ts';
import type { VersionStore } from '../storage/version-store.ts';
import type { FixedLeases } from './fixed-leases.ts';

/** The parts of the store that this file uses. */
interface Source {
  readonly attachments: Attachments;
  readonly versions: VersionStore;
  readonly progress: Progress;
}

/** The most rows that one statement reads. */
const pageRows = 1_000;
/** Beyond either limit, new attachments are written at once. Only a large change gets there. */
const unsavedMax = 256;
const unsavedBytesMax = 256 * 1_024;
/** Compaction deletes the rows of a lease that loses more at once, because it works in small steps. */
const clearedRowsMax = 1_000;
/** A longer key is not stored with its fixed lease. */
const inlineBytesMax = 256;
/** Keys are not empty, so none comes before this one. */
const firstKey = new Uint8Array([0]);

const insertRow = perSet(({ leaseKey }) => `INSERT OR IGNORE INTO ${leaseKey} VALUES (?, ?)`);
const findRow = perSet(({ leaseKey }) => `SELECT 1 FROM ${leaseKey} WHERE lease = ? AND key = ?`);
const deleteRow = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ? AND key = ?`);
const deleteUpTo = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ? AND key <= ?`);
const deleteLease = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ?`);
const countRows = perSet(
  ({ leaseKey }) => `SELECT count(*) FROM (SELECT 1 FROM ${leaseKey} WHERE lease = ? LIMIT ?)`,
);
const countUpTo = perSet(
  ({ leaseKey }) =>
    `SELECT count(*) FROM (SELECT 1 FROM ${leaseKey} WHERE lease = ? AND key <= ? LIMIT ?)`,
);
const selectKeys = perSet(
  ({ leaseKey }) => `
  SELECT key FROM ${leaseKey} WHERE lease = ?1 AND key >= ?2 AND (?3 IS NULL OR key < ?3)
  ORDER BY key LIMIT ?4`,
);

/** How the keys of a lease differ from its rows. Keys are binary strings. */
interface UnsavedChanges {
  /** The rows up to and including this key are deleted. */
  clearedTo: Uint8Array | 'end' | null;
  readonly added: Set<string>;
  readonly removed: Set<string>;
}

interface KeyPage {
  readonly keys: Uint8Array[];
  /** Where the next page starts, or null after the last page. */
  readonly next: Uint8Array | null;
}

export class Attachments {
  /** How many keys `page` has read so far. */
  keysRead = 0;
  private readonly sql: SetSql;
  private readonly fixed: FixedLeases;
  private readonly unsaved = new Map<string, UnsavedChanges>();
  /** For leases that are being deleted in steps, the key before which all rows are stale. Only saves reads. */
  private readonly staleBefore = new Map<string, Uint8Array>();
  private addedCount = 0;
  private addedBytes = 0;

  constructor(sql: SetSql, fixed: FixedLeases) {
    this.fixed = fixed;
    this.sql = sql;
  }

  add({ lease, key }: Attachment): void {
    const name = binaryString(key);
    this.staleBefore.delete(lease);
    if (this.addInline(lease, name)) return;
    const { clearedTo, added, removed } = this.unsavedOf(lease);
    removed.delete(name);
    const isFull = this.addedCount >= unsavedMax || this.addedBytes >= unsavedBytesMax;
    // A pending clear would delete a row that is written now.
    if (!isFull || clearedTo !== null) {
      added.add(name);
      this.addedCount += 1;
      this.addedBytes += key.length;
    }
    // An entry that is applied again must not write, because the storage may refuse that.
    else if (!this.sql.first(findRow, lease, key)) this.sql.runIdempotent(insertRow, lease, key);
  }

  /** Returns false if the key needs a row. */
  private addInline(id: string, name: string): boolean {
    const lease = this.fixed.find(id);
    if (!lease) return false;
    const [, ttlMs, inline, hasRows] = lease;
    if (inline === name) return true;
    const fits = inline === '' && !hasRows && name.length <= inlineBytesMax;
    if (!hasRows) this.fixed.set(fits ? [id, ttlMs, name, 0] : [id, ttlMs, inline, 1]);
    return fits;
  }

  /** Adds a fixed lease from a snapshot, whose keys have arrived as rows. A single key moves to the lease. */
  receiveFixed(id: string, ttlMs: number): void {
    const rows = this.sql.all(selectKeys, id, firstKey, null, 2);
    this.fixed.set([id, ttlMs, '', rows.length > 1 ? 1 : 0]);
    const key = rows[0]?.[0] as Uint8Array | undefined;
    if (key && this.addInline(id, binaryString(key))) this.sql.run(deleteRow, id, key);
  }

  mayHaveRows(lease: string): boolean {
    return this.fixed.find(lease)?.[3] !== 0;
  }

  remove({ lease, key }: Attachment): void {
    if (!this.mayHaveRows(lease)) return;
    const name = binaryString(key);
    const { added, removed } = this.unsavedOf(lease);
    added.delete(name);
    removed.add(name);
  }

  /** Removes the keys of a lease up to and including `last`, or all of them if it is null. */
  clear(lease: string, last: Uint8Array | null): void {
    if (!this.mayHaveRows(lease)) return;
    if (last) this.staleBefore.set(lease, keyAfter(last));
    else this.staleBefore.delete(lease);
    const unsaved = this.unsavedOf(lease);
    const lastName = last && binaryString(last);
    for (const name of unsaved.added)
      if (lastName === null || name <= lastName) unsaved.added.delete(name);
    const { clearedTo } = unsaved;
    if (lastName === null) unsaved.clearedTo = 'end';
    else if (clearedTo === null || (clearedTo !== 'end' && binaryString(clearedTo) < lastName))
      unsaved.clearedTo = fromBinaryString(lastName);
  }

  /** An upper bound for the number of keys of a lease, capped at `atMost`. */
  count(lease: string, atMost: number): number {
    const rows = this.sql.first(countRows, lease, atMost)?.[0] as number;
    const inline = this.fixed.find(lease)?.[2] ? 1 : 0;
    return Math.min(atMost, rows + inline + (this.unsaved.get(lease)?.added.size ?? 0));
  }

  /**
   * Returns the next keys of a lease in [start, end), in byte order, including stale ones. Reads at
   * most `rowsMax` rows, and stops after the row that exceeds `bytesMax`.
   */
  page(
    lease: string,
    [start, end]: readonly [start: Uint8Array, end: Uint8Array | null],
    rowsMax: number,
    bytesMax = Number.POSITIVE_INFINITY,
  ): KeyPage {
    const unsaved = this.unsaved.get(lease);
    const rows: Uint8Array[] = [];
    let bytes = 0;
    const [, , inline = '', hasRows = 1] = this.fixed.find(lease) ?? [];
    const staleBefore = this.staleBefore.get(lease);
    const from = staleBefore && compareBytes(staleBefore, start) > 0 ? staleBefore : start;
    if (hasRows && unsaved?.clearedTo !== 'end')
      for (const [key] of this.sql.iterate(selectKeys, lease, from, end, rowsMax)) {
        rows.push(key as Uint8Array);
        bytes += (key as Uint8Array).length;
        if (bytes > bytesMax) break;
      }
    const last = rows.at(-1);
    const next = last && (rows.length === rowsMax || bytes > bytesMax) ? keyAfter(last) : null;
    const keys = unsaved ? merged(rows, unsaved, start, next ?? end) : rows;
    const key = inline === '' ? null : fromBinaryString(inline);
    if (
      key &&
      isIn({ start, end: next ?? end }, key) &&
      !keys.some((other) => bytesEqual(other, key))
    )
      keys.splice(keys.findLastIndex((other) => compareBytes(other, key) < 0) + 1, 0, key);
    if (hasRows) this.keysRead += Math.max(rows.length, keys.length);
    return { keys, next };
  }

  /** The attachments that have no row yet. */
  *added(): Generator<Attachment, void> {
    for (const [lease, { added }] of this.unsaved)
      for (const name of added) yield { lease, key: fromBinaryString(name) };
  }

  /** Must be called in the transaction that saves the progress. */
  save(): void {
    const { sql } = this;
    for (const [lease, { clearedTo, added, removed }] of this.unsaved) {
      const cleared = clearedTo && this.hasFewRows(lease, clearedTo) ? clearedTo : null;
      if (cleared === 'end') sql.runIdempotent(deleteLease, lease);
      else {
        if (cleared) sql.runIdempotent(deleteUpTo, lease, cleared);
        for (const name of removed) sql.runIdempotent(deleteRow, lease, fromBinaryString(name));
      }
      for (const name of added) sql.runIdempotent(insertRow, lease, fromBinaryString(name));
    }
    this.discardUnsaved();
  }

  onSnapshotInstalled(): void {
    this.staleBefore.clear();
    this.discardUnsaved();
  }

  private hasFewRows(lease: string, upTo: Uint8Array | 'end'): boolean {
    const [count] =
      (upTo === 'end'
        ? this.sql.first(countRows, lease, clearedRowsMax + 1)
        : this.sql.first(countUpTo, lease, upTo, clearedRowsMax + 1)) ?? [];
    return (count as number) <= clearedRowsMax;
  }

  private discardUnsaved(): void {
    this.unsaved.clear();
    this.addedCount = 0;
    this.addedBytes = 0;
  }

  private unsavedOf(lease: string): UnsavedChanges {
    return this.unsaved.getOrInsertComputed(lease, () => ({
      clearedTo: null,
      added: new Set(),
      removed: new Set(),
    }));
  }
}

/** Applies the unsaved changes to all rows from `start` on and before `end`. */
function merged(
  rows: readonly Uint8Array[],
  { clearedTo, added, removed }: UnsavedChanges,
  start: Uint8Array,
  end: Uint8Array | null,
): Uint8Array[] {
  const cleared = clearedTo instanceof Uint8Array ? binaryString(clearedTo) : '';
  const keys = new Map<string, Uint8Array>();
  for (const key of rows) {
    const name = binaryString(key);
    if (name > cleared && !removed.has(name)) keys.set(name, key);
  }
  const [from, before] = [binaryString(start), end && binaryString(end)];
  for (const name of added)
    if (name >= from && (before === null || name < before)) keys.set(name, fromBinaryString(name));
  return [...keys].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, key]) => key);
}

/** Does nothing if the newest version of the key still has this lease. */
export function detachIfStale({ attachments, versions }: Source, attachment: Attachment): void {
  if (versions.latest(attachment.key)?.lease !== attachment.lease) attachments.remove(attachment);
}

/**
 * The keys attached to a lease, in byte order and in pages; a page may be empty. A page ends soon
 * after `bytesMax`, because a key may be as long as a request. Each page shows the state in which it
 * is read.
 */
export function* attachedKeys(
  source: Source,
  lease: string,
  bytesMax = defaultPageLimits.bytesMax,
): Generator<Uint8Array[], void> {
  for (let start: Uint8Array | null = firstKey; start;) {
    const page: KeyPage = source.attachments.page(lease, [start, null], pageRows, bytesMax);
    start = page.next;
    yield stillAttached(source, lease, page.keys);
  }
}

/**
 * Returns the first keys in [start, end) that are attached to a lease. A null `end` is unbounded.
 */
export function firstAttached(
  source: Source,
  lease: string,
  [start, end]: readonly [start: Uint8Array, end: Uint8Array | null],
  atMost: number,
): Uint8Array[] {
  const keys: Uint8Array[] = [];
  for (let from: Uint8Array | null = start; from && keys.length < atMost;) {
    const page: KeyPage = source.attachments.page(lease, [from, end], atMost);
    keys.push(...stillAttached(source, lease, page.keys));
    from = page.next;
  }
  return keys.slice(0, atMost);
}

/** Whether a key other than `own` is attached to the lease. */
export function isShared(source: Source, lease: string, own: Uint8Array): boolean {
  for (let start: Uint8Array | null = firstKey; start;) {
    const page: KeyPage = source.attachments.page(lease, [start, null], 8);
    const others = page.keys.filter((key) => !bytesEqual(key, own));
    if (stillAttached(source, lease, others).length > 0) return true;
    start = page.next;
  }
  return false;
}

function stillAttached({ versions, progress }: Source, lease: string, keys: Uint8Array[]) {
  return keys.filter((key) => versions.at(key, progress.revision)?.lease === lease);
}

/**
 * Returns all keys of the lease, or null if they exceed the response limit. Yields between pages.
 */
export function* keysInReply(
  store: Source & { readonly limits: { readonly replyBytes: number } },
  lease: string,
): Generator<void, Uint8Array[] | null> {
  const keys: Uint8Array[] = [];
  let bytesLeft = store.limits.replyBytes;
  let isFirst = true;
  for (const page of attachedKeys(store, lease)) {
    if (!isFirst) yield;
    isFirst = false;
    for (const key of page) {
      keys.push(key);
      bytesLeft -= key.length;
    }
    if (bytesLeft < 0) return null;
  }
  return keys;
}
