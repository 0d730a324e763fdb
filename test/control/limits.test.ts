/**
 * Background work stays within the limits of Cloudflare's free plan. The fleet fails a test at the
 * first call beyond them (Cluster.countCall).
 */
import { afterEach, expect, test } from 'vitest';
import { systemTenant, type TenantId } from '../../src/common/protocol/member.ts';
import { NotSent } from '../../src/common/protocol/not-sent.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { limited } from '../../src/common/runtime/subrequests.ts';
import { readRow } from '../../src/control/registry.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { memberStub } from '../../src/group/post.ts';
import { Fleet } from '../sim/fleet.ts';
import { NodeSql } from '../support/node-sql.ts';
import { restoreClock } from '../support/real-clock.ts';

const other = 'other' as TenantId;

afterEach(restoreClock);

/** Returns a fleet with one tenant, and the registry's object in `slot`, just woken by an alarm. */
async function registryMember(slot: number) {
  const fleet = new Fleet(1);
  await fleet.world.settle(fleet.request('PUT', '/admin/tenants/acme'));
  const registry = fleet.group(systemTenant);
  registry.fireAlarm(slot);
  const instance = registry.instance(slot);
  return { fleet, registry, life: instance, env: fleet.envOf(instance) };
}

test.each([
  ['the leader', 1],
  ['a follower', 2],
])('a job at %s queries the registry 60 times in a row', async (_, slot) => {
  const { fleet, registry, env } = await registryMember(slot);
  const { term } = registry.status(1);
  const job = async () => {
    const context = { env, deadline: startDeadline(25_000, steadyMs()) };
    for (let n = 0; n < 60; n += 1) expect(await readRow(context, 'absent')).toBeNull();
  };
  await fleet.world.settle(job());
  expect(Math.max(...registry.traffic.map(({ depth }) => depth))).toBeLessThanOrEqual(8);
  expect(registry.status(1)).toMatchObject({ role: 'leader', term });
});

test('a job makes 3,000 calls to a tenant, which never calls back', { tags: 'long' }, async () => {
  const { fleet, registry, env } = await registryMember(1);
  const job = async () => {
    for (let n = 0; n < 3_000; n += 1) await memberStub(env, other, 1).fetch('http://member/');
  };
  const { fired } = registry.alarms(1);
  await fleet.world.settle(job());
  expect(fleet.group(other).traffic).toHaveLength(3_000);
  expect(registry.alarms(1).fired - fired).toBeLessThanOrEqual(7);
});

test('a job makes 200 calls to the Internet at once', async () => {
  const { fleet, registry, life: instance, env } = await registryMember(1);
  const network = limited(env, 'external', {
    async fetch(n: number) {
      registry.countCall(instance.meter, 'external');
      await fleet.sleep(20);
      return n;
    },
  });
  const numbers = Array.from({ length: 200 }, (_, n) => n);
  expect(await fleet.world.settle(Promise.all(numbers.map(network.fetch)))).toEqual(numbers);
});

test('a call that waits for an alarm that never fires fails, and is never sent', async () => {
  const { fleet, registry, life: instance, env } = await registryMember(1);
  await fleet.world.pass(5_000);
  registry.dropAlarm = () => true;
  instance.begin(7);
  const call = memberStub(env, other, 1).fetch('http://member/');
  await expect(fleet.world.settle(call)).rejects.toThrow(NotSent);
  registry.fireAlarm(1);
  await fleet.world.pass(1_000);
  expect(fleet.group(other).traffic).toEqual([]);
});

test('16 tenants report their usage, and are deleted and purged by the registry', {
  tags: 'long',
}, async () => {
  const fleet = new Fleet(1, { KEEP_DELETED_DAYS: '1' });
  fleet.reportsUsage = true;
  const send = (method: string, path: string) => fleet.world.settle(fleet.request(method, path));
  for (let n = 0; n < 16; n += 1) {
    expect((await send('PUT', `/admin/tenants/t${n}`))?.status).toBe(201);
    expect((await send('DELETE', `/admin/tenants/t${n}`))?.status).toBeLessThan(300);
  }
  const tenants = [...fleet.groups.keys()].filter((id) => id !== systemTenant);
  const remaining = () => tenants.filter((id) => fleet.newestOf(id) !== null);
  expect(remaining()).toHaveLength(16);
  await fleet.world.pass(24 * 3_600_000 + 30_000);
  expect(remaining()).toEqual([]);
});

test('a usage report that conflicts with a change of its tenant is not lost', {
  tags: 'long',
}, async () => {
  const fleet = new Fleet(1);
  const send = (method: string, body?: object) =>
    fleet.world.settle(fleet.request(method, '/admin/tenants/acme', body));
  await send('PUT');
  const report = {
    name: 'acme',
    id: 'acme' as TenantId,
    members: [1, 2, 3],
    quotaBytes: 1e9,
    alarms: [],
    silent: [],
  };
  // Each delay lets the change overtake the report at a different step.
  for (let delayMs = 0; delayMs < 30; delayMs += 3) {
    const change = fleet.request('PATCH', '/admin/tenants/acme', {
      labels: { delay: `${delayMs}` },
    });
    await fleet.world.pass(delayMs);
    const group = fleet.group('acme');
    group.fireAlarm(1);
    const usage = {
      ...report,
      atMs: Date.now(),
      bytes: 2 ** (delayMs + 10),
      revision: delayMs + 2,
    };
    await fleet.world.settle(
      Promise.all([change, reportUsage(fleet.envOf(group.instance(1)), usage)]),
    );
    expect((await send('GET'))?.json.usage).toMatchObject({ bytes: usage.bytes });
  }
});

test("the tests' SQLite refuses what a Durable Object's would", () => {
  const sql = new NodeSql();
  sql.run('CREATE TABLE t (a, b)');
  const blob = new Uint8Array(1_100_000);
  const ones = new Array<number>(101).fill(1);
  expect(() => sql.run('INSERT INTO t VALUES (?, ?)', blob, blob)).toThrow('too big');
  expect(() => sql.all(`SELECT ${ones.map(() => '?').join('+')}`, ...ones)).toThrow('variables');
  expect(() => sql.all(`SELECT '${'é'.repeat(50_000)}'`)).toThrow('too long');
  sql.run('INSERT INTO t VALUES (?, ?), (?, ?)', blob, 1, blob, 2);
  expect(sql.first('SELECT count(*) FROM t')).toEqual([2]);
});
