/** Keys and values: the types that callers use, and their encoding on the wire. */
import { invalid, QuorateError } from '../errors.ts';
import { tagOf } from '../util/tag.ts';
import { dateOf } from '../util/time.ts';
import { jsonOf } from './json.ts';

/** A key is a string or bytes. */
export type Key = string | Uint8Array;
/** Strings and bytes are stored unchanged. Any other value is stored as JSON. */
export type Value = string | Uint8Array | ArrayBuffer | number | boolean | object | null;

/** An item in the JSON of `/v1`. */
export interface WireItem {
  readonly key: string;
  readonly key_encoding?: 'base64';
  readonly value?: string;
  readonly encoding?: 'utf8' | 'base64';
  readonly size?: number;
  readonly mod_revision: number;
  readonly create_revision: number;
  readonly version: number;
  readonly lease: string | null;
  readonly expires_at?: string;
}

export const itemShape = {
  key: 'string',
  mod_revision: 'number',
  create_revision: 'number',
  version: 'number',
} as const;

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { fatal: false, ignoreBOM: true });

const inspect: unique symbol = Symbol.for('nodejs.util.inspect.custom');

/**
 * A key with its value, as it was at `revision`.
 *
 * An item is an instance of a class, so Workers RPC refuses it with `DataCloneError`. From an RPC method, return
 * `item.json()`, `item.text()` or `item.toJSON()` instead.
 */
export class Item<T = string | Uint8Array | undefined> {
  /** The key, in base64 if it is not valid UTF-8. `keyBytes` always has the exact bytes. */
  readonly key: string;
  /** The revision of the key's last change. */
  readonly revision: number;
  /** The revision that created the key. */
  readonly createRevision: number;
  /** How many times the key has been written since it was created. */
  readonly version: number;
  /** The ID of the lease that the key is attached to, or null. */
  readonly lease: string | null;
  /** The deadline that a `ttl` has set. Null if there is none, or if the lease has been renewed. */
  readonly expiresAt: Date | null;
  // This is not `#wire`, because private fields cannot be read through a Proxy, and frameworks wrap
  // data in proxies.
  private readonly wire: WireItem;

  constructor(wire: WireItem, parsed?: { readonly value: T }) {
    this.wire = wire;
    // A framework's proxy may wrap the value only if the property is configurable.
    if (parsed)
      Object.defineProperty(this, 'value', {
        value: parsed.value,
        enumerable: true,
        configurable: true,
      });
    this.key = wire.key;
    this.revision = wire.mod_revision;
    this.createRevision = wire.create_revision;
    this.version = wire.version;
    this.lease = wire.lease;
    this.expiresAt = dateOf(wire.expires_at);
  }

  /**
   * The value as a string, or as bytes if it is not valid UTF-8. Undefined with `keysOnly`. If the
   * item was read with a `schema`, this is the schema's output.
   */
  get value(): T {
    return (this.wire.encoding === 'base64' ? this.bytes : this.wire.value) as T;
  }

  /** The key as bytes. */
  get keyBytes(): Uint8Array {
    return decodeField(this.wire.key, this.wire.key_encoding);
  }

  /** The value as bytes. */
  get bytes(): Uint8Array {
    return decodeField(this.wire.value ?? '', this.wire.encoding);
  }

  /**
   * The size of the full value in bytes, even if `valueBytes` truncated it. Undefined with
   * `keysOnly`.
   */
  get size(): number | undefined {
    return this.wire.size ?? (this.wire.value === undefined ? undefined : this.bytes.length);
  }

  /**
   * Returns the item in the format of the REST API.
   *
   * @example
   * const body = JSON.stringify(await db.get('users/ann')); // calls toJSON
   */
  toJSON(): WireItem {
    return this.wire;
  }

  /** Returns the object that Node's `console.log` prints. @internal */
  [inspect](): object {
    const { key, value, revision, createRevision, version, lease } = this;
    return { key, value, revision, createRevision, version, lease };
  }

  /**
   * Returns the value as a string.
   *
   * @example
   * const greeting = (await db.get('greeting'))?.text();
   */
  text(): string {
    return this.wire.encoding === 'base64' ? decoder.decode(this.bytes) : (this.wire.value ?? '');
  }

  /**
   * Parses the value as JSON, which rounds long decimals. Throws `invalid-value` if it is not JSON,
   * or if JavaScript would change one of its integers, such as a 64-bit ID.
   *
   * @example
   * const user = (await db.get('users/ann'))?.json<{ name: string }>();
   */
  json<Json = unknown>(): Json {
    const text = documentOf(this);
    let json: Json;
    try {
      json = JSON.parse(text);
    } catch (cause) {
      throw invalid(`the value of ${this.key} is not JSON; read it with text() or bytes`, cause);
    }
    // JavaScript keeps every integer with fewer digits.
    const integer = /\d{16}/.test(text) && inexactNumbersIn(text).find((n) => /^-?\d+$/.test(n));
    if (!integer) return json;
    throw invalid(
      `the value of ${this.key} contains the integer ${integer}, which JavaScript would round; read it with text()`,
    );
  }
}

/** The value as an editor shows it: without a byte order mark, and decoded as UTF-16 if it has that mark. */
export function documentOf(item: Item<unknown>): string {
  const text = item.text();
  if (!text.startsWith('\ufffd\ufffd')) return text.replace(/^\ufeff/, '');
  const { bytes } = item;
  const label = { fffe: 'utf-16le', feff: 'utf-16be' }[bytes.subarray(0, 2).toHex()];
  return label ? new TextDecoder(label).decode(bytes) : text;
}

/** Whether the value is not valid UTF-8. */
export function isBinary(item: Item<unknown>): boolean {
  return item.toJSON().encoding === 'base64' && item.text().includes('\ufffd');
}

/** Parses a value that is valid JSON, and returns any other value as a string. */
export function parsed(item: Item): unknown {
  try {
    const json = documentOf(item);
    // The original is parsed first, because quoting would turn text such as [1.2.3] into JSON.
    const value = JSON.parse(json);
    const exact = withAllDigits(json);
    return exact === json ? value : JSON.parse(exact);
  } catch {
    return item.text();
  }
}

const stringsAndNumbers = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/gs;

const isInexact = (token: string) =>
  token[0] !== '"' && digitsOf(token) !== digitsOf(String(Number(token)));

/** Returns the numbers in valid JSON that JavaScript would round. */
export function inexactNumbersIn(json: string): string[] {
  return json.match(stringsAndNumbers)?.filter(isInexact) ?? [];
}

/** Puts quotes around each number that JavaScript would round, so that it is parsed as a string. */
export function withAllDigits(json: string): string {
  return json.replace(stringsAndNumbers, (token) => (isInexact(token) ? `"${token}"` : token));
}

/** Returns the significant digits of a number. */
function digitsOf(number: string): string {
  return number.replace(/e.*|[-.]/gi, '').replace(/^0+|0+$/g, '');
}

/** Encodes a value for storage. `description` describes the value in an error. A schema restores nested bytes. */
export function encodeValue(
  value: Value,
  description: string,
  hasSchema = false,
): string | Uint8Array {
  if (typeof value === 'string') return wellFormed(value, description);
  if (tagOf(value).endsWith('ArrayBuffer')) return new Uint8Array(value as ArrayBuffer);
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer as ArrayBuffer, value.byteOffset, value.byteLength);
  return jsonOf(value, description, hasSchema);
}

export function sizeOf(data: string | Uint8Array): number {
  return typeof data === 'string' ? encoder.encode(data).length : data.length;
}

/** The service closes the connection on a larger body, often before its error response can be read. */
export const valueBytesMax = 1.5 * 1024 * 1024;

export function refuseLarge(body: string | Uint8Array, bytesMax: number, code: string): void {
  // A UTF-16 unit takes at most three bytes.
  if (3 * body.length <= bytesMax) return;
  const size = sizeOf(body);
  if (size <= bytesMax) return;
  const message = `${code}: ${size} bytes exceed the limit of ${bytesMax} bytes`;
  throw new QuorateError({ code, status: 413, message });
}

export function encodeKey(key: Key): Uint8Array {
  const bytes = typeof key === 'string' ? encoder.encode(wellFormed(key, 'a key')) : key;
  if (tagOf(bytes) !== 'Uint8Array') throw invalid('a key must be a string or a Uint8Array');
  return bytes;
}

/** A TextEncoder would silently replace a lone surrogate. */
function wellFormed(text: string, description: string): string {
  if (!text.isWellFormed())
    throw invalid(`${description} contains a lone surrogate, which UTF-8 cannot encode`);
  return text;
}

/** Returns the key as a string, or as bytes if it is not valid UTF-8. */
export function keyOf(text: string, encoding?: string | null): Key {
  return encoding ? decodeField(text, encoding) : text;
}

function decodeField(text: string, encoding?: string): Uint8Array {
  return encoding === 'base64' ? Uint8Array.fromBase64(text) : encoder.encode(text);
}

/** Percent-encodes any bytes for a query. */
export function inQuery(key: Key): string {
  if (typeof key === 'string') return encodeURIComponent(wellFormed(key, 'a key'));
  return encodeKey(key).toHex().replace(/../g, '%$&');
}

/** Percent-encodes a name as one segment of a path. `description` describes the name in an error. */
export function inPath(name: string, description: string): string {
  if (typeof name !== 'string' && !Number.isFinite(name))
    throw invalid(`${description} must be a string`);
  // URL parsers remove these segments even when encoded, so the request would reach another route.
  if (['', '.', '..'].includes(String(name)))
    throw invalid(`${description} cannot be "${name}" in a URL`);
  return encodeURIComponent(wellFormed(String(name), description));
}
