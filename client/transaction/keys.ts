/** Keys and ranges in a form that can be matched and sorted as bytes. */
import { invalid } from '../errors.ts';
import { encodeKey, type Key, keyOf, type WireItem } from '../keys/item.ts';

/** A key's bytes in hexadecimal, so that IDs sort like keys. */
export type KeyId = string;

/** The fields of a range in a request. */
export type Bounds = Readonly<Partial<Record<'prefix' | 'start' | 'end', KeyId>>>;

const strictDecoder = /* @__PURE__ */ new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export function idOf(key: Key): KeyId {
  const id = encodeKey(key).toHex();
  if (!id) throw invalid('a key must not be empty');
  return id;
}

export const idOfItem = ({ key, key_encoding }: WireItem): KeyId => idOf(keyOf(key, key_encoding));

/** Returns a string if the bytes are valid UTF-8, and otherwise a copy of them. */
export function textOrCopy(bytes: Uint8Array): string | Uint8Array {
  try {
    return strictDecoder.decode(bytes);
  } catch {
    return new Uint8Array(bytes);
  }
}

export function keyWithId(id: KeyId): Key {
  return textOrCopy(Uint8Array.fromHex(id));
}

/** Returns a key or a value as an item shows it. */
export const textOf = (data: Key): string => (typeof data === 'string' ? data : data.toBase64());

export function boundsOf(range: object): Bounds {
  const given = Object.entries(Object(range)).filter(([, key]) => key !== undefined);
  const bounds: Bounds = Object.fromEntries(
    given.map(([name, key]) => [name, encodeKey(key as Key).toHex()]),
  );
  if (given.length === 0 || bounds.end === '')
    throw invalid('a range must have a prefix, a start or an end, and its end must not be empty');
  return bounds.prefix !== undefined && given.length > 1 ? intervalOf(bounds) : bounds;
}

/**
 * The service takes either a prefix or an interval, so this returns the part of the prefix that lies between `start`
 * and `end`. If there is none, the interval is empty.
 */
function intervalOf({ prefix = '', start = '', end = '00' }: Bounds): Bounds {
  const [first = '00'] = [end, endOfPrefix(prefix)].filter((id) => id !== '00').sort();
  const from = start > prefix ? start : prefix;
  if (first === '00' || from < first) return { start: from, end: first };
  // A token that may read only the prefix may also read this interval. Its end is never a lone zero byte.
  return { start: `${prefix}01`, end: `${prefix}01` };
}

export function rangeOf(bounds: Bounds): Record<string, Key> {
  return Object.fromEntries(Object.entries(bounds).map(([name, id]) => [name, keyWithId(id)]));
}

/** As in etcd, an end of one zero byte means that the range has no end. */
export function includes({ prefix = '', start = '', end = '00' }: Bounds, id: KeyId): boolean {
  return id.startsWith(prefix) && id >= start && (end === '00' || id < end);
}

/** Returns the part of the range that ends with the key `last`. */
export function upTo({ prefix = '', start = prefix }: Bounds, last: KeyId): Bounds {
  return { start, end: `${last}00` };
}

/** Returns the part of the range that starts with the key `first`. */
export function downTo({ prefix = '', end = endOfPrefix(prefix) }: Bounds, first: KeyId): Bounds {
  return { start: first, end };
}

/** Returns the first key after all keys with this prefix, or a zero byte if there is none. */
function endOfPrefix(prefix: KeyId): KeyId {
  const bytes = [...Uint8Array.fromHex(prefix)];
  while (bytes.at(-1) === 0xff) bytes.pop();
  const last = bytes.pop();
  return last === undefined ? '00' : Uint8Array.of(...bytes, last + 1).toHex();
}
