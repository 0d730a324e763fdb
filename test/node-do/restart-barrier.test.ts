/**
 * A member's tables lag behind its memory, but a new instance must not expose older state than the
 * last one did.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { StatusResponseSchema } from '../../src/common/gen/maintenance_pb.js';
import { MaintenanceQuerySchema } from '../../src/common/gen/member_pb.js';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import type { Cluster } from '../sim/cluster.ts';
import { get, put, responseOf, startCluster } from '../sim/support.ts';

const serializable = { serializable: true };

/** The applied index in a slot's tables. */
const savedAt = (cluster: Cluster, slot: number) =>
  Number(cluster.sql(slot).first('SELECT applied FROM kv_meta')?.[0]);

async function startWithWrites(count: number, size: 1 | 3 = 3): Promise<Cluster> {
  const cluster = await startCluster({ size });
  for (let n = 0; n < count; n += 1) await put(cluster, 1, 'a', String(n));
  await cluster.world.pass(1_000);
  return cluster;
}

describe('a new instance', () => {
  it.each([1, 3] as const)(
    'in a group of %i reads the state that the last one exposed',
    async (size) => {
      const cluster = await startWithWrites(10, size);
      for (const slot of size === 1 ? [1] : [1, 2, 3]) {
        expect(await get(cluster, slot, 'a', serializable)).toBe('9');
        expect(savedAt(cluster, slot)).toBeLessThan(cluster.status(slot).appliedIndex);
        cluster.stop(slot);
        expect(await get(cluster, slot, 'a', serializable)).toBe('9');
      }
    },
  );

  it('reports no older revision in its status', async () => {
    const cluster = await startWithWrites(10);
    const query = { case: 'status' as const, value: {} };
    const value = create(MaintenanceQuerySchema, { query });
    for (const slot of [1, 2, 3]) {
      const { revision } = cluster.status(slot);
      cluster.stop(slot);
      const pending = cluster.request(slot, { case: 'maintenance', value });
      const response = responseOf(await cluster.world.settle(pending));
      expect(fromBinary(StatusResponseSchema, response).header?.revision).toBe(BigInt(revision));
    }
  });

  it.each([1, 2, 3])(
    'serves the last write at once without a leader, at member %i',
    async (slot) => {
      const cluster = await startWithWrites(10);
      cluster.stopAll();
      cluster.drop = ({ from }) => from !== 0;
      const startedAt = cluster.world.now;
      expect(await get(cluster, slot, 'a', serializable)).toBe('9');
      expect(cluster.world.now - startedAt).toBeLessThan(10);
    },
  );

  it('after a crash while busy waits a second for a leader, and may lack the last write', async () => {
    const cluster = await startWithWrites(9);
    await put(cluster, 1, 'a', '9');
    cluster.stopAll();
    cluster.drop = ({ from }) => from !== 0;
    const startedAt = cluster.world.now;
    expect(['8', '9']).toContain(await get(cluster, 2, 'a', serializable));
    expect(cluster.world.now - startedAt).toBeLessThan(1_100);
    const againAt = cluster.world.now;
    expect(['8', '9']).toContain(await get(cluster, 2, 'a', serializable));
    expect(cluster.world.now - againAt).toBeLessThan(10);
  });

  it('stays busy until it has handled a watch request, so that the platform does not evict it', async () => {
    const cluster = await startWithWrites(9);
    await put(cluster, 1, 'a', '9');
    cluster.stopAll();
    cluster.drop = ({ from }) => from !== 0;
    const socket = { attachment: null, attach: () => {}, send: () => {}, close: () => {} };
    const { member } = cluster.instance(2);
    let isHandled = false;
    void member.onWatchMessage(socket, new Uint8Array())?.then(() => {
      isHandled = true;
    });
    await cluster.world.pass(900);
    expect(isHandled).toBe(false);
    await cluster.world.pass(200);
    expect(isHandled).toBe(true);
    expect(member.onWatchMessage(socket, new Uint8Array())).toBe(undefined);
  });
});

describe('a member that becomes idle', () => {
  it('leaves few unsaved changes if its tenant is large and hibernates between writes', async () => {
    const packed = { ...defaultPackedLimits, pageBytesMax: 200, freshVersionsMax: 100 };
    const cluster = await startCluster({ size: 1, tuning: { storage: { packed } } });
    for (let n = 0; n < 200; n += 1) await put(cluster, 1, `k${n}`, 'x');
    const unsaved = new Set<number>();
    for (let n = 0; n < 12; n += 1) {
      cluster.stop(1);
      await put(cluster, 1, 'a', 'x');
      await cluster.world.pass(1_000);
      unsaved.add(cluster.status(1).appliedIndex - savedAt(cluster, 1));
    }
    expect(unsaved).toEqual(new Set([0, 1, 2, 3]));
  });

  it('notes the commit index after a few writes in a row, and then once a minute', async () => {
    const cluster = await startCluster();
    await cluster.world.pass(300_000);
    const rowsOfPut = async (gapMs: number) => {
      const { counters } = cluster.sql(1);
      const before = counters.rowsWritten;
      await put(cluster, 1, 'a', 'x');
      await cluster.world.pass(gapMs);
      return counters.rowsWritten - before;
    };
    const rows: number[] = [];
    for (const gapMs of [1_000, 1_000, 1_000, 1_000, 1_000, 60_000, 1_000, 1_000])
      rows.push(await rowsOfPut(gapMs));
    expect(rows).toEqual([2, 2, 2, 2, 1, 1, 2, 1]);
  });

  it('saves if it has many unsaved changes', { tags: 'long' }, async () => {
    const cluster = await startWithWrites(10);
    const puts = Array.from({ length: 1_100 }, (_, n) => put(cluster, 1, `k${n}`, 'x'));
    await Promise.all(puts);
    await cluster.world.pass(1_000);
    expect(savedAt(cluster, 1)).toBe(cluster.status(1).appliedIndex);
  });
});
