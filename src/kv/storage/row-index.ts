/**
 * An index of the versions in a history row, stored as a string that SQLite can search. One
 * statement can therefore extract many versions from their rows, without returning any whole row.
 *
 * The index has `{start}{length}@{distance},` for each version. The start and the length have four
 * digits each, and the distance is the version's position minus the row's.
 */
import { integerOf, type Position } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import { ByteReader } from './bytes.ts';
import type { Latest } from './page-types.ts';
import { RowReader, readExtractedVersion } from './version.ts';

const digits = 4;
/** A row of this length has no index. It holds a single large version. */
const longRowBytes = 10 ** digits;
/** A statement returns its versions as one value, which older runtimes limit to 2 MB. */
export const extractedAtOnce = 128;

// Each version begins with its length, and a zero stands for a missing one. The inner query reads `data` once.
const selectVersions = `SELECT CAST(group_concat(coalesce((
    SELECT substr(data, span / ${longRowBytes} + 1, span % ${longRowBytes}) FROM (
      SELECT iif(places IS NULL, NULL, data) AS data,
        substr(places, nullif(instr(places, '@' || (j.value - position) || ','), 0), -${2 * digits}) AS span
      FROM kv_history WHERE position <= j.value ORDER BY position DESC LIMIT 1)
  ), x'00'), '') AS BLOB) FROM json_each(?) j`;

/** `first` is the position of the row. Returns null if the row is too long to have an index. */
export function indexOfRow(row: Uint8Array, first: Position): string | null {
  if (row.length >= longRowBytes) return null;
  // Distances are bigints, because the revision jump of a recovery can take them past 2^53.
  const base = integerOf(first);
  let index = '';
  for (const reader = new RowReader(row); reader.next();) {
    const span = reader.start * longRowBytes + reader.end - reader.start;
    index += `${`${span}`.padStart(2 * digits, '0')}@${integerOf(reader) - base},`;
  }
  return index;
}

/**
 * Reads up to `extractedAtOnce` versions. A version is missing if it is compacted, or if its row
 * has no index.
 */
export function extractVersions(sql: Sql, positions: readonly Position[]): (Latest | undefined)[] {
  const [versions] = sql.first(selectVersions, `[${positions.map(integerOf).join()}]`) ?? [];
  const reader = new ByteReader(versions as Uint8Array);
  return positions.map((position) => readExtractedVersion(reader, position));
}
