/**
 * The receiver's side of a snapshot. Chunks fill the staging tables and the inactive set of the other tables,
 * and `install` puts both into service. One row records which snapshot is being received and where the next
 * chunk begins, so the transfer continues after a restart.
 */

import type {
  SnapshotLease,
  SnapshotOnce,
  SnapshotRecord,
  SnapshotVersion,
} from '../../common/gen/snapshot_pb.js';
import { list, perChunk, runInChunks } from '../common/bulk.ts';
import { deadlineRulesVersion, packedResponseRulesVersion } from '../common/rules-versions.ts';
import type { SetSql, SetTables } from '../common/table-sets.ts';
import { createRowTables, storePacked } from '../legacy/schema.ts';
import { Attachments } from '../state/attachments.ts';
import { FixedLeases } from '../state/fixed-leases.ts';
import { OpenSnapshots } from '../state/open-snapshots.ts';
import type { Store } from '../state/store.ts';
import { startCompaction } from '../storage/compaction.ts';
import { VersionLoader } from '../storage/loader.ts';
import { appendReceived } from '../storage/packed-responses.ts';
import { packedTables } from '../storage/packed-tables.ts';
import { createReception, type Progress, storeSwitch, tableNames } from '../storage/schema.ts';
import { createPackedTables, stagingSql, swapStaging } from '../storage/staging.ts';
import {
  decodeChunk,
  decodeHeader,
  encodeHeader,
  fromSnapshotVersion,
  progressOf,
} from './format.ts';

export interface Receiving {
  readonly id: string;
  /**
   * The cursor of the next expected chunk, or null if all chunks have arrived and the snapshot can
   * be installed.
   */
  readonly cursor: string | null;
}

/**
 * 'notNext' means that the chunk belongs to another snapshot or is not the expected one.
 * 'unreadable' means that this code doesn't know its format. In both cases nothing was written.
 */
export type ChunkResult = 'received' | 'notNext' | 'unreadable';

/**
 * The prefixes of the ID in kv_reception. A transfer without one was received into the row tables (legacy/), and
 * cannot continue. The second prefix marks a transfer that has packed responses.
 */
const idPrefix = 'packed:';
const withResponsesPrefix = 'responses:';

const selectReception = 'SELECT id, cursor, header FROM kv_reception';
const insertReception = "REPLACE INTO kv_reception VALUES (1, ?, '', NULL)";
const updateReception = 'UPDATE kv_reception SET cursor = ?, header = ?';
const renameReception = 'UPDATE kv_reception SET id = ?';
const deleteReception = 'DELETE FROM kv_reception';

type OtherTable = Exclude<keyof SetTables, 'index' | 'data'>;

const insertInto = (table: OtherTable, values: string, insert = 'INSERT') =>
  perChunk((rows, tables) => `${insert} INTO ${tables[table]} VALUES ${list(rows, () => values)}`);
const insertLeases = insertInto('lease', '(?, ?, ?, NULL, NULL)');
// A snapshot that was converted from etcd's marks every version with a lease as attached, not only the newest.
const insertKeys = insertInto('leaseKey', '(?, ?)', 'INSERT OR IGNORE');
const insertOnces = insertInto('once', '(?, ?, ?, ?, ?)');
const insertRecords = insertInto('record', "(?, ?, ?, coalesce(?, x''), NULL)");

export class SnapshotReceiver {
  private readonly store: Store;
  private receiving: Receiving | null = null;
  private header: Uint8Array | null = null;
  private loader: VersionLoader | null = null;
  /** The row describes a transfer without a prefix. */
  private isRowStale = false;

  /** Writes nothing. `tables` has the names of all existing tables. */
  constructor(store: Store, tables: ReadonlySet<string>) {
    this.store = store;
    const row = tables.has('kv_reception') ? store.sql.common.first(selectReception) : undefined;
    const [id = '', cursor = null, header = null] = (row ?? []) as [string?, string?, Uint8Array?];
    const prefix = [idPrefix, withResponsesPrefix].find((known) => id.startsWith(known));
    if (!prefix) {
      this.isRowStale = row !== undefined;
      return;
    }
    this.receiving = { id: id.slice(prefix.length), cursor };
    this.header = header;
  }

  get current(): Receiving | null {
    return this.receiving;
  }

  /** The staging tables and the inactive set must be empty. */
  begin(id: string): void {
    const { common } = this.store.sql;
    if (!tableNames(common).has('kv_reception')) {
      createRowTables(common, 1);
      createReception(common);
    }
    createPackedTables(stagingSql(common));
    common.run(insertReception, idPrefix + id);
    this.receiving = { id, cursor: '' };
    this.isRowStale = false;
  }

  /** Called before unused rows are deleted, which include those of that transfer. */
  deleteStaleRow(): void {
    if (this.isRowStale) this.store.sql.common.run(deleteReception);
    this.isRowStale = false;
  }

  end(): void {
    this.store.sql.common.run(deleteReception);
    this.receiving = null;
    this.header = null;
    this.loader = null;
  }

  receive(id: string, cursor: string, data: Uint8Array, next: string | null): ChunkResult {
    const { receiving } = this;
    if (receiving?.id !== id || receiving.cursor !== cursor) return 'notNext';
    const chunk = decodeChunk(data);
    if (!chunk || (cursor === '') !== (chunk.header !== undefined)) return 'unreadable';
    if (chunk.header) this.header = encodeHeader(chunk.header);
    const { sql } = this.store;
    const { versions, leases, onces, records } = chunk;
    if (versions.length > 0) this.openLoader().add(versions.map(fromSnapshotVersion));
    writeAttachments(sql.other(), versions);
    writeLeases(sql.other(), leases);
    writeFixedLeases(this.store, leases);
    if (onces.length > 0) this.writeOnces(id, onces);
    writeRecords(sql.other(), records);
    sql.common.run(updateReception, next, this.header);
    this.receiving = { id, cursor: next };
    return 'received';
  }

  private writeOnces(id: string, onces: readonly SnapshotOnce[]): void {
    const { sql, limits } = this.store;
    const records = onces.map((once) => ({
      ...once,
      seq: Number(once.seq),
      time: Number(once.time),
    }));
    if (this.header && decodeHeader(this.header).rulesVersion >= packedResponseRulesVersion) {
      sql.common.run(renameReception, withResponsesPrefix + id);
      appendReceived(sql.other(), records, limits.packed.historyRowBytesMax);
      return;
    }
    const rows = records.map(({ seq, key, request, time, result }) => [
      seq,
      key,
      request,
      time,
      result,
    ]);
    runInChunks(sql.other(), insertOnces, rows);
  }

  /** Marks the reception as complete. */
  complete(): void {
    const { receiving } = this;
    if (!receiving || receiving.cursor === '') throw new Error('kv: no chunk has come yet');
    this.store.sql.common.run(updateReception, null, this.header);
    this.receiving = { id: receiving.id, cursor: null };
  }

  /**
   * Switches to the received state and returns its progress, which the caller adopts. A positive
   * `bump` is added to the revision, and earlier revisions count as compacted.
   */
  install(bump: number): Progress {
    const { receiving, header } = this;
    const { sql, versions, limits, progress: before } = this.store;
    if (!header || receiving?.cursor !== null) throw new Error('kv: the snapshot is not complete');
    const progress = progressOf(decodeHeader(header));
    if (progress.appliedIndex <= before.appliedIndex)
      throw new Error(
        `kv: snapshot at ${progress.appliedIndex}, but ${before.appliedIndex} is applied`,
      );
    const loader = this.openLoader();
    if ((loader.last?.rev ?? 0) > progress.revision)
      throw new Error(`kv: the snapshot has versions above its revision ${progress.revision}`);
    if (bump > 0) {
      progress.revision += bump;
      startCompaction(progress, progress.revision);
    }
    loader.flush(progress.revision);
    swapStaging(sql.common);
    storePacked(sql.common);
    storeSwitch(sql.common, sql.other().set, progress);
    this.end();
    sql.switchSet();
    versions.open(packedTables(sql.common, limits.packed), progress.revision);
    return progress;
  }

  private openLoader(): VersionLoader {
    const { sql, limits } = this.store;
    const purged = () => Number(decodeHeader(this.header as Uint8Array).purgedRevision);
    this.loader ??= new VersionLoader(sql.common, limits.packed, purged());
    return this.loader;
  }
}

function writeAttachments(sql: SetSql, versions: readonly SnapshotVersion[]): void {
  const rows = versions.filter(({ attached }) => attached).map(({ lease, key }) => [lease, key]);
  runInChunks(sql, insertKeys, rows);
}

function writeLeases(sql: SetSql, leases: readonly SnapshotLease[]): void {
  const rows = leases
    .filter(({ fixedTtlMs }) => fixedTtlMs === 0n)
    .map(({ id, grant, ttl }) => [id.toString(), Number(grant), Number(ttl)]);
  runInChunks(sql, insertLeases, rows);
}

function writeFixedLeases({ sql, records }: Store, leases: readonly SnapshotLease[]): void {
  const fixed = new FixedLeases(sql.other(), {
    rulesVersion: deadlineRulesVersion,
    appliedIndex: 0,
  });
  const attachments = new Attachments(sql.other(), fixed);
  for (const { id, fixedTtlMs } of leases)
    if (fixedTtlMs > 0n) attachments.receiveFixed(id.toString(), Number(fixedTtlMs));
  fixed.save(new OpenSnapshots(), records.gone);
}

function writeRecords(sql: SetSql, records: readonly SnapshotRecord[]): void {
  const rows = records.map(({ kind, name, since, data }) => [kind, name, Number(since), data]);
  runInChunks(sql, insertRecords, rows);
}
