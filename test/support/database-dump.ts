import type { DatabaseSync } from 'node:sqlite';

/** Returns the SQL statements that create a copy of the database. */
export function dumpDatabase(database: DatabaseSync): string {
  const column = (query: string) =>
    database
      .prepare(query)
      .all()
      .map((row) => String(Object.values(row)[0]));
  const rows = column("SELECT name FROM sqlite_master WHERE type = 'table'").flatMap((table) => {
    const values = column(`SELECT 'quote("' || name || '")' FROM pragma_table_info('${table}')`);
    const list = values.join(" || ',' || ");
    return column(`SELECT 'INSERT INTO ${table} VALUES (' || ${list} || ')' FROM ${table}`);
  });
  return [...column('SELECT sql FROM sqlite_master WHERE sql NOT NULL'), ...rows].join(';\n');
}
