/**
 * The Sql interface (src/kv/common/sql.ts) on node:sqlite, for unit tests and simulations. Statements are
 * prepared once per text, as the platform does; blobs go in and come out as Uint8Array. A
 * statement that exceeds a Durable Object's limits throws.
 */
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import type { Row, Sql, SqlValue } from '../../src/kv/common/sql.ts';
import { sqlRefusal } from './platform-limits.ts';

export interface NodeSqlCounters {
  /** Rows handed to the caller (the platform bills rows visited, which are at least as many). */
  rowsRead: number;
  /** Rows inserted, updated or deleted, as SQLite counts changes. */
  rowsWritten: number;
  statements: number;
}

/**
 * The smallest page size, because a transaction copies each page that it changes and these
 * databases have few rows.
 */
const pageBytes = 512;

export class NodeSql implements Sql {
  readonly database: DatabaseSync;
  readonly counters: NodeSqlCounters = { rowsRead: 0, rowsWritten: 0, statements: 0 };
  private readonly ownStatements = new Map<string, StatementSync>();
  private readonly statements = new Map<string, StatementSync>();
  /** Statements that a loop of `iterate` holds open. */
  private readonly busy = new Set<StatementSync>();

  /** Statements that match fail as if they had reached a damaged page. */
  unreadable: RegExp | null = null;

  constructor(path = ':memory:') {
    this.database = new DatabaseSync(path);
    if (path === ':memory:') this.database.exec(`PRAGMA page_size = ${pageBytes}`);
  }

  run(query: string, ...bindings: SqlValue[]): void {
    const { changes } = this.prepare(query, bindings, true).run(...bindings);
    this.counters.rowsWritten += Number(changes);
  }

  all(query: string, ...bindings: SqlValue[]): Row[] {
    const rows = this.prepare(query, bindings).all(...bindings) as unknown as Row[];
    this.counters.rowsRead += rows.length;
    return rows;
  }

  first(query: string, ...bindings: SqlValue[]): Row | undefined {
    const row = this.prepare(query, bindings).get(...bindings) as unknown as Row | undefined;
    if (row) this.counters.rowsRead += 1;
    return row;
  }

  *iterate(query: string, ...bindings: SqlValue[]): Generator<Row, void> {
    const statement = this.prepare(query, bindings);
    this.busy.add(statement);
    try {
      for (const row of statement.iterate(...bindings)) {
        this.counters.rowsRead += 1;
        yield row as unknown as Row;
      }
    } finally {
      this.busy.delete(statement);
    }
  }

  /** Excludes free pages, as the platform does. */
  get bytesInUse(): number {
    const pragma = (name: string) => this.runOwn(`PRAGMA ${name}`)?.[name] as number;
    return (pragma('page_count') - pragma('freelist_count')) * pragma('page_size');
  }

  /** Runs a statement that the product does not send, so it is neither checked nor counted. */
  private runOwn(query: string) {
    const statement = this.ownStatements.get(query) ?? this.database.prepare(query);
    this.ownStatements.set(query, statement);
    return statement.get();
  }

  /** Runs `body` atomically, like the object's transactionSync. */
  transaction<T>(body: () => T): T {
    this.runOwn('BEGIN');
    try {
      const result = body();
      this.runOwn('COMMIT');
      return result;
    } catch (error) {
      // SQLite has already rolled back if the database is full.
      if (this.database.isTransaction) this.database.exec('ROLLBACK');
      throw error;
    }
  }

  /** Like the object's deleteAll, which replaces the file. */
  erase(): void {
    this.unreadable = null;
    for (const [name] of this.all("SELECT name FROM sqlite_master WHERE type = 'table'"))
      this.run(`DROP TABLE ${name}`);
  }

  close(): void {
    this.database.close();
  }

  private prepare(query: string, bindings: SqlValue[], isWrite = false): StatementSync {
    const refusal = sqlRefusal(query, bindings);
    if (refusal !== null) throw new Error(`${refusal}, in ${query.slice(0, 80)}`);
    if (this.unreadable?.test(query)) throw new Error('database disk image is malformed');
    this.counters.statements += 1;
    const cached = this.statements.get(query);
    if (cached && !this.busy.has(cached)) return cached;
    const statement = this.database.prepare(query);
    statement.setReturnArrays(true);
    // Each write returns its last row ID, and Node.js throws if that is not a safe integer.
    if (isWrite) statement.setReadBigInts(true);
    if (!cached) this.statements.set(query, statement);
    return statement;
  }
}
