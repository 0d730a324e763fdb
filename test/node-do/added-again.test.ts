/**
 * A slot that was added but never joined is the same member when it is added again
 * (src/raft/README.md).
 */
import { create } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import type { Cluster } from '../sim/cluster.ts';
import { hashAt, put, startCluster } from '../sim/support.ts';

async function change(cluster: Cluster, voters: number[], learners: number[] = []): Promise<void> {
  const value = create(ChangeMembershipSchema, { voters, learners });
  const pending = cluster.request(1, { case: 'changeMembership', value }, { timeoutMs: 10_000 });
  expect((await cluster.world.settle(pending)).outcome.case).toBe('response');
  await cluster.world.pass(1_000);
}

it('a slot that was added, never joined and was removed becomes a member when it is added again', {
  tags: 'long',
}, async () => {
  const cluster = await startCluster();
  // Slot 4 reports its incarnation, but receives no Raft messages.
  cluster.drop = ({ to, path }) => path === 'peer' && to === 4;
  await change(cluster, [1, 2, 3], [4]);
  await change(cluster, [1, 2, 3]);
  // These entries exceed one append, so the first append ends between the slot's removal and its
  // second addition.
  for (let at = 0; at < 300; at += 1) await put(cluster, 1, 'a', `${at}`);
  cluster.drop = () => false;
  await change(cluster, [1, 2, 3], [4]);
  await cluster.world.pass(10_000);
  expect(cluster.status(4).born).toBe(true);
  await change(cluster, [1, 2, 3, 4]);
  expect(hashAt(cluster, 4)).toBe(hashAt(cluster, 1));
});
