/** The control plane on a node whose clock is wrong (consensus rule 21). The members' clocks are right. */
import { expect, test } from 'vitest';
import { systemTenant } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { duePrefix, parseJobKey } from '../../src/control/jobs/job.ts';
import { prefixEnd, readPage } from '../../src/control/registry.ts';
import { runDueJobs } from '../../src/control/runner.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { listOf, Nodes, path } from './cluster.ts';

const yearMs = 365 * dayMs;
const tokens = '/t/acme/v1/tokens';

async function start(): Promise<Nodes> {
  const SERVING_TIME = { fetch: async () => new Response('0') } as never;
  const options = { groups: { tellsClockSet: true } };
  const nodes = new Nodes(listOf(3), { SERVING_TIME, SERVING_SINCE: '1' }, options);
  // Virtual time begins in 1970.
  await nodes.world.pass(2 * yearMs);
  await nodes.start();
  expect((await nodes.call('PUT', path, {}))?.status).toBe(201);
  return nodes;
}

async function withClock<T>(aheadMs: number, work: () => Promise<T>): Promise<T> {
  const { now } = Date;
  Date.now = () => now() + aheadMs;
  return work().finally(() => {
    Date.now = now;
  });
}

const undelete = async (nodes: Nodes, id: string) =>
  (await nodes.call('POST', `${path}/undelete`, { id }))?.status;

test.each([-yearMs, yearMs])('a router that is off by %i ms keeps a deleted tenant', async (ms) => {
  const nodes = await start();
  const { json } = (await withClock(ms, () => nodes.call('DELETE', path))) ?? {};
  expect(json).toMatchObject({ state: 'deleted' });
  expect(Math.round((Date.parse(json.purge_at) - Date.now()) / dayMs)).toBe(7);
  await nodes.world.pass(120_000);
  expect(await undelete(nodes, json.id)).toBe(200);
});

test('a fast node runs no jobs', async () => {
  const nodes = await start();
  const { json } = (await nodes.call('DELETE', path)) ?? {};
  const registry = nodes.group(systemTenant);
  await nodes.world.pass(1_000);
  const { revision } = registry.status(1);
  const env = nodes.envOf(registry.instance(1));
  await withClock(yearMs, () => nodes.world.settle(runDueJobs(env, new Map())));
  expect(registry.status(1).revision).toBe(revision);
  expect(await undelete(nodes, json.id)).toBe(200);
});

test('a token from a fast router has the right dates', async () => {
  const nodes = await start();
  const created = await withClock(yearMs, () => nodes.call('POST', tokens, { scope: 'read' }));
  expect(Math.abs(Date.parse(created?.json.created_at) - Date.now())).toBeLessThan(2_000);
});

test('a job from a fast router is due on time', async () => {
  const nodes = await start();
  const registry = nodes.group(systemTenant);
  // The request finishes the job itself, so the test reads the revision that requested it.
  const revision = Number(registry.status(1).revision) + 1;
  await withClock(yearMs, () => nodes.call('PATCH', path, { state: 'suspended' }));
  const env = nodes.envOf(registry.instance(1));
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const page = readPage(context, duePrefix, prefixEnd(duePrefix), 100, { revision });
  const jobs = (await nodes.world.settle(page)).rows.map(({ key }) => parseJobKey(key));
  const { dueMs = 0 } = jobs.find(({ kind }) => kind === 'tenant') ?? {};
  expect(Math.round((dueMs - Date.now()) / 60_000)).toBe(1);
});
