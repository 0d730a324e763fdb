/** Usage metering for the operator's bill, across instances that may stop at any time. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { nodeLoad } from '../../self-hosted/common/node-load.ts';
import { TenantSettings_State as State } from '../../src/common/gen/tenant_pb.js';
import type { CountedDay, CountedUse } from '../../src/common/reports/usage.ts';
import { tenantChange } from '../kv/tenant/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { get, put, putOp, startCluster } from '../sim/support.ts';

const hourMs = 3_600_000;
/** A few requests are reported in the following night. */
const untilMorningMs = 30 * hourMs;

/** Keeps the last figures of each instance, as the registry would. */
class Registry {
  readonly instances = new Map<string, CountedDay>();
  reports = 0;
  accepts = true;

  readonly reportUse = async ({ days }: CountedUse): Promise<boolean> => {
    this.reports += 1;
    if (!this.accepts) return false;
    for (const day of days) this.instances.set(day.life, day);
    return true;
  };

  get requests(): number {
    return [...this.instances.values()].reduce((sum, day) => sum + day.requests, 0);
  }
}

async function startMetered(): Promise<{ cluster: Cluster; registry: Registry }> {
  const registry = new Registry();
  const cluster = await startCluster({ reportUse: registry.reportUse });
  await applyState(cluster, 1n, State.ACTIVE);
  return { cluster, registry };
}

async function applyState(cluster: Cluster, revision: bigint, state: State): Promise<void> {
  const value = { revision, tenantId: 'sim', name: 'acme', state };
  const command = tenantChange({ case: 'applySettings', value });
  const sent = cluster.request(1, { case: 'command', value: command }, { operator: true });
  await cluster.world.settle(sent);
  await cluster.world.pass(1_000);
}

it('a request that woke the members is counted, though they are evicted after it', {
  tags: 'long',
}, async () => {
  const { cluster, registry } = await startMetered();
  await cluster.world.pass(untilMorningMs);
  const before = registry.requests;
  for (let n = 0; n < 60; n += 1) {
    await put(cluster, 1, 'a', String(n));
    await cluster.world.pass(5_000);
    cluster.evictIdle();
  }
  await applyState(cluster, 2n, State.DELETED);
  expect(registry.requests - before).toBe(60);
  // Fewer than 64 requests wait for the night, or for the tenant's deletion.
  expect(registry.reports).toBeLessThan(5);
});

it('a busy node saves the usage about once a minute, and counts each request once', {
  tags: 'long',
}, async () => {
  const { cluster, registry } = await startMetered();
  const busy = vi.spyOn(nodeLoad(), 'isBusy', 'get').mockReturnValue(true);
  onTestFinished(() => busy.mockRestore());
  // The simulator otherwise skips a member's pauses.
  cluster.yieldMs = 500;
  const saved = () => Number(cluster.sql(1).first('SELECT requests FROM used_day')?.[0]);
  const before = { requests: saved(), reports: registry.reports };
  for (let n = 0; n < 140; n += 1) {
    await put(cluster, 1, 'a', String(n));
    await cluster.world.pass(1_000);
  }
  expect(registry.reports - before.reports).toBe(1);
  await cluster.world.pass(10_000);
  expect(saved() - before.requests).toBe(140);
});

it('the sparse requests of a tenant without settings are estimated, with few reports', {
  tags: 'long',
}, async () => {
  const registry = new Registry();
  const cluster = await startCluster({ reportUse: registry.reportUse });
  for (let n = 0; n < 200; n += 1) {
    await put(cluster, 1, 'a', String(n));
    await cluster.world.pass(5_000);
    cluster.evictIdle();
  }
  const counted = Number(cluster.sql(1).first('SELECT requests FROM used_day')?.[0]);
  expect(Math.abs(counted - 200)).toBeLessThan(75);
  expect(counted - registry.requests).toBeLessThan(64);
  expect(registry.reports).toBeLessThan(13);
});

it('a leader that hands over reports everything, because a move removes it next', async () => {
  const { cluster, registry } = await startMetered();
  const before = registry.requests;
  for (let n = 0; n < 30; n += 1) {
    await put(cluster, 1, 'a', String(n));
    await cluster.world.pass(1_000);
  }
  expect(registry.requests - before).toBeLessThan(30);
  await cluster.world.settle(cluster.request(1, { case: 'transferLeader', value: 2 }));
  await cluster.world.pass(10);
  expect(registry.requests - before).toBeGreaterThanOrEqual(30);
});

it('a serializable read at a follower counts there', async () => {
  const { cluster, registry } = await startMetered();
  await cluster.world.pass(untilMorningMs);
  const before = registry.requests;
  await get(cluster, 2, 'a', { serializable: true });
  await cluster.world.pass(untilMorningMs);
  expect(registry.requests - before).toBe(1);
});

it('a report that the registry rejected is resent, with separate figures for each day', async () => {
  const { cluster, registry } = await startMetered();
  registry.accepts = false;
  await put(cluster, 1, 'a', '2');
  await cluster.world.pass(24 * hourMs);
  cluster.evictIdle();
  registry.accepts = true;
  registry.instances.clear();
  await put(cluster, 1, 'a', '3');
  await cluster.world.pass(untilMorningMs);
  const days = [...registry.instances.values()];
  expect(days.map(({ requests }) => requests).sort()).toEqual([1, 2]);
  expect(new Set(days.map(({ day }) => day)).size).toBe(2);
});

it('a member whose usage has been reported stays idle without a timer or an alarm', async () => {
  const { cluster, registry } = await startMetered();
  await put(cluster, 1, 'a', '2');
  await cluster.world.pass(untilMorningMs);
  const set = cluster.alarms(1).set.length;
  const { reports } = registry;
  expect(cluster.status(1).atRest).toBe(true);
  await cluster.world.pass(48 * hourMs);
  expect(cluster.alarms(1).set.length).toBe(set);
  expect(registry.reports).toBe(reports);
});

it.each([1, 2, 3, 4])(
  'no request is counted twice, whichever instances stop: seed %i',
  { tags: 'long' },
  async (seed) => {
    const registry = new Registry();
    const reportUse = async (use: CountedUse) => {
      const isAccepted = await registry.reportUse(use);
      // The member sometimes misses the acknowledgment.
      return isAccepted && cluster.world.random() < 0.7;
    };
    const cluster: Cluster = await startCluster({ seed, reportUse });
    await applyState(cluster, 1n, State.ACTIVE);
    let sent = 0;
    for (let n = 0; n < 150; n += 1) {
      const { random } = cluster.world;
      const slot = 1 + Math.floor(random.call(cluster.world) * 3);
      sent += 1;
      const request = cluster.request(slot, putOp('a', String(n)), {
        suspectTerm: 0n,
        timeoutMs: 500,
      });
      await cluster.world.pass(random.call(cluster.world) * 400);
      if (random.call(cluster.world) < 0.2) cluster.stop(slot);
      await cluster.world.settle(request).catch(() => null);
      if (random.call(cluster.world) < 0.05) await cluster.world.pass(8 * hourMs);
    }
    expect(registry.requests).toBeLessThanOrEqual(sent);
    expect(registry.requests).toBeGreaterThan(sent / 4);
  },
);

it('few requests to a long-running instance write a row', { tags: 'long' }, async () => {
  const rowsOf = async (cluster: Cluster) => {
    for (let n = 0; n < 20; n += 1) await put(cluster, 1, 'a', String(n));
    const before = cluster.sql(1).counters.rowsWritten;
    for (let n = 0; n < 40; n += 1) {
      await put(cluster, 1, 'a', String(n));
      await cluster.world.pass(500);
    }
    return cluster.sql(1).counters.rowsWritten - before;
  };
  const { cluster } = await startMetered();
  const rows = await rowsOf(cluster);
  expect(rows - (await rowsOf(await startCluster()))).toBeLessThan(12);
});
