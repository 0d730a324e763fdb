/** Reads a table's definition, and turns its records into rows. client/tables/table.ts has the same checks. */
import { prefixEnd } from '../util/bytes.ts';
import { binaryString, fromBinaryString } from '../util/intervals.ts';
import { type Cell, cellOf, cellsOf, type Field, isBad, stringLengthMax } from './frozen/cells.ts';
import { matches, type Pattern } from './frozen/tests.ts';
import { fieldsOf, listOf, refuse } from './input.ts';

export interface Column extends Field {
  readonly name: string;
  /** The cells of a `text` column are folded strings. */
  readonly isText: boolean;
}

/** Definitions that differ only in the order of their columns or indexes give equal tables. */
export interface Table {
  readonly pattern: Pattern;
  readonly columns: readonly Column[];
  /** Each index lists the positions of its columns. */
  readonly indexes: readonly (readonly number[])[];
}

/** `key` has one character for each byte. `cells` is null if the record has no columns at all. */
export type Row = readonly [key: string, cells: readonly Cell[] | null];

/** Raise this when the same record would give another row, as after a change of `fold`. Copies are then rebuilt. */
export const rowFormat = 1;

/** Together, these keep a row with its index entries below SQLite's limit of 2 MB. */
const columnsMax = 32;
const indexesMax = 8;
const indexColumnsMax = 4;
export const keyBytesMax = 4_096;
const pathsMax = 4;

const types: readonly unknown[] = ['string', 'text', 'number', 'boolean', 'date'];
/** A literal prefix, or wildcards that each fill a whole segment. */
const validPattern = /^[^*]*[/:]$|^(?:[^*]*([/:])\*(?=\1|$))+(?:[^*]*[^*/:])?$/;
const latinBases: Readonly<Record<string, string>> = { ł: 'l', ø: 'o', đ: 'd', æ: 'ae', œ: 'oe' };

export function tableOf(json: unknown): Table {
  const given = fieldsOf(json, 'the table', ['keys', 'columns', 'indexes']);
  const pattern = patternOf(given.keys);
  const specs = fieldsOf(given.columns, '`columns`');
  const names = Object.keys(specs).sort();
  if (names.length > columnsMax) refuse(`a table can have ${columnsMax} columns`);
  const columns = names.map((name) => columnOf(name, specs[name]));
  const indexes = listOf(given.indexes ?? [], '`indexes`', indexesMax).map((index) => {
    const on = listOf(index, 'an index', indexColumnsMax).map((name) => positionOf(columns, name));
    return on.length > 0 && new Set(on).size === on.length
      ? on
      : refuse('an index needs at least one column, and each only once');
  });
  return { pattern, columns, indexes: indexes.sort() };
}

function patternOf(keys: unknown): Pattern {
  const isText = typeof keys === 'string' && keys.length <= 1_024 && keys.isWellFormed();
  if (!isText || !validPattern.test(keys))
    refuse(
      'a table needs a prefix that ends with "/" or ":", or a pattern such as "deals/*/notes/*"',
    );
  return binaryString(new TextEncoder().encode(keys.includes('*') ? keys : `${keys}*`)).split('*');
}

function columnOf(name: string, json: unknown): Column {
  const what = `the column "${name}"`;
  const options = ['type', 'from', 'optional', 'default'];
  const spec = fieldsOf(typeof json === 'string' ? { type: json } : json, what, options);
  const { from = name, optional = false } = spec;
  if (/^(AND|OR|NOT|__proto__)$/.test(name)) refuse(`${what} needs another name`);
  if (!types.includes(spec.type)) refuse(`${what} needs one of the types ${types.join(', ')}`);
  if (typeof optional !== 'boolean') refuse(`\`optional\` of ${what} must be a boolean`);
  const paths = [from].flat().map((path) => (typeof path === 'string' ? path.split('.') : ['']));
  if (paths.length === 0 || paths.length > pathsMax || paths.flat().includes(''))
    refuse(`\`from\` of ${what} must be a path, or an array of 1 to ${pathsMax} paths`);
  const isText = spec.type === 'text';
  const type = (isText ? 'string' : spec.type) as Field['type'];
  if (spec.default === undefined)
    return { name, type, isText, paths, fallback: optional ? null : undefined };
  if (optional) refuse(`${what} cannot both be optional and have a default`);
  const fallback = cellOf(type, spec.default);
  if (isBad(fallback)) refuse(`the default of ${what} ${fallback.bad}`);
  return { name, type, isText, paths, fallback };
}

export function positionOf(columns: readonly Column[], name: unknown): number {
  const at = columns.findIndex((column) => column.name === name);
  return at >= 0 ? at : refuse(`the table has no column ${JSON.stringify(name)}`);
}

/** The keys among which the table's rows are. */
export function rangeOf({ pattern }: Pick<Table, 'pattern'>) {
  const key = fromBinaryString(pattern[0] ?? '');
  return { key, rangeEnd: prefixEnd(key) };
}

/** Returns the key as a row has it, or null if it is not one of the table. A key that is too long is abbreviated. */
export function rowKeyOf({ pattern }: Table, key: Uint8Array): string | null {
  const name = binaryString(key);
  if (!matches(pattern, name)) return null;
  if (key.length <= keyBytesMax) return name;
  const hash = key.reduce((sum, byte) => Math.imul(sum ^ byte, 16_777_619) >>> 0, 2_166_136_261);
  return `${name.slice(0, keyBytesMax)}...${hash}`;
}

export function rowOf({ columns }: Table, key: string, value: Uint8Array): Row {
  const cells = key.length > keyBytesMax ? null : cellsOf(columns, value);
  return [key, cells?.map((cell, at) => (columns[at]?.isText ? folded(cell) : cell)) ?? null];
}

/** This depends on the runtime's version of Unicode, so no guard may depend on its result. */
export function folded(cell: Cell): Cell {
  if (typeof cell !== 'string') return cell;
  const text = cell
    .normalize('NFKD')
    .replace(/[\u0300-\u036f]/g, '')
    // Some letters, such as ẞ, reach their plain form only through both cases.
    .toLowerCase()
    .toUpperCase()
    .toLowerCase()
    .replaceAll('ς', 'σ')
    .replace(/[łøđæœ]/g, (letter) => latinBases[letter] as string);
  return text.length > stringLengthMax ? cellOf('string', text) : text;
}
