/** Members that wake with the rows of version 0.1.0 convert them, and serve meanwhile. */
import { describe, expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import { get, hashAt, put, putOp, sendUntilServed, startCluster } from '../sim/support.ts';
import { rewriteAsRows } from '../support/stored-versions.ts';

const keys = 200;
const value = 'x'.repeat(2_000);
const tuning = { storage: { pages: { rowsMax: 10, bytesMax: 100_000 } } };

/** Each step of the conversion takes 100 ms. */
async function upgraded(size: 1 | 3): Promise<Cluster> {
  const cluster = await startCluster({ size, tuning });
  await Promise.all(Array.from({ length: keys }, (_, n) => put(cluster, 1, `k${n}`, value)));
  await cluster.world.pass(1_000);
  cluster.stopAll();
  for (let slot = 1; slot <= size; slot += 1) rewriteAsRows(cluster.sql(slot));
  cluster.yieldMs = 100;
  return cluster;
}

async function untilConverted(cluster: Cluster, slots: readonly number[]): Promise<void> {
  for (let seconds = 0; slots.some((slot) => cluster.status(slot).conversion); seconds += 1) {
    expect(seconds).toBeLessThan(60);
    await cluster.world.pass(1_000);
  }
}

it('a group reads and writes while its members convert, and their status shows the progress', {
  tags: 'long',
}, async () => {
  const cluster = await upgraded(3);
  const phases = new Set<string | undefined>();
  for (let n = 0; cluster.status(1).conversion; n += 1) {
    expect(n).toBeLessThan(100);
    phases.add(cluster.status(1).conversion?.phase);
    await put(cluster, 1, 'a', `${n}`);
    expect([await get(cluster, 1, 'a'), await get(cluster, 1, `k${n}`)]).toEqual([`${n}`, value]);
    await cluster.world.pass(200);
  }
  expect([...phases]).toEqual(['waiting', 'copying', 'verifying']);
  await untilConverted(cluster, [1, 2, 3]);
  await cluster.world.pass(5_000);
  expect(new Set([1, 2, 3].map((slot) => hashAt(cluster, slot))).size).toBe(1);
  expect(cluster.sql(1).all('SELECT 1 FROM kv_data')).toEqual([]);
  expect([cluster.aborts, cluster.world.isQuiet]).toEqual([[], true]);
});

it('puts that version 0.1.0 applied after it saved its progress are readable without a leader', async () => {
  const cluster = await startCluster();
  const sql = cluster.sql(2);
  const saved = sql.first('SELECT applied, revision FROM kv_meta') ?? [];
  for (let n = 1; n <= 13; n += 1) await put(cluster, 1, 'a', `${n}`);
  await cluster.world.pass(1_000);
  cluster.stopAll();
  rewriteAsRows(sql);
  sql.run('UPDATE kv_meta SET applied = ?, revision = ?', ...saved);
  // Its log has no commit notes.
  sql.run('UPDATE raft_log SET kind = kind % 4');
  cluster.drop = ({ from }) => from !== 0;
  const startedAt = cluster.world.now;
  expect(await get(cluster, 2, 'a', { serializable: true })).toBe('13');
  expect(cluster.world.now - startedAt).toBeLessThan(10);
});

describe('a conversion that cannot continue', () => {
  it('for lack of space frees its copy, keeps serving, and is finished later', {
    tags: 'long',
  }, async () => {
    const cluster = await upgraded(1);
    const sql = cluster.sql(1);
    const pragma = (name: string) => sql.first(`PRAGMA ${name}`)?.[0] as number;
    sql.database.exec('VACUUM');
    sql.database.exec(
      `PRAGMA max_page_count = ${(pragma('page_count') + 200_000 / pragma('page_size')) | 0}`,
    );
    // As on the platform, a full database stops the member, and the next request restarts it.
    for (let reads = 0; reads < 10; reads += 1) {
      expect(await get(cluster, 1, 'k7')).toBe(value);
      await cluster.world.pass(3_000);
    }
    const restarts = cluster.aborts.length;
    expect(restarts).toBe(1);
    expect(cluster.status(1).conversion).toMatchObject({ phase: 'waiting', error: 'NoSpace' });
    expect(sql.all('SELECT 1 FROM kv_history_next')).toEqual([]);
    expect(await get(cluster, 1, 'k7')).toBe(value);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(600_000);
    expect([cluster.aborts.length, cluster.status(1).atRest]).toEqual([restarts, true]);
    sql.database.exec('PRAGMA max_page_count = 1000000');
    await put(cluster, 1, 'a', '3');
    await untilConverted(cluster, [1]);
    expect([await get(cluster, 1, 'a'), await get(cluster, 1, 'k7')]).toEqual(['3', value]);
  });

  it.each([0, 3, 40, 150])(
    'for lack of daily rows, after %i statements, still serves reads and reports the cause',
    { tags: 'long' },
    async (allowed) => {
      const cluster = await upgraded(3);
      expect(await get(cluster, 1, 'a')).toBe('1');
      let left = allowed;
      for (const sql of [1, 2, 3].map((slot) => cluster.sql(slot))) {
        const { run } = sql;
        sql.run = (query, ...bindings) => {
          left -= 1;
          if (left < 0)
            throw new Error('Exceeded allowed rows written in Durable Objects free tier.');
          run.call(sql, query, ...bindings);
        };
      }
      await cluster.world.pass(20_000);
      expect(await get(cluster, 1, 'k7')).toBe(value);
      const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', 'refused')));
      expect(outcome).toMatchObject({ value: { error: 'WritesRefused' } });
      expect(cluster.status(1).conversion).toMatchObject({ error: 'WritesRefused' });
      cluster.stopAll();
      expect(await get(cluster, 2, 'k7', { serializable: true })).toBe(value);
      left = Number.POSITIVE_INFINITY;
      await cluster.world.pass(400_000);
      await sendUntilServed(cluster, putOp('a', '2'), [1, 2, 3]);
      await untilConverted(cluster, [1, 2, 3]);
      expect([await get(cluster, 1, 'a'), await get(cluster, 1, 'k7')]).toEqual(['2', value]);
      expect(cluster.aborts).toEqual([]);
    },
  );
});
