/** The order of a query's rows or groups, and the cursors that continue it. */
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import type { Scalar } from './frozen/cells.ts';
import { compareScalars } from './frozen/tests.ts';
import { fieldsOf, listOf, refuse } from './input.ts';

/** The values by which a row or group is sorted. No two are equal. */
export type Rank = readonly Scalar[];

export interface Term {
  /** Identifies what is sorted, so that a cursor of another order is refused. */
  readonly name: string;
  /** The `typeof` of the values, which may also be null. */
  readonly type: string;
  readonly sign: 1 | -1;
}

const termsMax = 8;

/** Returns the name and value of each entry of `orderBy`. */
export function orderEntriesOf(json: unknown): [string, unknown][] {
  const list = listOf([json ?? []].flat(), 'the order', termsMax);
  return list.map((entry) => onlyEntryOf(entry, 'an entry of the order'));
}

export function onlyEntryOf(json: unknown, what: string): [string, unknown] {
  const [entry, other] = Object.entries(fieldsOf(json, what));
  return entry && !other ? entry : refuse(`${what} must name one column; use an array for several`);
}

export function signOf(direction: unknown): 1 | -1 {
  if (direction !== 'asc' && direction !== 'desc') refuse('a direction must be "asc" or "desc"');
  return direction === 'asc' ? 1 : -1;
}

export class Order {
  /** The rank of the previous page's last row. */
  readonly after: Rank | undefined;
  private readonly signs: readonly number[];
  private readonly name: string;

  constructor(table: string, terms: readonly Term[], cursor: unknown) {
    this.signs = terms.map(({ sign }) => sign);
    this.name = [table, ...terms.map(({ name, sign }) => `${sign > 0 ? '' : '-'}${name}`)].join();
    if (cursor === undefined || cursor === null) return;
    const [name, ...rank] = decoded(cursor);
    const fits = terms.every(({ type }, at) => isOfType(rank[at], type));
    if (name !== this.name || !fits) refuse('the cursor is not one of this table and order');
    this.after = rank as Rank;
  }

  compare(a: Rank, b: Rank): number {
    const { signs } = this;
    for (let at = 0; at < signs.length; at++) {
      const difference = compareScalars(a[at] as Scalar, b[at] as Scalar);
      if (difference !== 0) return (signs[at] as number) * difference;
    }
    return 0;
  }

  cursorOf(rank: Rank): string {
    return base64Encode(new TextEncoder().encode(JSON.stringify([this.name, ...rank])), 'url');
  }
}

/** JSON reads 1e999 as infinity but writes it as null, so a guard with that bound would protect no row. */
function isOfType(value: unknown, type: string): boolean {
  return value === null || (type === 'number' ? Number.isFinite(value) : typeof value === type);
}

function decoded(cursor: unknown): unknown[] {
  try {
    return [...JSON.parse(new TextDecoder().decode(base64Decode(cursor as string)))];
  } catch {
    return [];
  }
}
