/** Chooses the index for a query, and the ranges of its entries that contain every possible result. */
import type { Scalar } from '../../common/tables/frozen/cells.ts';
import type { Test } from '../../common/tables/frozen/tests.ts';
import type { Query, Select } from '../../common/tables/query.ts';
import { requiredTests } from '../../common/tables/where.ts';
import { broken, encoded, entryAfter, entryOf, highest, intact } from './entries.ts';

/** Entries from `from` up to, but not including, `to`. A scan shrinks it. */
export interface Zone {
  from: string;
  to: string;
  /** Set if a scan in this direction meets the rows in the order of the page, and so can stop early. */
  readonly sign?: 1 | -1 | undefined;
}

export interface Plan {
  /** 0 is the primary key, and the table's indexes follow. */
  readonly number: number;
  readonly on: readonly number[];
  /** Only the last zone can have a `sign`. */
  readonly zones: readonly Zone[];
}

/** Prefers the index that serves the most equalities, then a list of values, then the order, then a range. */
export function planOf({ table, where, shape }: Query): Plan {
  const tests = requiredTests(where);
  const fixed = fixedIn(tests);
  const plans = [[], ...table.indexes].map((on, number) => {
    const free = on.findIndex((at) => !fixed.has(at));
    const [equal, rest] = free < 0 ? [on, []] : [on.slice(0, free), on.slice(free)];
    const start = intact + equal.map((at) => encoded(fixed.get(at) as Scalar)).join('');
    const bad = number > 0 ? [zoneOf(broken)] : [];
    const next = tests.filter(({ at }) => at === rest[0]);
    const list = next.find((test) => test.op === 'in');
    if (list?.op === 'in') {
      const zones = Array.from(list.values, (value) => zoneOf(start + encoded(value)));
      return { number, on, zones: [...bad, ...zones], score: 5 * equal.length + 4 };
    }
    const select = shape.kind === 'select' && hasOrder(shape, rest, fixed) ? shape : undefined;
    const zone = zoneOf(start, select?.keySign);
    for (const test of next) narrow(zone, start, test);
    const isNarrowed = zone.from !== start || zone.to !== start + highest;
    if (select && isCursorOf(select, fixed)) skipToCursor(zone, start, rest, select);
    // The order of the keys is no reason to read the whole table.
    const score = 5 * equal.length + (select && number > 0 ? 2 : 0) + (isNarrowed ? 1 : 0);
    return { number, on, zones: [...bad, zone], score };
  });
  return plans.reduce((best, plan) => (plan.score > best.score ? plan : best));
}

/** Returns the columns of an index that the table lacks, and with which a page would read few rows. */
export function missingIndexOf({ table, where }: Query, select: Select): string[] | undefined {
  const fixed = fixedIn(requiredTests(where));
  const rest = select.sorted.map(({ at }) => at).filter((at) => !fixed.has(at));
  const on = [...fixed.keys(), ...rest];
  const exists = table.indexes.some((index) => index.join() === on.join());
  if (on.length === 0 || exists || !hasOrder(select, rest, fixed)) return undefined;
  return on.map((at) => table.columns[at]?.name as string);
}

/** The columns that can have only one value. */
function fixedIn(tests: readonly Test[]): Map<number, Scalar> {
  const fixed = new Map<number, Scalar>();
  for (const test of tests)
    if (test.op === 'in' && test.values.size === 1)
      fixed.set(test.at, [...test.values][0] as Scalar);
  return fixed;
}

function hasOrder(select: Select, rest: readonly number[], fixed: Map<number, Scalar>): boolean {
  const sorted = select.sorted.filter(({ at }) => !fixed.has(at));
  return (
    rest.length === sorted.length &&
    sorted.every(({ at, sign }, nth) => at === rest[nth] && sign === select.keySign)
  );
}

function zoneOf(start: string, sign?: 1 | -1): Zone {
  return { from: start, to: start + highest, sign };
}

function narrow(zone: Zone, start: string, test: Test): void {
  if ('values' in test) return;
  const { op, value } = test;
  const bound = start + encoded(value) + (op === 'gt' || op === 'lte' ? highest : '');
  cut(zone, op === 'gt' || op === 'gte' ? 1 : -1, bound);
}

/** A cursor from a query with another filter may differ in a fixed column, and then has no place in the zone. */
function isCursorOf({ order: { after }, sorted }: Select, fixed: Map<number, Scalar>): boolean {
  return sorted.every(({ at }, nth) => !fixed.has(at) || fixed.get(at) === after?.[nth]);
}

function skipToCursor(zone: Zone, start: string, rest: readonly number[], select: Select): void {
  const { order, sorted, keySign } = select;
  if (!order.after) return;
  const cells: Scalar[] = [];
  for (const [nth, { at }] of sorted.entries()) cells[at] = order.after[nth] as Scalar;
  const entry = entryOf(rest, [order.after[sorted.length] as string, cells]);
  const cursor = start + entry.slice(intact.length);
  cut(zone, keySign, keySign > 0 ? entryAfter(cursor) : cursor);
}

/** Leaves the entries from `bound` on, or with a negative sign those before it. */
function cut(zone: Zone, sign: 1 | -1, bound: string): void {
  if (sign > 0 && bound > zone.from) zone.from = bound;
  if (sign < 0 && bound < zone.to) zone.to = bound;
}
