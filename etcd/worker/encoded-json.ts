/**
 * Writes an encoded message as JSON without decoding it into objects, which would take two to three
 * times as long.
 *
 * The text is that of `toJsonString` for the bytes of `toBinary`: fields come in the order of their
 * numbers, those of a list one after another, and none with its default value.
 */
import { type DescField, type DescMessage, ScalarType } from '@bufbuild/protobuf';
import { BinaryReader, base64Encode, WireType } from '@bufbuild/protobuf/wire';

/** An encoded message, and the position of its reader. */
interface Source {
  readonly bytes: Uint8Array;
  at: number;
}

/** Writes the value that follows the tag of a field. */
type WriteValue = (source: Source) => string;

interface FieldWriter {
  /** The field's quoted name and the colon. */
  readonly name: string;
  readonly isList: boolean;
  readonly write: WriteValue;
}

/** Indexed by field number. */
type FieldWriters = (FieldWriter | undefined)[];

const writerCache = new Map<DescMessage, FieldWriters>();

export function encodedToJson(desc: DescMessage, bytes: Uint8Array): string {
  return writeMessage(writersOf(desc), { bytes, at: 0 }, bytes.length);
}

function writersOf(desc: DescMessage): FieldWriters {
  let writers = writerCache.get(desc);
  if (writers === undefined) {
    writers = [];
    // Cached before its fields are visited, because transaction responses are recursive.
    writerCache.set(desc, writers);
    for (const field of desc.fields) {
      const isList = field.fieldKind === 'list';
      writers[field.number] = { name: `"${field.name}":`, isList, write: valueWriter(field) };
    }
  }
  return writers;
}

function writeMessage(writers: FieldWriters, source: Source, end: number): string {
  let text = '';
  let openList = 0;
  while (source.at < end) {
    const tag = uint32(source);
    const number = tag >>> 3;
    const field = writers[number];
    // A member of a newer version may send fields that have no name here.
    if (field === undefined) skip(source, tag & 7);
    else if (number === openList) text += `,${field.write(source)}`;
    else {
      if (openList !== 0) text += ']';
      openList = field.isList ? number : 0;
      const before = text === '' ? '' : ',';
      text += `${before}${field.name}${field.isList ? '[' : ''}${field.write(source)}`;
    }
  }
  if (source.at > end) throw new RangeError('an encoded message is truncated');
  return `{${text}${openList === 0 ? '' : ']'}}`;
}

function valueWriter(field: DescField): WriteValue {
  if (field.message !== undefined) {
    const writers = writersOf(field.message);
    return (source) => {
      const length = uint32(source);
      return writeMessage(writers, source, source.at + length);
    };
  }
  if (field.enum !== undefined) {
    const names = new Map(field.enum.values.map(({ number, name }) => [number, `"${name}"`]));
    return (source) => {
      const value = uint32(source) | 0;
      return names.get(value) ?? String(value);
    };
  }
  switch (field.scalar) {
    case ScalarType.BYTES:
      return (source) => `"${base64Encode(delimited(source))}"`;
    case ScalarType.STRING:
      return (source) => JSON.stringify(decoder.decode(delimited(source)));
    case ScalarType.INT64:
    case ScalarType.UINT64: {
      const isSigned = field.scalar === ScalarType.INT64;
      const long = longWriter(isSigned);
      return (source) => `"${shortNumber(source) ?? long(source)}"`;
    }
    case ScalarType.UINT32:
      return (source) => String(uint32(source));
    case ScalarType.INT32:
      return (source) => String(uint32(source) | 0);
    case ScalarType.BOOL:
      return (source) => String(uint32(source) !== 0);
    default:
      throw new Error(`unsupported field in an etcd response: ${field}`);
  }
}

const decoder = new TextDecoder('utf-8', { fatal: false, ignoreBOM: true });

function delimited(source: Source): Uint8Array {
  const length = uint32(source);
  const start = source.at;
  source.at += length;
  return source.bytes.subarray(start, source.at);
}

function skip(source: Source, wireType: number): void {
  if (wireType === WireType.LengthDelimited) delimited(source);
  else if (wireType === WireType.Varint) longNumber(source, false);
  else source.at += wireType === WireType.Bit64 ? 8 : 4;
}

/**
 * Reads a number up to 2^49, which needs no bigint. Returns null, without advancing, if the number
 * may be larger.
 */
function shortNumber(source: Source): number | null {
  const { bytes, at } = source;
  let value = 0;
  let unit = 1;
  for (let length = 1; length <= 7; length += 1) {
    const byte = bytes[at + length - 1] ?? 0;
    value += (byte & 0x7f) * unit;
    unit *= 0x80;
    if (byte >= 0x80) continue;
    source.at = at + length;
    return value;
  }
  return null;
}

/** Remembers the last number, because every header repeats the IDs of its cluster and member. */
function longWriter(isSigned: boolean): WriteValue {
  let encoded = new Uint8Array();
  let text = '';
  return (source) => {
    const { bytes, at } = source;
    let same = 0;
    while (same < encoded.length && encoded[same] === bytes[at + same]) same += 1;
    if (same > 0 && same === encoded.length) source.at += same;
    else {
      text = String(longNumber(source, isSigned));
      encoded = bytes.slice(at, source.at);
    }
    return text;
  };
}

function longNumber(source: Source, isSigned: boolean): bigint | string {
  const reader = new BinaryReader(source.bytes.subarray(source.at));
  const value = isSigned ? reader.int64() : reader.uint64();
  source.at += reader.pos;
  return value;
}

/** Negative numbers of 32 bits take ten bytes; their lower half is returned. */
function uint32(source: Source): number {
  const short = shortNumber(source);
  return short ?? Number(BigInt.asUintN(32, BigInt(longNumber(source, false))));
}
