/**
 * Reads values with a schema.
 *
 * Stored values have no types: a date is a string in JSON, and bytes may look like text. A Standard
 * Schema cannot be inspected, but it reports where a value is wrong. So a read tries the other
 * readings of the value at those paths, until the schema accepts one.
 */
import { runSteps, type Steps } from '../util/steps.ts';
import { isObject } from '../util/tag.ts';
import { Item, isBinary, parsed, type WireItem } from './item.ts';
import { isDate, lostDates, withLostDates } from './lost-dates.ts';
import { type Checked, type Decoded, mismatch, namesOf, type Schema } from './schema.ts';

/** A union reports one issue for all its fields, whose readings are then tried in combination. */
const roundsMax = 200;

/** Returns the item. With a schema, its `value` is the schema's output. */
export async function itemOf(wire: WireItem, schema?: Schema<unknown>): Promise<Item<unknown>> {
  const item = new Item(wire);
  if (!schema) return item;
  return new Item(wire, { value: (await decodeItem(item, schema)).value });
}

/** Returns the schema's output for an item, or throws. The result is a promise only if the schema is asynchronous. */
export function decodeItem(item: Item, schema: Schema<unknown>) {
  return runSteps(itemSteps(item, schema));
}

function* itemSteps(item: Item, schema: Schema<unknown>): Steps<Decoded> {
  try {
    return yield* decodingSteps(schema, item, `the value of ${item.key}`);
  } catch (error) {
    // The issues may all be inside the JSON, although the schema also accepts it as a string.
    const checked = yield* checkSteps(schema, item.text(), () => {});
    if (checked.issues) throw error;
    return { input: () => item.text(), value: checked.value };
  }
}

/**
 * Returns the schema's output, and the reading that it accepted. `stored` is an item, or an object
 * of items. If no reading matches, the error describes the first.
 */
export async function decode<T>(schema: Schema<T>, stored: object, what: string) {
  return runSteps(decodingSteps(schema, stored, what));
}

/** Runs the schema. An exception counts as an issue, and is passed to `onThrown`. */
function* checkSteps<T>(
  schema: Schema<T>,
  input: unknown,
  onThrown: (thrown: unknown) => void,
): Steps<Checked<T>> {
  try {
    return (yield schema['~standard'].validate(input)) as Checked<T>;
  } catch (thrown) {
    onThrown(thrown);
    return { issues: [{ message: '' }] };
  }
}

function* decodingSteps<T>(schema: Schema<T>, stored: object, what: string): Steps<Decoded<T>> {
  let error: unknown;
  const check = (input: unknown) =>
    checkSteps(schema, input, (thrown) => {
      error ??= thrown;
    });
  const choices = new Map<string, number>();
  let wrong: string[] = [];
  for (let round = 0; round < roundsMax; round++) {
    const { input, revived, untried } = readingOf(stored, choices);
    if (round > 0 && !wrong.some((path) => untried.has(path))) break;
    const checked = yield* check(input);
    if (checked.issues) {
      error ??= mismatch(what, checked.issues);
      wrong = [...pathsOf(checked)];
    } else {
      // A schema whose fields are all optional accepts any object, even bytes. It has asked for a
      // class only where it rejects a lookalike.
      const asked =
        revived.size > 0 && pathsOf(yield* check(readingOf(stored, choices, lookalike).input));
      wrong = asked ? [...revived].filter((path) => !asked.has(path)) : [];
      if (wrong.length === 0) {
        const read = { value: checked.value, input: () => readingOf(stored, choices).input };
        const mayLackDates = lostDates(input, read.value).length > 0;
        return mayLackDates
          ? yield* withLostDates(read, (each) => checkSteps(schema, each, () => {}))
          : read;
      }
    }
    for (const path of wrong) choices.set(path, (choices.get(path) ?? -1) + 1);
  }
  throw error;
}

function pathsOf({ issues = [] }: Checked<unknown>): Set<string> {
  return new Set(issues.map((issue) => ['', ...namesOf(issue)].join('\0')));
}

/**
 * Builds one reading. The number that `choices` has for a path selects a reading for each value at
 * or below that path, with one digit per value.
 */
function readingOf(
  stored: object,
  choices: ReadonlyMap<string, number>,
  wrap = (value: object) => value,
) {
  /** The paths whose choice created an instance of a class. */
  const revived = new Set<string>();
  /** The paths whose choice has not wrapped around to a combination that was already tried. */
  const untried = new Set<string>();
  const visit = (
    node: unknown,
    path: string,
    outer?: { path: string; digits: number },
  ): unknown => {
    const digits = choices.get(path);
    const choice = digits === undefined ? outer : { path, digits };
    const isItem = node instanceof Item;
    const json = isItem ? parsed(node) : node;
    const readings = choice ? readingsOf(json, path) : [json];
    if (isItem) addItemReadings(readings, node, json, choice !== undefined);
    const chosen = readings[(choice?.digits ?? 0) % readings.length];
    if (choice) choice.digits = Math.floor(choice.digits / readings.length);
    const visitsFields = isObject(json) && (choices.size > 0 || !isItem);
    const plain = visitsFields
      ? mapFields(json, (field, name) => visit(field, `${path}\0${name}`, choice))
      : json;
    if (choice !== outer && choice?.digits === 0) untried.add(path);
    if (chosen === json) return plain;
    if (!isObject(chosen)) return chosen;
    revived.add(choice?.path ?? path);
    return wrap(chosen);
  };
  return { input: visit(stored, ''), revived, untried };
}

/** Returns a copy of an array or an object, with each field replaced. */
function mapFields(json: object, replace: (field: unknown, name: string) => unknown): object {
  const fields = Object.entries(json).map(([name, field]) => [name, replace(field, name)]);
  return Array.isArray(json) ? fields.map(([, field]) => field) : Object.fromEntries(fields);
}

/** Adds the ways to read a whole stored value other than as `json`. Without a choice, only the first reading counts. */
function addItemReadings(readings: unknown[], item: Item, json: unknown, hasChoice: boolean): void {
  if (hasChoice) readings.push(item.text(), ...binaryReadings(item.bytes));
  // Decoding has damaged these bytes, so they were hardly written as a string.
  if (json === item.text() && isBinary(item)) readings.unshift(item.bytes);
}

/** Returns the values that `JSON.stringify` turns into `json`, the most likely first. */
function readingsOf(json: unknown, path: string): unknown[] {
  if (typeof json === 'string') {
    if (isDate(json)) return [new Date(json), json];
    if (URL.canParse(json)) return [json, new URL(json)];
  }
  if (json === null && /\0\d+$/.test(path)) return [json, undefined];
  if (!isObject(json) || Array.isArray(json)) return [json];
  // A Buffer becomes {"type":"Buffer","data":[7]}, and a Uint8Array {"0":7}.
  const bytes = Object.entries(json.type === 'Buffer' ? Object(json.data) : json);
  const isBytes = bytes.every(
    ([name, byte], i) => name === `${i}` && typeof byte === 'number' && byte === (byte & 255),
  );
  if (!isBytes || (bytes.length === 0 && !json.type)) return [json];
  return [...binaryReadings(Uint8Array.from(bytes, ([, byte]) => byte as number)), json];
}

function binaryReadings(bytes: Uint8Array): unknown[] {
  const { Buffer } = globalThis as { Buffer?: { from(bytes: Uint8Array): unknown } };
  return [bytes, bytes.buffer, Buffer?.from(bytes) ?? bytes];
}

/** Returns a plain object with the properties and methods of `value`. */
function lookalike(value: object): object {
  const get = (_: object, name: PropertyKey) => {
    const field = Reflect.get(value, name);
    return field?.bind?.(value) ?? field;
  };
  return new Proxy({}, { get, has: (_, name) => name in value });
}
