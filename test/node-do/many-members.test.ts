/**
 * Groups with more members than an object may have concurrent calls. Dead members must not use up
 * all calls.
 */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import type { Cluster } from '../sim/cluster.ts';
import { putOp, responseOf, sendUntilServed, startCluster } from '../sim/support.ts';

const slotsUpTo = (last: number, first = 1) =>
  Array.from({ length: last - first + 1 }, (_, at) => first + at);

async function change(cluster: Cluster, voters: number[], learners: number[] = []): Promise<void> {
  const value = create(ChangeMembershipSchema, { voters, learners });
  const pending = cluster.request(1, { case: 'changeMembership', value }, { timeoutMs: 10_000 });
  responseOf(await cluster.world.settle(pending));
  await cluster.world.pass(2_000);
}

/** Calls to these slots hang, because a dead slot does not refuse them. */
function disconnect(cluster: Cluster, gone: readonly number[]): void {
  cluster.drop = ({ from, to }) => gone.includes(from) || gone.includes(to);
}

async function bareMajorityOfThirteen() {
  const cluster = await startCluster();
  await change(cluster, [1, 2, 3], slotsUpTo(13, 4));
  await change(cluster, slotsUpTo(13));
  disconnect(cluster, slotsUpTo(7, 2));
  return { cluster, living: [1, ...slotsUpTo(13, 8)] };
}

describe('a group with more dead members than concurrent calls', () => {
  it.each([6, 12])('writes with its voters while %i learners are gone', async (count) => {
    const cluster = await startCluster();
    await change(cluster, [1, 2, 3], slotsUpTo(3 + count, 4));
    disconnect(cluster, slotsUpTo(3 + count, 4));
    for (let n = 0; n < 20; n += 1) {
      const sentAt = cluster.world.now;
      responseOf(await cluster.world.settle(cluster.request(1, putOp('a', `${n}`))));
      expect(cluster.world.now - sentAt).toBeLessThan(100);
      await cluster.world.pass(100);
    }
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term: 1 });
  });

  it('keeps serving with a bare majority of thirteen voters', { tags: 'long' }, async () => {
    const { cluster, living } = await bareMajorityOfThirteen();
    await sendUntilServed(cluster, putOp('a', 'at last'), living);
    const { term } = cluster.status(1);
    for (let n = 0; n < 20; n += 1) {
      const leader = living.find((slot) => cluster.status(slot).role === 'leader') ?? 0;
      const sentAt = cluster.world.now;
      responseOf(await cluster.world.settle(cluster.request(leader, putOp('a', `${n}`))));
      expect(cluster.world.now - sentAt).toBeLessThan(100);
      await cluster.world.pass(100);
    }
    expect(cluster.status(1).term).toBe(term);
  });

  it('keeps its leader after hibernation with a bare majority of thirteen voters', {
    tags: 'long',
  }, async () => {
    const { cluster, living } = await bareMajorityOfThirteen();
    await sendUntilServed(cluster, putOp('a', 'warm'), living);
    const { term } = cluster.status(1);
    for (let n = 0; n < 3; n += 1) {
      await cluster.world.pass(15_000);
      cluster.stopAll();
      await sendUntilServed(cluster, putOp('a', `${n}`), living);
    }
    // Each new term would restart the TTLs of all leases.
    expect(cluster.status(1).term).toBe(term);
  });

  it('catches up whichever member comes back', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    const learners = slotsUpTo(15, 4);
    await change(cluster, [1, 2, 3], learners);
    for (const back of [4, 15]) {
      disconnect(
        cluster,
        learners.filter((slot) => slot !== back),
      );
      for (let n = 0; n < 60; n += 1) {
        responseOf(await cluster.world.settle(cluster.request(1, putOp('a', `${back} ${n}`))));
        await cluster.world.pass(100);
      }
      const { appliedIndex } = cluster.status(1);
      expect(cluster.status(back).appliedIndex).toBeGreaterThan(appliedIndex - 5);
    }
  });
});
