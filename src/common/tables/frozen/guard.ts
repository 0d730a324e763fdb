/**
 * A guard describes the records on which a query's result depends, and a commit checks that none of them has changed.
 * Members apply it, so any change of its meaning needs a new rules version (cells.ts).
 */
import * as v from 'valibot';
import { cellsOf, isBad } from './cells.ts';
import { matches, passes, type Test } from './tests.ts';

export const guardTestsMax = 256;

const scalar = v.nullable(v.union([v.string(), v.number(), v.boolean()]));
const at = v.pipe(v.number(), v.integer(), v.minValue(0));
const field = v.strictObject({
  type: v.picklist(['string', 'number', 'boolean', 'date']),
  paths: v.pipe(v.array(v.array(v.string())), v.maxLength(4)),
  fallback: v.optional(scalar),
});
const test = v.union([
  v.strictObject({ at, op: v.picklist(['in', 'notIn']), values: v.array(scalar) }),
  v.strictObject({ at, op: v.picklist(['lt', 'lte', 'gt', 'gte']), value: scalar }),
]);
const guardSchema = v.strictObject({
  /** The revision that the query has read. */
  since: v.pipe(v.number(), v.safeInteger()),
  pattern: v.array(v.string()),
  fields: v.pipe(v.array(field), v.maxLength(32)),
  /** Every record of the result passes all of these. `at` is the position of a field. */
  tests: v.pipe(v.array(test), v.maxLength(guardTestsMax)),
  /** The keys of pending writes that a procedure has read. Its commit compares their values instead. */
  except: v.array(v.string()),
});

export type GuardJson = v.InferOutput<typeof guardSchema>;

/** Its keys have one character for each byte. */
export interface Guard {
  readonly since: number;
  /** Whether the key is a row of the table, and no exception. */
  covers(key: string): boolean;
  /** Whether a record with this value could be in the result, or make the query fail. */
  concerns(value: Uint8Array | null | undefined): boolean;
}

export function guardOf({ since, pattern, fields, tests, except }: GuardJson): Guard {
  const excepted = new Set(except);
  const all = tests.map(
    (one): Test => ('values' in one ? { ...one, values: new Set(one.values) } : one),
  );
  return {
    since,
    covers: (key) => matches(pattern, key) && !excepted.has(key),
    concerns(value) {
      if (!value) return false;
      const cells = cellsOf(fields, value);
      return all.every((one) => {
        const cell = cells?.[one.at];
        return cell === undefined || isBad(cell) || passes(one, cell);
      });
    },
  };
}

/** `bytes` is the value of a comparison. Returns null for an invalid guard, which never holds. */
export function decodeGuard(bytes: unknown): Guard | null {
  try {
    return guardOf(v.parse(guardSchema, JSON.parse(new TextDecoder().decode(bytes as Uint8Array))));
  } catch {
    return null;
  }
}
