/** A snapshot of many keys is processed in small steps on both sides. */
import { beforeAll, describe, expect, test, vi } from 'vitest';
import { recordsPerChunkMax } from '../../src/kv/snapshot/source.ts';
import { scaled } from '../support/settings.ts';
import { Machine, set } from './support.ts';
import { Transfer } from './transfer.ts';

vi.setConfig({ testTimeout: 120_000, hookTimeout: 120_000 });

const total = scaled(200_000);
/** This is large enough that the number of versions, not their size, limits a chunk. */
const chunkBytes = 256 * 1024;

describe(`${total} keys`, { tags: 'scaled' }, () => {
  const from = new Machine();
  const to = new Machine();
  const name = (at: number): string => `key/${(at * 7919) % total}`;
  beforeAll(() => {
    for (let at = 0; at < total; at += 1000) {
      from.sql.transaction(() =>
        from.apply(...Array.from({ length: 1000 }, (_, index) => set(name(at + index), 'value'))),
      );
    }
    from.machine.openSnapshot('s');
  });

  test('are sent in chunks of bounded bytes, rows and statements', { tags: 'long' }, () => {
    const transfer = new Transfer(from, to, 's', chunkBytes);
    // Receiving the first snapshot creates the staging tables.
    to.machine.beginReceive('s');
    let writtenMax = 0;
    let readMax = 0;
    for (let more = true; more;) {
      const [read, written] = [from.sql.counters.rowsRead, to.sql.counters.rowsWritten];
      more = transfer.step();
      readMax = Math.max(readMax, from.sql.counters.rowsRead - read);
      writtenMax = Math.max(writtenMax, to.sql.counters.rowsWritten - written);
      // Only one chunk is kept in memory at a time.
      const { data } = transfer.chunks.pop() as { data: Uint8Array };
      expect(data.length).toBeLessThanOrEqual(chunkBytes);
    }
    expect(readMax).toBeLessThanOrEqual(recordsPerChunkMax + 1);
    expect(writtenMax).toBeLessThanOrEqual(2 * recordsPerChunkMax + 3);
    expect(to.hash()).toBe(from.hash());
    // The receiver writes at most two rows per version and one per chunk.
    expect(to.sql.counters.rowsWritten).toBeLessThan(2.01 * total);
  });

  test.each(['', '1000.0', `${total}.0`])(
    'are found by a seek, not a scan, after "%s"',
    (cursor) => {
      const { rowsRead } = from.sql.counters;
      const chunk = from.machine.readChunk('s', cursor, 1);
      expect(chunk?.data.length).toBeLessThan(100);
      expect(from.sql.counters.rowsRead - rowsRead).toBeLessThanOrEqual(2);
    },
  );

  test('are read by a plan without a scan or a sort', () => {
    const first = vi.spyOn(from.sql, 'first');
    from.machine.readChunk('s', '1000.0', 1);
    const [query, ...bindings] = first.mock.calls[0] ?? expect.unreachable();
    first.mockRestore();
    const steps = from.sql
      .all(`EXPLAIN QUERY PLAN ${query}`, ...bindings)
      .map((row) => `${row[3]}`);
    expect(steps[0]).toMatch(
      /^SEARCH kv_history USING INTEGER PRIMARY KEY \(rowid>\? AND rowid<\?\)/,
    );
    expect(steps.filter((step) => /SCAN|B-TREE/.test(step))).toEqual([]);
  });
});
