/**
 * Writes back a value that was read with a schema. The caller has seen only the schema's output, which may lack
 * fields or have transformed them. So the write keeps the stored form of all that the caller has not changed, and
 * fails if the schema would then read something other than what the caller has written, or may have meant.
 */
import { invalid } from '../errors.ts';
import { parse } from '../transport/shape.ts';
import { documentOf, Item, inexactNumbersIn, parsed } from './item.ts';
import { fieldName } from './json.ts';
import type { Schema } from './schema.ts';
import { decodeItem, encodeForSchema } from './typed.ts';

/** An item, and the schema that it was read with. */
export interface Reading {
  readonly item: Item;
  readonly schema: Schema<unknown>;
}

type Path = readonly string[];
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
  const merged = merge(stored, await outputOf(item, schema), written, [], refuse);
  let result = body;
  if (!isSame(merged, written)) {
    result = encodeForSchema(merged, `the value of ${item.key}`) as string;
    const outputFor = (value: string) =>
      outputOf(withBody(item, value), writeSchema).catch(() => {
        throw refuse(firstDifference(merged, written) ?? []);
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

const withBody = (item: Item, value: string) =>
  new Item({ ...item.toJSON(), value, encoding: 'utf8' });

/**
 * A transformation such as cents to dollars keeps the type, so an edit of its output looks like input, and would be
 * transformed again. That is harmless only if a second run changes nothing, as with a trim.
 */
async function findAmbiguousEdit(
  reading: Reading,
  stored: unknown,
  merged: unknown,
): Promise<Path | undefined> {
  const { once, changed } = await transformTwice(reading, stored, merged);
  if (changed || isSame(merged, once)) return changed;
  // Rounded dollars seem repeatable for a small amount, which becomes 0 or 1, so larger amounts are tried too.
  for (const factor of [10, 100, 1e3, 1e6]) {
    const larger = scaled(merged, once, factor);
    if (isSame(larger, merged)) break;
    const probe = await transformTwice(reading, merged, larger);
    if (probe.changed) return probe.changed;
  }
  return undefined;
}

/** Returns `written` after one transformation of its edits, and where a second one changes it again. */
async function transformTwice({ item, schema }: Reading, stored: unknown, written: unknown) {
  const storing = (json: unknown) =>
    withBody(item, encodeForSchema(json, `the value of ${item.key}`) as string);
  const transformAll = async (json: unknown) => outputOf(storing(json), schema);
  const transformEdits = async (json: unknown) =>
    withTransformedEdits(stored, written, (await decodeItem(storing(json), schema)).value);
  // A put without a schema need not match the schema of the read.
  const once = await transformEdits(written).catch(() => written);
  const transformed = firstDifference(written, once);
  const changeOnRepeat = (transform: typeof transformAll) =>
    transform(written)
      .then((output) => compareOutputs(transform, written, output))
      .catch(() => transformed);
  // The whole output keeps sorted elements intact, but it is not valid input if a field's type has changed.
  const changed =
    transformed && (await changeOnRepeat(transformAll)) && (await changeOnRepeat(transformEdits));
  return { once, changed };
}

/** Multiplies each number of `written` that is another number in `output`. */
function scaled(written: unknown, output: unknown, factor: number): unknown {
  if (typeof written === 'number')
    return typeof output === 'number' && output !== written ? written * factor : written;
  if (!written || typeof written !== 'object') return written;
  const parts = Object.entries(written).map(
    ([name, part]) => [name, scaled(part, Object(output)[name], factor)] as const,
  );
  return Array.isArray(written) ? parts.map(([, part]) => part) : Object.fromEntries(parts);
}

/** Returns where the outputs for two inputs differ, apart from what the schema generates on each run. */
async function compareOutputs<T>(outputFor: (input: T) => Promise<unknown>, first: T, second: T) {
  const [a, b] = [await outputFor(first), await outputFor(second)];
  return isSame(a, b) ? undefined : firstDifference(a, b, await outputFor(first));
}

/** Returns `written`, with `output` in place of each edited part whose output has the same type. */
function withTransformedEdits(stored: unknown, written: unknown, output: unknown): unknown {
  if (written === null || isSame(written, stored)) return written;
  if (typeof written !== 'object') return typeof output === typeof written ? output : written;
  // Elements may have moved, so they all count as edited.
  if (Array.isArray(written)) {
    if (!Array.isArray(output)) return written;
    return written
      .slice(0, output.length)
      .map((element, at) => withTransformedEdits(null, element, output[at]));
  }
  return Object.fromEntries(
    Object.entries(written).map(([name, field]) => [
      name,
      withTransformedEdits(Object(stored)[name], field, Object(output)[name]),
    ]),
  );
}

/** Returns the schema's output as plain JSON. It is computed again, because the caller may have modified its own. */
async function outputOf(item: Item, schema: Schema<unknown>): Promise<unknown> {
  const { value } = await decodeItem(item, schema);
  const replacer = (_: string, part: unknown) => (typeof part === 'bigint' ? String(part) : part);
  return parse(JSON.stringify(value, replacer));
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
  if (isRecord(stored) && isRecord(seen) && isRecord(written)) {
    const fields = new Map(Object.entries(written));
    for (const [name, field] of Object.entries(stored)) {
      const wasSeen = Object.hasOwn(seen, name);
      if (!fields.has(name) && !wasSeen) fields.set(name, field);
      else if (fields.has(name) && wasSeen)
        fields.set(name, merge(field, seen[name], written[name], [...path, name], refuse));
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
    const kept = new Set(written.map(textOf));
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

/** `again` is a later output for the input of `a`. It shows which parts the schema generates. */
function firstDifference(a: unknown, b: unknown, again = a): Path | undefined {
  if (a === b || isGenerated(a, b, again)) return undefined;
  if (!a || !b || typeof a !== 'object' || typeof b !== 'object') return [];
  if (Array.isArray(a) !== Array.isArray(b)) return [];
  for (const name of Object.keys({ ...a, ...b })) {
    const rest = firstDifference((a as Fields)[name], (b as Fields)[name], Object(again)[name]);
    if (rest) return [name, ...rest];
  }
  return undefined;
}

/** Recognizes a random ID or the current time, but not a number to which the schema adds the time. */
function isGenerated(a: unknown, b: unknown, again: unknown): boolean {
  if (a === again || typeof a !== typeof b || typeof a !== typeof again) return false;
  if (typeof a !== 'number') return typeof a === 'string';
  return a <= Number(b) && Number(b) <= Number(again);
}

const isSame = (a: unknown, b: unknown) => firstDifference(a, b) === undefined;

const textOf = (json: unknown) => JSON.stringify(json);

const isRecord = (json: unknown): json is Fields =>
  typeof json === 'object' && json !== null && !Array.isArray(json);
