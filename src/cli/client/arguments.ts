/**
 * Arguments as they came. JavaScript's text has no place for bytes that are not UTF-8, so each of
 * them is half a surrogate pair here, from U+DC80 to U+DCFF, until `bytesOf` makes it a byte again.
 */
import { readFileSync } from 'node:fs';
import { InvalidArgumentError } from 'commander';

const escapes = 0xdc00;
const replaced = '\ufffd';
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/** `process.argv`, where Node has replaced what is not UTF-8. Only Linux still has the bytes. */
export function argumentsAsGiven(argv: readonly string[] = process.argv): string[] {
  if (!argv.some((word) => word.includes(replaced))) return [...argv];
  const [program = '', script = '', ...words] = argv;
  try {
    const given = readFileSync('/proc/self/cmdline', 'latin1').split('\0').slice(0, -1);
    const own = given.slice(given.length - words.length);
    return [program, script, ...own.map((word) => textOf(Buffer.from(word, 'latin1')))];
  } catch {
    // No text and no bytes: every command refuses it.
    return argv.map((word) => word.replaceAll(replaced, '\udc00'));
  }
}

/** Loses no byte. */
export function textOf(bytes: Uint8Array): string {
  try {
    return utf8.decode(bytes);
  } catch {
    let text = '';
    for (let at = 0; at < bytes.length; ) {
      const character = characterAt(bytes, at);
      text += character ?? String.fromCharCode(escapes + (bytes[at] ?? 0));
      at += character === null ? 1 : Buffer.byteLength(character);
    }
    return text;
  }
}

/** Null: no character of UTF-8 begins there. */
function characterAt(bytes: Uint8Array, at: number): string | null {
  const first = bytes[at] ?? 0;
  const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  try {
    return utf8.decode(bytes.subarray(at, at + length));
  } catch {
    return null;
  }
}

/** A key, a value or a path as commander's parser: text where it is text. */
export function bytesOf(word: string): string | Buffer {
  if (word.isWellFormed()) return word;
  const parts = word.split(/([\u{dc80}-\u{dcff}])/u);
  if (!parts.every((part, at) => at % 2 === 1 || part.isWellFormed()))
    throw new InvalidArgumentError('It is not UTF-8. Pass binary values with --file or on stdin.');
  return Buffer.concat(
    parts.map((part, at) =>
      at % 2 === 1 ? Buffer.of(part.charCodeAt(0) - escapes) : Buffer.from(part),
    ),
  );
}
