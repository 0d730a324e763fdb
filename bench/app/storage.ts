/** The SQL API of a Durable Object on node:sqlite. It counts written rows as Cloudflare bills them. */
import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite';

interface Query {
  readonly statement: StatementSync;
  /** 0 for a read. A write is billed for the table's row, and for each index entry that it inserts. */
  readonly rowsPerChange: number;
}

/** The primary key of a table without row IDs is the table itself. */
const selectIndexColumns = `SELECT list.name, partial, info.name AS field
  FROM pragma_index_list(?) list, pragma_index_info(list.name) info
  WHERE origin != 'pk' OR NOT (SELECT wr FROM pragma_table_list(?))`;

export class EmulatedSql {
  private readonly database = new DatabaseSync(':memory:');
  private readonly queries = new Map<string, Query>();
  /** Set by the object that uses the database. */
  onWrite: (rows: number) => void = () => {};

  exec(text: string, ...bindings: SQLInputValue[]) {
    const { statement, rowsPerChange } = this.queries.get(text) ?? this.prepare(text);
    const isWrite = rowsPerChange > 0;
    const rows = isWrite ? [] : statement.all(...bindings);
    const rowsWritten = isWrite ? rowsPerChange * Number(statement.run(...bindings).changes) : 0;
    if (rowsWritten > 0) this.onWrite(rowsWritten);
    return { raw: () => rows.values(), one() {}, rowsRead: rows.length, rowsWritten };
  }

  /** Excludes free pages. */
  get databaseSize(): number {
    const query = `SELECT (page_count - freelist_count) * page_size
      FROM pragma_page_count, pragma_freelist_count, pragma_page_size`;
    return Number(this.exec(query).raw().next().value?.[0]);
  }

  /** The rows of stored responses and of the log. Later writes delete them, usually after a measurement has ended. */
  get pendingDeletes(): number {
    const query =
      "SELECT name FROM sqlite_master WHERE name IN ('kv_once', 'kv_once_1', 'raft_log')";
    let rows = 0;
    for (const { name } of this.database.prepare(query).all())
      rows += Number(this.database.prepare(`SELECT count(*) AS n FROM ${name}`).get()?.n);
    return rows;
  }

  transaction<T>(work: () => T): T {
    this.database.exec('SAVEPOINT work');
    try {
      return work();
    } catch (error) {
      this.database.exec('ROLLBACK TO work');
      throw error;
    } finally {
      this.database.exec('RELEASE work');
    }
  }

  close(): void {
    this.database.close();
  }

  private prepare(text: string): Query {
    const statement = this.database.prepare(text);
    statement.setReturnArrays(true);
    const table = /\b(?:INTO|UPDATE|DELETE FROM)\s+(\w+)/.exec(text)?.[1];
    // Each write returns its last row ID, and Node.js throws if that is not a safe integer.
    if (table) statement.setReadBigInts(true);
    const rowsPerChange = table ? 1 + this.indexesWritten(text, table) : 0;
    const query = { statement, rowsPerChange };
    this.queries.set(text, query);
    return query;
  }

  /** Deleting an index entry is free. Quorate's partial indexes get entries only through updates. */
  private indexesWritten(text: string, table: string): number {
    if (/\bDELETE FROM\b/.test(text)) return 0;
    const assigned = /^\s*UPDATE\b(.*?)(\bWHERE\b|$)/s.exec(text)?.[1]?.match(/\w+(?= =)/g);
    const written = this.database
      .prepare(selectIndexColumns)
      .all(table, table)
      .filter(({ field, partial }) => (assigned ? assigned.includes(String(field)) : !partial));
    return new Set(written.map(({ name }) => name)).size;
  }
}
