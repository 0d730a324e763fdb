/**
 * Finds a field that a JSON message names twice, in snake case or camel case. JSON.parse keeps the
 * last of two equal names without an error. So the text is scanned once more, from string to string,
 * and only names of fields count. As in etcd, an unknown field may contain anything.
 */

/** A message's fields by name. */
export type FieldNames = ReadonlyMap<string, NamedField>;

export interface NamedField {
  /** One of 32 bits, different for each field of the message. Both spellings have the same bit. */
  readonly bit: number;
  /** The fields of the message that is this field's value, or of each message in its list. */
  readonly inside: FieldNames | null;
}

/** A JSON object whose closing brace has not been reached. */
interface OpenObject {
  readonly fields: FieldNames;
  /** The bits of the fields seen so far. */
  seen: number;
  /** The fields of an object that begins at this point. */
  inside: FieldNames | null;
}

const quote = 0x22;
const colon = 0x3a;
const backslash = 0x5c;
const openBrace = 0x7b;
const closeBrace = 0x7d;

/**
 * Returns the duplicate name as it was written, without quotes, or null if there is none. `text`
 * must begin with a JSON object that JSON.parse has accepted. Anything after the object is ignored.
 */
export function findDuplicateField(text: string, root: FieldNames): string | null {
  const outer: OpenObject[] = [];
  let open: OpenObject = { fields: root, seen: 0, inside: root };
  for (let at = 0; at < text.length; at++) {
    const char = text.charCodeAt(at);
    if (char === openBrace && open.inside !== null) {
      outer.push(open);
      open = { fields: open.inside, seen: 0, inside: null };
    } else if (char === openBrace) {
      // This object is not a known message, so its names do not count.
      at = objectEnd(text, at);
    } else if (char === closeBrace) {
      open = outer.pop() as OpenObject;
      if (outer.length === 0) return null;
    } else if (char === quote) {
      const start = at + 1;
      at = stringEnd(text, start);
      if (!isName(text, at)) continue;
      const written = text.slice(start, at);
      if (!enterField(open, written)) return written;
    }
  }
  return null;
}

/** Records that the value of this field comes next. Returns false if the object already has the field. */
function enterField(open: OpenObject, written: string): boolean {
  const field = open.fields.get(written.includes('\\') ? unescaped(written) : written);
  open.inside = field?.inside ?? null;
  if (field === undefined) return true;
  if ((open.seen & field.bit) !== 0) return false;
  open.seen |= field.bit;
  return true;
}

/** Returns the index of the brace that closes the object whose opening brace is at `start`. */
function objectEnd(text: string, start: number): number {
  let depth = 0;
  for (let at = start; at < text.length; at++) {
    const char = text.charCodeAt(at);
    if (char === quote) at = stringEnd(text, at + 1);
    else if (char === openBrace) depth += 1;
    else if (char === closeBrace) depth -= 1;
    if (depth === 0) return at;
  }
  return text.length;
}

/** Returns the index of the quote that ends the string whose first character is at `start`. */
export function stringEnd(text: string, start: number): number {
  for (let end = text.indexOf('"', start); end >= 0; end = text.indexOf('"', end + 1)) {
    let before = end;
    while (before > start && text.charCodeAt(before - 1) === backslash) before -= 1;
    if ((end - before) % 2 === 0) return end;
  }
  return text.length;
}

/** True if a colon follows the string that ends at `end`, so the string is a name. */
function isName(text: string, end: number): boolean {
  for (let at = end + 1; at < text.length; at++) {
    const char = text.charCodeAt(at);
    if (char > 0x20) return char === colon;
  }
  return false;
}

function unescaped(written: string): string {
  return JSON.parse(`"${written}"`) as string;
}
