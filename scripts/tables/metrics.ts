/**
 * The tables of metrics, with the help text that a scrape returns. A scrape leaves out metrics that
 * have no samples, so each view gets fake data in which every metric has one.
 */

import { Metrics } from '../../etcd/node/bridge/metrics.ts';
import { addEtcdRoutes } from '../../etcd/worker/routes.ts';
import { registerMember } from '../../self-hosted/common/local-members.ts';
import { processMetrics } from '../../self-hosted/node/serving/process-metrics.ts';
import { nodeMetrics } from '../../self-hosted/worker/parts/node-metrics.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { newCounters } from '../../src/node-do/counters.ts';
import { createRouter } from '../../src/router/app.ts';
import { clusterMetrics, snapshotMetrics } from '../../src/router/metrics/cluster-metrics.ts';
import { fakeMembers, success } from '../../test/router/support/members.ts';
import { memberStatusOf } from '../../test/router/support/metrics.ts';
import { code, prose, table } from './markdown.ts';

const views = {
  bridge: () => new Metrics(() => 0).registry.metrics(),
  members: () => scrape(''),
  nodes: scrapeNode,
  registry: scrapeRegistry,
  routers: async () => (await scrape('?place=none')) + (await scrape('?place=tenants')),
};
type View = keyof typeof views;

/** A view includes these others, which have tables of their own. */
const includes: Partial<Record<View, readonly View[]>> = {
  members: ['routers'],
  nodes: ['routers', 'registry'],
};

/** The pages explain these labels once, and the others in the table. */
const commonLabels = /^(tenant|id|place|isolate|le|grpc_.*)$/;

export async function metricTable(view: string): Promise<string> {
  const metrics = metricsIn(await views[view as View]());
  for (const other of includes[view as View] ?? [])
    for (const name of metricsIn(await views[other]()).keys()) metrics.delete(name);
  const rows = [...metrics].sort(([a], [b]) => (a < b ? -1 : 1));
  return table(
    ['Metric', 'Description'],
    rows.map(([name, description]) => [code(name), description]),
  );
}

/** Maps each name to its description. */
function metricsIn(page: string): Map<string, string> {
  const families = [...page.matchAll(/^# HELP (\S+) (.+)\n.+\n(?:\w+\{(.*)\})?/gm)];
  return new Map(
    families.map(([, name = '', help = '', pairs = '']) => {
      const labels = (pairs.match(/\w+(?==")/g) ?? []).filter((label) => !commonLabels.test(label));
      const by = labels.length > 0 ? ` By ${labels.map(code).join(' and ')}.` : '';
      return [name, prose(help) + by];
    }),
  );
}

async function scrape(query: string): Promise<string> {
  const fake = fakeMembers(success);
  fake.onOtherRequest = (name) =>
    Response.json({ ...memberStatusOf(name, newCounters()), commitMs: 0 });
  const app = createRouter('', addEtcdRoutes);
  await app.request('/v3/kv/range', { method: 'POST', body: '{"key":"YQ=="}' }, fake.env);
  return (await app.request(`/metrics${query}`, {}, fake.env)).text();
}

function scrapeNode(): Promise<string> {
  const gauges = registerMember('metric-tables' as TenantId, 1, newCounters());
  Object.assign(gauges, { name: 'a', sizeBytes: 0, commitSeconds: 0, alarms: ['NOSPACE'] });
  const node = {
    workerdPid: process.pid,
    dataDirectory: '.',
    certificateFiles: { 'cert-file': '' },
    loaded: { client: null, peer: null },
  };
  const nodes = [{ number: 1, name: 'a', url: '' }];
  const NODES = JSON.stringify({ version: 1, next: 2, ring: [{ node: 1, since: 1 }], nodes });
  const env = { ...fakeMembers(success).env, NODES, NODE: '1' };
  // Only Linux can count a process's open files.
  const server = { fetch: async () => new Response(await processMetrics(node, () => 1)) };
  return nodeMetrics(env, server, () => {}).finally(() => {
    gauges.hasStopped = true;
  });
}

async function scrapeRegistry(): Promise<string> {
  const { env } = fakeMembers(success);
  const snapshot = {
    records: [{ tenant: { name: 'a', id: 'a', state: 'deleted' } }],
    reports: new Map(),
    notes: new Map([['a', { last: { atMs: 1 }, fault: { times: 9 } }]]),
    registryReasons: [],
    backupsDueMs: 0,
  };
  return (await clusterMetrics(env, null, () => {})) + snapshotMetrics(env, snapshot as never, []);
}
