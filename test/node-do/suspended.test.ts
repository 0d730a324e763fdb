/** How the members of a suspended tenant handle lease requests. */
import { create } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import { LeaseLeasesRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { TenantSettings_State as State } from '../../src/common/gen/tenant_pb.js';
import { tenantChange } from '../kv/tenant/support.ts';
import { grant, keepAliveOp, startCluster, timeToLive, timeToLiveOp } from '../sim/support.ts';

type Op = MemberRequest['op'];

function settings(revision: bigint, state: State): Op {
  const value = { revision, tenantId: 'acme', state };
  return { case: 'command', value: tenantChange({ case: 'applySettings', value }) };
}

it('lease requests to a suspended tenant are refused, and leases have their full TTL afterwards', async () => {
  const cluster = await startCluster();
  const send = (op: Op) => cluster.world.settle(cluster.request(1, op, { operator: true }));
  const list: Op = { case: 'leaseLeases', value: create(LeaseLeasesRequestSchema) };
  await send(settings(1n, State.SUSPENDED));
  expect((await send(list)).outcome).toMatchObject({ value: { error: 'TenantSuspended' } });
  await send(settings(2n, State.ACTIVE));
  await grant(cluster, 1, 7n, 10);
  await send(settings(3n, State.SUSPENDED));
  await cluster.world.pass(60_000);
  for (const op of [timeToLiveOp(7n), timeToLiveOp(7n, true), keepAliveOp(7n), list])
    expect((await send(op)).outcome).toMatchObject({ value: { error: 'TenantSuspended' } });
  await send(settings(4n, State.ACTIVE));
  expect(await timeToLive(cluster, 1, 7n)).toMatchObject({ grantedTTL: 10n });
  expect((await timeToLive(cluster, 1, 7n)).TTL).toBeGreaterThan(8n);
});
