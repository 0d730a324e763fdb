/**
 * One slot's storage, which tracks which writes are durable.
 *
 * Everything written since the last flush is one open SQLite transaction. A flush makes all of it
 * durable, and a crash may lose all of it. A prefix of the turns therefore always survives, which
 * is exactly what the output gate guarantees. A turn that throws inside its transaction must stop
 * its instance, because it is partially written and can only be rolled back entirely.
 */
import { fromBinary } from '@bufbuild/protobuf';
import { BirthRecordSchema } from '../../../src/common/gen/peer_pb.js';
import type { Row, Sql, SqlValue } from '../../../src/kv/common/sql.ts';
import { StateMachine } from '../../../src/kv/state-machine.ts';
import { memberId } from '../../../src/node-do/ids.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { NodeSql } from '../../support/node-sql.ts';
import { hasPackedResponses } from '../../support/packed-responses.ts';
import { rewriteAsRows } from '../../support/stored-versions.ts';

export interface Backup {
  readonly schema: readonly string[];
  readonly tables: readonly { readonly name: string; readonly rows: readonly Row[] }[];
}

export class Disk {
  private sql = new NodeSql();
  /** Whether any write is not durable yet. */
  isDirty = false;
  /** Stays true after a throw, because a partial turn must not become durable. */
  private inTransaction = false;

  /** Only the instance that runs on this disk may call this. */
  transaction(work: () => void): void {
    if (this.inTransaction) throw new Error('a transaction within a transaction');
    this.begin();
    this.inTransaction = true;
    work();
    this.inTransaction = false;
  }

  /** Every write counts, whether or not somebody has opened a transaction for it. */
  run(query: string, bindings: SqlValue[]): void {
    this.begin();
    this.sql.run(query, ...bindings);
  }

  get hasPackedResponses(): boolean {
    return hasPackedResponses(this.sql);
  }

  get reader(): Pick<Sql, 'all' | 'first'> {
    return this.sql;
  }

  /** The slot's incarnation, or null if it has not generated one yet. */
  get incarnation(): string | null {
    const table = "SELECT 1 FROM sqlite_master WHERE name = 'raft_identity'";
    if (!this.sql.first(table)) return null;
    return String(this.sql.first('SELECT incarnation FROM raft_identity')?.[0]);
  }

  /** Whether the slot is or was a member of a created group. */
  get knowsGroup(): boolean {
    if (this.incarnation === null) return false;
    const known = 'SELECT 1 FROM raft_identity WHERE birth IS NOT NULL OR tombstone IS NOT NULL';
    return this.sql.first(known) !== undefined;
  }

  /** The founder of the group, which is the first voter in the stored birth record. */
  get founder(): MemberId | null {
    if (this.incarnation === null) return null;
    const record = this.sql.first('SELECT birth FROM raft_identity')?.[0];
    if (!(record instanceof Uint8Array)) return null;
    const first = fromBinary(BirthRecordSchema, record).founding?.voters[0];
    return first ? memberId(first.place, first.incarnation) : null;
  }

  flush(): void {
    if (this.inTransaction) throw new Error('half a turn would become durable');
    if (this.isDirty) this.sql.run('COMMIT');
    this.isDirty = false;
  }

  lose(): void {
    if (this.isDirty) this.sql.run('ROLLBACK');
    this.isDirty = false;
    this.inTransaction = false;
  }

  /** Turns a state machine into what version 0.1.0 would have stored, unless writes are pending. */
  rewriteAsRows(): void {
    const { sql } = this;
    if (!this.isDirty && StateMachine.exists(sql)) sql.transaction(() => rewriteAsRows(sql));
  }

  /** Erases everything, as deleteAll() would. */
  wipe(): void {
    this.close();
    this.sql = new NodeSql();
  }

  close(): void {
    this.lose();
    this.sql.close();
  }

  /** Copies the durable data. The caller must flush first. */
  backUp(): Backup {
    const { sql } = this;
    const objects = sql.all("SELECT name, sql FROM sqlite_master WHERE type = 'table'");
    return {
      schema: objects.map(([, statement]) => String(statement)),
      tables: objects.map(([name]) => ({
        name: String(name),
        rows: sql.all(`SELECT ${storedColumns(sql, String(name))} FROM ${name}`),
      })),
    };
  }

  restore({ schema, tables }: Backup): void {
    this.wipe();
    for (const statement of schema) this.sql.run(statement);
    for (const { name, rows } of tables)
      for (const row of rows)
        this.sql.run(`INSERT INTO ${name} VALUES (${row.map(() => '?').join()})`, ...row);
  }

  private begin(): void {
    if (this.isDirty) return;
    this.sql.run('BEGIN');
    this.isDirty = true;
  }
}

/** Omits generated columns, which cannot be written back. */
function storedColumns(sql: NodeSql, table: string): string {
  return sql
    .all('SELECT name FROM pragma_table_info(?)', table)
    .map(([name]) => name)
    .join();
}
