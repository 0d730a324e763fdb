/**
 * The receiver's side of a snapshot. Chunks fill the inactive set of tables, and installing makes
 * that set the active one. One row remembers which snapshot is being received and where the next
 * chunk begins, so a new life continues there.
 *
 * Rows of the inactive set that no reception will use are deleted in bounded steps. They come from
 * an abandoned reception, or from the state before a switch. Nothing can be received until they are
 * gone.
 */
import type {
  SnapshotLease,
  SnapshotOnce,
  SnapshotRecord,
  SnapshotVersion,
} from '../api/gen/snapshot_pb.js';
import { list, perChunk, runInChunks } from './bulk.ts';
import { clearPacked, holdsPacked } from './packed/unused.ts';
import { canReceive, createReception, type Progress, storeSwitch } from './schema.ts';
import { decodeChunk, decodeHeader, encodeHeader, formats, progressOf } from './snapshot-format.ts';
import type { SqlValue } from './sql.ts';
import { keepTimes } from './stamp.ts';
import type { Store } from './store.ts';
import { perSet, SetSql, type SetTables } from './table-sets.ts';
import { startCompaction } from './versions/compaction.ts';
import type { Packing } from './versions/packing.ts';
import { deleteFrom, hasVersions, insertRows, insertStamped, noValue } from './versions/rows.ts';

export interface Receiving {
  readonly id: string;
  /**
   * Cursor of the chunk that is expected next; null: all chunks are here and the snapshot can be
   * installed.
   */
  readonly cursor: string | null;
}

/**
 * notNext: the chunk belongs to another snapshot, or is not the expected one. unreadable: this code
 * does not know its format. In both cases nothing was written.
 */
export type Receipt = 'received' | 'notNext' | 'unreadable';

/** A step ends early after this much, because large values are many pages of the file. */
const clearedBytesPerStep = 8 * 1024 * 1024;

const selectReception = 'SELECT id, cursor, header FROM kv_reception';
const insertReception = "INSERT INTO kv_reception VALUES (1, ?, '', NULL)";
const updateReception = 'UPDATE kv_reception SET cursor = ?, header = ?';
const deleteReception = 'DELETE FROM kv_reception';

type OtherTable = Exclude<keyof SetTables, 'index' | 'data'>;

const insertInto = (table: OtherTable, values: string) =>
  perChunk((rows, tables) => `INSERT INTO ${tables[table]} VALUES ${list(rows, () => values)}`);
const insertLeases = insertInto('lease', '(?, ?, ?, NULL, NULL)');
const insertKeys = insertInto('leaseKey', '(?, ?)');
const insertOnces = insertInto('once', '(?, ?, ?, ?, ?)');
const insertRecords = insertInto('record', "(?, ?, ?, coalesce(?, x''), NULL)");

const findOthers = perSet(
  ({ lease, leaseKey, once, record }) => `
  SELECT 1 WHERE EXISTS (SELECT 1 FROM ${lease}) OR EXISTS (SELECT 1 FROM ${leaseKey})
    OR EXISTS (SELECT 1 FROM ${once}) OR EXISTS (SELECT 1 FROM ${record})`,
);
const clearOthers = (
  [
    ['leaseKey', 'lease, key'],
    ['lease', 'id, granted'],
    ['once', 'seq'],
    ['record', 'kind, name, since'],
  ] as const
).map(([name, key]) =>
  perSet(({ [name]: table }) => {
    return `DELETE FROM ${table} WHERE (${key}) IN (SELECT ${key} FROM ${table} LIMIT ?)`;
  }),
);

type Copying = Pick<Packing, 'isUnderWay' | 'end'>;

export class Reception {
  private readonly store: Store;
  private readonly packing: Copying;
  private receiving: Receiving | null = null;
  private header: Uint8Array | null = null;
  /** Whether there are rows that nobody reads. */
  private filled = false;
  /** Packed rows are among them. These are deleted during a reception, too. */
  private holdsPacked = false;
  /** Whether there are tables for it. The first snapshot to receive creates them. */
  private hasTables: boolean;

  constructor(store: Store, packing: Copying) {
    this.store = store;
    this.packing = packing;
    this.hasTables = canReceive(store.sql.common);
    const row = this.hasTables ? store.sql.common.first(selectReception) : undefined;
    if (row) {
      const [id, cursor, header] = row;
      this.receiving = { id: id as string, cursor: cursor as string | null };
      this.header = header as Uint8Array | null;
    }
    this.look();
  }

  get current(): Receiving | null {
    return this.receiving;
  }

  get canBegin(): boolean {
    return !this.receiving && !this.filled;
  }

  get clearPending(): boolean {
    return this.holdsPacked || (!this.receiving && this.filled);
  }

  /**
   * True: chunks of `id` may come. False: `clearStep` has to run first. Abandons the reception of
   * any other snapshot.
   */
  begin(id: string): boolean {
    if (this.receiving?.id === id) return true;
    this.abandon();
    if (!this.canBegin) return false;
    if (!this.hasTables) createReception(this.store.sql.common, this.store.times.areKept);
    this.hasTables = true;
    this.store.sql.common.run(insertReception, id);
    this.receiving = { id, cursor: '' };
    if (this.packing.isUnderWay) {
      this.packing.end();
      this.look();
    }
    return true;
  }

  abandon(): void {
    if (!this.receiving) return;
    this.store.sql.common.run(deleteReception);
    this.receiving = null;
    this.header = null;
  }

  receive(id: string, cursor: string, data: Uint8Array, next: string | null): Receipt {
    const { receiving } = this;
    if (receiving?.id !== id || receiving.cursor !== cursor) return 'notNext';
    const chunk = decodeChunk(data);
    if (!chunk || (cursor === '') !== (chunk.header !== undefined)) return 'unreadable';
    if (chunk.header) this.header = encodeHeader(chunk.header);
    if ((chunk.header?.format ?? 0) >= formats.times) keepTimes(this.store);
    const { sql } = this.store;
    const { versions, leases, onces, records } = chunk;
    const rows = versions.length + leases.length + onces.length + records.length;
    if (rows > 0) this.filled = true;
    writeVersions(sql.other(), versions);
    writeLeases(sql.other(), leases);
    writeOnces(sql.other(), onces);
    writeRecords(sql.other(), records);
    sql.common.run(updateReception, next, this.header);
    this.receiving = { id, cursor: next };
    return 'received';
  }

  /** Marks the reception as complete. */
  complete(): void {
    const { receiving } = this;
    if (!receiving || receiving.cursor === '') throw new Error('kv: no chunk has come yet');
    this.store.sql.common.run(updateReception, null, this.header);
    this.receiving = { id: receiving.id, cursor: null };
  }

  /**
   * Switches to the received state and returns its progress, which the caller takes over. `bump`
   * raises the revision by so much, and nothing below it can be read.
   */
  install(bump: number): Progress {
    const { receiving, header, store } = this;
    if (!header || receiving?.cursor !== null) throw new Error('kv: the snapshot is not complete');
    const progress = progressOf(decodeHeader(header));
    if (bump > 0) {
      progress.revision += bump;
      startCompaction(progress, progress.revision);
    }
    if (progress.appliedIndex <= store.progress.appliedIndex) {
      const { appliedIndex } = store.progress;
      throw new Error(`kv: snapshot at ${progress.appliedIndex}, but ${appliedIndex} is applied`);
    }
    storeSwitch(store.sql.common, store.sql.other().set, progress, store.times.areKept);
    this.abandon();
    store.sql.switchSet();
    this.look();
    return progress;
  }

  /** Deletes at most `rowsMax` unused rows, but at least 2; returns how many. */
  clearStep(rowsMax: number): number {
    if (!this.clearPending) return 0;
    const { sql } = this.store;
    const pageRows = Math.max(1, Math.floor(rowsMax / 2));
    const rows = this.receiving ? 0 : this.clearVersions(pageRows);
    if (rows === 0) {
      if (this.hasTables && !this.receiving)
        for (const query of clearOthers) sql.other().run(query, pageRows);
      if (this.holdsPacked) clearPacked(sql.common, pageRows);
    }
    this.look();
    return 2 * (rows || pageRows);
  }

  private clearVersions(rowsMax: number): number {
    for (const sql of this.unusedSets()) {
      const rows = deleteFrom(sql, 0, rowsMax, clearedBytesPerStep);
      if (rows > 0) return rows;
    }
    return 0;
  }

  /** After a change of what is in use. */
  look(): void {
    const { common, packed } = this.store.sql;
    this.holdsPacked = !packed && !this.packing.isUnderWay && holdsPacked(common);
    const isOtherFilled = this.hasTables && holdsOthers(this.store.sql.other());
    const holdsVersions = this.unusedSets().some((sql) => hasVersions(sql, 0));
    this.filled = isOtherFilled || holdsVersions || this.holdsPacked;
  }

  /** Sets of tables whose versions nobody reads: with packed rows also those of the active set. */
  private unusedSets(): SetSql[] {
    const { sql } = this.store;
    const replaced = sql.packed ? [new SetSql(sql.common, sql.set)] : [];
    return this.hasTables ? [sql.other(), ...replaced] : replaced;
  }
}

function holdsOthers(sql: SetSql): boolean {
  return sql.first(findOthers) !== undefined;
}

function writeVersions(sql: SetSql, versions: readonly SnapshotVersion[]): void {
  const index: SqlValue[][] = [];
  const stamped: SqlValue[][] = [];
  const data: SqlValue[][] = [];
  const keys: SqlValue[][] = [];
  for (const message of versions) {
    const { rev, sub, key, value, replaced, created, version, lease, attached } = message;
    data.push([Number(rev), sub, key, value ?? noValue]);
    const row = [key, Number(rev), sub, Number(created), Number(version), lease];
    if (!replaced && message.timeMs === 0n) index.push(row);
    else if (!replaced) stamped.push([...row, Number(message.timeMs), message.who]);
    if (attached) keys.push([lease, key]);
  }
  insertRows(sql, index, data);
  insertStamped(sql, stamped);
  runInChunks(sql, insertKeys, keys);
}

function writeLeases(sql: SetSql, leases: readonly SnapshotLease[]): void {
  const rows = leases.map(({ id, grant, ttl }) => [id.toString(), Number(grant), Number(ttl)]);
  runInChunks(sql, insertLeases, rows);
}

function writeOnces(sql: SetSql, onces: readonly SnapshotOnce[]): void {
  const rows = onces.map(({ seq, key, request, time, result }) => {
    return [Number(seq), key, request, Number(time), result];
  });
  runInChunks(sql, insertOnces, rows);
}

function writeRecords(sql: SetSql, records: readonly SnapshotRecord[]): void {
  const rows = records.map(({ kind, name, since, data }) => [kind, name, Number(since), data]);
  runInChunks(sql, insertRecords, rows);
}
