/**
 * The rows of raft_log. A row holds one entry, or several if it is packed, because the platform
 * bills rows and not bytes. The last row is rewritten until it is full.
 *
 * A packed row holds data entries of one term. A noop, a configuration, or an entry that is larger
 * than a packed row has its own row.
 *
 * The log may start within a packed row. That row stays until none of its entries is needed.
 *
 * A row may note the commit index at the time it was written, because the state machine's tables
 * lag behind. The note is encoded in the kind, as the number of uncommitted entries up to the row's
 * last one.
 */

import type { Row, Sql } from '../../kv/common/sql.ts';
import { parsedOnce } from '../../kv/common/table-sets.ts';
import { DamagedRow } from '../../kv/storage/bytes.ts';
import { payloadBytes } from '../../raft/log.ts';
import type { Entry, LogIndex, LogReader, Payload, Term } from '../../raft/types.ts';
import { unreachable } from '../../raft/types.ts';
import { decodeConfiguration, encodeConfiguration } from '../codec.ts';
import { allowPackedRows } from './schema.ts';

const kindNoop = 0;
const kindData = 1;
const kindConfiguration = 2;
const kindPacked = 3;
const kinds = 4;
const isPacked = `kind % ${kinds} = ${kindPacked}`;

/** The row that holds the entry ?1, if the log has that entry. */
const holder = '(SELECT max(idx) FROM raft_log WHERE idx <= ?1)';

/** Omits the data of an unpacked entry, which may be large. */
const selectRow = `SELECT idx, term, bytes_to, kind, CASE WHEN ${isPacked} THEN data END
  FROM raft_log`;
const selectHolder = `${selectRow} WHERE idx = ${holder}`;
const selectLast = `${selectRow} ORDER BY idx DESC LIMIT 1`;
const selectNoted = `${selectRow} WHERE kind >= ${kinds} ORDER BY idx DESC LIMIT 1`;

const selectEntries = parsedOnce(
  `SELECT idx, term, kind, data FROM raft_log
   WHERE idx >= coalesce(${holder}, 0) AND idx <= ?2 ORDER BY idx LIMIT ?3`,
);
const selectLastData = `SELECT idx, term, kind, data FROM raft_log
  WHERE idx >= coalesce(${holder}, 0) AND kind % ${kinds} IN (${kindData}, ${kindPacked})
  ORDER BY idx DESC LIMIT 1`;

/** bytes_to includes the first row's own data, so they are subtracted. */
const selectBytesBefore =
  'SELECT bytes_to - coalesce(length(data), 0) FROM raft_log ORDER BY idx LIMIT 1';

const insertRow = 'INSERT INTO raft_log VALUES (?, ?, ?, ?, ?)';
const updateKind = 'UPDATE raft_log SET kind = ? WHERE idx = ?';
const updateRow = 'UPDATE raft_log SET kind = ?, data = ?, bytes_to = ? WHERE idx = ?';

/** A packed row that holds the entry after ?1 stays. */
const deleteRows = `DELETE FROM raft_log WHERE idx <= ?1 AND NOT (
  ${isPacked} AND idx = (SELECT max(idx) FROM raft_log WHERE idx <= ?1 + 1))`;

interface LogRow {
  /** Index of its first entry. */
  readonly first: LogIndex;
  readonly term: Term;
  /** The total bytes of data up to and including this row, since the member was created. */
  bytesTo: number;
  /** The kind, including the commit note. */
  readonly kind: number;
  /** The data of each entry in a packed row, or null if the row is not packed. */
  readonly packed: Uint8Array[] | null;
}

const noRow: LogRow = { first: 0, term: 0, bytesTo: 0, kind: 0, packed: null };

interface LastRow extends LogRow {
  /** The number of the row's entries that are in the table. */
  saved: number;
}

export class LogRows implements LogReader {
  private readonly sql: Sql;
  private readonly packedBytesMax: number;
  private readonly isValid: (data: Uint8Array) => boolean;
  /** Read on first use. */
  private lastRow: LastRow | null = null;
  private isPackingAllowed = false;
  /** The commit index that new rows note. */
  private committed: LogIndex | null = null;

  /**
   * `packedBytesMax` is the size of a packed row, and 0 disables packing. `isValid` checks the data
   * of each entry that is read, so that a damaged one is neither applied nor sent to other members.
   */
  constructor(sql: Sql, packedBytesMax: number, isValid = (_data: Uint8Array) => true) {
    this.isValid = isValid;
    this.sql = sql;
    this.packedBytesMax = packedBytesMax;
  }

  /** `committed` is the commit index to note in the rows, or null for no note. */
  append(entries: readonly Entry[], committed: LogIndex | null = null): void {
    this.committed = committed;
    for (const entry of entries) {
      const last = this.readLast();
      const { payload } = entry;
      if (payload.type === 'data' && last.packed && this.mayJoin(last, entry)) {
        last.packed.push(payload.data);
        last.bytesTo += payload.data.length;
      } else {
        if (entry.index <= lastIndexOf(last)) throw new Error(`log: entry ${entry.index} is there`);
        this.save(last);
        this.begin(entry, last.bytesTo + payloadBytes(entry));
      }
    }
    if (this.lastRow) this.save(this.lastRow);
  }

  private mayJoin(last: LogRow, entry: Entry): boolean {
    if (entry.term !== last.term || entry.index !== lastIndexOf(last) + 1) return false;
    const bytes = packedBytes(last.packed ?? []) + lengthBytes + payloadBytes(entry);
    return bytes <= this.packedBytesMax;
  }

  private begin({ index, term, payload }: Entry, bytesTo: number): void {
    const row = { first: index, term, bytesTo, kind: 0 };
    if (payload.type === 'data' && packedBytes([payload.data]) <= this.packedBytesMax)
      this.lastRow = { ...row, packed: [payload.data], saved: 0 };
    else {
      const [kind, data] = encodePayload(payload);
      this.sql.run(insertRow, index, term, this.noted(kind, index), data, bytesTo);
      this.lastRow = { ...row, packed: null, saved: 1 };
    }
  }

  private save(row: LastRow): void {
    const { first, term, bytesTo, packed, saved } = row;
    if (!packed || saved === packed.length) return;
    const kind = this.noted(kindPacked, lastIndexOf(row));
    if (saved > 0) this.sql.run(updateRow, kind, pack(packed), bytesTo, first);
    else {
      if (!this.isPackingAllowed) allowPackedRows(this.sql);
      this.isPackingAllowed = true;
      this.sql.run(insertRow, first, term, kind, pack(packed), bytesTo);
    }
    row.saved = packed.length;
  }

  /** Notes the commit index in the last row. Writes one row. */
  noteCommitted(committed: LogIndex): void {
    const row = readRow(this.sql, selectLast);
    if (!row) return;
    this.committed = committed;
    this.sql.run(updateKind, this.noted(row.kind % kinds, lastIndexOf(row)), row.first);
  }

  private noted(kind: number, last: LogIndex): number {
    if (this.committed === null) return kind;
    return kind + kinds * (1 + Math.max(0, last - this.committed));
  }

  /** The commit index in the newest row that has a note, or 0 if none has. */
  get committedThen(): LogIndex {
    const row = readRow(this.sql, selectNoted);
    return row ? lastIndexOf(row) + 1 - Math.floor(row.kind / kinds) : 0;
  }

  private readLast(): LastRow {
    if (this.lastRow) return this.lastRow;
    const row = readRow(this.sql, selectLast) ?? noRow;
    this.lastRow = { ...row, saved: row.packed?.length ?? 1 };
    return this.lastRow;
  }

  /** Deletes the entries from `from` on. */
  truncate(from: LogIndex): void {
    const row = this.rowOf(from);
    this.sql.run('DELETE FROM raft_log WHERE idx >= ?', from);
    if (row?.packed && row.first < from) {
      const removed = row.packed.splice(from - row.first);
      const kind = row.kind < kinds ? row.kind : row.kind - kinds * removed.length;
      this.sql.run(updateRow, kind, pack(row.packed), row.bytesTo - sizeOf(removed), row.first);
    }
    this.lastRow = null;
  }

  /** Deletes the rows that hold nothing after `index`. */
  deleteUpTo(index: LogIndex): void {
    this.sql.run(deleteRows, index);
  }

  /** Overwrites the entries up to `start` that stay in a packed row. Nothing reads them, but they hold deleted values. */
  eraseUpTo(start: LogIndex): void {
    const row = this.rowOf(start);
    if (!row?.packed) return;
    const packed = row.packed.map((data, at) =>
      row.first + at <= start ? new Uint8Array(data.length) : data,
    );
    this.sql.run(updateRow, row.kind, pack(packed), row.bytesTo, row.first);
    this.lastRow = null;
  }

  clear(): void {
    this.sql.run('DELETE FROM raft_log');
    this.lastRow = null;
  }

  /**
   * The bytes of data in all entries that this member has ever written. Reads one row per instance.
   */
  get bytesEver(): number {
    return this.readLast().bytesTo;
  }

  /** Bytes of data in the entries that follow the first one after `index`. Reads two rows. */
  bytesAfter(index: LogIndex): number {
    const row = this.rowOf(index + 1);
    if (!row) return 0;
    const later = row.packed?.slice(index + 2 - row.first) ?? [];
    return this.bytesEver - row.bytesTo + sizeOf(later);
  }

  /** Bytes of data in the entries from `from` on. Reads up to three rows. */
  bytesFrom(from: LogIndex): number {
    return this.rowOf(from - 1) ? this.bytesAfter(from - 2) : this.bytes();
  }

  /** Bytes of data in all entries, roughly. Reads two rows. */
  bytes(): number {
    const first = this.sql.first(selectBytesBefore);
    return first ? this.bytesEver - Number(first[0]) : 0;
  }

  /** Returns the data of the last data entry at or after `from`, or undefined if there is none. */
  lastData(from: LogIndex): Uint8Array | undefined {
    const row = this.sql.first(selectLastData, from);
    const last = row && entriesOf(row).at(-1);
    return last && last.index >= from && last.payload.type === 'data'
      ? last.payload.data
      : undefined;
  }

  term(index: LogIndex): Term | undefined {
    const row = this.rowOf(index);
    return row && index <= lastIndexOf(row) ? row.term : undefined;
  }

  entries(from: LogIndex, to: LogIndex, maxBytes: number, maxCount: number): Entry[] {
    const entries: Entry[] = [];
    let bytes = 0;
    for (const row of this.sql.iterate(selectEntries, from, to, maxCount))
      for (const entry of entriesOf(row)) {
        if (entry.index < from) continue;
        bytes += payloadBytes(entry);
        const isFull = entries.length === maxCount || (entries.length > 0 && bytes > maxBytes);
        if (isFull || entry.index > to) return entries;
        if (entry.payload.type === 'data' && !this.isValid(entry.payload.data))
          throw new DamagedRow(`log entry ${entry.index} cannot be decoded`);
        entries.push(entry);
      }
    return entries;
  }

  /** The row that holds the entry, if the log has that entry. */
  private rowOf(index: LogIndex): LogRow | undefined {
    return readRow(this.sql, selectHolder, index);
  }
}

/** Returns the last entry's index and term, or undefined if the log is empty. */
export function endOfLog(sql: Pick<Sql, 'first'>): { index: LogIndex; term: Term } | undefined {
  const row = readRow(sql, selectLast);
  return row && { index: lastIndexOf(row), term: row.term };
}

function readRow(
  sql: Pick<Sql, 'first'>,
  query: string,
  ...bindings: number[]
): LogRow | undefined {
  const row = sql.first(query, ...bindings);
  if (!row) return undefined;
  const [first, term, bytesTo, kind, data] = row;
  return {
    first: Number(first),
    term: Number(term),
    bytesTo: Number(bytesTo),
    kind: Number(kind),
    packed: data instanceof Uint8Array ? unpack(data) : null,
  };
}

function lastIndexOf({ first, packed }: LogRow): LogIndex {
  return first + (packed?.length ?? 1) - 1;
}

function entriesOf([index, rowTerm, noted, data]: Row): Entry[] {
  const [first, term, kind] = [Number(index), Number(rowTerm), Number(noted) % kinds];
  if (kind !== kindPacked)
    return [{ index: first, term, payload: decodePayload(kind, data as Uint8Array | null) }];
  return unpack(data as Uint8Array).map((entryData, at) => ({
    index: first + at,
    term,
    payload: { type: 'data', data: entryData },
  }));
}

function sizeOf(data: readonly Uint8Array[]): number {
  return data.reduce((sum, { length }) => sum + length, 0);
}

/** In a packed row, each entry's data is prefixed with its big-endian length. */
const lengthBytes = 4;

function packedBytes(entries: readonly Uint8Array[]): number {
  return sizeOf(entries) + lengthBytes * entries.length;
}

function pack(entries: readonly Uint8Array[]): Uint8Array {
  const row = new Uint8Array(packedBytes(entries));
  const view = new DataView(row.buffer);
  let at = 0;
  for (const data of entries) {
    view.setUint32(at, data.length);
    row.set(data, at + lengthBytes);
    at += lengthBytes + data.length;
  }
  return row;
}

function unpack(row: Uint8Array): Uint8Array[] {
  const view = new DataView(row.buffer, row.byteOffset, row.length);
  const entries: Uint8Array[] = [];
  for (let at = 0; at < row.length;) {
    const begin = at + lengthBytes;
    at = begin < row.length ? begin + view.getUint32(at) : begin;
    // No entry is empty. Zeroed bytes would otherwise count as entries, and move the end of the log.
    if (at === begin || at > row.length) throw new DamagedRow('a log row cannot be decoded');
    entries.push(row.subarray(begin, at));
  }
  return entries;
}

function encodePayload(payload: Payload): [number, Uint8Array | null] {
  switch (payload.type) {
    case 'noop':
      return [kindNoop, null];
    case 'data':
      return [kindData, payload.data];
    case 'configuration':
      return [kindConfiguration, encodeConfiguration(payload.configuration)];
    default:
      return unreachable(payload);
  }
}

function decodePayload(kind: number, data: Uint8Array | null): Payload {
  if (kind === kindData && data) return { type: 'data', data };
  if (kind === kindConfiguration && data)
    return { type: 'configuration', configuration: decodeConfiguration(data) };
  if (kind === kindNoop) return { type: 'noop' };
  throw new DamagedRow(`log entry of unknown kind ${kind}`);
}
