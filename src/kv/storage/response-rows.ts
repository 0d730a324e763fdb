/**
 * The rows of kv_once. A plain row holds one record, and SQLite's index finds it by its key. A packed row
 * holds consecutive records in `result`, and has the `seq` of the first and the `time` of the last.
 *
 * Packed records are found by 32-bit fingerprints of their keys, which are in the column `request`. Some
 * rows repeat the fingerprints of the rows before them, so that a few rows have the whole index.
 */
import { bytesEqual } from '../../common/util/bytes.ts';
import type { Row } from '../common/sql.ts';
import { ByteReader, ByteWriter, DamagedRow } from './bytes.ts';

export interface OnceRecord {
  readonly seq: number;
  readonly key: Uint8Array;
  readonly request: Uint8Array;
  /** Milliseconds since the epoch. */
  readonly time: number;
  /** An encoded OnceResult. */
  readonly result: Uint8Array;
}

/** The fingerprints of consecutive records, from the sequence number `first` on. */
export interface ResponseIndex {
  readonly first: number;
  readonly fingerprints: Int32Array;
}

/** The `key` of every packed row. No hash has this length. */
export const packedKey = Uint8Array.of(0xff);

/**
 * A row that reaches a multiple of one of these has the fingerprints since the previous multiple. So
 * at most 128 rows have those of 65,536 records, however large the records are.
 */
export const indexSpanMax = 1_024;
const indexSpans = [indexSpanMax, 32];

/** The most bytes that a packed record usually takes besides its result: hashes, time, lengths and fingerprints. */
export const packedOverheadBytes = 52;

export function fingerprintOf(key: Uint8Array): number {
  return key.reduce((hash, byte) => Math.imul(hash ^ byte, 0x01000193), 0);
}

export function recordsOf(row: Row): OnceRecord[] {
  const [seq, key, request, time, result] = row as [
    number,
    Uint8Array,
    Uint8Array,
    number,
    Uint8Array,
  ];
  if (!bytesEqual(key, packedKey)) return [{ seq, key, request, time, result }];
  const records: OnceRecord[] = [];
  for (const reader = new ByteReader(result); !reader.isAtEnd;)
    records.push({
      seq: seq + records.length,
      time: reader.number(),
      key: reader.blob(),
      request: reader.blob(),
      result: reader.blob(),
    });
  return records;
}

export function writeRecord(writer: ByteWriter, { time, key, request, result }: OnceRecord): void {
  writer.number(time);
  for (const part of [key, request, result]) writer.blob(part);
}

/** Encodes the part of the index that belongs into the row of the records `from` to `last`. */
export function encodeIndex(index: ResponseIndex, from: number, last: number): Uint8Array {
  const span = indexSpans.find((length) => last - (last % length) >= from) ?? 1;
  const first = Math.max(index.first, from - ((from - 1) % span));
  const part = index.fingerprints.slice(first - index.first, last + 1 - index.first);
  const writer = new ByteWriter();
  writer.number(first);
  writer.raw(new Uint8Array(part.buffer));
  return writer.view();
}

/** Decodes a row's part of the index, up to the record `last`. */
export function decodeIndex(data: Uint8Array, last: number): ResponseIndex {
  const reader = new ByteReader(data);
  const first = reader.number();
  const end = reader.at + (last + 1 - first) * Int32Array.BYTES_PER_ELEMENT;
  if (first > last || end > data.length)
    throw new DamagedRow(`kv: response ${last} is not indexed`);
  return {
    first,
    fingerprints: new Int32Array(new Uint8Array(data.subarray(reader.at, end)).buffer),
  };
}
