/** The gauges that members on a self-hosted node keep for scrapes. */

import { expect, it } from 'vitest';
import { localMembers } from '../../self-hosted/common/local-members.ts';
import { tenantChange } from '../kv/tenant/support.ts';
import { compactOp, getOp, put, sendUntilServed, startCluster } from '../sim/support.ts';

const membersOf = (tenant: string) =>
  localMembers()
    .filter(({ id }) => id === tenant)
    .sort((a, b) => a.place - b.place);

it('the size is current after a burst of writes and after a compaction', async () => {
  const cluster = await startCluster({ tenant: 'sized', hasGauges: true });
  const expectCurrent = async () => {
    await cluster.world.pass(20_000);
    const sizes = membersOf('sized').map(({ sizeBytes }) => sizeBytes ?? 0);
    for (const slot of [1, 2, 3]) {
      const actual = cluster.status(slot, true).metrics?.stateBytes ?? 0;
      expect(Math.abs((sizes[slot - 1] ?? 0) - actual)).toBeLessThan(256 * 1_024);
    }
    return sizes[0] ?? 0;
  };
  let revision = 0;
  for (let n = 0; n < 4; n++) revision = await put(cluster, 1, 'a', String(n).repeat(500_000));
  const grown = await expectCurrent();
  await sendUntilServed(cluster, compactOp(revision, false));
  expect(await expectCurrent()).toBeLessThan(grown / 2);
});

it('a member is leaderless only while it searches', async () => {
  const cluster = await startCluster({ tenant: 'cut-off', hasGauges: true });
  const leaderless = () => membersOf('cut-off').map(({ isLeaderless }) => isLeaderless);
  expect(leaderless()).toEqual([false, false, false]);
  cluster.drop = ({ from }) => from !== 0;
  void cluster.request(2, getOp('a'), { suspectTerm: 1n, timeoutMs: 2_000 });
  await cluster.world.pass(500);
  expect(leaderless()).toEqual([false, true, false]);
  await cluster.world.pass(120_000);
  expect(cluster.status(2).atRest).toBe(true);
  expect(leaderless()).toEqual([false, false, false]);
});

it('most requests read no additional rows', { tags: 'long' }, async () => {
  const rowsRead = async (hasGauges: boolean) => {
    const cluster = await startCluster({ tenant: 'cheap', hasGauges });
    const before = cluster.status(1).counters.rowsRead;
    for (let n = 0; n < 50; n++) {
      await put(cluster, 1, 'a', 'value');
      await sendUntilServed(cluster, getOp('a'));
    }
    return cluster.status(1).counters.rowsRead - before;
  };
  expect((await rowsRead(true)) - (await rowsRead(false))).toBeLessThanOrEqual(4);
});

it('history that a tenant compacts by itself is reclaimable', { tags: 'long' }, async () => {
  const quotaBytes = 1024 ** 2;
  const options = { tenant: 'fitting', hasGauges: true, settings: { quotaBytes } };
  const cluster = await startCluster({ ...options, size: 1 });
  const value = tenantChange({ case: 'applySettings', value: { revision: 1n, history: 'fit' } });
  await cluster.world.settle(cluster.request(1, { case: 'command', value }, { operator: true }));
  for (let n = 0; n < 22; n++) await put(cluster, 1, 'a', String(n % 10).repeat(40_000));
  await cluster.world.pass(2_000);
  await put(cluster, 1, 'b', '');
  const { sizeBytes = 0, reclaimableBytes = 0 } = membersOf('fitting')[0] ?? {};
  expect(sizeBytes).toBeGreaterThan(0.8 * quotaBytes);
  expect(Number(sizeBytes) - reclaimableBytes).toBeLessThan(0.3 * quotaBytes);
});
