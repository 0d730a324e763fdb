/** Prepares a write with a schema: it stores what the caller has passed, with the schema's defaults. */
import { invalid, isCode, QuorateError } from '../errors.ts';
import { amended } from '../transport/failures.ts';
import { runSteps, type Steps } from '../util/steps.ts';
import { isInstance, isObject, tagOf } from '../util/tag.ts';
import { withDefaults } from './defaults.ts';
import { fieldName, jsonOf } from './json.ts';
import { columnsOf, differences, isSame, type Path, partAt, plain } from './parts.ts';
import { type Body, changesOf, draftOf, fallbacksOf, outputWith, readBody } from './read-back.ts';
import { type Checked, mismatch, type Schema, validate } from './schema.ts';
import { type Reading, writeBack } from './write-back.ts';

/**
 * Returns what to store for `given`, whose encoding is `body`, and what a read then returns. Throws `invalid-value`
 * if the schema would not read it back. `reading` is the caller's earlier read of the key.
 */
export async function encodeTyped(
  schema: Schema<unknown>,
  given: unknown,
  body: Body,
  what: string,
  reading?: Reading,
) {
  // The caller may modify `given` after the first await.
  const instances = instancesIn(given);
  const passed = storedForm(schema, given, instances, body, what);
  const read = await (reading
    ? writeBack(reading, draftOf(schema, body, what, passed), true)
    : passed);
  requireBytes(instances, read.input, what);
  const [input, output] = [plain(read.input), plain(read.value)];
  if (differences(input, output).every(({ kind }) => kind === 'missing'))
    return { body: read.body, value: read.value, defaults: [] };
  // A write-back has checked this, apart from the stored forms that it has kept.
  const [invalidPart] = reading
    ? []
    : await fallbacksOf(schema, read, changesOf(input, read, output));
  if (invalidPart)
    throw invalid(
      `${what} would be read with the schema's fallback in place of ${fieldName(invalidPart)}; pass a value that matches without the fallback`,
    );
  return withDefaults(schema, read, { input, output }, what);
}

/** Like `encodeTyped`, for a result that is stored as JSON, and may be undefined. */
export async function encodeResult(
  schema: Schema<unknown>,
  result: unknown,
  json: string | undefined,
  what: string,
) {
  if (json !== undefined) return (await encodeTyped(schema, result, json, what)).body as string;
  const output = await validate(schema, result, what);
  const isDefault =
    output !== undefined && isSame((await outputWith(schema, output)).json, plain(output));
  return isDefault ? jsonOf(output, what, true) : undefined;
}

/** A repeated put has another body if the schema has generated a default. */
export function explainMismatch(error: unknown, defaults: readonly Path[]): unknown {
  if (!isCode(error, 'idempotency-mismatch') || defaults.length === 0) return error;
  const fields = columnsOf(defaults).map(([path = []]) => fieldName(path));
  const message = `${error.message}; the schema's defaults have filled in ${fields.join(' and ')}, so pass any generated value yourself`;
  return new QuorateError(amended(error, { message }));
}

const unreadable = (what: string, reason: string, cause?: unknown) =>
  invalid(`${what} could not be read back with its schema, so store plain data: ${reason}`, cause);

/** Validates `given`, and reads its stored form, in which dates and other instances have lost their types. */
async function storedForm(
  schema: Schema<unknown>,
  given: unknown,
  instances: readonly Instance[],
  body: Body,
  what: string,
) {
  function* check(): Steps<unknown> {
    const checked = (yield schema['~standard'].validate(given)) as Checked<unknown>;
    if (checked.issues) throw mismatch(what, checked.issues);
    return instances.some(({ isBytes }) => !isBytes) ? plain(checked.value) : undefined;
  }
  const expected = await runSteps(check());
  const read = await readBody(schema, body, 'its stored form').catch((cause) => {
    throw unreadable(what, Object(cause).message ?? String(cause), cause);
  });
  const isRevived = (part: unknown) => isObject(part) && isInstance(part);
  const lost = instances.find(
    ({ path, isBytes }) => !isBytes && !isRevived(partAt(read.input, path)),
  );
  // What the schema generates differs between any two runs.
  const matters = ({ path, kind }: { path: Path; kind: string }) =>
    kind !== 'value' || partAt(read.input, path) !== undefined;
  if (!lost || !differences(expected, plain(read.value)).some(matters)) return read;
  // Lost bytes are a difference too, for which a date must not be blamed.
  requireBytes(instances, read.input, what);
  throw unreadable(
    what,
    `${fieldName(lost.path)} would lose its type, and the schema would return something else`,
  );
}

/** Throws unless each part that was passed as bytes is also bytes in what was read back. */
function requireBytes(instances: readonly Instance[], input: unknown, what: string): void {
  const lost = instances.find(({ path, isBytes }) => isBytes && !isBinary(partAt(input, path)));
  if (lost) throw unreadable(what, `${fieldName(lost.path)} would no longer be bytes`);
}

interface Instance {
  readonly path: Path;
  readonly isBytes: boolean;
}

const isBinary = (part: unknown) => ArrayBuffer.isView(part) || tagOf(part).endsWith('ArrayBuffer');

/** Finds the parts that are not plain data. The value has been encoded, so it has no cycle. */
function instancesIn(value: unknown, path: Path = [], found: Instance[] = []): Instance[] {
  if (!isObject(value)) return found;
  const isBytes = isBinary(value);
  if (!Array.isArray(value) && (isBytes || value.toJSON || isInstance(value)))
    found.push({ path, isBytes });
  if (!isBytes && !value.toJSON)
    for (const name of Object.keys(value))
      if (isObject(value[name])) instancesIn(value[name], [...path, name], found);
  return found;
}
