/**
 * A fallback, or a union's other member, reports no issue for a date that is still a string. So if a schema's output
 * lacks a stored date, a read prefers the reading whose output has the most of them.
 */
import type { Steps } from '../util/steps.ts';
import { isInstance, isObject } from '../util/tag.ts';
import { columnsOf, groupsMax, observed, type Path, partAt, plain, withParts } from './parts.ts';
import type { Checked, Decoded } from './schema.ts';

export function* withLostDates<T>(first: Decoded<T>, check: (input: unknown) => Steps<Checked<T>>) {
  const stored = first.input();
  const dateAt = (path: Path) => new Date(partAt(stored, path) as string);
  const read = new Set<string>();
  yield* check(observed(first.input(), read));
  let lost = lostDates(stored, first.value).filter((path) => read.has(`${path}`));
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
    const rest = lostDates(stored, checked.value).filter((path) => read.has(`${path}`));
    if (rest.length < lost.length) [best, lost] = [{ input, value: checked.value }, rest];
    if (lost.length === 0) break;
  }
  return best;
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
