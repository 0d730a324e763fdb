/**
 * Preserves command-line arguments that are not valid UTF-8. A JavaScript string cannot hold such
 * bytes, so each is escaped as a lone surrogate from U+DC80 to U+DCFF, until `decodeArgument` restores it.
 */
import { readFileSync } from 'node:fs';
import { InvalidArgumentError } from 'commander';

const escapeBase = 0xdc00;
const replacementCharacter = '\ufffd';
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

/**
 * Returns `process.argv` with the invalid bytes that Node has replaced. Only Linux exposes the
 * original bytes.
 */
export function argumentsAsGiven(argv: readonly string[] = process.argv): string[] {
  if (!argv.some((arg) => arg.includes(replacementCharacter))) return [...argv];
  const [program = '', script = '', ...args] = argv;
  try {
    const given = readFileSync('/proc/self/cmdline', 'latin1').split('\0').slice(0, -1);
    const own = given.slice(given.length - args.length);
    return [program, script, ...own.map((arg) => textOf(Buffer.from(arg, 'latin1')))];
  } catch {
    // The bytes are unavailable, so use a surrogate that escapes no byte, which every command
    // rejects.
    return argv.map((arg) => arg.replaceAll(replacementCharacter, '\udc00'));
  }
}

/** Decodes UTF-8 losslessly, by escaping invalid bytes. */
export function textOf(bytes: Uint8Array): string {
  try {
    return utf8.decode(bytes);
  } catch {
    let text = '';
    for (let offset = 0; offset < bytes.length;) {
      const character = characterAt(bytes, offset);
      text += character ?? String.fromCharCode(escapeBase + (bytes[offset] ?? 0));
      offset += character === null ? 1 : Buffer.byteLength(character);
    }
    return text;
  }
}

/** Returns null if no valid UTF-8 character starts at `offset`. */
function characterAt(bytes: Uint8Array, offset: number): string | null {
  const first = bytes[offset] ?? 0;
  const length = first < 0x80 ? 1 : first < 0xe0 ? 2 : first < 0xf0 ? 3 : 4;
  try {
    return utf8.decode(bytes.subarray(offset, offset + length));
  } catch {
    return null;
  }
}

/**
 * Parses a key, value or path for commander. Returns a string if it is valid UTF-8, and bytes
 * otherwise.
 */
export function decodeArgument(arg: string): string | Buffer {
  if (arg.isWellFormed()) return arg;
  const parts = arg.split(/([\u{dc80}-\u{dcff}])/u);
  if (!parts.every((part, index) => index % 2 === 1 || part.isWellFormed()))
    throw new InvalidArgumentError('It is not UTF-8. Pass binary values with --file or on stdin.');
  return Buffer.concat(
    parts.map((part, index) =>
      index % 2 === 1 ? Buffer.of(part.charCodeAt(0) - escapeBase) : Buffer.from(part),
    ),
  );
}
