/**
 * Decodes a stored Kubernetes object into the JSON that the API server would return.
 *
 * kubernetes-schemas.json lists the fields of each message as `NUMBER NAME TYPE`. The name `-` marks an
 * inlined struct. A name that ends with `?` is omitted when the field is absent, and one that ends with
 * `!` also when it has its zero value. `[]` before a type means a list, and `{}` a map.
 */
import { base64Encode } from '@bufbuild/protobuf/wire';
import type { KubernetesFormat } from './format.ts';
import schemas from './kubernetes-schemas.json' with { type: 'json' };
import { type Field, fieldsToJson, Guesser, type WireField, wireFields } from './protobuf.ts';

export type Json = null | boolean | number | bigint | string | Json[] | JsonObject;
export type JsonObject = { [name: string]: Json };

const kinds: Readonly<Record<string, string>> = schemas.kinds;
const types: Readonly<Record<string, string>> = schemas.types;
/** Every kind starts with its metadata. */
const unknownKind = '1 metadata meta/v1.ObjectMeta';
/** For embedded JSON. The schema in a CustomResourceDefinition can be dozens of levels deep. */
const depthMax = 100;
const fieldsMax = 100_000;
const decoder = new TextDecoder();

/** Returns null if the object is malformed, or too deep or large to show. */
export function decodeObject({ apiVersion, kind, body }: KubernetesFormat): JsonObject | null {
  try {
    if (typeof body === 'string') return parseJson(body) as JsonObject;
    const schema = types[kinds[`${apiVersion} ${kind}`] ?? ''] ?? unknownKind;
    return { apiVersion, kind, ...new Decoder().message(schema, body) };
  } catch {
    return null;
  }
}

class Decoder {
  private readonly guesser = new Guesser();
  private fieldsLeft = fieldsMax;

  message(schema: string, bytes: Uint8Array): JsonObject {
    const found = this.fields(bytes);
    const object: JsonObject = {};
    for (const { number, name, omits, type } of parseSchema(schema)) {
      const value = this.field(type, found.get(number) ?? []);
      found.delete(number);
      if (name === '-') Object.assign(object, value);
      else if (omits === '!' ? value : value !== undefined || !omits) object[name] = value ?? null;
    }
    // Fields that are newer than the schemas appear under their numbers.
    const unknown: Field[] = [...found.values()].flat().map((field) => this.guesser.field(field));
    return Object.assign(object, fieldsToJson(unknown));
  }

  private fields(bytes: Uint8Array): Map<number, WireField[]> {
    const found = new Map<number, WireField[]>();
    for (const field of wireFields(bytes)) {
      if (--this.fieldsLeft < 0) throw new Error('Too many fields');
      if (!found.get(field.number)?.push(field)) found.set(field.number, [field]);
    }
    return found;
  }

  private field(type: string, all: readonly WireField[]): Json | undefined {
    const last = all.at(-1);
    if (!last) return undefined;
    if (type.startsWith('[]')) return all.map((item) => this.value(type.slice(2), item));
    if (!type.startsWith('{}')) return this.value(type, last);
    const entries = all.map((item) => this.struct(`1 key string,2 value ${type.slice(2)}`, item));
    return Object.fromEntries(entries.map(({ key, value }) => [key, value]));
  }

  private struct(schema: string, field: WireField): JsonObject {
    return this.message(schema, bytesIn(field));
  }

  private value(type: string, field: WireField): Json {
    switch (type) {
      case 'string':
        return decoder.decode(bytesIn(field));
      case 'bytes':
        return base64Encode(bytesIn(field));
      case 'int':
      case 'bool':
        if (field.type !== 'varint') throw new Error('Expected a varint');
        return type === 'bool' ? field.value !== 0n : integer(field.value);
      case 'strings':
        return this.struct('1 items []string', field).items ?? null;
      case 'quantity':
        return this.struct('1 text string', field).text ?? null;
      case 'intOrString': {
        const { isString, int, text } = this.struct(
          '1 isString bool,2 int int,3 text string',
          field,
        );
        return (isString ? text : int) ?? null;
      }
      case 'time':
      case 'microTime': {
        const { seconds, nanos } = this.struct('1 seconds int,2 nanos int', field);
        if (seconds === null) return null;
        const micros = String(Math.floor(Number(nanos) / 1000)).padStart(6, '0');
        const date = new Date(Number(seconds) * 1000).toISOString();
        return date.replace('.000', type === 'time' ? '' : `.${micros}`);
      }
      case 'json': {
        const { text } = this.struct('1 text string', field);
        return text ? parseJson(String(text)) : null;
      }
      default:
        return this.struct(types[type] ?? '', field);
    }
  }
}

function bytesIn(field: WireField): Uint8Array {
  if (field.type !== 'bytes') throw new Error('Expected a length-delimited field');
  return field.value;
}

const integer = (value: bigint): number | bigint =>
  Number.isSafeInteger(Number(value)) ? Number(value) : value;

interface SchemaField {
  readonly number: number;
  readonly name: string;
  readonly omits: string;
  readonly type: string;
}

const parsed = new Map<string, readonly SchemaField[]>();

function parseSchema(schema: string): readonly SchemaField[] {
  const fields =
    parsed.get(schema) ??
    [...schema.matchAll(/(\d+) ([^ ?!]+)([?!]?) ([^,]+)/g)].map(
      ([, number, name = '', omits = '', type = '']) => ({
        number: Number(number),
        name,
        omits,
        type,
      }),
    );
  parsed.set(schema, fields);
  return fields;
}

/** Keeps 64-bit integers exact in browsers that pass the source text to the reviver. */
function parseJson(text: string): Json {
  checkDepth(JSON.parse(text), 0);
  return JSON.parse(text, (_, value, { source = '' }: { source?: string } = {}) =>
    /^-?\d{16,}$/.test(source) ? integer(BigInt(source)) : value,
  );
}

function checkDepth(value: Json, depth: number): void {
  if (depth > depthMax) throw new Error('Too deep');
  if (typeof value === 'object' && value !== null)
    for (const inner of Object.values(value)) checkDepth(inner, depth + 1);
}
