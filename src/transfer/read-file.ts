/** Detects a file's format, and validates all of it before anything is imported. */

import { isMetadataKey, metadataBytesMax } from '../../client/adapters/metadata.ts';
import { sizeOf } from '../../client/keys/item.ts';
import { maxRequestBytes } from '../common/protocol/limits.ts';
import { dateMs } from '../common/runtime/clock.ts';
import { bytesEqual, joinBytes } from '../common/util/bytes.ts';
import { type Contents, type Entry, EntryError, quoted, type Source, textOf } from './entry.ts';
import { readEnv } from './env.ts';
import { type Format, syntaxOfName } from './formats.ts';
import { readJson } from './json.ts';
import { PackedEntries } from './packed-entries.ts';
import { sourceOf } from './source.ts';
import { requestBytesOf } from './stored.ts';
import { readYaml } from './yaml.ts';

export interface ReadOptions {
  readonly format?: Format | undefined;
  /** Replaces the prefix that the file records, or is prepended if it records none. */
  readonly prefix?: Uint8Array | undefined;
  /** Leaves out the entries that do not fit into a request, instead of failing. */
  readonly skipLarge?: boolean | undefined;
}

export interface KeyFile {
  readonly count: number;
  readonly warnings: readonly string[];
  /** The keys that `skipLarge` has left out. */
  readonly largeKeys: readonly Uint8Array[];
  /** The first key that has a deadline. */
  readonly expiringKey: Uint8Array | undefined;
  /** Yields the entries in the file's order, and may be called more than once. */
  readonly entries: () => Iterable<Entry>;
}

export const largeAdvice =
  'keep large values in R2, and import the rest with `quorate import --skip-large`';
const mistakesMax = 10;
/** The server's limit, less the second by which metadata outlives its value. */
const ttlMaxMs = 9e12 - 1_000;
const sniffedBytes = 65_536;

/** Throws an error that lists the mistakes, each as `name:line: message`. */
export function readKeyFile(bytes: Uint8Array, name: string, options: ReadOptions = {}): KeyFile {
  const warnings = new Set<string>();
  const source = sourceOf(bytes, name, (message) => warnings.add(message));
  const { records, prefix = new Uint8Array() } = contentsOf(source, options.format);
  const keys = new Set<string>();
  const entries = new PackedEntries();
  const mistakes: string[] = [];
  const largeKeys: Uint8Array[] = [];
  let expiringKey: Uint8Array | undefined;
  for (const { parse, locate } of records()) {
    try {
      const entry = withPrefix(parse(), prefix, options.prefix);
      const text = textOf(entry.key);
      checkStorable(entry, text, options);
      // No valid text starts with a lone surrogate.
      const id = text ?? `\udc00${entry.key.toBase64()}`;
      if (keys.has(id))
        throw new EntryError(`${quoted(entry.key)} appears twice; remove one of them`);
      keys.add(id);
      if (isLarge(entry)) largeKeys.push(entry.key);
      else {
        entries.add(entry);
        if (entry.expiresAtMs !== undefined) expiringKey ??= entry.key;
      }
    } catch (error) {
      if (!(error instanceof EntryError)) throw error;
      mistakes.push(mistakes.length < mistakesMax ? locate(error.message) : 'and more');
      if (mistakes.length > mistakesMax) break;
    }
  }
  if (mistakes.length > 0) throw new Error(mistakes.join('\n'));
  return {
    count: keys.size - largeKeys.length,
    largeKeys,
    expiringKey,
    warnings: [...warnings],
    entries: () => entries,
  };
}

function contentsOf(source: Source, format: Format | undefined): Contents {
  // An empty file is usually the output of a command that failed.
  if (source.bytes.every((byte) => byte <= 0x20))
    throw new Error(`${source.name}:1: the file is empty`);
  if (!format && /\.(properties|ini)$/i.test(source.name))
    throw new Error(
      `${source.name}:1: properties and INI files are not supported; convert the file to JSON or YAML, or choose the format "env" if it has that syntax`,
    );
  const named = format ?? syntaxOfName(source.name);
  const syntax = named ?? syntaxOfContent(source.bytes);
  if (syntax === 'env') return readEnv(source, named ? 'named' : 'guessed');
  return syntax === 'yaml' ? readYaml(source) : readJson(source, format);
}

function syntaxOfContent(bytes: Uint8Array): Format {
  const text = new TextDecoder().decode(bytes.subarray(0, sniffedBytes));
  const start = text.replace(/^[ \t]*(#|\/\/).*/gm, '').trimStart();
  if (/^([[{]|\/\*)/.test(start)) return 'json';
  return /^(export[ \t]+)?[^\s='"]+(?<!:)[ \t]*=/.test(start) ? 'env' : 'yaml';
}

function withPrefix(entry: Entry, from: Uint8Array, to: Uint8Array | undefined): Entry {
  const { key } = entry;
  if (from.length > 0 && !bytesEqual(key.subarray(0, from.length), from))
    throw new EntryError(`${quoted(key)} does not start with the file's prefix, ${quoted(from)}`);
  return to ? { ...entry, key: joinBytes([to, key.subarray(from.length)]) } : entry;
}

const isLarge = (entry: Entry) => requestBytesOf(entry) > maxRequestBytes;

function checkStorable(entry: Entry, name: string | null, { skipLarge }: ReadOptions): void {
  const { key, expiresAtMs = 0, ttlMs = expiresAtMs - dateMs(), metadata } = entry;
  if (name === '') throw new EntryError('the key is empty');
  if (name !== null && isMetadataKey(name))
    throw new EntryError(
      `${quoted(key)} is reserved for metadata; create the file with \`quorate export\``,
    );
  if (!skipLarge && isLarge(entry))
    throw new EntryError(
      `${quoted(key)} is too large for a request of ${maxRequestBytes} bytes; ${largeAdvice}`,
    );
  if (ttlMs > ttlMaxMs)
    throw new EntryError('the expiry is too far in the future; use seconds, not milliseconds');
  if (metadata === undefined) return;
  if (name === null || name.includes('\0'))
    throw new EntryError('a key with metadata must be UTF-8 without zero bytes');
  if (sizeOf(JSON.stringify(metadata)) > metadataBytesMax)
    throw new EntryError(`"metadata" is larger than ${metadataBytesMax} bytes`);
}
