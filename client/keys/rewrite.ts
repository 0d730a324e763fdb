/**
 * Writes back a value that was read with a schema. The caller has seen only the schema's output, which may lack
 * fields or have transformed them. So the write keeps the stored form of all that the caller has not changed, and
 * fails if the schema would then read something other than what the caller has written, or may have meant.
 */
import { invalid } from '../errors.ts';
import { parse } from '../transport/shape.ts';
import { findAmbiguousEdit } from './ambiguous-edit.ts';
import { documentOf, type Item, inexactNumbersIn, parsed } from './item.ts';
import { fieldName } from './json.ts';
import { hasMoreFields, mayRevealRestored } from './opaque-output.ts';
import {
  compareOutputs,
  firstDifference,
  isSame,
  outputOf,
  type Path,
  type Reading,
  withBody,
} from './schema-output.ts';
import { encodeForSchema, itemOf } from './typed.ts';

type Fields = Record<string, unknown>;

/** Returns the body to store in place of `body`, or throws `invalid-value`. `writeSchema` is that of the write. */
export async function keepUnchanged(
  { item, schema }: Reading,
  body: string | Uint8Array,
  writeSchema = schema,
): Promise<string | Uint8Array> {
  if (typeof body !== 'string') return body;
  const refuse = (path: Path) =>
    invalid(
      `writing ${item.key} would change ${fieldName(path)}, because the schema omits or transforms stored data there; write the schema's input for it, or read and write the key without the schema`,
    );
  const json = parse(body);
  const written = json === undefined ? body : json;
  const stored = parsed(item);
  const seen = await outputOf(item, schema);
  const merged = merge(stored, seen, written, [], refuse);
  let result = body;
  const restored = firstDifference(merged, written);
  if (restored) {
    result = encodeForSchema(merged, `the value of ${item.key}`) as string;
    if (hasMoreFields(merged, written)) {
      const read = (each: Item) => itemOf(each.toJSON(), schema);
      // A write with a schema of its own need not match that of the read.
      const { value } = await read(withBody(item, result)).catch(() => read(item));
      if (seen === undefined || mayRevealRestored(value, merged, written)) throw refuse(restored);
    }
    const outputFor = (value: string) =>
      outputOf(withBody(item, value), writeSchema).catch(() => {
        throw refuse(restored);
      });
    const changed = await compareOutputs(outputFor, result, body);
    if (changed) throw refuse(changed);
  }
  const ambiguous = await findAmbiguousEdit({ item, schema: writeSchema }, stored, merged);
  if (ambiguous)
    throw invalid(
      `cannot write ${item.key}, because the schema transforms ${fieldName(ambiguous)}, whose new value could be the schema's input or its output; read and write the key with a schema that lacks this transformation`,
    );
  // The schema has received such a number as a string.
  const text = documentOf(item);
  const numbers = parse(text) === undefined ? [] : inexactNumbersIn(text);
  const number = numbers.find((each) => result.includes(`"${each}"`));
  if (number === undefined) return result;
  throw invalid(
    `writing ${item.key} would turn the number ${number} into a string; read it with text(), and write a string`,
  );
}

/** Returns `written`, with the stored form of the parts that the caller has not seen, or has left as `seen`. */
function merge(
  stored: unknown,
  seen: unknown,
  written: unknown,
  path: Path,
  refuse: (path: Path) => Error,
): unknown {
  if (covers(seen, stored)) return written;
  // The output has nothing at this path if the schema has renamed the record.
  if (isRecord(stored) && isRecord(written) && (isRecord(seen) || seen === undefined)) {
    const seenFields = new Map(Object.entries(seen ?? {}));
    const fields = new Map(Object.entries(written));
    for (const [name, field] of Object.entries(stored)) {
      const at = [...path, name];
      if (fields.has(name))
        fields.set(name, merge(field, seenFields.get(name), written[name], at, refuse));
      else if (seenFields.has(name)) continue;
      // An edited record may be a replacement, such as another variant of a union.
      else if (seen === undefined && !covers(stored, written)) throw refuse(at);
      else fields.set(name, field);
    }
    return Object.fromEntries(fields);
  }
  if (Array.isArray(stored) && Array.isArray(seen) && Array.isArray(written))
    return mergeElements(stored, seen, written, path, refuse);
  return isSame(written, seen) ? stored : written;
}

/** Elements may have moved, so only those that are unchanged can be recognized. */
function mergeElements(
  stored: readonly unknown[],
  seen: readonly unknown[],
  written: readonly unknown[],
  path: Path,
  refuse: (path: Path) => Error,
): readonly unknown[] {
  if (stored.length !== seen.length) {
    if (isSame(written, seen)) return stored;
    const kept = new Set([...written, ...seen].map(textOf));
    if (stored.every((element) => kept.has(textOf(element)))) return written;
    throw refuse(path);
  }
  const [seenTexts, storedTexts] = [seen.map(textOf), stored.map(textOf)];
  const writtenTexts = written.map(textOf);
  const found = new Set<number>();
  let hasNew = false;
  const merged = written.map((element, position) => {
    const matches = (text: string, at: number) => text === writtenTexts[position] && !found.has(at);
    let at = seenTexts.findIndex(matches);
    if (at < 0) at = storedTexts.findIndex(matches);
    hasNew ||= at < 0;
    found.add(at);
    return at < 0 ? element : merge(stored[at], seen[at], element, [...path, `${at}`], refuse);
  });
  // An element that is gone may have been edited, or may look like one that has stayed.
  const lost = stored.findIndex(
    (element, at) =>
      !found.has(at) &&
      (typeof element === 'object' || typeof seen[at] === 'object') &&
      !covers(seen[at], element) &&
      (hasNew || writtenTexts.includes(seenTexts[at] as string)),
  );
  if (lost >= 0) throw refuse([...path, `${lost}`]);
  return merged;
}

/** Whether `seen` has all of `stored`. It may have further fields, such as a schema's defaults. */
function covers(seen: unknown, stored: unknown): boolean {
  if (Array.isArray(stored))
    return (
      Array.isArray(seen) &&
      seen.length === stored.length &&
      stored.every((element, at) => covers(seen[at], element))
    );
  if (!isRecord(stored) || !isRecord(seen)) return seen === stored;
  return Object.keys(stored).every(
    (name) => Object.hasOwn(seen, name) && covers(seen[name], stored[name]),
  );
}

const textOf = (json: unknown) => JSON.stringify(json);

const isRecord = (json: unknown): json is Fields =>
  typeof json === 'object' && json !== null && !Array.isArray(json);
