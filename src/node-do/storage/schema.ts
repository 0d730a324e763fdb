/**
 * The member's own tables, next to those of the state machine: identity, hard state, log,
 * configurations and lease deadlines.
 *
 * They share one schema version. A member refuses to open tables with an unknown version, so that
 * no deployment writes to tables that it does not understand.
 */
import type { Sql } from '../../kv/common/sql.ts';

const schemaVersion = 2;
/** The schema version once the log has packed rows (log-rows.ts). Nothing else differs. */
const packedVersion = 3;

/**
 * The columns of raft_identity for a leader and the highest boot number seen from it. Older stores
 * lack them.
 */
const leaderColumns = ['leader TEXT', 'leader_boot INTEGER'];

const statements = [
  // This table has one row. `birth` is the encoded BirthRecord, or null while the slot belongs to
  // no group. `tombstone` records why it has left its group. The next columns are the alarm plan
  // (upkeep/alarms.ts): the last intervals of the repair and of the lease watchdog, and the wall
  // time at which each is due, or 0.
  `CREATE TABLE raft_identity (
     one INTEGER PRIMARY KEY CHECK (one = 1),
     schema_version INTEGER NOT NULL,
     incarnation TEXT NOT NULL,
     boot INTEGER NOT NULL,
     birth BLOB,
     tombstone BLOB,
     repair_ms INTEGER NOT NULL,
     repair_at INTEGER NOT NULL,
     watch_ms INTEGER NOT NULL,
     watch_at INTEGER NOT NULL,
     ${leaderColumns.join()}
   )`,
  // One row, so that term, vote and the mark of the term's leader change together. `marked_at` is
  // the wall time of that mark. The log starts after (start_index, start_term).
  `CREATE TABLE raft_hard_state (
     one INTEGER PRIMARY KEY CHECK (one = 1),
     term INTEGER NOT NULL,
     vote TEXT,
     term_leader TEXT,
     term_leader_boot INTEGER NOT NULL,
     start_index INTEGER NOT NULL,
     start_term INTEGER NOT NULL,
     marked_at INTEGER NOT NULL
   )`,
  // Each entry is a batch of commands. `idx` is the index of the row's first entry. `kind` is 0 for
  // a noop, 1 for data, 2 for a configuration and 3 for several data entries, and higher values
  // include a commit note (log-rows.ts). `bytes_to` is the total size of all data up to and
  // including this row, so that two rows give the log's size.
  `CREATE TABLE raft_log (
     idx INTEGER PRIMARY KEY,
     term INTEGER NOT NULL,
     kind INTEGER NOT NULL,
     data BLOB,
     bytes_to INTEGER NOT NULL
   )`,
  // The configurations of the log, so that a cold start finds the newest without reading the log.
  'CREATE TABLE raft_configuration (idx INTEGER PRIMARY KEY, data BLOB NOT NULL)',
  // At most one row: the term and configuration of the snapshot that the state machine has open.
  `CREATE TABLE raft_snapshot (
     one INTEGER PRIMARY KEY CHECK (one = 1),
     id TEXT NOT NULL,
     idx INTEGER NOT NULL,
     term INTEGER NOT NULL,
     configuration BLOB NOT NULL
   )`,
  // The leader's lease deadlines in wall time, which are valid only in `term` (leases/clock.ts).
  `CREATE TABLE lease_deadline (
     id TEXT NOT NULL PRIMARY KEY,
     granted INTEGER NOT NULL,
     term INTEGER NOT NULL,
     at INTEGER NOT NULL
   ) WITHOUT ROWID`,
];

/** A table that a member creates when it first needs it. Other members may never have it. */
function lazyTable(name: string, definition: string) {
  return {
    find: `SELECT 1 FROM sqlite_master WHERE name = '${name}'`,
    create: `CREATE TABLE IF NOT EXISTS ${name} ${definition}`,
    drop: `DROP TABLE IF EXISTS ${name}`,
  };
}

/**
 * Members that have left the group (upkeep/removed-members.ts). There is one row per slot, because
 * a slot gets a new member only after the former one has responded.
 */
export const leaverTable = lazyTable(
  'raft_leaver',
  '(place INTEGER PRIMARY KEY, id TEXT NOT NULL, left_at INTEGER NOT NULL, look_at INTEGER NOT NULL)',
);

/** At most one row, which only a leader with read leases writes (cleared-members.ts). */
export const clearedTable = lazyTable(
  'raft_cleared',
  '(one INTEGER PRIMARY KEY, term INTEGER NOT NULL, members TEXT NOT NULL)',
);

/** The location hint that this object was created with (region.ts). It may be the only table. */
export const creationHintTable = lazyTable('creation_hint', '(name TEXT NOT NULL)');

/** The term in which a client has chosen this member as the leader (upkeep/home-region.ts). */
export const leaderPinTable = lazyTable(
  'leader_pin',
  '(id INTEGER PRIMARY KEY, term INTEGER NOT NULL)',
);

/** Which revision the member had at which wall time (upkeep/auto-compaction.ts). */
export const compactionNoteTable = lazyTable(
  'compaction_note',
  '(at INTEGER NOT NULL PRIMARY KEY, revision INTEGER NOT NULL) WITHOUT ROWID',
);

/** The tenant's daily use, as metered by this member (upkeep/meter.ts). */
export const usedDayTable = lazyTable(
  'used_day',
  `(day INTEGER PRIMARY KEY, life TEXT NOT NULL, requests INTEGER NOT NULL, rows_written INTEGER NOT NULL,
    awake_ms INTEGER NOT NULL, told INTEGER NOT NULL)`,
);

/** The member's last report to the registry, as JSON (upkeep/report-outbox.ts). */
export const lastReportTable = lazyTable(
  'last_report',
  '(one INTEGER PRIMARY KEY, report TEXT NOT NULL)',
);

/** Exists only if the member is damaged (damage/mark.ts). */
export const damageTable = lazyTable(
  'member_damage',
  '(one INTEGER PRIMARY KEY, mark TEXT NOT NULL)',
);

/** The revision of the last installed snapshot, and the member's ID if it is a witness (witness.ts). */
export const witnessTable = lazyTable(
  'member_witness',
  '(one INTEGER PRIMARY KEY, copied_revision INTEGER NOT NULL, witness TEXT)',
);

export function hasSchema(sql: Sql): boolean {
  // This is a SELECT, because even CREATE TABLE IF NOT EXISTS counts as a write and closes the
  // output gate.
  return (
    sql.first("SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = 'raft_identity'") !==
    undefined
  );
}

export function createSchema(sql: Sql, incarnation: string): void {
  for (const statement of statements) sql.run(statement);
  sql.run(
    'INSERT INTO raft_identity VALUES (1, ?, ?, 0, NULL, NULL, 0, 0, 0, 0, NULL, NULL)',
    schemaVersion,
    incarnation,
  );
}

/** The previous release ignores these columns. */
export function addLeaderColumns(sql: Sql): void {
  const lacks = "SELECT 1 FROM sqlite_master WHERE name = 'raft_identity' AND instr(sql, ?) = 0";
  for (const column of leaderColumns)
    if (sql.first(lacks, column)) sql.run(`ALTER TABLE raft_identity ADD COLUMN ${column}`);
}

/**
 * From the first packed row on, code that cannot read one refuses the store. Writes a row only the
 * first time.
 */
export function allowPackedRows(sql: Sql): void {
  sql.run(
    'UPDATE raft_identity SET schema_version = ? WHERE schema_version = ?',
    packedVersion,
    schemaVersion,
  );
}

/** Throws if the tables have a schema version that this code does not know. Reads one row. */
export function checkSchema(sql: Sql): void {
  const version = sql.first('SELECT schema_version FROM raft_identity')?.[0];
  if (version !== schemaVersion && version !== packedVersion)
    throw new Error(
      `the member's storage has schema ${version}, this code reads schemas ${schemaVersion} and ${packedVersion} only`,
    );
}
