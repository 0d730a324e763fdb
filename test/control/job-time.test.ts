/** Jobs that need more time than one step has. */

import { expect, test, vi } from 'vitest';
import { nodeControl } from '../../self-hosted/worker/control/control.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { backupReconciler } from '../../src/control/backups/round.ts';
import { stepMsMin } from '../../src/control/jobs/budget.ts';
import { dueKey, jobIds } from '../../src/control/jobs/job.ts';
import { commit } from '../../src/control/registry.ts';
import { drillReconciler } from '../../src/control/tenants/scratch.ts';
import { remainingMs, startDeadline } from '../../src/group/deadline.ts';
import { type Deployment, minute } from '../sim/disaster.ts';
import { captureLog, deployed } from './recovery.ts';

const log = captureLog();

/** Only a self-hosted server rebalances. */
const selfHosted = { SERVING_SINCE: '1' };

const envOf = (site: Deployment) => site.envOf(site.group('_system').instance(1));

async function schedule(site: Deployment, keys: readonly string[]) {
  await site.must('GET', '/admin/backups/status');
  site.group('_system').instance(1).begin(0);
  const context = { env: envOf(site), deadline: startDeadline(null, steadyMs()) };
  const put = keys.map((key) => [key, ''] as const);
  await site.world.settle(commit(context, { unchanged: [], put, drop: [] }));
}

test('no step starts with less than its minimum budget after other jobs have run', async () => {
  const site = await deployed([], selfHosted);
  const budgets: number[] = [];
  vi.spyOn(nodeControl, 'rebalance').mockImplementation(async ({ deadline }) => {
    budgets.push(remainingMs(deadline));
    await site.sleep(24_000);
    return { status: 'done' };
  });
  const keys = Array.from({ length: 9 }, (_, at) => dueKey(Date.now() - at, jobIds.rebalance));
  await schedule(site, keys);
  await site.world.pass(minute);
  expect(site.registryKeys('due/')).toEqual([]);
  expect(Math.min(...budgets)).toBeGreaterThanOrEqual(stepMsMin);
});

test('a member runs each job of a backlog once, and at most eight at a time', {
  tags: 'long',
}, async () => {
  const site = await deployed([]);
  let [steps, active, activeMax] = [0, 0, 0];
  vi.spyOn(drillReconciler, 'reconcile').mockImplementation(async () => {
    activeMax = Math.max(activeMax, ++active);
    await site.sleep(2_000 + 200 * ++steps);
    active -= 1;
    return { status: 'done' };
  });
  const keys = Array.from({ length: 30 }, (_, at) =>
    dueKey(Date.now() - at, jobIds.drill(`${at}`)),
  );
  await schedule(site, keys);
  await site.world.pass(minute / 2);
  expect([steps, activeMax, site.registryKeys('due/')]).toEqual([30, 8, []]);
});

test('rebalancing jobs share a step, and one that is due later waits for its own', async () => {
  const site = await deployed([], selfHosted);
  const events: string[] = [];
  vi.spyOn(nodeControl, 'rebalance').mockImplementation(async () => {
    events.push('start');
    // The alarm starts another run after a minute.
    await site.sleep(70_000);
    events.push('end');
    return { status: 'done' };
  });
  await schedule(
    site,
    [-2, -1, 5_000].map((ms) => dueKey(Date.now() + ms, jobIds.rebalance)),
  );
  await site.world.pass(3 * minute);
  expect([events, site.registryKeys('due/')]).toEqual([['start', 'end', 'start', 'end'], []]);
});

test('an exclusive job is not run twice at once, although its step outlasts the first claim', async () => {
  const site = await deployed([]);
  const step = vi.spyOn(backupReconciler, 'reconcile').mockImplementation(async () => {
    await site.sleep(150_000);
    return { status: 'done' };
  });
  await site.backUp();
  await site.world.pass(5 * minute);
  expect([step.mock.calls.length, site.registryKeys('due/'), log]).toEqual([1, [], []]);
});

test('rebalancing reaches the last of 3,000 tenants, and partial progress is not a failure', {
  tags: 'long',
}, async () => {
  const site = await deployed([], selfHosted);
  const names = Array.from({ length: 3_000 }, (_, at) => `tenant-${at}`);
  const checked = new Set<string>();
  const slowMember = (name: string) => ({
    async fetch() {
      checked.add(name.split('/')[0] as string);
      await site.sleep(25);
      return Response.json({ place: 1, born: false, voters: [], learners: [], outgoing: [] });
    },
  });
  const node = { number: 1, name: 'a', url: 'http://a' };
  const cluster = {
    NODE: '1',
    NODES: JSON.stringify({ version: 1, next: 2, ring: [{ node: 1, since: 1 }], nodes: [node] }),
    NOTES: { fetch: async () => ({ ok: true, json: async () => names.map((name) => ({ name })) }) },
  };
  const { rebalance } = nodeControl;
  const step = vi.spyOn(nodeControl, 'rebalance').mockImplementation((context, job) => {
    const real = context.env.RAFT_NODE;
    const get = (name: string) =>
      name.startsWith('tenant-') ? slowMember(name) : real.get(name as never);
    // Unlike spreading, this drops the parsed configuration, which lacks the cluster.
    const variables = Object.fromEntries(Object.entries(context.env));
    const env = { ...variables, ...cluster, RAFT_NODE: { ...real, get } };
    return rebalance({ ...context, env: env as never }, job);
  });
  await schedule(site, [dueKey(Date.now(), jobIds.rebalance)]);
  await site.world.pass(minute);
  expect(step.mock.calls.length).toBeGreaterThan(1);
  expect(names.filter((name) => !checked.has(name))).toEqual([]);
  expect([site.registryKeys('due/'), log]).toEqual([[], []]);
});
