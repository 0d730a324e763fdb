/**
 * Keys are bytes, and the console identifies each key by a string, its name. A byte that is not
 * valid UTF-8 becomes a lone surrogate, U+DC80 to U+DCFF, which no valid text contains. So each key
 * has exactly one name, and names have the same folders as their keys. A path that ends with a
 * slash is a folder, so a key's trailing slash is also encoded as a lone surrogate.
 */
import { textOf } from '../../src/transfer/entry.ts';

const encoder = new TextEncoder();
const lastSlash = '\udc2f';
/** The `u` flag prevents a match with the second half of a surrogate pair. */
const endsWithSlash = (name: string): boolean => /\udc2f$/u.test(name);
const rawByte = /[\udc2f\udc80-\udcff]/;
const invisibleCharacter =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: those are meant
  /(?<![\ud800-\udbff])[\udc80-\udcff]|[\x00-\x1f\x7f-\xa0\xad]|^ | $|[\u061c\u200b\u200e\u200f\u2028-\u202f\u2060-\u206f\ufeff]/g;

export const nameOf = (bytes: Uint8Array): string => keyName(pathOf(bytes));

/** Returns the name of a key that the user has typed. */
export const keyName = (text: string): string =>
  text.endsWith('/') ? text.slice(0, -1) + lastSlash : text;

/** Decodes a key's trailing slash to an ordinary slash. */
export const plainName = (name: string): string =>
  endsWithSlash(name) ? `${name.slice(0, -1)}/` : name;

/** Returns whether a key is in a folder, or starts with a prefix. */
export const isBelow = (path: string, name: string): boolean => plainName(name).startsWith(path);

/** Returns a key's name after its folder `from` is renamed to `to`. */
export const movedName = (name: string, from: string, to: string): string =>
  keyName(to + plainName(name).slice(from.length));

/** Converts the bytes of a folder or prefix to a path. */
export function pathOf(bytes: Uint8Array): string {
  const whole = textOf(bytes);
  if (whole !== null) return whole;
  let name = '';
  for (let at = 0; at < bytes.length;) {
    const length = [1, 2, 3, 4].find((size) => textOf(bytes.subarray(at, at + size)) !== null);
    const isWhole = length !== undefined && at + length <= bytes.length;
    name += isWhole
      ? textOf(bytes.subarray(at, at + length))
      : String.fromCharCode(0xdc00 + (bytes[at] ?? 0));
    at += isWhole ? length : 1;
  }
  return name;
}

export function nameToBytes(name: string): Uint8Array {
  if (!isBinary(name)) return encoder.encode(plainName(name));
  const bytes: number[] = [];
  for (const char of name) {
    const code = char.charCodeAt(0);
    if (char.length === 1 && rawByte.test(char)) bytes.push(code - 0xdc00);
    else bytes.push(...encoder.encode(char));
  }
  return Uint8Array.from(bytes);
}

/** Returns whether the key is not valid UTF-8. */
const isBinary = (name: string): boolean => !plainName(name).isWellFormed();

/**
 * Escapes a name for display: `\xff` for an invalid byte, and `\u200b` for an invisible character.
 */
export const displayName = (name: string): string =>
  plainName(name).replace(invisibleCharacter, (char) => {
    const code = char.charCodeAt(0);
    const hex = (code >= 0xdc00 && code < 0xdd00 ? code - 0xdc00 : code).toString(16);
    return hex.length > 2 ? `\\u${hex.padStart(4, '0')}` : `\\x${hex.padStart(2, '0')}`;
  });

/** Percent-encodes a key for the URL fragment. A key's trailing slash becomes `%2f`. */
export function keyInHash(name: string): string {
  if (endsWithSlash(name)) return `${keyInHash(name.slice(0, -1))}%2f`;
  if (!isBinary(name)) return name.split('/').map(encodeURIComponent).join('/');
  return Array.from(nameToBytes(name), (byte) =>
    byte === 0x2f ? '/' : `%${byte.toString(16).padStart(2, '0')}`,
  ).join('');
}

export function keyOfHash(text: string): string {
  const bytes: number[] = [];
  for (const [part, code] of text.matchAll(/%([0-9a-f]{2})|[^%]+|%/gi)) {
    if (code === undefined) bytes.push(...encoder.encode(part));
    else bytes.push(Number.parseInt(code, 16));
  }
  const path = pathOf(Uint8Array.from(bytes));
  return /%2f$/i.test(text) ? keyName(path) : path;
}

/** Returns the parent folder of a key or folder, with its trailing slash. Empty for the root. */
export const folderOf = (name: string): string =>
  name.length < 2 ? '' : name.slice(0, name.lastIndexOf('/', name.length - 2) + 1);
