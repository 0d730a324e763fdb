/** Addresses and compares the parts of values. */
import { isInstance, isObject, tagOf } from '../util/tag.ts';

export type Path = readonly string[];

export interface Difference {
  readonly path: Path;
  /** Only the first value has a `missing` part, and only the second an `added` one. */
  readonly kind: 'missing' | 'added' | 'type' | 'value';
}

export const isRecord = (value: unknown) => isObject(value) && !Array.isArray(value);

const fieldOf = (value: unknown, name: string) =>
  isObject(value) && Object.hasOwn(value, name) ? value[name] : undefined;

export const partAt = (value: unknown, path: Path): unknown => path.reduce(fieldOf, value);

/** Returns a copy in which each path has the part that `partFor` returns. Undefined removes it. */
export function withParts(
  value: unknown,
  paths: readonly Path[],
  partFor: (path: Path) => unknown,
  depth = 0,
): unknown {
  const here = paths.find((path) => path.length === depth);
  if (here || paths.length === 0) return here ? partFor(here) : value;
  const fields = new Map(Object.entries(value ?? {}));
  for (const [name, inner] of Map.groupBy(paths, (path) => path[depth] as string)) {
    const field = withParts(fields.get(name), inner, partFor, depth + 1);
    if (field === undefined) fields.delete(name);
    else fields.set(name, field);
  }
  return Array.isArray(value) ? [...fields.values()] : Object.fromEntries(fields);
}

/** Returns a copy that consists of JSON's types. `onOpaque` reports a part that may have more content. */
export function plain(value: unknown, onOpaque = () => {}, outer: unknown[] = []): unknown {
  if (typeof value === 'function') return void onOpaque();
  if (!isObject(value)) return typeof value === 'bigint' ? String(value) : value;
  if (outer.includes(value)) return void onOpaque();
  const isPlain = Object.getPrototypeOf(value) === Object.prototype && !value.toJSON;
  const copy = Array.isArray(value) ? [...value] : isPlain ? { ...value } : formOf(value, onOpaque);
  if (!isObject(copy)) return copy;
  outer.push(value);
  for (const name of Object.keys(copy)) copy[name] = plain(copy[name], onOpaque, outer);
  outer.pop();
  return copy;
}

/** Returns a shallow copy of what an instance shows. */
function formOf(value: Record<string, unknown>, onOpaque: () => void): unknown {
  const tag = tagOf(value);
  if (tag === 'Uint8Array' || tag === 'ArrayBuffer')
    return new Uint8Array(value as never).toBase64();
  const parts = tag === 'Set' || tag === 'Map' ? Array.from<unknown[]>(value as never) : undefined;
  if (parts) return tag === 'Set' || isObject(parts[0]?.[0]) ? parts : Object.fromEntries(parts);
  const isConverted = typeof value.toJSON === 'function';
  if ((isConverted || isInstance(value)) && !/^(Date|URL|Temporal\..+)$/.test(tag)) onOpaque();
  const json = isConverted ? (value.toJSON as () => unknown)() : value;
  return Array.isArray(json) ? [...json] : isObject(json) ? { ...json } : json;
}

/** Compares two results of `plain`. */
export function differences(a: unknown, b: unknown, path: Path = [], found: Difference[] = []) {
  if (a === b || Object.is(a, b)) return found;
  if (a === undefined || b === undefined)
    found.push({ path, kind: a === undefined ? 'added' : 'missing' });
  else if (typeof a !== typeof b || isRecord(a) !== isRecord(b) || a === null || b === null)
    found.push({ path, kind: 'type' });
  else if (!isObject(a) || (Array.isArray(a) && a.length !== Object(b).length))
    found.push({ path, kind: 'value' });
  else {
    const added = Object.keys(b as object).filter((name) => !Object.hasOwn(a, name));
    const changed = Object.keys(a).filter((name) => a[name] !== fieldOf(b, name));
    for (const name of changed.concat(added))
      differences(fieldOf(a, name), fieldOf(b, name), [...path, name], found);
  }
  return found;
}

export const isSame = (a: unknown, b: unknown, path: Path = []) =>
  differences(partAt(a, path), partAt(b, path)).length === 0;

export const contains = (value: unknown, part: unknown): boolean =>
  isSame(value, part) ||
  (isObject(value) && Object.values(value).some((each) => contains(each, part)));

/** Copies arrays and plain objects, but no instances. */
export function copyOf(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(copyOf);
  if (!isObject(value) || isInstance(value)) return value;
  const copy = { ...value };
  for (const name of Object.keys(copy)) copy[name] = copyOf(copy[name]);
  return copy;
}

/** Returns a view of plain data that adds the path of each field that is read to `read`. */
export function observed(value: unknown, read: Set<string>, path: Path = []): unknown {
  if (!isObject(value) || (isInstance(value) && !Array.isArray(value))) return value;
  const get = (_: object, name: string) => {
    if (!Object.hasOwn(value, name)) return value[name];
    read.add(`${[...path, name]}`);
    return observed(value[name], read, [...path, name]);
  };
  return new Proxy(value, { get });
}

/** Returns a view of plain data that adds the path of each field that is looked up in vain to `absent`. */
export function watched(value: unknown, absent: Path[], path: Path = []): unknown {
  if (!isObject(value) || (isInstance(value) && !Array.isArray(value))) return value;
  const has = (_: object, name: string) => {
    if (typeof name === 'string' && !(name in value)) absent.push([...path, name]);
    return name in value;
  };
  const get = (_: object, name: string) =>
    has(_, name) ? watched(value[name], absent, [...path, name]) : undefined;
  return new Proxy(value, { get, has });
}

/** Callers run a schema for each group of paths. */
export const groupsMax = 32;

/** Groups the paths of the same field in all elements of an array, or in all entries of a large record. */
export function columnsOf(paths: readonly Path[]): Path[][] {
  const columns = Map.groupBy(paths, (path) => `${path.filter((name) => !/^\d+$/.test(name))}`);
  return [
    ...(columns.size > groupsMax ? Map.groupBy(paths, (path) => path.at(-1)) : columns).values(),
  ];
}
