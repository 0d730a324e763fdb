/** Snapshots that clients take: their contents, and when a member abandons one. */
import { describe, expect, it } from 'vitest';
import type { SnapshotSource } from '../../src/kv/snapshot/source.ts';
import type { Platform } from '../../src/node-do/platform.ts';
import { Backups, backupIdleMs } from '../../src/node-do/upkeep/backups.ts';
import { Machine, set } from '../kv/support.ts';
import { close, commit, idIn, open, openOp, readAll, readPart, send, step } from '../sim/backup.ts';
import { Cluster } from '../sim/cluster.ts';
import { compactOp, hashAt, put, startCluster, versionsAt } from '../sim/support.ts';

const value = 'x'.repeat(100_000);

async function startWithData(size: 1 | 3 = 3): Promise<Cluster> {
  const cluster = await startCluster({ size });
  for (let n = 0; n < 12; n += 1) await put(cluster, 1, `k${n % 6}`, `${n} ${value}`);
  return cluster;
}

async function compactAll(cluster: Cluster): Promise<void> {
  const revision = cluster.status(1).revision;
  await cluster.world.settle(cluster.request(1, compactOp(revision, false)));
  await cluster.world.pass(500);
}

describe('a snapshot for a client', () => {
  it('contains the state from when it was opened, despite writes, compactions and leader changes', {
    tags: 'long',
  }, async () => {
    const cluster = await startWithData();
    const hash = hashAt(cluster, 1);
    const id = await open(cluster);
    let round = 0;
    const chunks = await readAll(cluster, id, async () => {
      round += 1;
      await put(cluster, cluster.leader() ?? 1, `k${round % 6}`, `later ${round}`);
      if (round === 1) await compactAll(cluster);
      if (round === 2) cluster.stop(1, 'crash');
      if (round === 3)
        await cluster.world.settle(cluster.request(1, { case: 'transferLeader', value: 2 }));
    });
    expect(round).toBeGreaterThan(3);
    expect(cluster.leader()).toBe(2);
    const copy = new Cluster({ size: 1 });
    await send(copy, '00112233445566aa', chunks);
    await step(copy, '00112233445566aa', commit(chunks.length));
    expect(hashAt(copy, 1)).toBe(hash);
  });

  it('is read in parts of the requested size, while other requests are served', {
    tags: 'long',
  }, async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    const chunks = await readAll(cluster, id);
    expect(chunks.length).toBeGreaterThan(10);
    const reading = readPart(cluster, id, '', 1, 500_000);
    const between = put(cluster, 1, 'a', 'between');
    const { chunks: first, next } = await reading;
    await between;
    expect(first).toEqual(chunks.slice(0, 5));
    const rest = await readPart(cluster, id, next, 1, 2 ** 31);
    expect(rest.next).toBeUndefined();
    expect([...first, ...rest.chunks]).toEqual(chunks);
  });

  it('that is closed during a read returns the chunks read so far', async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    const reading = readPart(cluster, id, '', 1, 2 ** 31);
    await close(cluster, id);
    const { open: isOpen, chunks, next } = await reading;
    expect([isOpen, chunks.length]).toEqual([true, 4]);
    expect((await readPart(cluster, id, next)).open).toBe(false);
  });

  it('is not opened by a leader that no quorum confirms', async () => {
    const cluster = await startWithData();
    cluster.drop = ({ path }) => path === 'peer';
    const { outcome } = await cluster.world.settle(cluster.request(1, openOp));
    expect(outcome.case).not.toBe('response');
    expect(cluster.sql(1).all('SELECT 1 FROM kv_snapshot')).toEqual([]);
  });

  it('delays the deletion of old versions until it is closed', async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    const before = versionsAt(cluster, 1);
    await compactAll(cluster);
    expect(versionsAt(cluster, 1)).toBe(before);
    await close(cluster, id);
    await cluster.world.pass(500);
    expect(versionsAt(cluster, 1)).toBe(7);
    expect((await readPart(cluster, id)).open).toBe(false);
  });

  it('delays the response to a physical compaction until the old versions are deleted', async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    const op = compactOp(cluster.status(1).revision, true);
    const left = cluster.request(1, op, { timeoutMs: 60_000 }).then(() => versionsAt(cluster, 1));
    await cluster.world.pass(1_000);
    await close(cluster, id);
    expect(await cluster.world.settle(left)).toBe(7);
  });

  it('is abandoned after the idle timeout, but not before', async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    for (let n = 0; n < 3; n += 1) {
      await cluster.world.pass(backupIdleMs - 5_000);
      await put(cluster, 1, 'a', `${n}`);
      expect((await readPart(cluster, id)).open).toBe(true);
    }
    await cluster.world.pass(backupIdleMs + 5_000);
    await put(cluster, 1, 'a', 'last');
    expect((await readPart(cluster, id)).open).toBe(false);
  });

  it('lets its member become idle, and gets a full idle timeout after a restart', async () => {
    const cluster = await startWithData(1);
    const id = await open(cluster);
    await cluster.world.pass(1_000);
    expect(cluster.status(1).atRest).toBe(true);
    expect(cluster.hasAlarm(1)).toBe(false);
    cluster.stop(1);
    await cluster.world.pass(600_000);
    expect((await readPart(cluster, id)).open).toBe(true);
    await cluster.world.pass(backupIdleMs + 1_000);
    await put(cluster, 1, 'a', '2');
    expect((await readPart(cluster, id)).open).toBe(false);
  });

  it('is refused if four are open already', async () => {
    const cluster = await startWithData(1);
    const ids: string[] = [];
    for (let n = 0; n < 4; n += 1) ids.push(await open(cluster));
    const fifth = await cluster.world.settle(cluster.request(1, openOp));
    expect(fifth.outcome.value).toMatchObject({ error: 'TooManyRequests' });
    await close(cluster, ids[2] ?? '');
    expect(idIn(await cluster.world.settle(cluster.request(1, openOp)))).not.toBe('');
    expect((await readPart(cluster, ids[3] ?? '')).open).toBe(true);
  });

  it('is independent of the snapshot that catches a follower up', {
    tags: 'long',
  }, async () => {
    const cluster = await startWithData();
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    const large = 'y'.repeat(1_000_000);
    for (let n = 0; n < 24; n += 1) await put(cluster, 1, `l${n}`, large);
    const id = await open(cluster);
    await cluster.world.pass(12_000);
    for (let n = 0; n < 16; n += 1) await put(cluster, 1, `m${n}`, 'x');
    expect(cluster.status(1).firstIndex).toBeGreaterThan(10);
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(20_000);
    expect(cluster.status(3).revision).toBe(cluster.status(1).revision);
    expect((await readAll(cluster, id)).length).toBeGreaterThan(24);
  });
});

describe('a snapshot that is read too slowly', () => {
  it('is abandoned when the log has grown too much since it was opened', () => {
    const machine = new Machine();
    machine.apply(set('a', '1'));
    let logBytes = 1_000;
    const backups = backupsOf(machine, () => logBytes);
    expect(backups.open()).not.toBeNull();
    logBytes += 100;
    backups.afterTurn();
    expect(openIn(machine)).toBe(1);
    logBytes += 1;
    backups.afterTurn();
    expect(openIn(machine)).toBe(0);
  });

  function openIn({ machine }: Machine): number {
    return machine.backups.filter((source: SnapshotSource) => source.open).length;
  }

  function backupsOf({ machine, sql }: Machine, logBytes: () => number): Backups {
    const platform = {
      slot: 1,
      now: () => 0,
      wallTime: () => 0,
      randomId: () => 'one',
      databaseBytes: () => 0,
      transaction: (work: () => void) => sql.transaction(work),
    };
    const limits = { chunkBytesMax: 1_000, logGrowthMax: 100 };
    const { backups } = machine;
    return new Backups(platform as unknown as Platform, backups, limits, logBytes);
  }
});
