/** Says something of many values in one statement. A version is named by its position. */
import { compareBytes } from '../bounds.ts';
import { type Position, positionOf } from '../position.ts';
import { perSet, type SetQuery, type SetSql } from '../table-sets.ts';

/** In `j.value`, revision and place stand at `from`. */
const placeAt = (from: number) => positionOf(`(j.value ->> ${from})`, `(j.value ->> ${from + 1})`);

// SQLite reads no value for length() of a plain column.
const selectValues = (column: string): SetQuery =>
  perSet(
    ({ data }) => `
    SELECT ${column} FROM json_each(?1) j CROSS JOIN ${data} d ON d.position = ${placeAt(0)}
    ORDER BY j.key`,
  );
const selectSizes = selectValues('length(d.value)');
const selectBeginnings = selectValues('substr(d.value, 1, ?2)');
// Values of other lengths are not read.
const selectEqual = perSet(
  ({ data }) => `
  SELECT j.key FROM json_each(?) j
  CROSS JOIN ${data} a ON a.position = ${placeAt(0)} CROSS JOIN ${data} b ON b.position = ${placeAt(2)}
  WHERE iif(length(a.value) = length(b.value), a.value = b.value, 0)`,
);

/** Work of finding one value. */
const workPerValue = 2;

/** Null: some of the versions are gone. */
function read(sql: SetSql, query: SetQuery, places: readonly Position[], ...more: number[]) {
  sql.work += workPerValue * places.length;
  const wanted = JSON.stringify(places.map(({ rev, sub }) => [rev, sub]));
  const rows = sql.all(query, wanted, ...more);
  return rows.length < places.length ? null : rows.map(([found]) => found);
}

/** Applies `part` to each value; null: some of the versions are gone. A tombstone has an empty value. */
function ofPacked<T>(sql: SetSql, places: readonly Position[], part: (value: Uint8Array) => T) {
  sql.work += workPerValue * places.length;
  const parts: T[] = [];
  for (const place of places) {
    const version = sql.packed?.find(place);
    if (!version) return null;
    parts.push(part(version.value ?? new Uint8Array()));
  }
  return parts;
}

/** The length of each value, of which none is read. Null: some of the versions are gone. */
export function valueSizes(sql: SetSql, places: readonly Position[]): number[] | null {
  if (sql.packed) return ofPacked(sql, places, ({ length }) => length);
  return read(sql, selectSizes, places) as number[] | null;
}

/** The first bytes of each value; of an empty one SQLite cuts NULL. Null: some versions are gone. */
export function valueBeginnings(sql: SetSql, places: readonly Position[], bytes: number) {
  if (sql.packed) return ofPacked(sql, places, (value) => value.slice(0, bytes));
  return read(sql, selectBeginnings, places, bytes) as (Uint8Array | null)[] | null;
}

/** Which pairs have equal values, by their index. Null: the pair is not looked at. */
export function equalValues(
  sql: SetSql,
  pairs: readonly (readonly [Position, Position] | null)[],
): ReadonlySet<unknown> {
  const { packed } = sql;
  if (packed) {
    const valueAt = (place: Position) => packed.find(place)?.value ?? null;
    const isEqual = ([a, b]: readonly [Position, Position]) => {
      const [left, right] = [valueAt(a), valueAt(b)];
      return left !== null && right !== null && compareBytes(left, right) === 0;
    };
    return new Set([...pairs.keys()].filter((at) => pairs[at] && isEqual(pairs[at])));
  }
  const places = pairs.map((pair) => pair?.flatMap(({ rev, sub }) => [rev, sub]) ?? []);
  return new Set(sql.all(selectEqual, JSON.stringify(places)).map(([at]) => at));
}
