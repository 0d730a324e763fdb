/** Derives a query's guard. Leaving a condition out only adds conflicts, so a new operator needs no new rules. */
import type { Scalar } from './frozen/cells.ts';
import { type GuardJson, guardTestsMax } from './frozen/guard.ts';
import type { Test } from './frozen/tests.ts';
import type { Rank } from './order.ts';
import type { Query } from './query.ts';
import type { Column } from './table.ts';
import { requiredTests } from './where.ts';

/** `beyond` is the rank of the first row after the page. */
export function guardOfQuery(query: Query, since: number, beyond: Rank | undefined): GuardJson {
  const { pattern, columns } = query.table;
  // Members could fold a text differently.
  const tests = [...requiredTests(query.where), ...boundsOfPage(query, beyond)]
    .filter(({ at }) => !columns[at]?.isText)
    .slice(0, guardTestsMax);
  const used = [...new Set(tests.map(({ at }) => at))];
  return {
    since,
    pattern: [...pattern],
    fields: used.map((at) => {
      const { type, paths, fallback } = columns[at] as Column;
      return { type, paths: paths.map((path) => [...path]), fallback };
    }),
    tests: tests.map((test) => {
      const at = used.indexOf(test.at);
      return 'values' in test ? { ...test, at, values: [...test.values] } : { ...test, at };
    }),
    except: [],
  };
}

/** Rows before the cursor or after `beyond` cannot affect a page. Only the first column of the order bounds them. */
function boundsOfPage({ shape }: Query, beyond: Rank | undefined): Test[] {
  const first = shape.kind === 'select' && shape.sorted[0];
  if (!first) return [];
  const bound = (rank: Rank | undefined, sign: number): Test[] =>
    rank ? [{ at: first.at, op: sign > 0 ? 'gte' : 'lte', value: rank[0] as Scalar }] : [];
  return [...bound(shape.order.after, first.sign), ...bound(beyond, -first.sign)];
}
