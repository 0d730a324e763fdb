/** Runs a schema on a value that is about to be stored, and finds where it returns something else. */
import { parse } from '../transport/shape.ts';
import { isObject } from '../util/tag.ts';
import { encodeValue, Item, inexactNumbersIn, type Value, type WireItem } from './item.ts';
import { isDate } from './lost-dates.ts';
import {
  copyOf,
  type Difference,
  differences,
  isRecord,
  isSame,
  observed,
  type Path,
  partAt,
  plain,
  withParts,
} from './parts.ts';
import { namesOf, type Schema } from './schema.ts';
import { decode } from './typed.ts';

export type Body = string | Uint8Array;
/** A schema's input and output. */
type Run = Readonly<{ input: unknown; value: unknown }>;
export type Read = Run & { readonly body: Body };

/** Encodes a value that will be read with a schema. */
export function encodeForSchema(given: unknown, what: string): Body {
  // Without quotes, such a string would be read back as the JSON that it contains.
  const isAmbiguous = typeof given === 'string' && parse(given) !== undefined;
  return encodeValue(isAmbiguous ? JSON.stringify(given) : (given as Value), what, true);
}

export async function readBody(schema: Schema<unknown>, body: Body, what: string): Promise<Read> {
  const wire =
    typeof body === 'string' ? { value: body } : { value: body.toBase64(), encoding: 'base64' };
  const { input, value } = await decode(schema, new Item(wire as WireItem), what);
  let copy: unknown;
  return {
    value,
    body,
    get input() {
      copy ??= input();
      return copy;
    },
  };
}

export type Draft = ReturnType<typeof draftOf>;

/** A value that is about to be stored. `read` first copies the parts at `paths` from `source`. */
export function draftOf(schema: Schema<unknown>, body: Body, what: string, given?: Promise<Read>) {
  const read = async (paths: readonly Path[] = [], source = (): unknown => undefined) => {
    if (paths.length === 0) return given ?? readBody(schema, body, what);
    const from = source();
    const value = withParts(parse(`${body}`), paths, (path) => partAt(from, path));
    return readBody(schema, encodeForSchema(value, what), what);
  };
  return { schema, body, read };
}

type Probed = { json?: unknown; isOpaque?: boolean; issues?: Set<string> };

/**
 * Runs the schema with the parts from `partFor` at these paths. Returns its `plain` output, or the paths of its issues.
 * `read` receives the paths that it reads.
 */
export async function outputWith(
  schema: Schema<unknown>,
  input: unknown,
  paths: readonly Path[] = [],
  partFor = (_: Path): unknown => undefined,
  read?: Set<string>,
): Promise<Probed> {
  try {
    const copy = copyOf(withParts(input, paths, partFor));
    const checked = await schema['~standard'].validate(read ? observed(copy, read) : copy);
    if (checked.issues)
      return { issues: new Set(checked.issues.map((each) => `${namesOf(each)}`)) };
    let isOpaque = false;
    return { json: plain(checked.value, () => (isOpaque = true)), isOpaque };
  } catch {
    return { issues: new Set(['']) };
  }
}

/** Only a schema that ignores a part, or has a fallback for it, accepts this there. */
export const garbage = Symbol();

/** Whether a schema has turned a string, such as a 64-bit ID, into a number that lacks some of its digits. */
const isRounded = (input: unknown, output: unknown) =>
  typeof input === 'string' && output === Number(input) && inexactNumbersIn(input).length > 0;

const fold = (text: unknown) => String(text).trim().toUpperCase();
const isCoerced = (a: unknown, b: unknown) =>
  b === Number(a) || b === Boolean(a) || b === new Date(a as string).toJSON();

const convertsBack = (a: unknown, b: unknown) =>
  fold(a) === fold(b) || (b !== null && a === (isDate(`${b}`) ? Date.parse(`${b}`) : Number(b)));

/** What looks `coerced` counts as the same value, unless it is a fallback. */
type Change = Difference | Readonly<{ path: Path; kind: 'coerced' }>;

/** Compares a `plain` value with the output. Defaults, trimming and letter case are no changes. */
export function changesOf(written: unknown, { input, value }: Run, output = plain(value)) {
  return differences(written, output).flatMap(({ path, kind }): Change | [] => {
    if (kind === 'added') return [];
    if (kind === 'missing') return { path, kind };
    const [a, b] = [partAt(written, path), partAt(output, path)];
    const isScalar = typeof a !== 'object' && typeof b !== 'object';
    if (isScalar && fold(a) === fold(b)) return [];
    if (isScalar && !isRounded(a, b) && isCoerced(a, b)) return { path, kind: 'coerced' };
    const isParsed = typeof partAt(input, path) === 'string' && isObject(partAt(value, path));
    return { path, kind: isParsed ? 'type' : kind };
  });
}

/** Returns the paths at which the `plain` output has another scalar that cannot be converted back, or fewer elements. */
export function lossesOf(stored: unknown, output: unknown, outer: Path = []): Path[] {
  return differences(stored, output).flatMap(({ path, kind }) => {
    const [a, b, at] = [partAt(stored, path), partAt(output, path), [...outer, ...path]];
    if (kind === 'added' || kind === 'missing' || isRecord(a)) return [];
    if (Array.isArray(a) && Array.isArray(b))
      return b.length > a.length ? lossesOf(a, b.slice(0, a.length), at) : [at];
    if (Array.isArray(a)) return a.length > 1 && a.includes(b) ? [at] : [];
    // A default may replace null.
    if (a === null) return isCoerced(a, b) ? [at] : [];
    return isObject(b) || convertsBack(a, b) ? [] : [at];
  });
}

/** Returns the paths of those changes in which a fallback has replaced an invalid part. */
export async function fallbacksOf(
  schema: Schema<unknown>,
  read: Run,
  changes: readonly Change[],
): Promise<Path[]> {
  const paths = changes.filter(({ kind }) => kind !== 'missing').map(({ path }) => path);
  if (paths.length === 0) return [];
  const output = plain(read.value);
  // Coercion would turn a symbol into true as well.
  const garbageFor = (path: Path) => (partAt(output, path) === true ? Number.NaN : garbage);
  const { json, issues } = await outputWith(schema, read.input, paths, garbageFor);
  if (!issues) return paths.filter((path) => isSame(json, output, path));
  const rest = changes.filter(
    ({ path }) => ![...path, ''].some((_, at) => issues.has(`${path.slice(0, at)}`)),
  );
  return rest.length < changes.length ? fallbacksOf(schema, read, rest) : [];
}
