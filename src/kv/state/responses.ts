/**
 * Stores the queue of idempotent commands' results. commands/once.ts decides what is added and evicted.
 *
 * From rules 19 on, a record stays in memory until the progress is saved, and then joins a packed row. Older
 * rules write plain rows, which therefore precede all packed ones.
 *
 * A plain row is written at once, but its entry may stay unsaved and be applied again after a restart. So rows
 * after `onceLast` are ignored, and the rows of evicted records stay until the progress is saved.
 */

import { CacheAccount } from '../../common/memory/account.ts';
import { onceRepeatedMs } from '../../common/protocol/limits.ts';
import { bytesEqual } from '../../common/util/bytes.ts';
import { packedResponseRulesVersion } from '../common/rules-versions.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import { DamagedRow } from '../storage/bytes.ts';
import type { PackedLimits } from '../storage/limits.ts';
import {
  appendRecords,
  extendIndex,
  insertRow,
  loadIndex,
  selectOfRecord,
  selectRow,
} from '../storage/packed-responses.ts';
import {
  fingerprintOf,
  type OnceRecord,
  packedOverheadBytes,
  type ResponseIndex,
  recordsOf,
} from '../storage/response-rows.ts';
import type { Progress } from '../storage/schema.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import { ResponseFilter } from './response-filter.ts';
import { localKinds } from './state-record.ts';

/** The memory budget cannot reclaim unsaved records, so they are saved at this size. */
const unsavedBytesMax = 64 * 1_024;
/** The memory of an unsaved record's objects. */
const objectBytes = 600;
/** Building the filter takes about as long as this many scans of the index. */
const scansMax = 16;

/** This row notes that a chosen key was stored under rules that cannot tell it from others. */
const noteKind = localKinds.chosenKeyNote;
const insertNote = perSet(
  ({ record }) => `INSERT OR IGNORE INTO ${record} VALUES (${noteKind}, '', 0, x'', NULL)`,
);
const selectNote = perSet(({ record }) => `SELECT 1 FROM ${record} WHERE kind = ${noteKind}`);

// Without the `+`, SQLite compiles the statement again at each call.
const selectByKey = perSet(
  ({ once }) => `
  SELECT * FROM ${once} WHERE key = +? AND seq BETWEEN ? AND ? ORDER BY seq DESC LIMIT 1`,
);
const selectSeq = selectOfRecord('seq');
const selectRows = perSet(
  ({ once }) => `SELECT * FROM ${once} WHERE seq BETWEEN ? AND ? ORDER BY seq`,
);
// The key and its index entry take about 56 bytes.
const rowBytes = 'length(request) + length(result) + 56';
const selectBytes = perSet(
  ({ once }) => `SELECT total(${rowBytes}),
  total(iif(seq >= ? AND abs(time - ?) < ${onceRepeatedMs}, ${rowBytes}, 0)) FROM ${once}`,
);
const deleteRows = perSet(
  ({ once }) => `
  DELETE FROM ${once} WHERE seq IN (SELECT seq FROM ${once} WHERE seq < ? ORDER BY seq LIMIT ?)`,
);

export class Responses {
  /** The size that the unsaved records will have in rows. */
  unsavedBytes = 0;
  private readonly sql: SetSql;
  private readonly progress: Progress;
  private readonly snapshots: OpenSnapshots;
  private readonly limits: PackedLimits;
  private readonly account = new CacheAccount(this);
  private unsaved: OnceRecord[] = [];
  /** Covers the live records in packed rows. It is loaded on demand, and the memory budget may drop it at any time. */
  private cachedIndex: ResponseIndex | null = null;
  private filter: ResponseFilter | null = null;
  /** The scans of the index since the last filter was dropped. */
  private scans = 0;
  /** Some consecutive records, so that not every command reads the oldest row. */
  private front: readonly OnceRecord[] = [];
  private back: OnceRecord | null = null;
  private note: 'unread' | 'absent' | 'unsaved' | 'saved' = 'unread';

  constructor(sql: SetSql, progress: Progress, snapshots: OpenSnapshots, limits: PackedLimits) {
    this.sql = sql;
    this.progress = progress;
    this.snapshots = snapshots;
    this.limits = limits;
  }

  get count(): number {
    return this.progress.onceLast - this.progress.onceFirst + 1;
  }

  /** The next record to be evicted. The queue must not be empty. */
  get oldest(): OnceRecord {
    const { onceFirst } = this.progress;
    const cached = this.front[onceFirst - (this.front[0]?.seq ?? 0)];
    if (cached) return cached;
    const records = this.recordsFrom(onceFirst);
    this.front = records;
    return records[0];
  }

  /** The queue must not be empty. */
  get newest(): OnceRecord {
    const { onceLast } = this.progress;
    if (this.back?.seq !== onceLast)
      this.back = this.unsaved.at(-1) ?? this.recordsFrom(onceLast)[0];
    return this.back;
  }

  /** Whether this member has applied a command with a chosen key, under rules that could displace its response. */
  get hasNotedChosenKey(): boolean {
    if (this.note === 'unread') this.note = this.sql.first(selectNote) ? 'saved' : 'absent';
    return this.note !== 'absent';
  }

  noteChosenKey(): void {
    if (this.note !== 'saved') this.note = 'unsaved';
  }

  /** Returns the newest record with this key, unless it was evicted. */
  find(key: Uint8Array): OnceRecord | undefined {
    const record = this.unsaved.findLast((one) => bytesEqual(one.key, key)) ?? this.findInRows(key);
    return record && record.seq >= this.progress.onceFirst ? record : undefined;
  }

  /** Returns up to `countMax` records from `first` to `last`, including evicted ones that a snapshot still sees. */
  page(first: number, last: number, countMax: number): OnceRecord[] {
    const end = Math.min(last, first + countMax - 1);
    const saved = this.sql.all(selectRows, this.rowOf(first), end).flatMap(recordsOf);
    return [...saved, ...this.unsaved].filter(({ seq }) => seq >= first && seq <= end);
  }

  add({ key, request, time, result }: Omit<OnceRecord, 'seq'>): void {
    this.progress.onceLast += 1;
    const seq = this.progress.onceLast;
    if (!this.isPacking) {
      // An entry that is applied again must not write, because the storage may refuse that.
      if (this.rowOf(seq) !== seq)
        this.sql.runIdempotent(insertRow, seq, key, request, time, result);
      return;
    }
    // The hashes are views of the log entry, which may be large.
    this.unsaved.push({
      seq,
      key: new Uint8Array(key),
      request: new Uint8Array(request),
      time,
      result,
    });
    this.unsavedBytes += result.length + packedOverheadBytes;
    this.account.set(this.memoryBytes);
  }

  get isSavingDue(): boolean {
    return this.unsaved.length >= this.limits.unsavedMax || this.unsavedBytes >= unsavedBytesMax;
  }

  /** Must be called in the transaction that saves the progress. */
  save(): void {
    if (this.note === 'unsaved') {
      this.sql.runIdempotent(insertNote);
      this.note = 'saved';
    }
    if (this.unsaved.length === 0) return;
    this.back = this.newest;
    const before = this.index();
    const index = extendIndex(before, this.progress.onceFirst, this.unsaved);
    appendRecords(this.sql, index, this.unsaved, this.limits.historyRowBytesMax);
    // A new filter fits the new length, and forgets the evicted records.
    if (index.fingerprints.buffer !== before.fingerprints.buffer) this.dropFilter();
    this.filter?.add(index.fingerprints.subarray(-this.unsaved.length));
    this.reset(index);
  }

  /** The time of the last record that was evicted, if this member still has its row. */
  get lastEvictedTime(): number | undefined {
    const seq = this.progress.onceFirst - 1;
    return this.page(seq, seq, 1)[0]?.time;
  }

  /** Deletes rows whose records are all before `firstKept`. The same transaction must save the progress. */
  sweep(firstKept: number, rowsMax: number): void {
    // An open snapshot may still have to read them.
    if (firstKept > 1 && !this.snapshots.isAnyOpen)
      this.sql.runIdempotent(deleteRows, this.firstRowFrom(firstKept), rowsMax);
  }

  /** The row that is kept for `lastEvictedTime` counts only in an empty queue. */
  get hasEvictedRows(): boolean {
    const firstKept = this.progress.onceFirst - Math.min(1, this.count);
    return this.rowOf(this.firstRowFrom(firstKept) - 1) > 0;
  }

  /** The bytes that must stay for retries at this time, and the rest. A row stays as long as its last record. */
  measure(time: number): { readonly recent: number; readonly older: number } {
    const firstLiveRow = this.firstRowFrom(this.progress.onceFirst);
    const [all, inRows] = this.sql.first(selectBytes, firstLiveRow, time) as [number, number];
    let recent = inRows;
    for (const record of this.unsaved)
      if (Math.abs(record.time - time) < onceRepeatedMs)
        recent += record.result.length + packedOverheadBytes;
    return { recent, older: all + this.unsavedBytes - recent };
  }

  onSnapshotInstalled(): void {
    this.front = [];
    this.back = null;
    // The snapshot has replaced the table with the note.
    this.note = this.note === 'saved' || this.note === 'unsaved' ? 'unsaved' : 'unread';
    this.dropFilter();
    this.reset(null);
  }

  shrink(): number {
    this.cachedIndex = null;
    this.front = [];
    this.back = null;
    this.dropFilter();
    return this.memoryBytes;
  }

  private get isPacking(): boolean {
    return this.progress.rulesVersion >= packedResponseRulesVersion;
  }

  private get lastInRows(): number {
    return this.progress.onceLast - this.unsaved.length;
  }

  private get memoryBytes(): number {
    const indexBytes = this.cachedIndex?.fingerprints.buffer.byteLength ?? 0;
    const unsavedBytes = this.unsavedBytes + this.unsaved.length * objectBytes;
    return indexBytes + (this.filter?.bytes ?? 0) + unsavedBytes;
  }

  private reset(index: ResponseIndex | null): void {
    this.unsaved = [];
    this.unsavedBytes = 0;
    this.cachedIndex = index;
    this.account.set(this.memoryBytes);
  }

  /** The `seq` from which rows have this record or later ones. */
  private firstRowFrom(seq: number): number {
    return this.isPacking && seq <= this.lastInRows ? this.rowOf(seq) : seq;
  }

  /** The `seq` of the last row that begins at or before this record, or 0 if there is none. */
  private rowOf(seq: number): number {
    return Number(this.sql.first(selectSeq, seq)?.[0] ?? 0);
  }

  /** Returns this record, and those that are stored with it and follow it. */
  private recordsFrom(seq: number): [OnceRecord, ...OnceRecord[]] {
    const row = seq <= this.lastInRows && this.sql.first(selectRow, seq);
    const [record, ...later] = (row ? recordsOf(row) : this.unsaved).filter(
      (one) => one.seq >= seq,
    );
    if (record?.seq !== seq) throw new DamagedRow(`kv: response ${seq} is missing`);
    return [record, ...later];
  }

  private findInRows(key: Uint8Array): OnceRecord | undefined {
    const { onceFirst, onceLast } = this.progress;
    if (this.isPacking) {
      const index = this.index();
      const { first, fingerprints } = index;
      const wanted = fingerprintOf(key);
      for (let end = this.mayHave(index, wanted) ? fingerprints.length : 0; end > 0;) {
        end = fingerprints.lastIndexOf(wanted, end - 1);
        if (end < 0 || first + end < onceFirst) break;
        const [record] = this.recordsFrom(first + end);
        if (bytesEqual(record.key, key)) return record;
      }
      if (first <= onceFirst) return undefined;
    }
    const row = this.sql.first(selectByKey, key, onceFirst, onceLast);
    return row && recordsOf(row)[0];
  }

  private index(): ResponseIndex {
    const index = this.cachedIndex ?? loadIndex(this.sql, this.progress.onceFirst, this.lastInRows);
    this.cachedIndex = index;
    this.account.isUsed = true;
    this.account.set(this.memoryBytes);
    return index;
  }

  /** Only a busy instance builds the filter. */
  private mayHave(index: ResponseIndex, fingerprint: number): boolean {
    if (!this.filter && ++this.scans < scansMax) return true;
    this.filter ??= new ResponseFilter(index.fingerprints);
    return this.filter.mayHave(fingerprint);
  }

  private dropFilter(): void {
    this.filter = null;
    this.scans = 0;
  }
}
