/**
 * A fallback, or a union's other member, reports no issue for a date that is still a string. So if a schema's output
 * lacks a stored date, a read prefers the reading whose output has the most of them.
 */
import type { Steps } from '../util/steps.ts';
import { isInstance, isObject } from '../util/tag.ts';
import {
  columnsOf,
  groupsMax,
  isSame,
  observed,
  type Path,
  partAt,
  plain,
  withParts,
} from './parts.ts';
import type { Checked, Decoded } from './schema.ts';

type Check<T> = (input: unknown) => Steps<Checked<T>>;

/** Adding this changes every part of a date, from its year to its milliseconds. */
const shiftMs = 400 * 86_400_000 + 3_661_001;

export function* withLostDates<T>(first: Decoded<T>, check: Check<T>) {
  const stored = first.input();
  const dateAt = (path: Path) => new Date(partAt(stored, path) as string);
  const read = new Set<string>();
  yield* check(observed(first.input(), read));
  const lostIn = (output: unknown) =>
    lostDates(stored, output).filter((path) => read.has(`${path}`));
  for (const path of yield* transformed(first, lostIn(first.value), check)) read.delete(`${path}`);
  let lost = lostIn(first.value);
  const columns = columnsOf(lost).slice(0, groupsMax);
  // Some of these may be strings that only look like dates.
  const choices = columns.length > 1 ? [columns.flat(), ...columns] : [...columns];
  if (columns.length > 2) choices.push(...columns.map((_, at) => columns.toSpliced(at, 1).flat()));
  let best = first;
  for (const paths of choices) {
    const earlier = best;
    const input = () => withParts(earlier.input(), paths, dateAt);
    const checked = yield* check(input());
    if (checked.issues) continue;
    const rest = lostIn(checked.value);
    if (rest.length < lost.length) [best, lost] = [{ input, value: checked.value }, rest];
    if (lost.length === 0) break;
  }
  return best;
}

/** Returns the paths whose output follows the string, such as its first ten characters. The schema has accepted those. */
function* transformed<T>(first: Decoded<T>, paths: readonly Path[], check: Check<T>) {
  const output = plain(first.value);
  const shown = paths.filter((path) => partAt(output, path) !== undefined);
  if (shown.length === 0) return [];
  const input = first.input();
  const later = (path: Path) => new Date(Date.parse(`${partAt(input, path)}`) + shiftMs).toJSON();
  const shifted = yield* check(withParts(input, shown, later));
  // A generated fallback differs between any two runs.
  const again = yield* check(first.input());
  if (shifted.issues || again.issues) return [];
  const [other, repeated] = [plain(shifted.value), plain(again.value)];
  return shown.filter((path) => !isSame(output, other, path) && isSame(output, repeated, path));
}

/** Returns the paths of the dates in `input` that `output` has nowhere, not even in milliseconds. */
export function lostDates(input: unknown, output: unknown): Path[] {
  const moved = datesIn(input).filter((path) => partAt(output, path) !== partAt(input, path));
  const shown = new Set(moved.length > 0 ? leavesOf(plain(output)) : []);
  const isShown = (text: string) => shown.has(text) || shown.has(Date.parse(text));
  return moved.filter((path) => !isShown(partAt(input, path) as string));
}

/** Whether `JSON.stringify` writes a date like this. */
export const isDate = (text: string) =>
  /^[\d+-]{5}.*Z$/.test(text) && new Date(text).toJSON() === text;

function datesIn(input: unknown, path: string[] = [], found: Path[] = []): Path[] {
  if (typeof input === 'string' && isDate(input)) found.push([...path]);
  else if (isObject(input) && (Array.isArray(input) || !isInstance(input)))
    for (const name of Object.keys(input)) {
      path.push(name);
      datesIn(Reflect.get(input, name), path, found);
      path.pop();
    }
  return found;
}

const leavesOf = (json: unknown): unknown[] =>
  isObject(json) ? Object.values(json).flatMap(leavesOf) : [json];
