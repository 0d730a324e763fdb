/** Turns a query into the body of its request. JSON alone would drop `undefined`, and change NaN and dates. */
import { kindOf, tagOf } from '../util/tag.ts';
import { fieldsOf, refuse, type Table } from './table.ts';
import { skip } from './types.ts';

export type QueryKind = 'select' | 'aggregate';

export interface QueryBody {
  readonly table: Omit<Table, 'schema'>;
  readonly where?: unknown;
  readonly order_by?: unknown;
  readonly group_by?: unknown;
  readonly limit?: unknown;
  readonly cursor?: unknown;
}

const paging = ['where', 'orderBy', 'limit', 'cursor'];
const optionsOf = { select: paging, aggregate: [...paging, 'groupBy', 'sum', 'min', 'max'] };

/** The result shares nothing with the query. */
export function bodyOf(kind: QueryKind, table: Table, query: unknown): QueryBody {
  const { keys, columns, indexes } = Object(table) as Table;
  if (!columns) refuse(`${kind}() needs a table as its first argument; create one with table()`);
  const { where, ...options } = fieldsOf(query, `${kind}()`, optionsOf[kind]);
  const given = Object.entries(options).flatMap(([name, value]) =>
    value === undefined ? [] : [[name.replace('By', '_by'), copyOf(value, name)]],
  );
  const conditions = 'where' in (query as object) ? conditionsOf(table, where, 'where') : skip;
  return {
    table: { keys, columns, indexes },
    ...(conditions !== skip && { where: conditions }),
    ...Object.fromEntries(given),
  };
}

/** Returns `skip` for a part of `where` whose conditions are all skipped. */
function conditionsOf(table: Table, where: unknown, path: string): unknown {
  if (tagOf(where) !== 'Object') return where === skip ? skip : copyOf(where, path);
  return withoutSkipped(where as object, (name, value) => {
    const at = `${path}.${name}`;
    if (name === 'NOT') return conditionsOf(table, value, at);
    if ((name === 'AND' || name === 'OR') && Array.isArray(value)) {
      const parts = Array.from(value, (part, nth) => conditionsOf(table, part, `${at}[${nth}]`));
      const kept = parts.filter((part) => part !== skip);
      return kept.length === 0 && parts.length > 0 ? skip : kept;
    }
    const column = table.columns[name];
    const isDate = (Object(column).type ?? column) === 'date';
    const operandOf = (operand: unknown, where: string) =>
      operand === skip ? skip : copyOf(operand, where, isDate);
    if (tagOf(value) !== 'Object') return operandOf(value, at);
    return withoutSkipped(value as object, (op, operand) => operandOf(operand, `${at}.${op}`));
  });
}

function withoutSkipped(object: object, map: (name: string, value: unknown) => unknown) {
  const entries = Object.entries(object).map(([name, value]) => [name, map(name, value)]);
  const kept = entries.filter(([, value]) => value !== skip);
  return kept.length === 0 && entries.length > 0 ? skip : Object.fromEntries(kept);
}

function copyOf(value: unknown, path: string, takesDates = false): unknown {
  if (Array.isArray(value)) return Array.from(value, (item, at) => copyOf(item, `${path}[${at}]`));
  if (tagOf(value) === 'Object')
    return Object.fromEntries(
      Object.entries(value as object).map(([name, one]) => [name, copyOf(one, `${path}.${name}`)]),
    );
  if (tagOf(value) === 'Date' && takesDates)
    return (value as Date).toJSON() ?? refuse(`${path} is an invalid Date`);
  const isScalar = typeof value === 'string' || typeof value === 'boolean' || value === null;
  if (isScalar || Number.isFinite(value)) return value;
  if (value === undefined)
    refuse(`${path} is undefined; for an optional condition, write \`value ?? skip\``);
  return refuse(`${path} cannot be ${typeof value === 'number' ? value : kindOf(value)}`);
}
