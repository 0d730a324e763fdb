/**
 * The sender's side of a snapshot: a view of the state machine as it was when the snapshot was
 * opened, read in chunks.
 *
 * Opening a snapshot writes one row and copies nothing. The versions up to its revision never
 * change, and none is deleted while it is open. Deleted leases, changed records and evicted results
 * keep their rows. So every chunk can be recreated at any time, even after a restart.
 *
 * Several snapshots may be open, each in its own slot: one for another member, and the others for
 * clients. A client's snapshot may have the keys as they were at an earlier revision. Even then, it
 * has the current leases, users and other records. A key whose lease has since expired appears as
 * deleted, because nobody would ever delete it. The results of idempotent commands are omitted, and
 * so are the calls that later revisions have scheduled.
 */

import { create } from '@bufbuild/protobuf';
import {
  type SnapshotHeader,
  type SnapshotVersion,
  SnapshotVersionSchema,
} from '../../common/gen/snapshot_pb.js';
import { deadlineOf } from '../../common/keys/fixed-leases.ts';
import { beginning, type Position } from '../common/position.ts';
import { isScheduledAfter } from '../state/calls.ts';
import { replacedLease } from '../state/ended-leases.ts';
import type { FixedLease } from '../state/fixed-leases.ts';
import type { LeasePosition } from '../state/leases.ts';
import type { RecordPosition, StateRecord } from '../state/state-record.ts';
import type { Store } from '../state/store.ts';
import type { OnceRecord } from '../storage/response-rows.ts';
import {
  decodeHeader,
  encodeChunk,
  encodeHeader,
  encodeRecordChunk,
  formats,
  headerBytesMax,
  headerOf,
  leaseBytesMax,
  onceOverheadBytes,
  recordOverheadBytes,
  toSnapshotVersion,
  versionOverheadBytes,
} from './format.ts';

/** The state after the entry at `appliedIndex`. */
export interface SnapshotMeta {
  readonly id: string;
  readonly appliedIndex: number;
  readonly revision: number;
}

export interface Chunk {
  readonly data: Uint8Array;
  /** The cursor of the next chunk, or null if this is the last one. */
  readonly next: string | null;
}

/**
 * The most versions and leases in a chunk. Each costs a seek here and rows at the receiver, however
 * small it is.
 */
export const recordsPerChunkMax = 200;

const selectSnapshot = 'SELECT id, header FROM kv_snapshot WHERE one = ?';
const insertSnapshot = 'INSERT INTO kv_snapshot VALUES (?, ?, ?)';
const deleteSnapshot = 'DELETE FROM kv_snapshot WHERE one = ?';
/** This limit is low because each result may take several kilobytes, and the whole page is read. */
const oncesPerChunkMax = 250;
const recordsPerPageMax = 250;

const firstLease: LeasePosition = { id: '', grant: 0 };
const firstRecord: RecordPosition = { kind: -1, name: '', since: 0 };

export class SnapshotSource {
  private readonly store: Store;
  private readonly slot: number;
  /** The kinds of records that the snapshot omits. */
  private readonly hidden: ReadonlySet<number>;
  private readonly saveProgress: () => void;
  private header: SnapshotHeader | null = null;
  private meta: SnapshotMeta | null = null;

  constructor(
    store: Store,
    slot: number,
    saveProgress: () => void,
    hidden: ReadonlySet<number> = new Set(),
  ) {
    this.store = store;
    this.slot = slot;
    this.saveProgress = saveProgress;
    this.hidden = hidden;
    const row = store.sql.common.first(selectSnapshot, slot);
    if (row) this.markOpen(row[0] as string, decodeHeader(row[1] as Uint8Array));
  }

  get open(): SnapshotMeta | null {
    return this.meta;
  }

  /**
   * Opens a view of the applied state, with the keys at `revision`, or at the current revision if
   * it is 0. A slot holds one snapshot, so the caller must close the previous one first.
   */
  begin(id: string, revision = 0, nowMs: number | null = 0): SnapshotMeta {
    if (this.meta) throw new Error(`kv: snapshot ${this.meta.id} is still open`);
    // Saving first ensures that no restart can roll back versions that the snapshot contains.
    this.saveProgress();
    const header = headerOf(this.store.progress, revision);
    header.openedMs = nowMs === null ? header.timeMs : BigInt(nowMs);
    this.store.sql.common.run(insertSnapshot, this.slot, id, encodeHeader(header));
    return this.markOpen(id, header);
  }

  end(): void {
    if (!this.meta) return;
    this.store.sql.common.run(deleteSnapshot, this.slot);
    this.meta = null;
    this.header = null;
    this.store.snapshots.set(this.slot, null);
  }

  read(id: string, cursor: string, maxBytes: number): Chunk | null {
    const { meta, header } = this;
    const after = cursor === '' ? beginning : parseCursor(cursor);
    if (!meta || !header || meta.id !== id || !after) return null;
    const first = cursor === '' ? header : null;
    if ('kind' in after) return this.recordChunk(after, maxBytes - headerBytesMax);
    if ('fixed' in after) return this.fixedChunk(after.fixed, maxBytes - headerBytesMax);
    if ('once' in after) return this.onceChunk(after.once, maxBytes - headerBytesMax);
    if ('grant' in after) return this.leaseChunk(first, [], after, maxBytes - headerBytesMax);
    return this.versionChunk(first, after, maxBytes - headerBytesMax);
  }

  /**
   * Leases follow after all versions, so the chunk with the last versions may hold some leases,
   * too.
   */
  private versionChunk(first: SnapshotHeader | null, after: Position, maxBytes: number): Chunk {
    const versions: SnapshotVersion[] = [];
    const recovered: FixedLease[] = [];
    let bytesLeft = maxBytes;
    let last = after;
    const lastRev = (this.meta as SnapshotMeta).revision;
    const { openedMs, timeMs } = this.header as SnapshotHeader;
    for (const found of this.store.versions.after(after, lastRev)) {
      const { rev, sub, key, lease } = found;
      const isAttached =
        lease !== '' && !found.isReplaced && this.store.versions.at(key, lastRev)?.rev === rev;
      const stored = toSnapshotVersion(found, isAttached);
      const lacksLease = this.lacksLease(stored);
      // A clock may have been wrong, so even a lease that seems overdue is left for the copy to expire.
      const time = Math.max(0, Math.min(Number(openedMs || timeMs), deadlineOf(lease) - 1));
      const fixed = lacksLease ? replacedLease(this.store, found, lastRev, time) : null;
      const version = lacksLease && !fixed ? asDeleted(stored) : stored;
      bytesLeft -= version.key.length + (version.value?.length ?? 0) + versionOverheadBytes;
      bytesLeft -= 3 * version.who.length + (fixed ? leaseBytesMax : 0);
      if (bytesLeft < 0 && versions.length > 0)
        return { data: encodeChunk(first, versions, recovered), next: versionCursor(last) };
      versions.push(version);
      if (fixed) recovered.push(fixed);
      last = { rev, sub };
      if (versions.length === recordsPerChunkMax)
        return { data: encodeChunk(first, versions, recovered), next: versionCursor(last) };
    }
    if (recovered.length > 0)
      return { data: encodeChunk(first, versions, recovered), next: leaseCursor(firstLease) };
    return this.leaseChunk(first, versions, firstLease, bytesLeft);
  }

  private lacksLease({ attached, lease }: SnapshotVersion): boolean {
    if (!attached || !this.header?.isPast) return false;
    const { leases, fixed } = this.store;
    return !leases.isInSnapshot(lease, this.index) && !fixed.isInSnapshot(lease, this.index);
  }

  private leaseChunk(
    first: SnapshotHeader | null,
    versions: SnapshotVersion[],
    after: LeasePosition,
    maxBytes: number,
  ): Chunk {
    const leasesThatFit = Math.floor(Math.max(0, maxBytes) / leaseBytesMax);
    const rowsMax = Math.min(leasesThatFit, recordsPerChunkMax - versions.length);
    const { leases, next } = this.store.leases.snapshotPage(
      this.index,
      after,
      Math.max(1, rowsMax),
    );
    // No lease fits beside the versions. If there are any, the next chunk begins with them.
    const isFull = rowsMax === 0 && versions.length > 0;
    if (isFull && (leases.length > 0 || next))
      return { data: encodeChunk(first, versions, []), next: leaseCursor(after) };
    const data = encodeChunk(first, versions, leases);
    return { data, next: next ? leaseCursor(next) : this.firstFixed() };
  }

  private firstFixed(): string | null {
    const hasFixed =
      (this.header as SnapshotHeader).format >= formats.deadlines &&
      this.store.fixed.snapshotPage(this.index, '', 1).length > 0;
    return hasFixed ? fixedCursor('') : this.firstOnce();
  }

  private fixedChunk(after: string, maxBytes: number): Chunk {
    const limit = Math.max(1, Math.min(recordsPerChunkMax, Math.floor(maxBytes / leaseBytesMax)));
    const leases = this.store.fixed.snapshotPage(this.index, after, limit + 1);
    const last = leases.length > limit ? leases[limit - 1] : undefined;
    const data = encodeChunk(null, [], leases.slice(0, limit));
    return { data, next: last ? fixedCursor(last[0]) : this.firstOnce() };
  }

  /** The results of idempotent commands follow the leases, in chunks of their own. */
  private firstOnce(): string | null {
    const { onceFirst, onceLast } = this.header as SnapshotHeader;
    return onceFirst <= onceLast ? onceCursor(Number(onceFirst)) : this.firstRecord();
  }

  /** The small records come last, in chunks of their own. */
  private firstRecord(): string | null {
    if ((this.header as SnapshotHeader).format < formats.records) return null;
    const { rows, next } = this.store.records.snapshotPage(this.index, firstRecord, 1);
    return rows.length === 0 && next === null ? null : recordCursor(firstRecord);
  }

  private recordChunk(after: RecordPosition, maxBytes: number): Chunk {
    const { rows, next } = this.store.records.snapshotPage(this.index, after, recordsPerPageMax);
    const { isPast, revision } = this.header as SnapshotHeader;
    const fitting: StateRecord[] = [];
    let bytesLeft = maxBytes;
    for (const row of rows) {
      if (this.hidden.has(row.kind) || (isPast && isScheduledAfter(row, Number(revision))))
        continue;
      bytesLeft -= row.data.length + 3 * row.name.length + recordOverheadBytes;
      const last = fitting.at(-1);
      if (bytesLeft < 0 && last)
        return { data: encodeRecordChunk(fitting), next: recordCursor(last) };
      fitting.push(row);
    }
    return { data: encodeRecordChunk(fitting), next: next && recordCursor(next) };
  }

  private get index(): number {
    return (this.meta as SnapshotMeta).appliedIndex;
  }

  private onceChunk(from: number, maxBytes: number): Chunk {
    const last = Number((this.header as SnapshotHeader).onceLast);
    const onces: OnceRecord[] = [];
    let bytesLeft = maxBytes;
    for (const record of this.store.responses.page(from, last, oncesPerChunkMax)) {
      bytesLeft -= record.result.length + onceOverheadBytes;
      if (bytesLeft < 0 && onces.length > 0) break;
      onces.push(record);
    }
    const next = (onces.at(-1)?.seq ?? last) + 1;
    return {
      data: encodeChunk(null, [], [], onces),
      next: next <= last ? onceCursor(next) : this.firstRecord(),
    };
  }

  private markOpen(id: string, header: SnapshotHeader): SnapshotMeta {
    this.header = header;
    this.meta = {
      id,
      appliedIndex: Number(header.appliedIndex),
      revision: Number(header.revision),
    };
    this.store.snapshots.set(this.slot, this.meta.appliedIndex);
    return this.meta;
  }
}

function asDeleted({ rev, sub, key, timeMs, who }: SnapshotVersion): SnapshotVersion {
  return create(SnapshotVersionSchema, { rev, sub, key, timeMs, who });
}

function fixedCursor(after: string): string {
  return `!${after}`;
}

function versionCursor({ rev, sub }: Position): string {
  return `${rev}.${sub}`;
}

function leaseCursor({ id, grant }: LeasePosition): string {
  return `${id}/${grant}`;
}

function onceCursor(seq: number): string {
  return `#${seq}`;
}

interface OncePosition {
  /** The sequence number of the next stored result. */
  readonly once: number;
}

function recordCursor({ kind, name, since }: RecordPosition): string {
  return `@${kind}.${since}.${name}`;
}

/** A cursor comes back from the receiver, and another release may have created it. */
function parseCursor(
  cursor: string,
): Position | LeasePosition | OncePosition | RecordPosition | { readonly fixed: string } | null {
  if (/^!\d{0,19}$/.test(cursor)) return { fixed: cursor.slice(1) };
  const [, kind, since, name] = /^@(-?\d{1,3})\.(\d{1,15})\.(.*)$/s.exec(cursor) ?? [];
  if (kind !== undefined && name !== undefined)
    return { kind: Number(kind), name, since: Number(since) };
  const [, seq] = /^#(\d{1,15})$/.exec(cursor) ?? [];
  if (seq !== undefined) return { once: Number(seq) };
  const [, rev, sub] = /^(\d{1,15})\.(\d{1,15})$/.exec(cursor) ?? [];
  if (rev !== undefined && sub !== undefined) return { rev: Number(rev), sub: Number(sub) };
  const [, id, grant] = /^(-?\d{0,19})\/(\d{1,15})$/.exec(cursor) ?? [];
  return id === undefined || grant === undefined ? null : { id, grant: Number(grant) };
}
