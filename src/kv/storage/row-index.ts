/**
 * Where each version lies in its row of the history, as a text that SQLite can search. So one statement cuts
 * many versions out of their rows, and no row leaves SQLite as a whole.
 *
 * Each version has `{start}{length}@{distance},` there: four digits for each of the first two, and how far its
 * position is from that of the row.
 */
import { integerOf, type Position } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import { ByteReader } from './bytes.ts';
import type { Latest } from './pages.ts';
import { cutVersion, RowReader } from './version.ts';

const digits = 4;
/** A row of this length has no index. It holds a single large version. */
const longRowBytes = 10 ** digits;
/** A statement returns its versions as one value, and the platform limits a value to 2 MB. */
export const cutAtOnce = 128;

// Each version begins with its length, and a zero stands for a missing one. The inner query reads `data` once.
const selectVersions = `SELECT CAST(group_concat(coalesce((
    SELECT substr(data, span / ${longRowBytes} + 1, span % ${longRowBytes}) FROM (
      SELECT iif(places IS NULL, NULL, data) AS data,
        substr(places, nullif(instr(places, '@' || (j.value - position) || ','), 0), -${2 * digits}) AS span
      FROM kv_history WHERE position <= j.value ORDER BY position DESC LIMIT 1)
  ), x'00'), '') AS BLOB) FROM json_each(?) j`;

/** `first`: the position of the row. A row that is too long has no index. */
export function indexOfRow(row: Uint8Array, first: Position): string | null {
  if (row.length >= longRowBytes) return null;
  // A recovery raises the revision by more than a number could hold here.
  const base = integerOf(first);
  let index = '';
  for (const reader = new RowReader(row); reader.next(); ) {
    const span = reader.start * longRowBytes + reader.end - reader.start;
    index += `${`${span}`.padStart(2 * digits, '0')}@${integerOf(reader) - base},`;
  }
  return index;
}

/** Up to `cutAtOnce` versions. A version is missing if it is compacted, or if its row has no index. */
export function cutVersions(sql: Sql, places: readonly Position[]): (Latest | undefined)[] {
  const [versions] = sql.first(selectVersions, `[${places.map(integerOf).join()}]`) ?? [];
  const reader = new ByteReader(versions as Uint8Array);
  return places.map((place) => cutVersion(reader, place));
}
