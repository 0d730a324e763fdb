/**
 * Turns a JSON value into a protobuf message, by the schema and by etcd's rules.
 *
 * protobuf-es has `fromJson`, but it differs from etcd. It refuses `"1e2"` for an int64 and `"1"`
 * for an enum. It accepts `" 1 "`, `"0x1"` and `""` for an int64, and spaces in base64. With
 * `ignoreUnknownFields` it also ignores unknown enum names. Rewriting the value first would take a
 * second walk over it.
 */
import {
  create,
  type DescField,
  type DescMessage,
  type MessageShape,
  ScalarType,
  toBinary,
} from '@bufbuild/protobuf';
import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import { keepShape } from '../../src/common/util/keep-shape.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { decodeBase64 } from '../../src/router/http/base64.ts';
import {
  type FieldNames,
  findDuplicateField,
  type NamedField,
} from '../../src/router/http/json-names.ts';
import { LongNumber, parseFirstValue } from '../../src/router/http/json-text.ts';

/** The deepest useful request has 16 nested transactions. */
const depthMax = 100;

/** Thrown when a number needs the digits that JSON.parse has already lost. */
class NeedsDigits extends Error {}

/** Reads the first JSON value of `text` as a message. Throws BadMessage. */
export function readMessage<D extends DescMessage>(desc: D, text: string): MessageShape<D> {
  const { read, fields } = readerFor(desc);
  let message: unknown;
  try {
    message = read(parseFirstValue(text), 0);
  } catch (error) {
    if (!(error instanceof NeedsDigits)) throw error;
    message = read(parseFirstValue(text, true), 0);
  }
  const duplicate = findDuplicateField(text, fields);
  if (duplicate !== null) throw new BadMessage(`proto: duplicate field "${duplicate}"`);
  return message as MessageShape<D>;
}

/** A message is never longer encoded than as JSON, so only long texts have to be measured. */
export function encodedSize<D extends DescMessage>(
  desc: D,
  message: MessageShape<D>,
  textLength: number,
): number {
  return textLength <= maxMessageBytes ? textLength : toBinary(desc, message).length;
}

type Fields = Record<string, unknown>;
type ReadValue = (json: unknown, depth: number) => unknown;

interface FieldReader extends NamedField {
  readonly field: DescField;
  /** The property of the message: that of the field itself, or of its oneof. */
  readonly property: string;
  readonly oneofCase: string | null;
  readonly read: ReadValue;
}

interface MessageReader {
  readonly fields: FieldNames;
  readonly read: ReadValue;
}

const readers = new Map<DescMessage, MessageReader>();

function readerFor(desc: DescMessage): MessageReader {
  let reader = readers.get(desc);
  if (reader === undefined) {
    const fields = new Map<string, FieldReader>();
    reader = { fields, read: (json, depth) => readObject(desc, fields, json, depth) };
    // Cached before its fields are visited, because transactions are recursive.
    readers.set(desc, reader);
    keepShape(create(desc));
    if (desc.fields.length > 32) throw new Error(`more fields than bits: ${desc.typeName}`);
    for (const [index, field] of desc.fields.entries()) {
      const fieldReader = {
        bit: 1 << index,
        inside: field.message === undefined ? null : readerFor(field.message).fields,
        field,
        property: field.oneof?.localName ?? field.localName,
        oneofCase: field.oneof === undefined ? null : field.localName,
        read: valueReader(field),
      };
      // Both spellings are accepted: range_end and rangeEnd.
      fields.set(field.name, fieldReader).set(field.jsonName, fieldReader);
    }
  }
  return reader;
}

function readObject(
  desc: DescMessage,
  fields: ReadonlyMap<string, FieldReader>,
  json: unknown,
  depth: number,
): unknown {
  if (typeof json !== 'object' || json === null || Array.isArray(json)) {
    throw new BadMessage(
      `proto: syntax error: unexpected token ${preview(json)} for ${desc.typeName}`,
    );
  }
  if (depth > depthMax) throw new BadMessage('proto: exceeded maximum recursion depth');
  const message = create(desc) as Fields;
  const source = json as Fields;
  for (const key of Object.keys(source)) {
    const reader = fields.get(key);
    if (reader === undefined) continue; // Unknown fields are ignored.
    const value = source[key];
    if (value === null || value === undefined) continue; // null is the default.
    const { property, oneofCase } = reader;
    if (oneofCase === null) {
      message[property] = reader.read(value, depth + 1);
      continue;
    }
    if ((message[property] as { case?: string }).case !== undefined) {
      const oneof = reader.field.oneof?.name ?? '';
      throw new BadMessage(
        `proto: error parsing "${key}", oneof ${desc.typeName}.${oneof} is already set`,
      );
    }
    message[property] = { case: oneofCase, value: reader.read(value, depth + 1) };
  }
  return message;
}

function valueReader(field: DescField): ReadValue {
  switch (field.fieldKind) {
    case 'scalar':
      return scalarReader(field, field.scalar);
    case 'enum':
      return enumReader(field, field.enum.values);
    case 'message':
      return readerFor(field.message).read;
    case 'list':
      return listReader(field);
    case 'map':
      throw new Error(`map fields are not used by etcd: ${field.name}`);
    default:
      return field satisfies never;
  }
}

function listReader(field: DescField & { fieldKind: 'list' }): ReadValue {
  const readItem =
    field.listKind === 'message'
      ? readerFor(field.message).read
      : field.listKind === 'enum'
        ? enumReader(field, field.enum.values)
        : scalarReader(field, field.scalar);
  return (json, depth) => {
    if (!Array.isArray(json)) fail('list', field, json);
    return json.map((item: unknown) => readItem(item, depth));
  };
}

function scalarReader(field: DescField, scalar: ScalarType): ReadValue {
  switch (scalar) {
    case ScalarType.BYTES:
      return (json) => {
        const bytes = typeof json === 'string' ? decodeBase64(json) : null;
        return bytes ?? fail('bytes', field, json);
      };
    case ScalarType.STRING:
      return (json) => (typeof json === 'string' ? json : fail('string', field, json));
    case ScalarType.BOOL:
      return (json) => (typeof json === 'boolean' ? json : fail('bool', field, json));
    case ScalarType.INT64:
      return (json) => readInteger('int64', -(2n ** 63n), 2n ** 63n - 1n, field, json);
    case ScalarType.UINT64:
      return (json) => readInteger('uint64', 0n, 2n ** 64n - 1n, field, json);
    case ScalarType.INT32:
      return (json) => Number(readInteger('int32', -(2n ** 31n), 2n ** 31n - 1n, field, json));
    case ScalarType.UINT32:
      return (json) => Number(readInteger('uint32', 0n, 2n ** 32n - 1n, field, json));
    default:
      throw new Error(`scalar ${scalar} is not used by etcd's requests: ${field.name}`);
  }
}

function readInteger(
  type: string,
  min: bigint,
  max: bigint,
  field: DescField,
  json: unknown,
): bigint {
  const value = integerOf(json);
  return value !== null && value >= min && value <= max ? value : fail(type, field, json);
}

function integerOf(json: unknown): bigint | null {
  if (typeof json === 'number') {
    if (Number.isSafeInteger(json)) return BigInt(json);
    if (Number.isInteger(json)) throw new NeedsDigits();
    return null;
  }
  if (json instanceof LongNumber) return integerOfLiteral(json.source);
  return typeof json === 'string' ? integerOfLiteral(json) : null;
}

const plainInteger = /^-?(?:0|[1-9]\d{0,19})$/;
const numberLiteral = /^(-?)(0|[1-9]\d{0,63})(?:\.(\d{1,64}))?(?:[eE]([+-]?\d{1,4}))?$/;

/** Reads a JSON number as an integer, exactly: "1e2", "1.0" and "150e-1" are integers. */
function integerOfLiteral(literal: string): bigint | null {
  if (plainInteger.test(literal)) return BigInt(literal);
  const match = numberLiteral.exec(literal);
  if (match === null) return null;
  const [, sign = '', whole = '', fraction = '', exponent = '0'] = match;
  const digits = (whole + fraction).replace(/^0+/, '');
  if (digits === '') return 0n;
  const shift = Number(exponent) - fraction.length;
  if (shift > 64) return null; // Beyond any 64-bit integer; not worth building.
  if (shift >= 0) return BigInt(sign + digits + '0'.repeat(shift));
  const kept = digits.length + shift;
  return kept > 0 && /^0+$/.test(digits.slice(kept)) ? BigInt(sign + digits.slice(0, kept)) : null;
}

function enumReader(
  field: DescField,
  values: readonly { readonly name: string; readonly number: number }[],
): ReadValue {
  const numbers = new Map(values.map((value) => [value.name, value.number]));
  return (json) => {
    const known = typeof json === 'string' ? numbers.get(json) : undefined;
    if (known !== undefined) return known;
    // As in etcd, unknown numbers are accepted here and checked later. Unknown names are refused.
    return Number(readInteger('enum', -(2n ** 31n), 2n ** 31n - 1n, field, json));
  };
}

function fail(type: string, field: DescField, json: unknown): never {
  throw new BadMessage(`proto: invalid value for ${type} field ${field.name}: ${preview(json)}`);
}

const previewLengthMax = 64;

/** Formats a JSON value briefly, for an error message. */
function preview(json: unknown): string {
  if (Array.isArray(json)) return '[';
  if (json instanceof LongNumber) return json.source.slice(0, previewLengthMax);
  if (typeof json === 'object' && json !== null) return '{';
  if (typeof json === 'string') return JSON.stringify(json.slice(0, previewLengthMax));
  return String(json);
}
