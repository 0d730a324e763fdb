// @module-tag long
/** The emulation of Cloudflare bills the same rows as workerd counts. */
import { expect, it } from 'vitest';
import { EmulatedSql } from '../../bench/app/storage.ts';
import { readCompatibility } from '../../scripts/build-worker.ts';
import { withServer } from '../support/server.ts';

const tables = [
  'CREATE TABLE response (seq INTEGER PRIMARY KEY, key, result)',
  'CREATE INDEX response_key ON response (key, seq)',
  'CREATE TABLE page (id INTEGER PRIMARY KEY, first UNIQUE, data)',
  'CREATE TABLE record (name TEXT PRIMARY KEY, data, gone) WITHOUT ROWID',
  'CREATE INDEX record_gone ON record (gone) WHERE gone IS NOT NULL',
  'CREATE TABLE named (name TEXT PRIMARY KEY, data)',
];
const writes = [
  'INSERT INTO response VALUES (1, 1, 1), (2, 2, 2), (3, 3, 3)',
  'UPDATE response SET result = 4 WHERE key = 1',
  'UPDATE response SET key = 4 WHERE seq = 1',
  'DELETE FROM response WHERE seq IN (SELECT seq FROM response ORDER BY seq LIMIT 2)',
  'INSERT INTO page VALUES (1, 1, 1)',
  'UPDATE page SET data = 2 WHERE id = 1',
  'UPDATE page SET data = 3, first = 1 WHERE id = 1',
  'REPLACE INTO page VALUES (1, 1, 4)',
  'DELETE FROM page WHERE id = 1',
  "INSERT INTO record VALUES ('a', 1, NULL)",
  "REPLACE INTO record VALUES ('a', 2, NULL)",
  "INSERT INTO record VALUES ('a', 3, NULL) ON CONFLICT (name) DO UPDATE SET data = 3",
  "UPDATE record SET gone = 1 WHERE name = 'a'",
  "DELETE FROM record WHERE name = 'a'",
  "INSERT INTO named VALUES ('a', 1)",
];

const script = `
  export class RaftNode {
    constructor({ storage }) {
      this.sql = storage.sql;
    }
    async fetch(request) {
      return Response.json(this.sql.exec(await request.text()).rowsWritten);
    }
  }
  export default {
    async fetch(request, { RAFT_NODE }) {
      if (request.method !== 'POST') return new Response();
      const init = { method: 'POST', body: await request.text() };
      return RAFT_NODE.getByName('rows').fetch('http://object/', init);
    },
  };`;

it('counts the rows of tables and indexes as workerd does', async () => {
  const worker = async () => ({ script, compatibility: await readCompatibility() });
  await withServer({ worker }, async ({ url }) => {
    const emulated = new EmulatedSql();
    for (const body of [...tables, ...writes]) {
      const counted = await (await fetch(url, { method: 'POST', body })).json();
      const { rowsWritten } = emulated.exec(body);
      if (writes.includes(body)) expect.soft(rowsWritten, body).toBe(counted);
    }
    emulated.close();
  });
});
