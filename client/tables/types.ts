/** The types of queries and their results. Each takes the type of a table, as in `Where<typeof lots>`. */
import type { Item } from '../keys/item.ts';
import type { ColumnType, Known, OperandOf } from './columns.ts';
import type { Table } from './table.ts';

/**
 * Leaves a condition out of `where`. A condition that is `undefined` throws instead, because it would match more
 * rows than intended.
 *
 * @example
 * const lots = table('lots/', { columns: { sku: 'string' } });
 * const find = (sku?: string) => db.select(lots, { where: { sku: sku ?? skip }, limit: 50 });
 */
export const skip: unique symbol = /* @__PURE__ */ Symbol.for('quorate.skip');

type Skip = typeof skip;
type ColumnsOf<T extends Table> = NonNullable<T['~columns']>;
type Name<T extends Table> = keyof ColumnsOf<T> & string;
export type NameOf<T extends Table, Type extends ColumnType> = {
  [N in Name<T>]: ColumnsOf<T>[N]['type'] extends Type ? N : never;
}[Name<T>];
/** The columns that have a value to show, which a `text` column does not. */
export type Shown<T extends Table> = NameOf<T, Exclude<ColumnType, 'text'>>;

/** The type of each column's values, by the column's name. A date is an ISO string. */
export type Row<T extends Table> = { readonly [N in Name<T>]: ColumnsOf<T>[N]['value'] };

type Filter<K extends Known, Value = OperandOf<K>> = {
  readonly [Op in 'equals' | 'not']?: Value | Skip;
} & {
  readonly [Op in 'lt' | 'lte' | 'gt' | 'gte']?: NonNullable<Value> | Skip;
} & {
  readonly [Op in K['type'] extends 'date' ? never : 'in' | 'notIn']?: readonly Value[] | Skip;
} & {
  readonly [Op in K['type'] extends 'string' | 'text' ? 'startsWith' | 'contains' : never]?:
    | string
    | Skip;
};

/** The conditions of a query. A row must pass all of them. */
export type Where<T extends Table> = {
  readonly [N in Name<T>]?: OperandOf<ColumnsOf<T>[N]> | Filter<ColumnsOf<T>[N]> | Skip;
} & {
  readonly AND?: readonly (Where<T> | Skip)[] | Skip;
  readonly OR?: readonly (Where<T> | Skip)[] | Skip;
  readonly NOT?: Where<T> | Skip;
};

type Keyword = 'AND' | 'OR' | 'NOT' | keyof Filter<{ type: 'string'; value: string }>;

/** Refuses `undefined`, even without `exactOptionalPropertyTypes`, and the unknown names that inference lets pass. */
type ExactWhere<W, T extends Table> = NoInfer<{ readonly where?: Exact<W, T> | Skip }>;

type Exact<W, T extends Table> = W extends string | number | boolean | symbol | null | Date
  ? W
  : W extends readonly (infer Each)[]
    ? readonly Exact<Each, T>[]
    : {
        readonly [K in keyof W]: K extends Name<T> | Keyword
          ? undefined extends Required<W>[K]
            ? never
            : Exact<Required<W>[K], T>
          : never;
      };

type Direction = 'asc' | 'desc';
/** An object with exactly one of the names. */
type One<Names extends string, Value> = {
  [N in Names]: { readonly [Own in N]: Value } & { readonly [Other in Exclude<Names, N>]?: never };
}[Names];
type OneOrMore<Entry> = Entry | readonly Entry[];

/** The query of `select`. */
export interface SelectQuery<T extends Table, W = Where<T>> {
  /** The conditions that the rows must pass. Default: all rows. */
  readonly where?: W | Skip;
  /** A column and its direction, or an array of those. Default: by key, which also breaks ties. */
  readonly orderBy?: OneOrMore<One<Name<T>, Direction>> | undefined;
  /** The most rows to return, up to 1,000. Without it, more than 1,000 rows throw `query-too-large`. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page. Null starts at the first page. */
  readonly cursor?: string | null | undefined;
}

/** A column to group by. A date column can have a unit, as in `{ closedAt: 'month' }`. */
export type Grouping<T extends Table> = Shown<T> | One<NameOf<T, 'date'>, 'day' | 'month' | 'year'>;

type Grouped<G> = G extends string
  ? G
  : { [N in keyof G]-?: G[N] extends string ? N : never }[keyof G] & string;

/** The query of `aggregate`. */
export interface AggregateQuery<
  T extends Table,
  W = Where<T>,
  Sum = never,
  Min = never,
  Max = never,
> {
  /** The conditions that the rows must pass. Default: all rows. */
  readonly where?: W | Skip;
  /** The number columns to add up. */
  readonly sum?: readonly Sum[];
  /** The columns whose least value is returned. */
  readonly min?: readonly Min[];
  /** The columns whose greatest value is returned. */
  readonly max?: readonly Max[];
}

/** A query of `select` in which the compiler refuses `undefined` and unknown columns. */
export type ExactSelect<T extends Table, W> = SelectQuery<NoInfer<T>, W> & ExactWhere<W, T>;

/** A query of `aggregate` in which the compiler refuses `undefined` and unknown columns. */
export type ExactAggregate<T extends Table, W, Sum, Min, Max> = AggregateQuery<
  T,
  W,
  Sum,
  Min,
  Max
> &
  ExactWhere<W, T>;

/** The options of `aggregate` that divide the rows into groups. */
export interface GroupQuery<G, Sum extends string, Min extends string, Max extends string> {
  /** The columns whose values define a group. */
  readonly groupBy: readonly G[];
  /** A part of the result and its direction, as in `{ sum: { qty: 'desc' } }`, or an array of those. Default: by group. */
  readonly orderBy?:
    | NoInfer<
        OneOrMore<
          | { readonly count: Direction }
          | { readonly group: One<Grouped<G>, Direction> }
          | { readonly sum: One<Sum, Direction> }
          | { readonly min: One<Min, Direction> }
          | { readonly max: One<Max, Direction> }
        >
      >
    | undefined;
  /** The most groups to return, up to 10,000. Without it, more than 10,000 groups throw `query-too-large`. */
  readonly limit?: number | undefined;
  /** The `cursor` of the previous page. Null starts at the first page. */
  readonly cursor?: string | null | undefined;
}

type Requested<Key extends string, Names, Values> = [Names] extends [never]
  ? unknown
  : { readonly [P in Key]: Values };
type Extremes<T extends Table, Names> = { readonly [N in Names & Name<T>]: Row<T>[N] | null };

/** The count, and the totals that the query has requested. `min` and `max` are null if no row has a value. */
export type Totals<T extends Table, Sum, Min, Max> = { readonly count: number } & Requested<
  'sum',
  Sum,
  { readonly [N in Sum & string]: number }
> &
  Requested<'min', Min, Extremes<T, Min>> &
  Requested<'max', Max, Extremes<T, Max>>;

/** The totals of one group, with its values of `groupBy`. */
export type Group<T extends Table, G, Sum, Min, Max> = Totals<T, Sum, Min, Max> & {
  readonly group: { readonly [N in Grouped<G> & Name<T>]: Row<T>[N] };
};

/** The fields that the result of every query has. */
export interface QueryResult {
  /** The revision at which the query has read the table. */
  readonly revision: number;
  /** How many rows the query has read to find its result. */
  readonly rowsRead: number;
}

export type ItemOf<T extends Table> = Item<T extends Table<infer Value> ? Value : never>;

/** A page of `select`. */
export interface Selected<T extends Table> extends QueryResult {
  /** The records, in order. */
  readonly items: readonly ItemOf<T>[];
  /** Pass this as `cursor` to get the next rows. Null if there are no more. */
  readonly cursor: string | null;
}

/** A page of `aggregate` with `groupBy`. */
export interface Groups<G> extends QueryResult {
  /** The groups, in order. */
  readonly groups: readonly G[];
  /** Pass this as `cursor` to get the next groups. Null if there are no more. */
  readonly cursor: string | null;
}
