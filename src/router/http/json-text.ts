/**
 * Reads a JSON value from a body as etcd's gateway does. Only the first value counts, and an empty
 * body is `{}`. Comments and trailing commas are refused (see the recorded exchanges `json-*`).
 * Unlike etcd's gateway, it accepts the text encodings that Windows tools write (common/util/text.ts).
 */
import { maxTxnOpsInAll } from '../../common/protocol/limits.ts';
import { decodeText as textOf } from '../../common/util/text.ts';
import { BadMessage, tooManyOps } from './bad-message.ts';
import { stringEnd } from './json-names.ts';

/**
 * The most values in one text. The largest valid transaction has fewer, even if each operation
 * names all its fields.
 */
export const valuesMax = 16 * maxTxnOpsInAll;

export function decodeText(bytes: Uint8Array): string {
  const text = textOf(bytes);
  if (text !== null) return text;
  const advice = bytes.includes(0) ? '; UTF-16 needs a byte order mark' : '';
  throw new BadMessage(`proto: syntax error: invalid UTF-8 in string${advice}`);
}

/** A number with more digits than a double holds, in its original text. */
export class LongNumber {
  readonly source: string;
  constructor(source: string) {
    this.source = source;
  }
}

/**
 * Called before JSON.parse, which may turn three bytes of text into an object of dozens of bytes.
 */
export function hasTooManyValues(text: string): boolean {
  if (text.length < valuesMax) return false;
  let count = 1;
  for (let i = 0; i < text.length && count <= valuesMax; i++) {
    const char = text[i];
    if (char === '"') i = stringEnd(text, i + 1);
    else if (char === ',' || char === '{' || char === '[') count += 1;
  }
  return count > valuesMax;
}

/**
 * Numbers beyond 2^53 come as doubles, or as LongNumber with `keepDigits`. Few requests have such a
 * number, so the caller reads the text again when it meets one (json-message.ts).
 */
export function parseFirstValue(text: string, keepDigits = false): unknown {
  if (hasTooManyValues(text)) throw tooManyOps();
  const reviver = keepDigits ? keepLongNumbers : undefined;
  try {
    return JSON.parse(text, reviver);
  } catch (error) {
    if (isBlank(text)) return {};
    const end = firstValueEnd(text);
    if (end === null) throw new BadMessage('unexpected EOF');
    try {
      return JSON.parse(text.slice(0, end), reviver);
    } catch {
      throw new BadMessage(error instanceof SyntaxError ? error.message : 'invalid JSON');
    }
  }
}

/**
 * Yields the texts of the JSON values that follow each other in `text`. The last one may be
 * malformed.
 */
export function* values(text: string): Generator<string, void> {
  for (let rest = text.trimStart(); rest !== '';) {
    const end = firstValueEnd(rest) ?? rest.length;
    yield rest.slice(0, end);
    rest = rest.slice(end).trimStart();
  }
}

// The third argument is ES2025 (JSON.parse source text access), not yet in the types.
function keepLongNumbers(_key: string, value: unknown, context?: { source?: string }): unknown {
  if (typeof value !== 'number' || Number.isSafeInteger(value)) return value;
  return context?.source === undefined ? value : new LongNumber(context.source);
}

function isBlank(text: string): boolean {
  for (let i = 0; i < text.length; i++) {
    if (!isSpace(text.charCodeAt(i))) return false;
  }
  return true;
}

function isSpace(code: number): boolean {
  return code === 0x20 || code === 0x0a || code === 0x0d || code === 0x09;
}

/** Returns the end of the object or array at the beginning of `text`; null if it does not end. */
function firstValueEnd(text: string): number | null {
  let depth = 0;
  for (let i = 0; i < text.length; i++) {
    const char = text[i];
    if (char === '"') {
      i = stringEnd(text, i + 1);
    } else if (char === '{' || char === '[') {
      depth += 1;
    } else if (char === '}' || char === ']') {
      depth -= 1;
      if (depth <= 0) return i + 1;
    } else if (depth === 0 && !isSpace(text.charCodeAt(i))) {
      return text.length; // The value is neither an object nor an array, so the parser reports the error.
    }
  }
  return null;
}
