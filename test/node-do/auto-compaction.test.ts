/**
 * Writes trigger the automatic compaction of history beyond the retention
 * (src/node-do/upkeep/README.md).
 */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { AlarmType } from '../../src/common/gen/maintenance_pb.js';
import { type MemberRequest, PingSchema } from '../../src/common/gen/member_pb.js';
import { configOf } from '../../src/common/settings/config.ts';
import type { AutoCompaction } from '../../src/common/settings/settings.ts';
import { addRole, addUser, enable, grantRole } from '../kv/auth/support.ts';
import { raise } from '../kv/maintenance.ts';
import type { Cluster } from '../sim/cluster.ts';
import { get, put, putOp, responseOf, sendUntilServed, startCluster } from '../sim/support.ts';

const hourMs = 3_600_000;
const hourly: AutoCompaction = { mode: 'periodic', retentionMs: hourMs };
const kept: AutoCompaction = { mode: 'revision', revisions: 200 };

const withCompaction = (autoCompaction: AutoCompaction | null) =>
  startCluster({ settings: { autoCompaction } });
const compacted = (cluster: Cluster, slot = 1) => cluster.status(slot).compactRevision;

async function puts(cluster: Cluster, count: number, value = 'v'): Promise<void> {
  for (let n = 0; n < count; n += 1) await put(cluster, 1, `k${n % 7}`, value);
}

/** Writes every six minutes, and lets the members hibernate in between. */
async function writeFor(cluster: Cluster, hours: number): Promise<void> {
  for (let n = 0; n < hours * 10; n += 1) {
    await sendUntilServed(cluster, putOp('k', String(n)));
    await cluster.world.pass(30_000);
    cluster.evictIdle();
    await cluster.world.pass(hourMs / 10 - 30_000);
  }
}

describe('one wrong clock among self-hosted nodes', () => {
  const start = () => startCluster({ settings: { autoCompaction: hourly }, tellsClockSet: true });

  it('compacts nothing early when a follower that was slow becomes the leader', async () => {
    const cluster = await start();
    for (const slot of [2, 3]) {
      cluster.skew(slot, -2 * hourMs);
      await puts(cluster, 3);
      await cluster.world.pass(hourMs / 9);
      await puts(cluster, 3);
      await cluster.world.pass(1_000);
      cluster.skew(slot, 0);
    }
    cluster.refuse = ({ from, to }) => from === 1 || to === 1;
    await sendUntilServed(cluster, putOp('k', 'v'), [2, 3]);
    await cluster.world.pass(2_000);
    expect(compacted(cluster, 2)).toBe(-1);
  });

  it('compacts nothing early that was written without a majority of clocks', async () => {
    const cluster = await start();
    const { revision } = cluster.status(1);
    await cluster.world.pass(2 * hourMs);
    cluster.refuse = ({ from, to }) => from === 3 || to === 3;
    cluster.skew(2, 2 * hourMs);
    cluster.stopAll();
    await puts(cluster, 3);
    cluster.skew(2, 0);
    await cluster.world.pass(600);
    // The clock is agreed again, and no entry has a recent time yet.
    const askTime = { case: 'askTime', value: create(PingSchema) } as const;
    for (let n = 0; n < 3; n += 1) {
      responseOf(await cluster.world.settle(cluster.request(1, askTime, { operator: true })));
      await cluster.world.pass(600);
    }
    await cluster.world.pass(2_000);
    expect(compacted(cluster)).toBeLessThanOrEqual(revision);
  });
});

describe('auto-compaction by revisions', () => {
  it('keeps the configured number of revisions, plus a small margin', {
    tags: 'long',
  }, async () => {
    const cluster = await withCompaction(kept);
    await puts(cluster, 297);
    expect(compacted(cluster)).toBe(-1);
    for (let n = 0; n < 500; n += 1) {
      await put(cluster, 1, 'k', String(n));
      const { revision } = cluster.status(1);
      expect(revision - compacted(cluster)).toBeLessThanOrEqual(302);
      if (compacted(cluster) > 0) expect(revision - compacted(cluster)).toBeGreaterThanOrEqual(200);
    }
    expect(compacted(cluster)).toBeGreaterThan(400);
    await cluster.world.pass(5_000);
    expect([1, 2, 3].map((slot) => compacted(cluster, slot))).toEqual(
      Array.from({ length: 3 }, () => compacted(cluster)),
    );
  });

  it('frees space for reuse, so that overwritten keys do not grow the database', {
    tags: 'long',
  }, async () => {
    const cluster = await withCompaction(kept);
    const value = 'x'.repeat(1_024);
    await puts(cluster, 400, value);
    await cluster.world.pass(1_000);
    const bytes = () => cluster.sql(2).bytesInUse;
    const log = () => Number(cluster.sql(2).first('SELECT sum(length(data)) FROM raft_log')?.[0]);
    const before = bytes() - log();
    await puts(cluster, 1_000, value);
    await cluster.world.pass(1_000);
    expect(bytes() - log()).toBeLessThan(1.5 * before);
  });

  it('runs as the operator while auth is enabled', { tags: 'long' }, async () => {
    const cluster = await withCompaction(kept);
    const command = (value: Uint8Array): MemberRequest['op'] => ({ case: 'command', value });
    for (const item of [addUser('root'), addRole('root'), grantRole('root', 'root'), enable])
      responseOf(await cluster.world.settle(cluster.request(1, command(item))));
    for (let n = 0; n < 310; n += 1) {
      const pending = cluster.request(1, putOp('k', String(n)), { operator: true });
      responseOf(await cluster.world.settle(pending));
    }
    expect(compacted(cluster)).toBeGreaterThan(50);
  });
});

describe('periodic auto-compaction', () => {
  it('keeps recent history across short instances and leader changes', {
    tags: 'long',
  }, async () => {
    const cluster = await withCompaction(hourly);
    await writeFor(cluster, 3);
    const leader = cluster.leader() ?? 1;
    const { revision } = cluster.status(leader);
    // Ten writes an hour.
    expect(revision - compacted(cluster, leader)).toBeLessThanOrEqual(13);
    expect(revision - compacted(cluster, leader)).toBeGreaterThanOrEqual(9);
    cluster.stop(leader);
    cluster.drop = ({ from, to }) => from === leader || (from > 0 && to === leader);
    await writeFor(cluster, 0.5);
    const other = [1, 2, 3].find((slot) => slot !== leader) ?? 2;
    expect(cluster.status(other).revision - compacted(cluster, other)).toBeLessThanOrEqual(14);
  });

  it('starts counting when a retention that was ignored takes effect', async () => {
    const cluster = await withCompaction(null);
    await puts(cluster, 20);
    await cluster.world.pass(48 * hourMs);
    cluster.settings = configOf({ AUTO_COMPACTION_RETENTION: '1d' });
    cluster.evictIdle();
    for (const hours of [23, 2]) {
      await puts(cluster, 3);
      expect(compacted(cluster)).toBe(-1);
      await cluster.world.pass(hours * hourMs);
    }
    await puts(cluster, 3);
    expect(compacted(cluster)).toBeGreaterThan(20);
  });

  it('costs nothing while idle, and catches up with the next writes', async () => {
    const cluster = await withCompaction(hourly);
    await puts(cluster, 20);
    await cluster.world.pass(10_000);
    cluster.evictIdle();
    cluster.traffic.length = 0;
    const rows = () => [1, 2, 3].map((slot) => cluster.sql(slot).counters.rowsWritten);
    const before = rows();
    await cluster.world.pass(48 * hourMs);
    expect([rows(), cluster.traffic.length]).toEqual([before, 0]);
    expect([1, 2, 3].some((slot) => cluster.hasAlarm(slot))).toBe(false);
    await puts(cluster, 2);
    expect(compacted(cluster)).toBeGreaterThan(0);
  });

  it('is not attempted while an alarm would refuse it', async () => {
    const cluster = await withCompaction(hourly);
    await puts(cluster, 20);
    const command = raise(AlarmType.CORRUPT, 1n);
    responseOf(await cluster.world.settle(cluster.request(1, { case: 'command', value: command })));
    await cluster.world.pass(3 * hourMs);
    const { lastIndex } = cluster.status(1);
    for (let n = 0; n < 30; n += 1) await cluster.world.settle(cluster.request(1, putOp('k', 'v')));
    await cluster.world.pass(120_000);
    expect(cluster.status(1).lastIndex).toBe(lastIndex);
    expect(cluster.status(1).atRest).toBe(true);
  });

  it('writes and keeps only a few revision notes', { tags: 'long' }, async () => {
    const cluster = await withCompaction(hourly);
    for (let n = 0; n < 300; n += 1) {
      await put(cluster, 1, 'k', String(n));
      await cluster.world.pass(60_000);
    }
    const [count] = cluster.sql(1).first('SELECT count(*) FROM compaction_note') ?? [];
    expect(count).toBeLessThanOrEqual(12);
    const own = 300 / 6;
    const plain = await withCompaction(null);
    const rows = (item: Cluster) => item.sql(2).counters.rowsWritten;
    const [from, fromPlain] = [rows(cluster), rows(plain)];
    for (const item of [cluster, plain])
      for (let n = 0; n < 100; n += 1) await put(item, 1, 'k', String(n));
    expect(rows(cluster) - from).toBeLessThanOrEqual(rows(plain) - fromPlain + own);
  });

  it('compacts no recent history if the clock runs ahead and is then corrected', {
    tags: 'long',
  }, async () => {
    const cluster = await withCompaction(hourly);
    for (const slot of [1, 2, 3]) cluster.skew(slot, 1_000 * hourMs);
    await puts(cluster, 5);
    for (const slot of [1, 2, 3]) cluster.skew(slot, 0);
    await puts(cluster, 5);
    await cluster.world.pass(hourMs / 2);
    await puts(cluster, 5);
    expect(compacted(cluster)).toBeLessThanOrEqual(2);
    await writeFor(cluster, 1.5);
    expect(compacted(cluster, cluster.leader() ?? 1)).toBeGreaterThan(0);
    expect(await get(cluster, cluster.leader() ?? 1, 'k')).not.toBe(null);
  });
});

it('auto-compaction is off by default', { tags: 'long' }, async () => {
  const cluster = await withCompaction(null);
  await puts(cluster, 500);
  expect(compacted(cluster)).toBe(-1);
  expect(cluster.sql(1).first("SELECT 1 FROM sqlite_master WHERE name = 'compaction_note'")).toBe(
    undefined,
  );
});
