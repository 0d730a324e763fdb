/** The SQL API of a Durable Object on node:sqlite. It counts written rows as Cloudflare bills them. */
import { DatabaseSync, type SQLInputValue, type StatementSync } from 'node:sqlite';

interface Query {
  readonly statement: StatementSync;
  /** 0 for a read. A write is billed for the table's row, and for one in each full index. */
  readonly rowsPerChange: number;
}

export class EmulatedSql {
  private readonly database = new DatabaseSync(':memory:');
  private readonly queries = new Map<string, Query>();
  private readonly onWrite: (rows: number) => void;

  constructor(onWrite: (rows: number) => void) {
    this.onWrite = onWrite;
  }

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
    const indexes = "SELECT 1 FROM pragma_index_list(?) WHERE origin != 'pk' AND NOT partial";
    const rowsPerChange = table ? 1 + this.database.prepare(indexes).all(table).length : 0;
    const query = { statement, rowsPerChange };
    this.queries.set(text, query);
    return query;
  }
}
