/** Stores a schema's defaults, because one such as a random ID or the time would change at every read. */
import { invalid } from '../errors.ts';
import { tagOf } from '../util/tag.ts';
import { fieldName } from './json.ts';
import {
  columnsOf,
  copyOf,
  differences,
  groupsMax,
  isSame,
  type Path,
  partAt,
  plain,
  watched,
  withParts,
} from './parts.ts';
import { draftOf, garbage, outputWith, type Read } from './read-back.ts';
import { type Schema, validate } from './schema.ts';

/**
 * Adds each part that only the output has, if the schema takes it from its input and reads it back. That leaves out
 * what a transformation has computed or renamed. `input` and `output` are the `plain` forms of `first`.
 */
export async function withDefaults(
  schema: Schema<unknown>,
  first: Read,
  { input, output }: Record<'input' | 'output', unknown>,
  what: string,
) {
  const added =
    typeof first.body === 'string' ? await addedPaths(schema, first, input, output) : [];
  const isGenerated = async (path: Path) =>
    tagOf(partAt(first.value, path)) === 'Date' ||
    !isSame((await outputWith(schema, first.input)).json, output, path);
  let [read, defaults] = [first, [] as Path[]];
  for (const column of columnsOf(added)) {
    const [path = []] = column;
    const { issues, json } = await outputWith(schema, read.input, column, () => garbage);
    if (!issues && column.every((each) => isSame(json, output, each))) continue;
    // A null is the caller's own value, unless it would be read as another one each time.
    if (partAt(input, path) === null && !(await isGenerated(path))) continue;
    const filled = await draftOf(schema, read.body, what)
      .read(column, () => first.value)
      .catch(() => {});
    const stored = new Set([...defaults, ...column]);
    const pending = added.filter((each) => !stored.has(each));
    const settled = (json: unknown) => withParts(json, pending, () => null);
    if (filled && isSame(settled(plain(filled.value)), settled(output)))
      [read, defaults] = [filled, [...stored]];
    else if (issues?.has(`${path}`) && (await isGenerated(path)))
      throw invalid(
        `${what} lacks ${fieldName(path)}, whose generated default cannot be stored, because the schema transforms it; pass that field yourself`,
      );
  }
  const unstored = await unstoredDefault(schema, read);
  if (unstored)
    throw invalid(
      `${what} lacks ${fieldName(unstored)}, whose generated default cannot be stored, because the schema moves it; pass that field yourself`,
    );
  return { body: read.body, value: read.value, defaults };
}

async function addedPaths(schema: Schema<unknown>, read: Read, input: unknown, output: unknown) {
  const paths = differences(input, output).map(({ path }) => path);
  const lacks = (value: unknown, path: Path) => partAt(value, path) === undefined;
  let added = paths.filter(
    (path) => (partAt(input, path) ?? null) === null && !lacks(output, path),
  );
  // A key that the schema has respelled is no default, and disappears with the original.
  const parentOf = (path: Path) => `${path.slice(0, -1)}`;
  const parents = new Set(added.map(parentOf));
  const missing = paths.filter((path) => lacks(output, path) && parents.has(parentOf(path)));
  const siblings = Map.groupBy(missing, parentOf);
  for (const originals of siblings.size > groupsMax ? [missing] : siblings.values()) {
    const { issues, json } = await outputWith(schema, read.input, originals);
    if (!issues) added = added.filter((path) => !lacks(json, path));
  }
  return added;
}

/**
 * Returns an absent field that is the source of a part which differs between two reads. A transformation may also add
 * such a part on purpose, like the time of the read, but no input determines that one.
 */
async function unstoredDefault(schema: Schema<unknown>, { input, value }: Read) {
  const output = plain(value);
  const unstable = differences(output, (await outputWith(schema, input)).json);
  if (unstable.length === 0) return;
  const absent: Path[] = [];
  await validate(schema, watched(copyOf(input), absent), '').catch(() => {});
  for (const [path = []] of columnsOf(unstable.map(({ path }) => path)).slice(0, groupsMax))
    for (const column of columnsOf(absent).slice(0, groupsMax)) {
      const { json } = await outputWith(schema, input, column, () => partAt(value, path));
      if (json !== undefined && isSame(json, output, path)) return column[0];
    }
}
