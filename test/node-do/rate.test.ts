/**
 * The leader enforces a tenant's `requests_per_second`, which does not block changes to the tenant
 * itself.
 */
import { expect, it } from 'vitest';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { tenantChange } from '../kv/tenant/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { getOp, keepAliveOp, putOp, startCluster } from '../sim/support.ts';

type Op = MemberRequest['op'];
const operator = { operator: true };

function limit(revision: bigint, requestsPerSecond: number): Op {
  const value = { revision, tenantId: 'acme', requestsPerSecond };
  return { case: 'command', value: tenantChange({ case: 'applySettings', value }) };
}

/** How many of the requests are refused for the limit, when all are sent at once. */
async function refusedOf(cluster: Cluster, ops: readonly Op[]): Promise<number> {
  const pending = ops.map((op) => cluster.request(1, op, operator));
  const replies = await cluster.world.settle(Promise.all(pending));
  const failures = replies.flatMap(({ outcome }) =>
    outcome.case === 'failure' ? [outcome.value] : [],
  );
  for (const { error, retryAfterMs, outcomeUnknown } of failures) {
    expect([error, outcomeUnknown]).toEqual(['RateLimited', false]);
    expect(retryAfterMs).toBeGreaterThan(0);
    expect(retryAfterMs).toBeLessThanOrEqual(1_000);
  }
  return failures.length;
}

it('limits reads and writes per second, limits keep-alives separately, and still accepts settings', async () => {
  const cluster = await startCluster();
  expect(await refusedOf(cluster, [limit(1n, 3)])).toBe(0);
  const calls = [getOp('a'), putOp('a', '1'), getOp('b'), putOp('b', '2'), getOp('c')];
  expect(await refusedOf(cluster, calls)).toBe(2);
  const renewal = keepAliveOp(7n);
  expect(await refusedOf(cluster, [renewal, renewal, renewal])).toBe(0);
  expect(await refusedOf(cluster, [renewal])).toBe(1);
  await cluster.world.pass(1_000);
  expect(await refusedOf(cluster, calls.slice(0, 3))).toBe(0);
  expect(await refusedOf(cluster, [limit(2n, 0)])).toBe(0);
  expect(await refusedOf(cluster, [...calls, ...calls])).toBe(0);
});

it('counts increments, updates and puts with a TTL', async () => {
  const cluster = await startCluster();
  await refusedOf(cluster, [limit(1n, 1)]);
  const key = Uint8Array.of(1);
  const commands = [
    encodeCommand({ case: 'ttlPut', value: { key, ttlMs: 60_000n } }),
    encodeCommand({ case: 'increment', value: { increments: [{ key }] } }),
    encodeCommand({ case: 'update', value: { txn: {} } }),
  ];
  const calls = commands.map((value): Op => ({ case: 'command', value }));
  expect(await refusedOf(cluster, [getOp('a'), ...calls])).toBe(3);
});
