/**
 * The tables of the state machine, and its one row of progress (kv_meta), which also names the
 * active set (table-sets.ts). The versions of keys are in packed rows (tables.ts).
 *
 * A lease is its int64 as decimal text, '' for none, because a JS number could not hold it.
 *
 * kv_lease holds one row per lease: `granted` is the log index of its grant, `ttl` is in seconds.
 * From log index `ended` on, clients do not see the lease, but some of its keys are left; a lease
 * that came with a snapshot has a TTL of 0 instead. From log index `gone` on, the lease does not
 * exist; its row stays only for an open snapshot.
 *
 * kv_lease_key has a row for each key that is attached to a lease, and may have others: the newest
 * version of each key shows which ones count.
 *
 * kv_once holds the results of commands that take effect once, numbered without gaps. Those from
 * once_first to once_last of kv_meta count (response-rows.ts).
 *
 * kv_record holds small records of many kinds, such as users and roles (records.ts). `since` is the
 * log index that wrote the row. From log index `gone` on the record does not exist; its row stays
 * only for an open snapshot. The table also holds the pages of fixed leases (fixed-leases.ts).
 */

import type { Sql } from '../common/sql.ts';
import { type SetNumber, tableSets } from '../common/table-sets.ts';
import { spillTable } from './spill.ts';
import { createPackedTables } from './staging.ts';

/** The schema that this code creates. Older ones are converted (legacy/schema.ts). */
export const currentSchema = 7;
const oldestSchema = 5;

export const metaTime = 'time INTEGER NOT NULL DEFAULT 0';

const [firstSet = [], secondSet = []] = tableSets.map(({ lease, leaseKey, once, record }) => [
  `CREATE TABLE ${lease} (
    id TEXT NOT NULL, granted INTEGER NOT NULL, ttl INTEGER NOT NULL,
    ended INTEGER, gone INTEGER, PRIMARY KEY (id, granted)
  ) WITHOUT ROWID`,
  // This index has only the deleted leases that an open snapshot still sees.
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
  // This index has only the deleted records that an open snapshot still sees.
  `CREATE INDEX ${record}_gone ON ${record} (gone) WHERE gone IS NOT NULL`,
]);

const commonTables = [
  `CREATE TABLE kv_meta (
    id INTEGER NOT NULL PRIMARY KEY, schema INTEGER NOT NULL, rules INTEGER NOT NULL,
    applied INTEGER NOT NULL, revision INTEGER NOT NULL, compacted INTEGER NOT NULL,
    purged INTEGER NOT NULL, scan_rev INTEGER NOT NULL, scan_sub INTEGER NOT NULL,
    active INTEGER NOT NULL,
    once_first INTEGER NOT NULL DEFAULT 1, once_last INTEGER NOT NULL DEFAULT 0,
    auth_revision INTEGER NOT NULL DEFAULT 1, auth_enabled INTEGER NOT NULL DEFAULT 0,
    ${metaTime}
  ) WITHOUT ROWID`,
  // One row for each open snapshot, the first for another member. `header` is an encoded
  // SnapshotHeader. A conversion to packed rows has a row here, too (legacy/schema.ts).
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
  /** The revision of the last change. An empty store is at revision 1, as in etcd. */
  revision: number;
  /**
   * Reads below this revision are refused. It is -1 before the first compaction, so that etcd's
   * "compact 0" succeeds.
   */
  compactRevision: number;
  /**
   * Versions superseded at or below this revision are deleted from disk. It is at most
   * max(compactRevision, 0).
   */
  purgedRevision: number;
  /** The next version that physical compaction scans, while purgedRevision < compactRevision. */
  scanRevision: number;
  scanSub: number;
  /** The sequence number of the oldest stored result of an idempotent command. */
  onceFirst: number;
  /** The sequence number of the newest stored result, or `onceFirst` - 1 if there is none. */
  onceLast: number;
  /** Starts at 1, as in etcd, and increases with each change of users, roles or `authEnabled`. */
  authRevision: number;
  authEnabled: boolean;
  /**
   * The newest time of any applied entry, in milliseconds since the epoch, or 0 if none had a time.
   */
  timeMs: number;
}

const findTable = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'kv_meta'";
const selectTables =
  "SELECT group_concat(name) FROM sqlite_master WHERE type = 'table' AND name GLOB 'kv_*'";
const insertMeta = `INSERT INTO kv_meta (id, schema, rules, applied, revision, compacted, purged, scan_rev,
  scan_sub, active) VALUES (1, ?, 0, 0, 1, -1, 0, 0, 0, 0)`;
const selectMeta = 'SELECT * FROM kv_meta WHERE id = 1';
const setProgress = `rules = ?, applied = ?, revision = ?, compacted = ?, purged = ?, scan_rev = ?,
  scan_sub = ?, once_first = ?, once_last = ?, auth_revision = ?, auth_enabled = ?, time = ?`;
const updateMeta = `UPDATE kv_meta SET ${setProgress} WHERE id = 1`;
const switchMeta = `UPDATE kv_meta SET active = ?, ${setProgress} WHERE id = 1`;

/** Reads only: a schema statement would count as a write even when it changes nothing. */
export function tablesExist(sql: Sql): boolean {
  return sql.first(findTable) !== undefined;
}

/** The tables of the state machine that exist. */
export function tableNames(sql: Sql): ReadonlySet<string> {
  return new Set((sql.first(selectTables)?.[0] as string | null)?.split(','));
}

/** Omits the tables for receiving a snapshot, which most members never need. */
export function createTables(sql: Sql): void {
  for (const table of [...firstSet, ...commonTables, spillTable]) sql.run(table);
  createPackedTables(sql);
  sql.run(insertMeta, currentSchema);
}

/** Creates the second set of tables. */
export function createReception(sql: Sql): void {
  for (const table of [...secondSet, receptionTable]) sql.run(table);
}

/** Deletes the whole state. */
export function dropTables(sql: Sql): void {
  for (const name of tableNames(sql)) sql.run(`DROP TABLE ${name}`);
}

export interface Stored {
  readonly progress: Progress;
  readonly activeSet: SetNumber;
  readonly schema: number;
}

/** Reads only. Throws if the store has another schema version than this code. */
export function loadStored(sql: Sql): Stored {
  const row = sql.first(selectMeta) as readonly number[] | undefined;
  if (!row) throw new Error('kv: the state machine was never created here');
  const [, schema] = row;
  if (schema === undefined || schema < oldestSchema || schema > currentSchema)
    throw new Error(
      `kv: the store has schema ${schema}, this code reads schemas ${oldestSchema} to ${currentSchema} only`,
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
    schema,
  };
}

/** Whether an entry or a compaction has changed what `storeProgress` writes. */
export function hasProgressChanged(before: Progress, now: Progress): boolean {
  return (
    before.appliedIndex !== now.appliedIndex ||
    before.compactRevision !== now.compactRevision ||
    before.purgedRevision !== now.purgedRevision ||
    before.scanRevision !== now.scanRevision ||
    before.scanSub !== now.scanSub
  );
}

export function storeProgress(sql: Sql, progress: Progress): void {
  sql.run(updateMeta, ...columns(progress));
}

/** Makes `set` the active one, together with the progress of its rows, by writing one row. */
export function storeSwitch(sql: Sql, set: SetNumber, progress: Progress): void {
  sql.run(switchMeta, set, ...columns(progress));
}

/** Returns the values in the order of the columns in `setProgress`. */
function columns(progress: Progress): number[] {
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
    progress.timeMs,
  ];
}
