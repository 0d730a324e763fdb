/** A group whose last entry cannot commit, because the followers that it needs refuse to write. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import type { Cluster } from '../sim/cluster.ts';
import { groupOf } from '../sim/simulator/oracle.ts';
import { dailyLimit, refuseAfter } from '../sim/storage-refusals.ts';
import { getOp, put, putOp, startCluster } from '../sim/support.ts';

const minuteMs = 60_000;

/** Slot 2 is `oneWayMs` away and refuses writes, and a change of members needs it. */
async function blockedChange(oneWayMs: number, seed = 1) {
  let distanceMs = 1;
  const latencyMs = (from: number, to: number) => (from === 2 || to === 2 ? distanceMs : 1);
  const cluster = await startCluster({ seed, latencyMs });
  distanceMs = oneWayMs;
  for (let n = 0; n < 10; n += 1) await put(cluster, 1, 'a', '1');
  await cluster.world.pass(5_000);
  const allow = refuseAfter(cluster, 0, [2]);
  const value = create(ChangeMembershipSchema, { voters: [1, 2] });
  await cluster.world.settle(cluster.request(1, { case: 'changeMembership', value }));
  expect(outgoingAtLeader(cluster)).toHaveLength(3);
  return { cluster, allow };
}

const outgoingAtLeader = (cluster: Cluster) =>
  groupOf(cluster.instance(1))?.core.configuration.outgoing;

async function callsInAnHour(cluster: Cluster): Promise<number> {
  await cluster.world.pass(10 * minuteMs);
  cluster.traffic.length = 0;
  await cluster.world.pass(60 * minuteMs);
  return cluster.traffic.length;
}

describe('a leader whose change of members waits for a read-only follower', () => {
  it.each([1, 150, 300])(
    'keeps its term and serves reads at a distance of %i ms',
    { tags: 'long' },
    async (ms) => {
      const { cluster } = await blockedChange(ms);
      const { term } = cluster.status(1);
      // The reads overlap at first, and then each one finds the leader idle.
      for (const pauseMs of [100, 20_000]) {
        const reads = [];
        for (let n = 0; n < 40; n += 1) {
          reads.push(cluster.request(1, getOp('a')));
          await cluster.world.pass(pauseMs);
        }
        const replies = await cluster.world.settle(Promise.all(reads));
        expect(replies.filter(({ outcome }) => outcome.case !== 'response')).toEqual([]);
      }
      expect(cluster.status(1)).toMatchObject({ role: 'leader', term });
    },
  );

  // The other follower repeats its checks of a leader whose quorum is far away.
  it.each([
    { ms: 1, callsMax: 100 },
    { ms: 300, callsMax: 600 },
  ])(
    'is quiet at a distance of $ms ms, and completes the change later',
    { tags: 'long' },
    async ({ ms, callsMax }) => {
      const { cluster, allow } = await blockedChange(ms);
      expect(await callsInAnHour(cluster)).toBeLessThan(callsMax);
      allow();
      await cluster.world.pass(70 * minuteMs);
      expect([cluster.status(2).voters, outgoingAtLeader(cluster)]).toEqual([[1, 2], []]);
    },
  );

  it('steps down when a write finds that it no longer reaches that follower', async () => {
    const { cluster } = await blockedChange(1);
    await cluster.world.pass(minuteMs);
    cluster.drop = ({ from, to }) => from === 1 && to === 2;
    void cluster.request(1, putOp('a', '2'));
    await cluster.world.pass(3_000);
    expect(cluster.status(1).role).not.toBe('leader');
  });
});

describe('an idle group that ran out of rows in the middle of a write', () => {
  const cases = [
    ...[[1, 2, 3], [2, 3], [2]].flatMap((slots) =>
      [0, 1, 2, 3].map((rows) => ({ places: slots, rows, error: dailyLimit })),
    ),
    { places: [1, 2, 3], rows: 1, error: 'database or disk is full' },
  ];

  it.each(cases)(
    'is quiet with $rows rows left at $places, and recovers: $error',
    async (limit) => {
      const cluster = await startCluster();
      await cluster.world.pass(5_000);
      const allow = refuseAfter(cluster, limit.rows, limit.places, limit.error);
      await cluster.world.settle(cluster.request(1, putOp('a', '2')));
      expect(await callsInAnHour(cluster)).toBeLessThan(150);
      allow();
      await cluster.world.pass(70 * minuteMs);
      const { lastIndex } = cluster.status(1);
      for (const slot of [1, 2, 3]) expect(cluster.status(slot).appliedIndex).toBe(lastIndex);
    },
  );
});
