/** Finds an edit that could be meant as either a schema's input or its output. */
import {
  compareOutputs,
  firstDifference,
  isSame,
  outputOf,
  type Path,
  type Reading,
  withBody,
} from './schema-output.ts';
import { decodeItem, encodeForSchema } from './typed.ts';

/**
 * A transformation such as cents to dollars keeps the type, so an edit of its output looks like input, and would be
 * transformed again. That is harmless only if a second run changes nothing, as with a trim.
 */
export async function findAmbiguousEdit(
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
