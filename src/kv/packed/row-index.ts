/**
 * Where each version lies in its row of the history, as a text that SQLite can search. So one statement cuts
 * many versions out of their rows, and no row is copied as a whole.
 *
 * The text begins with the length of the row's head. Each version adds `,{rev}.{sub}:{start}{length}`, with its
 * revision after that of the row's position, and four digits for each of the last two.
 */
import { type Position, positionOf, revisionOfSql } from '../position.ts';
import type { Sql } from '../sql.ts';
import { comparePositions, RowReader, type Version } from './version.ts';

const digits = 4;
/** A longer row has no index. It holds one large version, and perhaps a few small ones. */
const indexedBytesMax = 10 ** digits - 1;
/** What one statement returns must fit into a value of the platform's SQLite, which has 2 MB. */
export const cutAtOnce = 128;

// ?1 has revision and sub of each. A head and one version are a row again; `||` keeps all their bytes.
const selectVersions = `SELECT CAST(group_concat(
    substr(data, 1, CAST(places AS INTEGER)) || substr(data,
      substr(places, instr(places, name) + length(name), ${digits}) + 1,
      substr(places, instr(places, name) + length(name) + ${digits}, ${digits}) + 0), '') AS BLOB)
  FROM (
    SELECT data, places,
      ',' || ((j.value ->> 0) - (${revisionOfSql('position')})) || '.' || (j.value ->> 1) || ':' AS name
    FROM json_each(?1) j CROSS JOIN kv_history h ON h.position = (SELECT max(position)
      FROM kv_history WHERE position <= ${positionOf('(j.value ->> 0)', '(j.value ->> 1)')})
  ) WHERE instr(places, name) > 0`;

/** `revision`: that of the row's position. Null: the row is too long. */
export function indexOfRow(row: Uint8Array, revision: number): string | null {
  if (row.length > indexedBytesMax) return null;
  const reader = new RowReader(row);
  const fixed = (number: number) => `${number}`.padStart(digits, '0');
  let index = `${reader.end}`;
  while (reader.next()) {
    const { rev, sub, start, end } = reader;
    index += `,${rev - revision}.${sub}:${fixed(start)}${fixed(end - start)}`;
  }
  return index;
}

/** Up to `cutAtOnce` versions. Undefined: the version is compacted, or its row has no index. */
export function cutVersions(sql: Sql, places: readonly Position[]): (Version | undefined)[] {
  if (places.length === 0) return [];
  const wanted = `[${places.map(({ rev, sub }) => `[${rev},${sub}]`).join()}]`;
  const rows = (sql.first(selectVersions, wanted)?.[0] ?? new Uint8Array()) as Uint8Array;
  let at = 0;
  return places.map((place) => {
    const reader = at < rows.length ? new RowReader(rows, at) : null;
    if (!reader?.next() || comparePositions(reader, place) !== 0) return undefined;
    at = reader.end;
    return reader.read();
  });
}
