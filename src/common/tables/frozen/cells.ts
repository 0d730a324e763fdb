/**
 * Reads the cells of a record. Members apply guards with the files of this directory, so any change of
 * their results needs a new rules version (docs/decisions/queries.md).
 */

export type Scalar = string | number | boolean | null;
/** A field that does not fit its column has the reason instead of a value. */
export type Cell = Scalar | { readonly bad: string };

export interface Field {
  /** The cell of a `date` is a number of milliseconds since the epoch. */
  readonly type: 'string' | 'number' | 'boolean' | 'date';
  /** The first path that leads to a value other than null counts. */
  readonly paths: readonly (readonly string[])[];
  /** The cell if no path does. Without it, the field is required. */
  readonly fallback?: Scalar | undefined;
}

export const stringLengthMax = 4_096;
/** A smaller number is more likely a count of seconds than a date before March 1973. */
const dateMsMin = 1e11;
/** The end of the year 9999. */
const dateMsMax = 253_402_300_799_999;
const isoDate =
  /^(\d{4}-\d\d-(\d\d))(?:T([01]\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(?:\.(\d+))?)?(?:Z|([+-])([01]\d|2[0-3]):([0-5]\d)))?$/;
const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: false });

export const isObject = (value: unknown): value is Record<string, unknown> =>
  typeof value === 'object' && value !== null && !Array.isArray(value);

export const isBad = (cell: Cell | undefined): cell is { readonly bad: string } =>
  typeof cell === 'object' && cell !== null;

/** Returns null unless the value is a JSON object. No value makes this throw. */
export function cellsOf(fields: readonly Field[], value: Uint8Array): Cell[] | null {
  let record: unknown;
  try {
    record = JSON.parse(utf8.decode(value));
  } catch {
    return null;
  }
  return isObject(record) ? fields.map((field) => cellIn(record, field)) : null;
}

function cellIn(record: object, { type, paths, fallback }: Field): Cell {
  for (const path of paths) {
    let value: unknown = record;
    for (const name of path) {
      if (value === null) break;
      if (!isObject(value)) return { bad: 'is inside a field that is not an object' };
      value = Object.hasOwn(value, name) ? value[name] : null;
    }
    if (value !== null) return cellOf(type, value);
  }
  return fallback === undefined ? { bad: 'is missing' } : fallback;
}

export function cellOf(type: Field['type'], value: unknown): Cell {
  if (type === 'date')
    return (
      timeOf(value) ?? {
        bad: 'is not an ISO 8601 date, a timestamp with a time zone, or milliseconds',
      }
    );
  if (typeof value !== type)
    return { bad: `is of type ${Array.isArray(value) ? 'array' : typeof value}, not ${type}` };
  if (typeof value === 'number' && !(Math.abs(value) <= Number.MAX_SAFE_INTEGER))
    return { bad: 'is too large to be exact' };
  if (typeof value === 'string' && value.length > stringLengthMax)
    return { bad: `has more than ${stringLengthMax} characters` };
  return value as Scalar;
}

/** `Date.parse` gets only the one form whose meaning the language defines. */
function timeOf(value: unknown): number | null {
  if (typeof value === 'number')
    return Number.isInteger(value) && value >= dateMsMin && value <= dateMsMax ? value : null;
  const parts = typeof value === 'string' && isoDate.exec(value);
  if (!parts) return null;
  const [, date, day, hours = 0, minutes = 0, seconds = 0, fraction = '', sign, ...zone] = parts;
  const midnightMs = Date.parse(`${date}T00:00:00Z`);
  if (new Date(midnightMs).getUTCDate() !== Number(day)) return null;
  const offset = sign ? Number(`${sign}1`) * (Number(zone[0]) * 60 + Number(zone[1])) : 0;
  const minute = Number(hours) * 60 + Number(minutes) - offset;
  const ms = Number(fraction.padEnd(3, '0').slice(0, 3));
  return midnightMs + (minute * 60 + Number(seconds)) * 1_000 + ms;
}
