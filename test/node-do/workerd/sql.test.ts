/** The Sql interface on a real Durable Object's storage. */
import { env, runInDurableObject } from 'cloudflare:test';
import { expect, it } from 'vitest';
import { memberName, type TenantId } from '../../../src/common/protocol/member.ts';
import { newCounters } from '../../../src/node-do/counters.ts';
import { DurableObjectSql } from '../../../src/node-do/storage/do-sql.ts';

it.each([1, 8, 9, 10])(
  'a table can be dropped after a loop stops at row %i of 10',
  async (last) => {
    const stub = env.RAFT_NODE.get(env.RAFT_NODE.idFromName(memberName('sql' as TenantId, last)));
    await runInDurableObject(stub, (_, { storage }) => {
      const counters = newCounters();
      const sql = new DurableObjectSql(storage.sql, counters);
      sql.run('CREATE TABLE numbers (n INTEGER)');
      for (let n = 1; n <= 10; n += 1) sql.run('INSERT INTO numbers VALUES (?)', n);
      const readBefore = counters.rowsRead;
      for (const [n] of sql.iterate('SELECT n FROM numbers')) if (n === last) break;
      expect(counters.rowsRead - readBefore).toBeLessThanOrEqual(last + 2);
      sql.run('DROP TABLE numbers');
      expect(sql.all("SELECT name FROM sqlite_master WHERE name = 'numbers'")).toEqual([]);
    });
  },
);
