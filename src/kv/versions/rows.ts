/** Writes versions, each a row of kv_index and one of kv_data, and deletes them. */
import { joined, list, perChunk, runInChunks } from '../bulk.ts';
import type { PackedVersions } from '../packed/packed.ts';
import { endOfSql, type Position, positionOf } from '../position.ts';
import type { SqlValue } from '../sql.ts';
import type { Stamp } from '../stamp.ts';
import type { Store } from '../store.ts';
import { perSet, type SetSql, type SetTables } from '../table-sets.ts';
import type { LiveVersion } from './scan.ts';

/** Writing a row takes about as long as reading this many. */
export const workOfChange = 10;

/** A key as it was, and as it is; null: there was no such key, or there is none. */
export interface Versions {
  readonly past: LiveVersion | null;
  readonly now: LiveVersion | null;
}

/** The columns of kv_index that every store has. */
const versionColumns = 'key, rev, sub, created, version, lease';
const stampedColumns = `${versionColumns}, time, who`;

/** Writes rows of kv_index. `stamp`: the parameters of time and author, which are bound last. */
function indexWriter(
  stamp: string,
  text: (tables: SetTables, columns: string, stamp: string) => string,
) {
  const bare = perSet((tables) => text(tables, versionColumns, ''));
  const stamped = perSet((tables) => text(tables, stampedColumns, `, ${stamp}`));
  return ({ sql, stamp: { time, who } }: Store, ...bindings: SqlValue[]) =>
    time === null ? sql.run(bare, ...bindings) : sql.run(stamped, ...bindings, time, who);
}

// ?3 holds all keys in one blob, and ?4 the place and length of each as JSON.
const insertTombstones = perSet(
  ({ data }) => `
  INSERT INTO ${data} SELECT ${positionOf('?1', '?2 + j.key')},
    substr(?3, (j.value ->> 0), (j.value ->> 1)), NULL FROM json_each(?4) j`,
);
// Replaces the row if this revision has written the key before.
const indexTombstones = indexWriter(
  '?4, ?5',
  ({ index, data }, columns, stamp) => `
  REPLACE INTO ${index} (${columns}) SELECT key, rev, sub, 0, 0, '' ${stamp} FROM ${data}
  WHERE position BETWEEN ${positionOf('?1', '?2')} AND ${positionOf('?1', '?3')}`,
);
// ?3 names the rows to copy as JSON, each with 0 if the key is to be gone.
const insertCopies = perSet(
  ({ data }) => `
  INSERT INTO ${data} SELECT ${positionOf('?1', '?2 + j.key')}, d.key, iif(j.value ->> 2, d.value, NULL)
  FROM json_each(?3) j CROSS JOIN ${data} d
  WHERE d.position = ${positionOf('(j.value ->> 0)', '(j.value ->> 1)')}`,
);
// ?3 has creation, version and lease of each.
const indexCopies = indexWriter(
  '?4, ?5',
  ({ index, data }, columns, stamp) => `
  INSERT INTO ${index} (${columns})
  SELECT d.key, d.rev, d.sub, j.value ->> 0, j.value ->> 1, j.value ->> 2 ${stamp}
  FROM json_each(?3) j CROSS JOIN ${data} d
  WHERE d.position = ${positionOf('?1', '?2 + j.key')}`,
);
// By default a conflict takes back the statement, for which SQLite copies each page that the
// statement changes. Here a conflict ends the turn, and with it the life of the member.
const insertInto = (columns: string, row: (at: number) => string) =>
  perChunk(
    (rows, { index }) => `INSERT OR FAIL INTO ${index} (${columns}) VALUES ${list(rows, row)}`,
  );
const insertIndex = {
  bare: insertInto(versionColumns, () => '(?, ?, ?, ?, ?, ?)'),
  // Bindings: time and author of all rows, then those of each row.
  alike: insertInto(stampedColumns, (at) => `(${parametersOf(6, 6 * at + 3).join()}, ?1, ?2)`),
  stamped: insertInto(stampedColumns, () => '(?, ?, ?, ?, ?, ?, ?, ?)'),
};
/** Stands for the value of a tombstone. */
export const noValue = 0;
// An empty blob may be bound as NULL, which in kv_data means a tombstone.
const insertValues = perChunk((rows, { data }) => {
  const row = (at: number) => {
    const [rev, sub, key, value] = parametersOf(4, 4 * at + 1);
    const stored = `iif(${value} = ${noValue}, NULL, coalesce(${value}, x''))`;
    return `(${positionOf(rev as string, sub as string)}, ${key}, ${stored})`;
  };
  return `INSERT OR FAIL INTO ${data} VALUES ${list(rows, row)}`;
});

function parametersOf(count: number, first: number): string[] {
  return Array.from({ length: count }, (_, at) => `?${first + at}`);
}

// Both take a JSON array of [rev, sub]. Keys never leave SQLite, because kv_data still has them.
const deleteIndex = perSet(
  ({ index, data }) => `
  DELETE FROM ${index} WHERE (key, rev) IN (
    SELECT d.key, d.rev FROM json_each(?) j CROSS JOIN ${data} d
    WHERE d.position = ${positionOf('(j.value ->> 0)', '(j.value ->> 1)')})`,
);
const deleteData = perSet(
  ({ data }) => `
  DELETE FROM ${data} WHERE position IN (
    SELECT ${positionOf('(value ->> 0)', '(value ->> 1)')} FROM json_each(?))`,
);
// length() of a blob does not read the blob.
const selectFrom = perSet(
  ({ data }) => `
  SELECT rev, sub, length(key) + ifnull(length(value), 0) FROM ${data}
  WHERE position >= ${positionOf('?', '0')} ORDER BY position LIMIT ?`,
);

/**
 * Writes many versions. `index`: key, rev, sub, created, version and lease of each. `data`: rev, sub, key
 * and value, or `noValue`. `before`: the version that each of them follows; revision 0: it has to be found.
 */
export function insertRows(
  sql: SetSql,
  index: readonly SqlValue[][],
  data: readonly SqlValue[][],
  stamp: Stamp | null = null,
  before: readonly Position[] = [],
): void {
  if (sql.packed) {
    addPacked(sql.packed, index, data, stamp, before);
    return;
  }
  // The data first, because rows that are left over are taken back by them (takeBack).
  runInChunks(sql, insertValues, data);
  if (!stamp || stamp.time === null) runInChunks(sql, insertIndex.bare, index);
  else runInChunks(sql, insertIndex.alike, index, [stamp.time, stamp.who]);
}

/** Both have the same versions. */
function addPacked(
  packed: PackedVersions,
  index: readonly SqlValue[][],
  data: readonly SqlValue[][],
  stamp: Stamp | null,
  before: readonly Position[],
): void {
  const { time = null, who = '' } = stamp ?? {};
  const copy = copier(
    data.reduce((sum, [, , key, value]) => sum + lengthOf(key) + lengthOf(value), 0),
  );
  for (let at = 0; at < index.length; at += 1) {
    const [key, rev, sub, created, version, lease] = index[at] as IndexRow;
    const given = data[at]?.[3];
    const value = given === noValue ? null : copy(given as Uint8Array);
    const added = { key: copy(key), value, rev, sub, created, version, lease, time, who };
    packed.add(added, before[at]);
  }
}

function lengthOf(value: SqlValue | undefined): number {
  return value instanceof Uint8Array ? value.length : 0;
}

/** Its copies share one buffer of so many bytes, because V8 takes long to make and to free a buffer. */
function copier(bytes: number): (data: Uint8Array) => Uint8Array {
  const buffer = new Uint8Array(bytes);
  let end = 0;
  return (data) => {
    buffer.set(data, end);
    end += data.length;
    return buffer.subarray(end - data.length, end);
  };
}

type IndexRow = [Uint8Array, number, number, number, number, string];

/** More rows of kv_index, each with its own time and author. */
export function insertStamped(sql: SetSql, index: readonly SqlValue[][]): void {
  runInChunks(sql, insertIndex.stamped, index);
}

/**
 * Writes tombstones of these keys, from the place `first` of the revision on. `before`: the last version
 * of each key, if it is known.
 */
export function buryKeys(
  store: Store,
  rev: number,
  first: number,
  keys: readonly Uint8Array[],
  before: readonly Position[],
): void {
  const { packed } = store.sql;
  if (packed) {
    const { time, who } = store.stamp;
    // The delete of one key may be applied outside of a transaction.
    if (keys.length > 1) packed.expectMany(rev);
    const [value, created, version, lease] = [null, 0, 0, ''];
    for (const [at, given] of keys.entries()) {
      const [key, sub] = [given.slice(), first + at];
      packed.add({ key, value, rev, sub, created, version, lease, time, who }, before[at]);
    }
    return;
  }
  const { bytes, places } = joined(keys);
  store.sql.run(insertTombstones, rev, first, bytes, JSON.stringify(places));
  indexBuried(store, rev, first, keys.length);
}

/** Completes tombstones that only kv_data has (Scan.buryCounted). */
export function indexBuried(store: Store, rev: number, first: number, count: number): void {
  indexTombstones(store, rev, first, first + count - 1);
}

/** Puts keys back as they were, from the place `first` of the revision on. No value leaves SQLite. */
export function copyVersions(
  store: Store,
  rev: number,
  first: number,
  keys: readonly Versions[],
): void {
  const { packed } = store.sql;
  if (packed) {
    const { time, who } = store.stamp;
    for (const [at, { past, now }] of keys.entries()) {
      packed.expectMany(rev);
      const key = ((past ?? now) as LiveVersion).key.slice();
      const version = past ? (now?.version ?? 0) + 1 : 0;
      const created = past ? (now?.created ?? rev) : 0;
      const value = past && packed.copyAt(past);
      const lease = past?.lease ?? '';
      packed.add({ key, value, rev, sub: first + at, created, version, lease, time, who });
    }
    return;
  }
  const sources = keys.map(({ past, now }) => [
    (past ?? now)?.rev,
    (past ?? now)?.sub,
    past ? 1 : 0,
  ]);
  const numbers = keys.map(({ past, now }) =>
    past ? [now?.created ?? rev, (now?.version ?? 0) + 1, past.lease] : [0, 0, ''],
  );
  store.sql.run(insertCopies, rev, first, JSON.stringify(sources));
  indexCopies(store, rev, first, JSON.stringify(numbers));
}

/** The change that has written these versions has raised the revision. */
export function finishVersions({ sql, progress }: Store): void {
  if (sql.packed?.finish(progress)) sql.writes += 1;
}

/** The same revision is about to write the key again. */
export function deleteIndexRow(sql: SetSql, rev: number, sub: number): void {
  if (sql.packed) return;
  sql.run(deleteIndex, `[[${rev},${sub}]]`);
}

/** `[rev,sub]` of each. `overwritten` have no row in kv_index: the same revision wrote the key again. */
export function deleteVersions(
  sql: SetSql,
  versions: readonly string[],
  overwritten: readonly string[] = [],
): void {
  const all = [...versions, ...overwritten];
  if (versions.length > 0) sql.run(deleteIndex, `[${versions.join()}]`);
  if (all.length > 0) sql.run(deleteData, `[${all.join()}]`);
}

/**
 * Deletes versions from the revision `rev` on, of some `bytesMax` at most, because SQLite collects their
 * keys first. Returns how many.
 */
export function deleteFrom(sql: SetSql, rev: number, rowsMax: number, bytesMax: number): number {
  const places: string[] = [];
  let bytes = 0;
  for (const [at, sub, length] of sql.all(selectFrom, rev, rowsMax)) {
    places.push(`[${at},${sub}]`);
    bytes += length as number;
    if (bytes >= bytesMax) break;
  }
  deleteVersions(sql, places);
  return places.length;
}

const selectPuts = perSet(
  ({ data, index }) => `
  SELECT count(*) FROM ${data} d CROSS JOIN ${index} i ON i.key = d.key AND i.rev = d.rev
  WHERE d.position BETWEEN ${positionOf('?1', '0')} AND ${endOfSql('?2')} AND i.version > 0`,
);

/** How many puts there are in so many revisions from `rev` on, with both of their rows. */
export function countPuts(sql: SetSql, rev: number, revisions: number): number {
  return Number(sql.first(selectPuts, rev, rev + revisions - 1)?.[0]);
}

/** Whether there are versions from the revision `rev` on. */
export function hasVersions(sql: SetSql, rev: number): boolean {
  if (sql.packed) return sql.packed.hasVersions(rev);
  return sql.first(selectFrom, rev, 1) !== undefined;
}

/** Takes back changes that never became visible, from the revision `rev` on. Yields between pages. */
export function* takeBack({ sql, limits }: Store, rev: number): Generator<void, void> {
  if (sql.packed) {
    sql.packed.takeBack(rev);
    return;
  }
  const { rowsMax, bytesMax } = limits.pages;
  for (;;) {
    const rows = deleteFrom(sql, rev, rowsMax, bytesMax);
    if (rows === 0) return;
    sql.work += rows * workOfChange;
    yield;
  }
}
