// @module-tag long
/** Workers stop a chain of calls that is deeper than 16 (src/node-do/peers/peers.ts). */
import { expect, it } from 'vitest';
import { getOp, putOp, startCluster } from '../sim/support.ts';

it.each([3, 5] as const)('no chain of calls between %i members is deeper than 8', async (size) => {
  const cluster = await startCluster({
    size,
    latencyMs: (from, to) => 1 + ((from * 7 + to * 3) % 5),
  });
  const reads = [];
  const writes = [];
  // Without a bound, writes at all five members and reads beside them make chains of 15 calls.
  for (let round = 0; round < 600; round += 1) {
    const slot = 1 + (round % size);
    reads.push(cluster.request(slot, getOp('a'), { readHere: true }));
    if (round % 4 === 0) writes.push(cluster.request(slot, putOp('a', `${round}`)));
    await cluster.world.pass(round % 3);
  }
  const replies = await cluster.world.settle(Promise.all(reads));
  await cluster.world.settle(Promise.all(writes));
  expect(new Set(replies.map(({ outcome }) => outcome.case))).toEqual(new Set(['response']));
  const depths = cluster.traffic.map(({ depth }) => depth);
  expect(Math.max(...depths)).toBeGreaterThan(3);
  expect(Math.max(...depths)).toBeLessThanOrEqual(8);
});
