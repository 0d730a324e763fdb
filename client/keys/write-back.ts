/**
 * Writes a key that was read with a schema, whose output may lack or transform stored fields. The value is stored as
 * given, with the top-level fields that the schema omits. An unchanged top-level field keeps its stored form if it
 * would not read back, or would lose stored data. Any other such loss throws, as does a write that then stores nothing.
 */
import { invalid } from '../errors.ts';
import { parse } from '../transport/shape.ts';
import { isObject } from '../util/tag.ts';
import { documentOf, type Item, inexactNumbersIn, parsed } from './item.ts';
import { fieldName } from './json.ts';
import { contains, differences, isRecord, isSame, type Path, partAt, plain } from './parts.ts';
import {
  changesOf,
  type Draft,
  fallbacksOf,
  lossesOf,
  outputWith,
  type Read,
} from './read-back.ts';
import type { Schema } from './schema.ts';
import { decodeItem } from './typed.ts';

/** `seen` is a `plain` copy of the output, taken before the caller could modify it. */
export type Reading = Readonly<{ item: Item; schema: Schema<unknown>; seen: unknown }>;

const probesMax = 256;
const remedy = 'read and write the key with a loose schema that transforms nothing';

/** Returns what to store. `hasSchema` is false if the write has only the schema of the read. */
export async function writeBack(reading: Reading, draft: Draft, hasSchema: boolean) {
  const { item, seen } = reading;
  const refuse = (path: Path, problem: string) =>
    invalid(`cannot write ${item.key}, because ${fieldName(path)} ${problem}; ${remedy}`);
  const first = await draft.read().catch(() => undefined);
  const old = { input: (await decodeItem(item, reading.schema)).input(), value: seen };
  const [stored, written] = [plain(old.input), plain(first ? first.input : parse(`${draft.body}`))];
  const altered = changesOf(stored, old, seen);
  const losses = lossesOf(stored, seen);
  const isFaithful = () => losses.length === 0 && altered.every(({ kind }) => kind === 'coerced');
  if (!first && !hasSchema && isFaithful()) return { ...old, body: draft.body };
  // A value that is not an object counts as one field.
  const top = (path: Path) => path.slice(0, isRecord(stored) && isRecord(written) ? 1 : 0);
  const fieldsOf = (paths: readonly Path[]) => new Map(paths.map((path) => [`${top(path)}`, path]));
  const has = (value: unknown, path: Path) => partAt(value, top(path)) !== undefined;
  const isUnchanged = (path: Path) => has(written, path) && isSame(written, seen, top(path));
  const restoring = (paths: Path[]) => draft.read(paths.map(top), () => parsed(item));
  const misreadIn = async (read: Read) => {
    const changes = changesOf(written, read);
    // An edit may be the input of a transformation that changes a field's type or name.
    const { inputs = [], others = [] } = Object.groupBy(changes, ({ path, kind }) => {
      const isNew = kind === 'missing' && partAt(seen, path) === undefined;
      const isInput = isNew || kind === 'coerced' || (kind === 'type' && !isUnchanged(path));
      return isInput ? 'inputs' : 'others';
    });
    return [...others.map(({ path }) => path), ...(await fallbacksOf(draft.schema, read, inputs))];
  };

  const unseen = altered.length > 0 ? lacking(stored, seen, written) : [];
  const { omitted, consumed, unclear } = await rolesOf(reading, old.input, unseen);
  const replaced = await fallbacksOf(reading.schema, old, altered);
  const kept = fieldsOf(omitted.filter((path) => path.length === top(path).length));
  const overwritten = replaced.filter((path) => path.length > 1 || isUnchanged(path));
  const lost = fieldsOf([...omitted, ...unclear, ...overwritten]);
  for (const name of kept.keys()) lost.delete(name);
  const explained = new Set([...omitted, ...replaced, ...losses].map(String));
  const reshaped = altered.filter(
    (each) => each.kind !== 'value' && each.kind !== 'coerced' && !explained.has(`${each.path}`),
  );
  const upgraded = fieldsOf(reshaped.map(({ path }) => path));
  const lossy = fieldsOf(losses.filter(isUnchanged));
  const pinned = new Map([...lossy, ...lost]);
  let restored = [...pinned.values()];
  const readsBack = async (path: Path) => {
    const others = restoring(restored.filter((each) => each !== path));
    return !fieldsOf(await others.then(misreadIn, () => [path])).has(`${top(path)}`);
  };
  const misread = first && (await misreadIn(first));
  if (misread?.length !== 0) {
    // Restore each unchanged field, and then take the given form of each one that reads back.
    const unchanged = [...fieldsOf(differences(stored, written).map(({ path }) => path))]
      .filter(([name]) => !pinned.has(name) && (first || hasSchema || !upgraded.has(name)))
      .flatMap(([, path]) => (isUnchanged(path) ? [path] : []));
    restored.push(...unchanged);
    for (const path of unchanged.slice(0, probesMax))
      if (await readsBack(path)) restored = restored.filter((each) => each !== path);
  }
  // Keeping the stored form of a field that the schema has upgraded would skip a backfill.
  for (const [name, path] of lost)
    if (!isUnchanged(path) || (upgraded.has(name) && (await readsBack(path))))
      throw refuse(path, 'would be lost, as the schema does not return it');
  // The caller has edited around such a part, and may have moved it.
  const carried = losses.find(
    (path) => !isUnchanged(path) && contains(partAt(written, top(path)), partAt(seen, path)),
  );
  if (carried) throw refuse(carried, "would be overwritten with the schema's output");

  const all = [...restored, ...kept.values()];
  const read = first && all.length === 0 ? first : await restoring(all);
  // A field that the schema computes may follow the others, unless the write drops its source.
  const keepsSources = consumed.every((path) => has(written, path));
  const isComputed = (path: Path) => keepsSources && isUnchanged(path) && !has(stored, path);
  const wrong = (read === first ? misread : await misreadIn(read))?.find(
    (path) => !isComputed(path),
  );
  if (wrong) throw refuse(wrong, 'would be read back as another value');
  const revived = [...kept.values()].find((path) => !has(seen, path) && has(read.value, path));
  if (revived && draft.schema === reading.schema) throw refuse(revived, 'would reappear');
  // A field that would not read back, such as a price in cents, cannot be meant as a backfill.
  const unwritten = [...lossy.values()].filter(() => isSame(stored, plain(read.input)));
  const skipped = await firstOf(unwritten, readsBack);
  if (skipped)
    throw refuse(
      skipped,
      'keeps its stored form, which the schema transforms, and nothing else changes',
    );
  refuseQuotedNumber(item, read);
  return read;
}

async function firstOf(paths: Iterable<Path>, test: (path: Path) => Promise<boolean>) {
  for (const path of paths) if (await test(path)) return path;
  return undefined;
}

/** A schema receives a number that JavaScript would round as a string. */
function refuseQuotedNumber(item: Item, read: Read): void {
  const number = inexactNumbersIn(documentOf(item)).find((n) => `${read.body}`.includes(`"${n}"`));
  if (number === undefined) return;
  throw invalid(
    `writing ${item.key} would turn the number ${number} into a string; read it with text(), and write a string`,
  );
}

/** Returns the stored paths that the output lacks, and that the caller does not overwrite. */
function lacking(stored: unknown, seen: unknown, written: unknown, path: Path = []): Path[] {
  // The schema may have parsed a string, and omitted fields of it.
  const parts = typeof stored === 'string' && isObject(seen) ? parse(stored) : stored;
  if (!isObject(parts) || isSame(stored, written)) return [];
  const isAligned = Array.isArray(parts) ? Object(seen).length === parts.length : isRecord(seen);
  return Object.entries(parts).flatMap(([name, part]) => {
    const [shown, next] = [isAligned ? partAt(seen, [name]) : undefined, partAt(written, [name])];
    // An array's element may have moved, so only an equal one overwrites it.
    const successor = Array.isArray(parts) && !isSame(part, next) ? undefined : next;
    const deeper = lacking(part, shown, successor, [...path, name]);
    return shown === undefined && successor === undefined ? [[...path, name], ...deeper] : deeper;
  });
}

/** A field is omitted if the schema never reads it, or returns the same without it. Otherwise it is consumed, as by a rename. */
async function rolesOf({ schema, seen }: Reading, input: unknown, paths: readonly Path[]) {
  const roles = { omitted: [] as Path[], consumed: [] as Path[], unclear: [] as Path[] };
  const read = new Set<string>();
  const run = paths.length > 0 ? await outputWith(schema, input, [], undefined, read) : {};
  let probes = 0;
  const roleOf = async (path: Path) => {
    // An opaque output may hold the whole input, and read it later.
    if (!read.has(`${path}`) && !run.issues && (read.size > 0 || !run.isOpaque)) return 'omitted';
    if (++probes > probesMax) return 'unclear';
    const changes = differences(seen, (await outputWith(schema, input, [path])).json);
    if (changes.length === 0) return run.isOpaque ? 'unclear' : 'omitted';
    // What the schema generates, such as an ID or the time, differs between any two runs.
    const again = (await outputWith(schema, input)).json;
    const isReal = changes.some((each) => each.kind !== 'value' || isSame(seen, again, each.path));
    return isReal ? 'consumed' : 'unclear';
  };
  for (const path of paths) roles[await roleOf(path)].push(path);
  return roles;
}
