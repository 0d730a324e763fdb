/** The comparisons of a cell with constants, and of a key with a pattern. Guards use them (cells.ts). */
import type { Scalar } from './cells.ts';

/** `at` is the position of the cell in its row. */
export type Test =
  | { readonly at: number; readonly op: 'in' | 'notIn'; readonly values: ReadonlySet<Scalar> }
  | { readonly at: number; readonly op: 'lt' | 'lte' | 'gt' | 'gte'; readonly value: Scalar };

/** Null comes first. Strings are ordered as by `<`. */
export function compareScalars(a: Scalar, b: Scalar): number {
  if (a === b) return 0;
  return a === null || (b !== null && a < b) ? -1 : 1;
}

export function passes(test: Test, cell: Scalar): boolean {
  switch (test.op) {
    case 'in':
      return test.values.has(cell);
    case 'notIn':
      return !test.values.has(cell);
    case 'lt':
      return compareScalars(cell, test.value) < 0;
    case 'lte':
      return compareScalars(cell, test.value) <= 0;
    case 'gt':
      return compareScalars(cell, test.value) > 0;
    case 'gte':
      return compareScalars(cell, test.value) >= 0;
  }
}

/**
 * The literal parts of a pattern, with a wildcard between each two. A wildcard matches at least one character, and
 * ends at the separator that precedes it. Patterns and keys have one character for each byte.
 */
export type Pattern = readonly string[];

export function matches(pattern: Pattern, key: string): boolean {
  let at = 0;
  for (const [nth, part] of pattern.entries()) {
    if (!key.startsWith(part, at)) return false;
    at += part.length;
    if (nth === pattern.length - 1) break;
    const end = key.indexOf(part.slice(-1), at);
    if (end === at || at === key.length) return false;
    at = end < 0 ? key.length : end;
  }
  return at === key.length;
}
