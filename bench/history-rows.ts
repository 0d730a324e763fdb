/**
 * `node bench/history-rows.ts`: what it costs to key the history (kv_data) by two columns, WITHOUT ROWID, and by one
 * integer, as it is (src/kv/common/position.ts): look-ups of small values with large ones on the way, bytes of a value of
 * 1,000 bytes, and the copy from the one to the other that an older storage needs.
 */
import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { positionOf } from '../src/kv/common/position.ts';
import { NodeSql } from '../test/support/node-sql.ts';

const layouts = {
  'two columns': {
    table:
      'CREATE TABLE data (rev INTEGER NOT NULL, sub INTEGER NOT NULL, key BLOB NOT NULL, value BLOB, PRIMARY KEY (rev, sub)) WITHOUT ROWID',
    insert: 'INSERT INTO data VALUES (?, ?, ?, ?)',
    find: 'SELECT value FROM data WHERE rev = ? AND sub = ?',
  },
  'one integer': {
    table: 'CREATE TABLE data (position INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB)',
    insert: `INSERT INTO data VALUES (${positionOf('?', '?')}, ?, ?)`,
    find: `SELECT value FROM data WHERE position = ${positionOf('?', '?')}`,
  },
} as const;

type Layout = keyof typeof layouts;

const directory = mkdtempSync(join(tmpdir(), 'quorate-rows-'));
const key = new Uint8Array(12);

function filled(layout: Layout, name: string, sizes: readonly number[]): NodeSql {
  const sql = new NodeSql(join(directory, `${layout} ${name}`));
  sql.run(layouts[layout].table);
  sql.transaction(() => {
    for (const [at, size] of sizes.entries())
      sql.run(layouts[layout].insert, at + 1, 0, key, new Uint8Array(size).fill(1));
  });
  return sql;
}

function timed(work: () => void): number {
  const begunAt = performance.now();
  work();
  return Math.round(performance.now() - begunAt);
}

function megabytes(layout: Layout, name: string): number {
  return Math.round(statSync(join(directory, `${layout} ${name}`)).size / 1e6);
}

try {
  const mixed = Array.from({ length: 20_000 }, (_, at) => (at % 80 === 0 ? 2 ** 20 : 40));
  const plain = Array.from({ length: 200_000 }, () => 1_000);
  for (const layout of Object.keys(layouts) as Layout[]) {
    const sql = filled(layout, 'mixed', mixed);
    const lookUps = timed(() => {
      for (let rev = 10_000; rev < 11_000; rev += 1) sql.first(layouts[layout].find, rev, 0);
    });
    sql.close();
    filled(layout, 'plain', plain).close();
    const size = megabytes(layout, 'plain');
    console.log(
      `${layout}: 1,000 look-ups ${lookUps} ms; 200,000 values of 1,000 bytes ${size} MB`,
    );
  }
  const sql = new NodeSql(join(directory, 'two columns plain'));
  sql.run('ALTER TABLE data RENAME TO old');
  sql.run(layouts['one integer'].table);
  const copy = `INSERT INTO data SELECT ${positionOf('rev', 'sub')}, key, value FROM old ORDER BY rev, sub`;
  console.log(`copied from two columns to one integer in ${timed(() => sql.run(copy))} ms`);
  sql.close();
} finally {
  rmSync(directory, { recursive: true });
}
