// @module-tag long
/**
 * State that a member must not reset with each instance. On the platform, most instances last only
 * seconds, because idle objects are evicted.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it, vi } from 'vitest';
import {
  WatchAskSchema,
  WatchCreateSchema,
  WatchTellSchema,
} from '../../src/common/gen/watch_pb.js';
import { thisCode } from '../../src/node-do/platform.ts';
import { loadIdentity } from '../../src/node-do/storage/identity.ts';
import { LogRows } from '../../src/node-do/storage/log-rows.ts';
import { LogStore } from '../../src/node-do/storage/log-store.ts';
import { snapshotAgeMaxMs } from '../../src/node-do/storage/snapshot-ids.ts';
import { defaultSettings } from '../../src/raft/settings.ts';
import { bytes } from '../kv/support.ts';
import { open, readPart } from '../sim/backup.ts';
import type { Cluster, Traffic } from '../sim/cluster.ts';
import { add, urlOf } from '../sim/members.ts';
import {
  get,
  grant,
  grantOp,
  hasLease,
  leasesAt,
  put,
  putOp,
  responseOf,
  sendUntilServed,
  startCluster,
  startClusterWithLeases,
  timeUntilExpiry,
} from '../sim/support.ts';
import { SimSocket } from '../sim/watch/sim-socket.ts';

/** Sends one request, and lets the members hibernate. */
async function putAndSleep(cluster: Cluster, value: string, sleepMs = 20_000): Promise<void> {
  await put(cluster, 1, 'a', value);
  await cluster.world.pass(sleepMs);
  cluster.evictIdle();
}

describe('a follower that wakes with its leader', () => {
  const knownBoot = (cluster: Cluster) => {
    const { leaderInstance = null } = loadIdentity(cluster.sql(2)) ?? {};
    return new LogStore(cluster.sql(2)).boot(leaderInstance).hardState.termLeaderBoot;
  };
  const columns = ['leader', 'leader_boot'];

  it.each([
    { store: 'its own', dropped: [] },
    { store: 'a store of the release before', dropped: columns },
    { store: 'a store that got only one of the columns', dropped: columns.slice(1) },
  ])("remembers the leader's boot number after a restart: $store", async ({ dropped }) => {
    const cluster = await startCluster();
    cluster.evictIdle();
    for (const column of dropped)
      cluster.sql(2).run(`ALTER TABLE raft_identity DROP COLUMN ${column}`);
    for (let instance = 0; instance < 3; instance += 1) {
      await putAndSleep(cluster, 'x');
      expect([knownBoot(cluster)]).toEqual(cluster.sql(1).first('SELECT boot FROM raft_identity'));
    }
    // A value that the previous release writes also counts, if it is newer.
    cluster.sql(2).run('UPDATE raft_hard_state SET term_leader_boot = 100');
    expect(knownBoot(cluster)).toBe(100);
  });

  it('writes one row for both boot numbers', async () => {
    const cluster = await startCluster();
    await putAndSleep(cluster, 'x');
    const before = cluster.sql(2).counters.rowsWritten;
    await get(cluster, 1, 'a');
    await cluster.world.pass(1_000);
    expect(cluster.sql(2).counters.rowsWritten - before).toBe(1);
  });
});

const logBytes = (cluster: Cluster, slot: number) =>
  Number(cluster.sql(slot).first('SELECT sum(length(data)) FROM raft_log')?.[0]);

describe('the log of a leader that sleeps between writes', () => {
  const value = 'x'.repeat(1_000);

  it('is compacted like those of its followers', async () => {
    const cluster = await startCluster({ tuning: { storage: { keptBytes: 10_000 } } });
    for (let n = 0; n < 60; n += 1) await putAndSleep(cluster, value);
    for (const slot of [1, 2, 3]) expect(logBytes(cluster, slot)).toBeLessThan(24_000);
  });

  it('is compacted in bounded steps if it has grown long', async () => {
    const storage = { keptBytes: 1_000_000, bytesPerCut: 8_000 };
    const cluster = await startCluster({ tuning: { storage } });
    for (let n = 0; n < 60; n += 1) await put(cluster, 1, 'a', value);
    storage.keptBytes = 10_000;
    let left = logBytes(cluster, 1);
    for (let instance = 0; instance < 12; instance += 1) {
      cluster.stopAll();
      await putAndSleep(cluster, value);
      const now = logBytes(cluster, 1);
      expect(left - now).toBeLessThan(10_000);
      left = now;
    }
    expect(left).toBeLessThan(24_000);
  });
});

describe('the log of a leader that stays awake', () => {
  it('is not measured in every turn while a snapshot prevents its compaction', async () => {
    const cluster = await startCluster({
      tuning: { storage: { keptEntries: 4, chunkBytesMax: 1_000 } },
    });
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    for (let n = 0; n < 40; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(500));
    await cluster.world.pass(12_000);
    for (let n = 0; n < 40; n += 1) await put(cluster, 1, 'a', 'x');
    cluster.drop = ({ to, envelope }) =>
      to === 3 &&
      (envelope?.messages ?? []).some(({ body }) => body.case === 'snapshot' && body.value.cursor);
    await put(cluster, 1, 'a', 'x');
    await cluster.world.pass(2_000);
    const sizeChecks = vi.spyOn(LogRows.prototype, 'bytesAfter');
    for (let n = 0; n < 64; n += 1) await put(cluster, 1, 'a', 'x');
    expect(cluster.sql(1).all('SELECT 1 FROM kv_snapshot').length).toBe(1);
    // Each check makes two calls, at all three members.
    expect(sizeChecks.mock.calls.length).toBeLessThan(40);
    sizeChecks.mockRestore();
  });
});

describe('a leader whose log exceeds its size limit', () => {
  const value = 'x'.repeat(100_000);

  it('writes again though its object is full', async () => {
    const storage = { keptBytes: 1e9, leadersLogBytesMax: 1e9 };
    const cluster = await startCluster({ tuning: { storage } });
    for (let n = 0; n < 40; n += 1) await put(cluster, 1, 'a', value);
    const { database } = cluster.sql(1);
    const { page_count: pages } = database.prepare('PRAGMA page_count').get() ?? {};
    database.exec(`PRAGMA max_page_count = ${Number(pages)}`);
    await expect(put(cluster, 1, 'a', value)).rejects.toThrow();
    Object.assign(storage, { keptBytes: 100_000, leadersLogBytesMax: 1_000_000 });
    cluster.stopAll();
    for (let n = 0; n < 10; n += 1) await sendUntilServed(cluster, putOp('a', value), [1]);
    expect(logBytes(cluster, 1)).toBeLessThan(2_000_000);
  });

  it('hands over instead of keeping the log for a member that lags', async () => {
    const storage = { keptBytes: 100_000, leadersLogBytesMax: 1_000_000 };
    // A follower does not compact entries that it has yet to apply.
    const bytesMax = 2 * storage.leadersLogBytesMax + defaultSettings.applyLateBytesMax;
    const cluster = await startCluster({ tuning: { storage } });
    cluster.drop = ({ to }) => to === 3;
    for (let n = 0; n < 60; n += 1) {
      await sendUntilServed(cluster, putOp('a', value), [1, 2]);
      for (const slot of [1, 2]) expect(logBytes(cluster, slot)).toBeLessThan(bytesMax);
    }
  });
});

describe('a snapshot at a tenant that hibernates', () => {
  const rows = (cluster: Cluster, table: string) =>
    cluster.sql(1).all(`SELECT 1 FROM ${table}`).length;

  /** Waits slightly longer than an unread snapshot may last. */
  async function passAge(cluster: Cluster): Promise<void> {
    for (let ms = 0; ms <= snapshotAgeMaxMs; ms += 60_000) await putAndSleep(cluster, 'x', 60_000);
  }

  it('is closed if its client abandons it, which makes room for the next one', async () => {
    const cluster = await startCluster({ size: 1 });
    for (let n = 0; n < 4; n += 1) await open(cluster);
    await passAge(cluster);
    expect(rows(cluster, 'kv_snapshot')).toBe(0);
  });

  it('stays open while its client reads it, however slowly', async () => {
    const cluster = await startCluster({ size: 1 });
    const id = await open(cluster);
    for (let ms = 0; ms <= 2 * snapshotAgeMaxMs; ms += 50_000) {
      expect((await readPart(cluster, id)).open).toBe(true);
      await putAndSleep(cluster, 'x', 50_000);
    }
  });

  it('is closed if its follower never returns, and no longer prevents log compaction', async () => {
    const storage = { keptEntries: 64, entriesPerCheck: 4 };
    const cluster = await startCluster({ tuning: { storage } });
    const isCutOff = ({ from, to }: Traffic) => from === 3 || to === 3;
    cluster.drop = isCutOff;
    for (let n = 0; n < 200; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(2_000));
    await cluster.world.pass(15_000);
    for (let n = 0; n < 8; n += 1) await put(cluster, 1, 'a', 'x');
    cluster.drop = () => false;
    void cluster.request(1, putOp('a', 'y'));
    while (rows(cluster, 'kv_snapshot') === 0) await cluster.world.pass(1);
    cluster.drop = isCutOff;
    await cluster.world.pass(20_000);
    await passAge(cluster);
    expect(rows(cluster, 'kv_snapshot')).toBe(0);
  });
});

describe('a former leader whose group has lost its quorum', () => {
  it('wakes less and less often, across restarts', async () => {
    const cluster = await startCluster();
    await grant(cluster, 1, 7n, 60);
    cluster.evictIdle();
    cluster.drop = ({ from, to }) => from !== 0 && from !== to;
    const fired: number[] = [];
    for (let hour = 0; hour < 4; hour += 1) {
      const before = cluster.alarms(1).fired;
      for (let ms = 0; ms < 3_600_000; ms += 10_000) {
        await cluster.world.pass(10_000);
        cluster.evictIdle();
      }
      fired.push(cluster.alarms(1).fired - before);
    }
    expect(fired[0]).toBeLessThan(50);
    expect(Math.max(...fired.slice(1))).toBeLessThan(10);
  });
});

describe('an instance that stops while it loads the deadlines of many leases', () => {
  it('leaves an alarm, so that they expire without any request', async () => {
    const cluster = await startClusterWithLeases(400, { size: 1 });
    cluster.evictIdle();
    cluster.yieldMs = 5;
    while (cluster.alarms(1).fired === 0) await cluster.world.pass(1);
    cluster.stop(1, 'code was updated');
    expect(hasLease(cluster, 1, 400n)).toBe(true);
    expect(await timeUntilExpiry(cluster, 1, 400n, 120_000)).toBeLessThan(62_000);
    await cluster.world.pass(5_000);
    expect(cluster.hasAlarm(1)).toBe(false);
  });
});

describe('an instance that stops while it expires many leases', () => {
  it.each(['alone', 'before a later one'])('leaves an alarm for the rest: %s', async (which) => {
    const cluster = await startClusterWithLeases(300, { size: 1 });
    const later = which === 'alone' ? 0 : 1;
    if (later > 0) await grant(cluster, 1, 999n, 7_200);
    cluster.evictIdle();
    // Crash after the second entry, which expires the 65th to the 128th lease.
    const sql = cluster.sql(1);
    const { run } = sql;
    let ended = 0;
    sql.run = (query, ...bindings) => {
      if (query.startsWith('DELETE FROM lease_deadline WHERE id')) ended += 1;
      if (ended === 100) queueMicrotask(() => cluster.stop(1, 'code was updated'));
      return run.call(sql, query, ...bindings);
    };
    const left = () => leasesAt(cluster, 1) - later;
    while (ended < 100) await cluster.world.pass(100);
    expect(left()).toBeGreaterThan(100);
    await cluster.world.pass(15_000);
    expect(left()).toBe(0);
  });
});

describe('a leader that wakes after a deployment with newer rules', () => {
  it('serves a request that needs them at once, before this instance has heard from any peer', async () => {
    let rules = 1;
    const cluster = await startCluster({ codeOf: () => ({ ...thisCode, rules }) });
    rules = thisCode.rules;
    cluster.stopAll();
    responseOf(await cluster.world.settle(cluster.request(1, grantOp(7n, 60))));
  });
});

describe('an idle watch at a tenant that sleeps between writes', () => {
  it('gets a progress notification every thousand revisions', async () => {
    const cluster = await startCluster({ size: 1 });
    const revisions: number[] = [];
    const onMessage = (message: Uint8Array) => {
      const { tell, revision } = fromBinary(WatchTellSchema, message);
      if (tell.case === 'progress') revisions.push(Number(revision));
    };
    const socket = new SimSocket(onMessage, () => {});
    cluster.openWatch(1, socket);
    const wanted = create(WatchCreateSchema, { key: bytes('b') });
    const ask = { case: 'create', value: wanted } as const;
    socket.sendToMember(toBinary(WatchAskSchema, create(WatchAskSchema, { ask })));
    for (let n = 0; n < 990; n += 1) await put(cluster, 1, 'a', 'x');
    for (let instance = 0; instance < 20; instance += 1) await putAndSleep(cluster, 'x');
    expect(revisions).toEqual([1_000]);
  });
});

describe('a voter that was being added when its leader stopped', () => {
  it.each([1, 3] as const)(
    'is soon promoted without any request, in a group of %s',
    async (size) => {
      const cluster = await startCluster({ size });
      cluster.drop = ({ to, path }) => path === 'peer' && to === size + 1;
      await add(cluster, urlOf(size + 1), false, { timeoutMs: 1_000 });
      cluster.stopAll();
      cluster.drop = () => false;
      await put(cluster, 1, 'a', 'x');
      await cluster.world.pass(120_000);
      expect(cluster.status(1).learners).toEqual([]);
      await cluster.world.pass(120_000);
      expect(cluster.hasAlarm(1)).toBe(false);
    },
  );
});

describe('a leader with a dead follower', () => {
  it('waits ten seconds for it once, and only briefly after later restarts', async () => {
    const cluster = await startCluster();
    const leader = cluster.leader() ?? 1;
    const dead = leader === 3 ? 2 : 3;
    cluster.drop = ({ from, to }) => from === dead || to === dead;
    const awakeMs: number[] = [];
    for (let instance = 0; instance < 4; instance += 1) {
      cluster.stopAll();
      await put(cluster, leader, 'a', String(instance));
      const { now } = cluster.world;
      cluster.traffic.length = 0;
      let lastAt = now;
      for (let n = 0; n < 150; n += 1) {
        await cluster.world.pass(100);
        if (cluster.traffic.length > 0) lastAt = cluster.world.now;
        cluster.traffic.length = 0;
      }
      awakeMs.push(lastAt - now);
    }
    expect(awakeMs[0]).toBeGreaterThan(9_000);
    for (const ms of awakeMs.slice(1)) expect(ms).toBeLessThan(3_000);
  });
});
