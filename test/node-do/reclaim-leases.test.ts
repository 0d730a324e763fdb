// @module-tag long
/** The leases of deleted keys do not fill a tenant (docs/operate/tenants.md). */
import { expect, it } from 'vitest';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { thisCode } from '../../src/node-do/platform.ts';
import { bytes, del } from '../kv/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { hashAt, machineAt, startCluster } from '../sim/support.ts';

const settings = { quotaBytes: 256 * 1_024 };
const monthMs = 30n * 86_400_000n;

async function send(cluster: Cluster, value: Uint8Array): Promise<string> {
  const request = cluster.request(1, { case: 'command', value }, { operator: true });
  const { outcome } = await cluster.world.settle(request);
  return outcome.case === 'failure' ? outcome.value.error : String(outcome.case);
}

const signIn = (cluster: Cluster, key: string) =>
  send(cluster, encodeCommand({ case: 'ttlPut', value: { key: bytes(key), ttlMs: monthMs } }));

/** Creates and deletes sessions whose leases would take more than the quota. Returns the first error. */
async function churn(cluster: Cluster): Promise<string | null> {
  for (let n = 1; n <= 1_200; n += 1) {
    const outcome = await signIn(cluster, `s/${String(n).padStart(240, '0')}`);
    if (outcome !== 'response') return outcome;
    if (n % 20 === 0) await send(cluster, del({ key: bytes('s/'), rangeEnd: bytes('s0') }));
  }
  return null;
}

it('all members end the leases of deleted sessions, and keep the others', async () => {
  const cluster = await startCluster({ settings });
  await signIn(cluster, 'live');
  expect(await churn(cluster)).toBeNull();
  await cluster.world.pass(2_000);
  const machine = machineAt(cluster, 1);
  expect(machine.anyLease(BigInt(machine.leaseOfKey(bytes('live')) ?? 0))).not.toBeNull();
  expect(new Set([1, 2, 3].map((slot) => hashAt(cluster, slot))).size).toBe(1);
});

it('a tenant that they filled under rules 17 recovers after the upgrade', async () => {
  let code = { ...thisCode, rules: 17 };
  const cluster = await startCluster({ settings, size: 1, codeOf: () => code });
  expect(await churn(cluster)).toBe('NoSpace');
  code = thisCode;
  await cluster.world.pass(300_000);
  cluster.evictIdle();
  expect(await churn(cluster)).toBeNull();
});
