/**
 * The tables of the state machine, and its one row of progress (kv_meta), which also names the
 * active set (table-sets.ts).
 *
 * kv_index holds one row per key and revision, newest first, so that "this key at that revision" is
 * one seek. kv_data holds keys and values by revision, so that history can be replayed in order. A
 * put without a lease writes one row into each and nothing else. Version 0 in kv_index and value
 * NULL in kv_data mark a tombstone. A lease is its int64 as decimal text, '' for none, because a JS
 * number could not hold it. If one transaction writes a key twice, kv_index keeps only the last
 * write of the revision. kv_data keeps both, told apart by `sub`, the position inside the revision.
 * `time` and `who` say when and by whom the version was written (stamp.ts).
 *
 * kv_lease holds one row per lease: `granted` is the log index of its grant, `ttl` is in seconds.
 * From log index `ended` on, clients do not see the lease, but some of its keys are left; a lease
 * that came with a snapshot has a TTL of 0 instead. From log index `gone` on, the lease does not
 * exist; its row stays only for an open snapshot.
 *
 * kv_lease_key has a row for each key that is attached to a lease, and may have others: kv_index
 * shows which ones count.
 *
 * kv_once holds the results of commands that take effect once, numbered without gaps. Those from
 * once_first to once_last of kv_meta count (once.ts).
 *
 * kv_record holds small records of many kinds, such as users and roles (records.ts). `since` is the
 * log index that wrote the row. From log index `gone` on the record does not exist; its row stays
 * only for an open snapshot.
 */
import { backlogTable } from './packed/backlog.ts';
import { historyTable } from './packed/history.ts';
import { pageIndex, pageTable } from './packed/pages.ts';
import { spillTable } from './packed/spill.ts';
import { positionColumns } from './position.ts';
import type { Sql } from './sql.ts';
import { type SetNumber, tableSets } from './table-sets.ts';

/** Version of the layout below. */
const schemaVersion = 6;
/** The same with the versions of the active set in packed rows (packed/packed.ts). */
const packedVersion = 7;
/**
 * The layout without columns for times. Such a store is opened, too, and gets the columns when it first
 * needs them (`addTimes`). Until then the code that has made it can open it again.
 */
const timelessVersion = 5;

/** Columns of kv_index and kv_meta that a timeless store lacks. */
const indexTimes = ['time INTEGER', 'who TEXT'] as const;
const metaTimes = ['time INTEGER NOT NULL DEFAULT 0'] as const;

const packedTables = [pageTable, pageIndex, backlogTable, historyTable, spillTable];

const setsOf = (hasTimes: boolean) =>
  tableSets.map(({ index, data, lease, leaseKey, once, record }) => [
    `CREATE TABLE ${index} (
    key BLOB NOT NULL, rev INTEGER NOT NULL, sub INTEGER NOT NULL,
    created INTEGER NOT NULL, version INTEGER NOT NULL, lease TEXT NOT NULL,
    ${hasTimes ? `${indexTimes.join()},` : ''} PRIMARY KEY (key, rev DESC)
  ) WITHOUT ROWID`,
    `CREATE TABLE ${data} (
    position INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB,
    ${positionColumns}
  )`,
    `CREATE TABLE ${lease} (
    id TEXT NOT NULL, granted INTEGER NOT NULL, ttl INTEGER NOT NULL,
    ended INTEGER, gone INTEGER, PRIMARY KEY (id, granted)
  ) WITHOUT ROWID`,
    // Only leases that an open snapshot still sees have a row in it.
    `CREATE INDEX ${lease}_gone ON ${lease} (gone) WHERE gone IS NOT NULL`,
    `CREATE TABLE ${leaseKey} (
    lease TEXT NOT NULL, key BLOB NOT NULL, PRIMARY KEY (lease, key)
  ) WITHOUT ROWID`,
    `CREATE TABLE ${once} (
    seq INTEGER NOT NULL PRIMARY KEY, key BLOB NOT NULL, request BLOB NOT NULL,
    time INTEGER NOT NULL, result BLOB NOT NULL
  )`,
    `CREATE INDEX ${once}_key ON ${once} (key, seq)`,
    `CREATE TABLE ${record} (
    kind INTEGER NOT NULL, name TEXT NOT NULL, since INTEGER NOT NULL, data BLOB NOT NULL,
    gone INTEGER, PRIMARY KEY (kind, name, since)
  ) WITHOUT ROWID`,
    // Only records that an open snapshot still sees have a row in it.
    `CREATE INDEX ${record}_gone ON ${record} (gone) WHERE gone IS NOT NULL`,
  ]);

const commonTables = (hasTimes: boolean) => [
  `CREATE TABLE kv_meta (
    id INTEGER NOT NULL PRIMARY KEY, schema INTEGER NOT NULL, rules INTEGER NOT NULL,
    applied INTEGER NOT NULL, revision INTEGER NOT NULL, compacted INTEGER NOT NULL,
    purged INTEGER NOT NULL, scan_rev INTEGER NOT NULL, scan_sub INTEGER NOT NULL,
    active INTEGER NOT NULL,
    once_first INTEGER NOT NULL DEFAULT 1, once_last INTEGER NOT NULL DEFAULT 0,
    auth_revision INTEGER NOT NULL DEFAULT 1, auth_enabled INTEGER NOT NULL DEFAULT 0
    ${hasTimes ? `, ${metaTimes.join()}` : ''}
  ) WITHOUT ROWID`,
  // One row for each open snapshot, the first for another member. `header` is an encoded
  // SnapshotHeader.
  `CREATE TABLE kv_snapshot (
    one INTEGER NOT NULL PRIMARY KEY, id TEXT NOT NULL, header BLOB NOT NULL
  ) WITHOUT ROWID`,
];

// One row while a snapshot is being received. `header` is NULL before the first chunk, `cursor`
// after the last.
const receptionTable = `CREATE TABLE kv_reception (
    one INTEGER NOT NULL PRIMARY KEY, id TEXT NOT NULL, cursor TEXT, header BLOB
  ) WITHOUT ROWID`;

/** All integers are below 2^53. */
export interface Progress {
  /** Version of the rules of the last entry applied; 0 before the first. */
  rulesVersion: number;
  /** Log index of the last entry applied. */
  appliedIndex: number;
  /** Revision of the last change; an empty store stands at 1, as etcd's does. */
  revision: number;
  /** Reads below it are refused. Before the first compaction -1, so that etcd's "compact 0" passes. */
  compactRevision: number;
  /** Versions superseded at or below it are gone from disk. purged <= max(compactRevision, 0). */
  purgedRevision: number;
  /** The next row of kv_data that physical compaction looks at, while purged < compacted. */
  scanRevision: number;
  scanSub: number;
  /** Number of the oldest result that is kept of a command that takes effect once. */
  onceFirst: number;
  /** Number of the newest one; one less than `onceFirst` if there is none. */
  onceLast: number;
  /** 1 at first, as in etcd; one more for each change of users, roles, or of `authEnabled`. */
  authRevision: number;
  authEnabled: boolean;
  /** The newest time that an entry has brought, since the epoch; 0: none has. */
  timeMs: number;
}

const findTable = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'kv_meta'";
const findReception = findTable.replace('kv_meta', 'kv_reception');
const insertMeta = `INSERT INTO kv_meta (id, schema, rules, applied, revision, compacted, purged, scan_rev,
  scan_sub, active) VALUES (1, ?, 0, 0, 1, -1, 0, 0, 0, 0)`;
const selectMeta = 'SELECT * FROM kv_meta WHERE id = 1';
const setProgress = `rules = ?, applied = ?, revision = ?, compacted = ?, purged = ?, scan_rev = ?,
  scan_sub = ?, once_first = ?, once_last = ?, auth_revision = ?, auth_enabled = ?`;
const updateMeta = metaUpdate((time) => `UPDATE kv_meta SET ${setProgress} ${time} WHERE id = 1`);
// A snapshot is received into tables without packed rows.
const switchMeta = metaUpdate(
  (time) =>
    `UPDATE kv_meta SET active = ?, schema = min(schema, ${schemaVersion}), ${setProgress} ${time} WHERE id = 1`,
);
const selectTimeless = `SELECT name FROM sqlite_master
  WHERE type = 'table' AND name IN (?, ?) AND instr(sql, ?) = 0`;
const raiseSchema = `UPDATE kv_meta SET schema = ${schemaVersion}`;

function metaUpdate(text: (time: string) => string) {
  return { timed: text(', time = ?'), timeless: text('') };
}

/** Reads only: a schema statement would count as a write even when it changes nothing. */
export function tablesExist(sql: Sql): boolean {
  return sql.first(findTable) !== undefined;
}

/** Without the tables for a snapshot to receive, which most members never need. */
export function createTables(sql: Sql, hasTimes: boolean): void {
  const [firstSet = []] = setsOf(hasTimes);
  for (const table of [...firstSet, ...commonTables(hasTimes)]) sql.run(table);
  sql.run(insertMeta, hasTimes ? schemaVersion : timelessVersion);
}

export function createPackedTables(sql: Sql): void {
  for (const table of packedTables) sql.run(table);
}

/** From now on the versions are in the packed tables. */
export function storePacked(sql: Sql): void {
  sql.run(`UPDATE kv_meta SET schema = ${packedVersion}`);
}

/** Adds the columns that a timeless store lacks. A refused write may have ended it halfway before. */
export function addTimes(sql: Sql): void {
  const indexes = tableSets.map(({ index }) => index) as [string, string];
  const add = (column: string, ...tables: readonly [string, string]) => {
    for (const [name] of sql.all(selectTimeless, ...tables, column))
      sql.run(`ALTER TABLE ${name} ADD COLUMN ${column}`);
  };
  for (const column of indexTimes) add(column, ...indexes);
  for (const column of metaTimes) add(column, 'kv_meta', 'kv_meta');
  sql.run(raiseSchema);
}

/** Reads only. */
export function canReceive(sql: Sql): boolean {
  return sql.first(findReception) !== undefined;
}

export function createReception(sql: Sql, hasTimes: boolean): void {
  const [, secondSet = []] = setsOf(hasTimes);
  for (const table of [...secondSet, receptionTable]) sql.run(table);
}

/** Forgets the whole state. */
export function dropTables(sql: Sql): void {
  const tables = [...setsOf(true).flat(), ...packedTables, ...commonTables(true), receptionTable];
  for (const table of tables) {
    const name = /^CREATE TABLE (?:IF NOT EXISTS )?(\w+)/.exec(table)?.[1];
    if (name) sql.run(`DROP TABLE IF EXISTS ${name}`);
  }
}

export interface Stored {
  readonly progress: Progress;
  readonly activeSet: SetNumber;
  /** The tables have columns for times. */
  readonly hasTimes: boolean;
  /** The versions of the active set are in packed rows. */
  readonly isPacked: boolean;
}

/** Reads only. Throws if the store has another schema version than this code. */
export function loadStored(sql: Sql): Stored {
  const row = sql.first(selectMeta) as readonly number[] | undefined;
  if (!row) throw new Error('kv: the state machine was never created here');
  const [, schema] = row;
  if (schema === undefined || schema < timelessVersion || schema > packedVersion)
    throw new Error(
      `kv: the store has schema ${schema}, this code reads schemas ${timelessVersion} to ${packedVersion} only`,
    );
  const [rules, applied, revision, compacted, purged, scanRev, scanSub, activeSet] = row.slice(2);
  const [onceFirst, onceLast, authRevision, authEnabled, timeMs = 0] = row.slice(10);
  const progress: Progress = {
    rulesVersion: rules as number,
    appliedIndex: applied as number,
    revision: revision as number,
    compactRevision: compacted as number,
    purgedRevision: purged as number,
    scanRevision: scanRev as number,
    scanSub: scanSub as number,
    onceFirst: onceFirst as number,
    onceLast: onceLast as number,
    authRevision: authRevision as number,
    authEnabled: authEnabled === 1,
    timeMs,
  };
  return {
    progress,
    activeSet: activeSet === 1 ? 1 : 0,
    hasTimes: schema !== timelessVersion,
    isPacked: schema === packedVersion,
  };
}

/** Whether an entry or a compaction has changed what `storeProgress` writes. */
export function hasMoved(before: Progress, now: Progress): boolean {
  return (
    before.appliedIndex !== now.appliedIndex ||
    before.compactRevision !== now.compactRevision ||
    before.purgedRevision !== now.purgedRevision ||
    before.scanRevision !== now.scanRevision ||
    before.scanSub !== now.scanSub
  );
}

export function storeProgress(sql: Sql, progress: Progress, hasTimes: boolean): void {
  const query = hasTimes ? updateMeta.timed : updateMeta.timeless;
  sql.run(query, ...columns(progress, hasTimes));
}

/** Makes `set` the active one, together with the progress of its rows, by writing one row. */
export function storeSwitch(sql: Sql, set: SetNumber, progress: Progress, hasTimes: boolean): void {
  const query = hasTimes ? switchMeta.timed : switchMeta.timeless;
  sql.run(query, set, ...columns(progress, hasTimes));
}

/** In the order of the updates above. */
function columns(progress: Progress, hasTimes: boolean): number[] {
  return [
    progress.rulesVersion,
    progress.appliedIndex,
    progress.revision,
    progress.compactRevision,
    progress.purgedRevision,
    progress.scanRevision,
    progress.scanSub,
    progress.onceFirst,
    progress.onceLast,
    progress.authRevision,
    progress.authEnabled ? 1 : 0,
    ...(hasTimes ? [progress.timeMs] : []),
  ];
}
