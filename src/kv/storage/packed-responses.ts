/** Reads the index of the packed rows of kv_once, and appends records to them. response-rows.ts has their format. */
import { bytesEqual } from '../../common/util/bytes.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import { ByteWriter } from './bytes.ts';
import {
  decodeIndex,
  encodeIndex,
  fingerprintOf,
  indexSpanMax,
  type OnceRecord,
  packedKey,
  packedOverheadBytes,
  type ResponseIndex,
  writeRecord,
} from './response-rows.ts';

/** Selects from the row that has a given record. */
export const selectOfRecord = (columns: string) =>
  perSet(({ once }) => `SELECT ${columns} FROM ${once} WHERE seq <= ? ORDER BY seq DESC LIMIT 1`);
export const selectRow = selectOfRecord('*');
const selectIndex = selectOfRecord('key, request');
export const insertRow = perSet(({ once }) => `INSERT INTO ${once} VALUES (?, ?, ?, ?, ?)`);
const updateRow = perSet(
  ({ once }) => `UPDATE ${once} SET request = ?, time = ?, result = ? WHERE seq = ?`,
);

/** Returns the fingerprints up to the record `last`. They begin at or before `from`, unless the packed rows begin later. */
export function loadIndex(sql: SetSql, from: number, last: number): ResponseIndex {
  const parts: ResponseIndex[] = [];
  let first = last + 1;
  while (first > from) {
    const [key, data] = (sql.first(selectIndex, first - 1) ?? []) as Uint8Array[];
    if (!data || !bytesEqual(key, packedKey)) break;
    const part = decodeIndex(data, first - 1);
    parts.push(part);
    first = part.first;
  }
  const fingerprints = new Int32Array(last + 1 - first);
  for (const part of parts) fingerprints.set(part.fingerprints, part.first - first);
  return { first, fingerprints };
}

/**
 * Returns the index with these further records, and without those before `from`. It may share its memory with
 * `index`, because copying a long queue for each save would cost more than the save.
 */
export function extendIndex(
  index: ResponseIndex,
  from: number,
  records: readonly OnceRecord[],
): ResponseIndex {
  const kept = index.fingerprints.subarray(Math.max(0, from - index.first));
  const length = kept.length + records.length;
  const hasRoom = kept.byteOffset + length * kept.BYTES_PER_ELEMENT <= kept.buffer.byteLength;
  const fingerprints = hasRoom
    ? new Int32Array(kept.buffer, kept.byteOffset, length)
    : new Int32Array(length + (length >> 3)).subarray(0, length);
  if (!hasRoom) fingerprints.set(kept);
  fingerprints.set(
    records.map(({ key }) => fingerprintOf(key)),
    kept.length,
  );
  return { first: index.first + index.fingerprints.length - kept.length, fingerprints };
}

/** Fills the last packed row, and then new ones. `index` must end with the records, which must not be empty. */
export function appendRecords(
  sql: SetSql,
  index: ResponseIndex,
  records: readonly OnceRecord[],
  rowBytesMax: number,
): void {
  const lastInRows = (records[0] as OnceRecord).seq - 1;
  const writer = new ByteWriter();
  let first = lastInRows + 1;
  // The index reaches into the last row only if that is packed and has a live record.
  const lastRow = index.first < first && sql.first(selectRow, lastInRows);
  if (lastRow) {
    first = lastRow[0] as number;
    writer.raw(lastRow[4] as Uint8Array);
  }
  const endRow = (last: number) => {
    const data = writer.take();
    const added = records[last - lastInRows - 1];
    if (added) {
      const columns = [encodeIndex(index, first, last), added.time, data];
      if (first <= lastInRows) sql.runIdempotent(updateRow, ...columns, first);
      else sql.runIdempotent(insertRow, first, packedKey, ...columns);
    }
    first = last + 1;
  };
  for (const record of records) {
    const bytes = writer.length + (record.seq - first) * Int32Array.BYTES_PER_ELEMENT;
    if (bytes + record.result.length + packedOverheadBytes > rowBytesMax) endRow(record.seq - 1);
    writeRecord(writer, record);
  }
  endRow(lastInRows + records.length);
}

/** Like `appendRecords`, for a snapshot's next records. It reads only the part of the index that their rows repeat. */
export function appendReceived(
  sql: SetSql,
  records: readonly OnceRecord[],
  rowBytesMax: number,
): void {
  const last = (records[0] as OnceRecord).seq - 1;
  const from = last - 2 * indexSpanMax;
  appendRecords(sql, extendIndex(loadIndex(sql, from, last), from, records), records, rowBytesMax);
}
