/** A member whose node reports a full disk (self-hosted/common/disk.ts). The simulator adds commits that fail. */
import { expect, it } from 'vitest';
import { Cluster } from '../sim/cluster.ts';
import { get, grant, hasLease, put, putOp, startCluster } from '../sim/support.ts';

const refusal = { value: { error: 'DiskFull', outcomeUnknown: false } };

function freeUp(cluster: Cluster, slot: number): void {
  cluster.fullDisks.delete(slot);
  cluster.instance(slot).begin(1);
  cluster.instance(slot).member.resume();
}

it.each([
  ['leader', 1, false],
  ['leader', 1, true],
  ['follower', 3, false],
  ['follower', 3, true],
])(
  'a %s (%i) with a full disk is skipped, and catches up as soon as it has room (restart: %s)',
  async (_, full, restarts) => {
    const cluster = await startCluster();
    await cluster.world.pass(5_000);
    cluster.fullDisks.add(full);
    const { commits } = cluster.status(full).counters;
    const { outcome } = await cluster.world.settle(cluster.request(full, putOp('a', 'refused')));
    // The router may know of no other member, if the group has grown since its last request.
    expect(outcome).toMatchObject({ value: { ...refusal.value, places: [1, 2, 3] } });
    await cluster.world.settle(
      cluster.request(2, { case: 'ping', value: {} as never }, { suspectTerm: 1n }),
    );
    const leader = cluster.status(2).leaderPlace ?? 0;
    expect([0, full]).not.toContain(leader);
    await put(cluster, leader, 'a', '2');
    await cluster.world.pass(3_600_000);
    expect(cluster.status(full)).toMatchObject({ isDiskFull: true, counters: { commits } });
    if (restarts) cluster.stopAll();

    freeUp(cluster, full);
    await cluster.world.pass(3_000);
    const { revision, term } = cluster.status(leader);
    expect(cluster.status(full)).toMatchObject({ role: 'follower', revision, term });
    expect(cluster.aborts).toEqual([]);
  },
);

it('the only member serves reads, also after a restart, and expires leases once it has room', async () => {
  const cluster = await startCluster({ size: 1 });
  await grant(cluster, 1, 7n, 10);
  cluster.fullDisks.add(1);
  await cluster.world.pass(60_000);
  cluster.stopAll();
  expect(await get(cluster, 1, 'a')).toBe('1');
  expect((await cluster.world.settle(cluster.request(1, putOp('a', '2')))).outcome).toMatchObject(
    refusal,
  );
  expect(hasLease(cluster, 1, 7n)).toBe(true);
  freeUp(cluster, 1);
  await cluster.world.pass(60_000);
  expect(hasLease(cluster, 1, 7n)).toBe(false);
});

it('no tenant is created on a full disk', async () => {
  const cluster = new Cluster();
  cluster.fullDisks.add(1);
  expect((await cluster.world.settle(cluster.request(1, putOp('a', '1')))).outcome).toMatchObject(
    refusal,
  );
  expect(cluster.status(1).incarnation).toBeNull();
});
