/**
 * Reads and writes protobuf fields by hand, which is faster than protobuf-es. All tags are one byte
 * long.
 */

import { WireType } from '@bufbuild/protobuf/wire';

/** The tag of a length-delimited field: bytes, a string or a message. */
export function tagOf({ number }: { readonly number: number }): number {
  return (number << 3) | WireType.LengthDelimited;
}

/** The tag of a varint field: a number or a boolean. */
export function numberTagOf({ number }: { readonly number: number }): number {
  return (number << 3) | WireType.Varint;
}

export interface Field {
  /** Where the contents begin and end. */
  readonly from: number;
  readonly end: number;
}

/** A length of four bytes is enough for any request. */
const lastShift = 21;

/** Returns the bounds of the field at `at`, or null if it is truncated or has another tag. */
export function fieldAt(data: Uint8Array, at: number, tag: number): Field | null {
  if (data[at] !== tag) return null;
  let from = at + 1;
  let length = 0;
  for (let shift = 0; shift <= lastShift; shift += 7) {
    const byte = data[from];
    if (byte === undefined) return null;
    from += 1;
    length |= (byte & 0x7f) << shift;
    if (byte >= 0x80) continue;
    const end = from + length;
    return end <= data.length ? { from, end } : null;
  }
  return null;
}

/** The size of a field whose contents have this length. */
export function fieldBytes(length: number): number {
  return 1 + varintBytes(length) + length;
}

/** Writes a field's tag and length, and returns the offset of its contents. */
export function writeFieldHeader(
  bytes: Uint8Array,
  at: number,
  tag: number,
  length: number,
): number {
  bytes[at] = tag;
  return writeVarint(bytes, at + 1, length);
}

/** Returns the offset after the field. */
export function writeField(
  bytes: Uint8Array,
  at: number,
  tag: number,
  contents: Uint8Array,
): number {
  const start = writeFieldHeader(bytes, at, tag, contents.length);
  bytes.set(contents, start);
  return start + contents.length;
}

export function encodedField(tag: number, contents: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(fieldBytes(contents.length));
  writeField(bytes, 0, tag, contents);
  return bytes;
}

/** A message with this repeated field, followed by the encoded fields in `rest`. */
export function encodedList(
  tag: number,
  items: readonly Uint8Array[],
  rest?: Uint8Array,
): Uint8Array {
  let length = rest?.length ?? 0;
  for (const item of items) length += fieldBytes(item.length);
  const bytes = new Uint8Array(length);
  let at = 0;
  for (const item of items) at = writeField(bytes, at, tag, item);
  if (rest) bytes.set(rest, at);
  return bytes;
}

/** Returns views of the items of such a message, or null if it has other fields. */
export function itemsIn(data: Uint8Array, tag: number): Uint8Array[] | null {
  const items: Uint8Array[] = [];
  for (let at = 0; at < data.length;) {
    const item = fieldAt(data, at, tag);
    if (item === null) return null;
    items.push(data.subarray(item.from, item.end));
    at = item.end;
  }
  return items;
}

export function encodedNumber(tag: number, value: number): Uint8Array {
  const bytes = new Uint8Array(1 + varintBytes(value));
  bytes[0] = tag;
  writeVarint(bytes, 1, value);
  return bytes;
}

export function varintBytes(value: number): number {
  let length = 1;
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 0x80)) length += 1;
  return length;
}

/** Returns the offset after the number. Revisions may have more than 32 bits. */
export function writeVarint(bytes: Uint8Array, start: number, value: number): number {
  let at = start;
  let rest = value;
  for (; rest >= 0x80; rest = Math.floor(rest / 0x80)) {
    bytes[at] = (rest % 0x80) + 0x80;
    at += 1;
  }
  bytes[at] = rest;
  return at + 1;
}

/** The size of an int64 that may need all of its bits, such as a lease ID. */
export function longBytes(value: bigint): number {
  return value < 0n ? 10 : Math.ceil(value.toString(2).length / 7);
}

/** Returns the offset after the int64. */
export function writeLong(bytes: Uint8Array, start: number, value: bigint): number {
  let at = start;
  let rest = BigInt.asUintN(64, value);
  for (; rest >= 0x80n; rest >>= 7n) {
    bytes[at] = Number(rest & 0x7fn) | 0x80;
    at += 1;
  }
  return writeVarint(bytes, at, Number(rest));
}

/** Reads a number of up to 53 bits, and returns it with the offset after it. */
export function readVarint(bytes: Uint8Array, start: number): { value: number; end: number } {
  let value = 0;
  let at = start;
  for (let factor = 1; ; factor *= 0x80) {
    const byte = bytes[at] ?? 0;
    value += (byte & 0x7f) * factor;
    at += 1;
    if (byte < 0x80) return { value, end: at };
  }
}
