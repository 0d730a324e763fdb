/**
 * GET /metrics?place=node: one self-hosted node, with the members of all tenants on it. It calls no
 * tenant's member, and a sum over all nodes counts each event once.
 */

import { systemTenant } from '../../../src/common/protocol/member.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { abortAfter } from '../../../src/common/util/abort-after.ts';
import type { KeepAlive } from '../../../src/group/env.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { clusterMetrics } from '../../../src/router/metrics/cluster-metrics.ts';
import { nodeRouterMetrics } from '../../../src/router/metrics/router-metrics.ts';
import { family, type Sample } from '../../../src/router/metrics/text.ts';
import { localMembers, type MemberSample, processMetricsPath } from '../../common/local-members.ts';
import { joinedNodes, nodeList } from '../../common/node-list.ts';
import { nodeLoad } from '../../common/node-load.ts';
import { pingAllNodes } from '../../common/nodes.ts';

const processWithinMs = 5_000;

/** `server` is the binding to the `quorate serve` process. */
export async function nodeMetrics(
  env: RouterEnv,
  server: Pick<Fetcher, 'fetch'>,
  keepGoing: KeepAlive,
): Promise<string> {
  const [processText, nodes] = await Promise.all([processMetrics(server), peerMetrics(env)]);
  const members = localMembers();
  const registry = members.find(({ id }) => id === systemTenant);
  const clusterText = nodes.reportsCluster
    ? await clusterMetrics(env, registry?.revision ?? null, keepGoing)
    : '';
  return (
    processText +
    nodes.text +
    nodeRouterMetrics(env) +
    loadMetrics(env, members) +
    memberMetrics(members) +
    clusterText
  );
}

function processMetrics(server: Pick<Fetcher, 'fetch'>): Promise<string> {
  return abortAfter(processWithinMs, async (signal) => {
    const response = await server.fetch(`http://serve${processMetricsPath}`, { signal });
    const text = await response.text();
    if (!response.ok) throw new Error(`cannot measure the node's processes: ${text}`);
    return text;
  });
}

/**
 * Cluster-wide metrics are reported only by the lowest-numbered reachable node, and only if it
 * reaches a majority.
 */
async function peerMetrics(env: RouterEnv): Promise<{ text: string; reportsCluster: boolean }> {
  const list = nodeList(env);
  if (list === null) return { text: '', reportsCluster: true };
  const { unreachable: down, hasMajority } = await pingAllNodes(env);
  const nodes = joinedNodes(list);
  const samples = nodes.map(
    ({ name, number }): Sample => [{ peer: name }, Number(!down.includes(number))],
  );
  const help = '1 if this node can reach the peer. Every node also lists itself.';
  const reachable = nodes.map(({ number }) => number).filter((number) => !down.includes(number));
  return {
    text: family('quorate_node_reachable', 'gauge', help, samples),
    reportsCluster: hasMajority && Math.min(...reachable) === configOf(env).node,
  };
}

/** The node's load and its refusals. A tenant without a member on this node is named by its ID. */
function loadMetrics(env: RouterEnv, members: readonly MemberSample[]): string {
  const { admission } = env.routing;
  const names = new Map(members.map(({ id, name }) => [id, name]));
  // A counter that starts at 0 lets Prometheus see the first refusals.
  const zeros = members.flatMap(({ id, name }) => (name === null ? [] : [[id, 0] as const]));
  const refusals = [...new Map([...zeros, ...(admission?.refusals() ?? [])])].map(
    ([id, count]): Sample => [{ tenant: names.get(id) ?? id, id }, count],
  );
  return [
    family(
      'quorate_node_event_loop_delay_seconds',
      'gauge',
      'How late the thread runs. It is 0 while the node has little to do.',
      [[{}, nodeLoad().delayMs / 1_000]],
    ),
    family('quorate_node_queued_requests', 'gauge', 'Requests that are waiting to be admitted.', [
      [{}, admission?.waiting() ?? 0],
    ]),
    family(
      'quorate_tenant_refused_total',
      'counter',
      'Requests that this node refused because of overload.',
      refusals,
    ),
  ].join('');
}

const counters = [
  ['requests', 'Requests for data and lease renewals that this member served.'],
  ['writes', 'Writes that this member proposed as the leader.'],
  ['timeouts', 'Reads and writes that timed out, or whose outcome is unknown.'],
  ['elections', 'Elections that this member started.'],
] as const;

const gauges = [
  ['is_leader', '1 if the member is the leader.', 'isLeader'],
  ['leaderless', '1 while the member is searching for a leader.', 'isLeaderless'],
  ['size_bytes', 'Size of the database without the Raft log.', 'sizeBytes'],
  [
    'reclaimable_bytes',
    'History that a nearly full tenant can compact by itself.',
    'reclaimableBytes',
  ],
  ['quota_bytes', 'Storage quota of the tenant.', 'quotaBytes'],
  ['commit_seconds', 'How long recent commits took to become durable.', 'commitSeconds'],
  [
    'slow_link_seconds',
    'Round-trip time of the slowest link to another member, or 0 if none is slow.',
    'slowLinkSeconds',
  ],
  [
    'overdue_call_seconds',
    'For how long the oldest scheduled call has been due, or 0. Held and failed calls do not count.',
    'overdueCallSeconds',
  ],
] as const;

function memberMetrics(members: readonly MemberSample[]): string {
  const labeled = members.flatMap((member) => {
    const { name: tenant, id, place } = member;
    const overdueCallSeconds = Math.max(0, dateMs() - member.firstCallDueMs) / 1_000;
    return tenant === null
      ? []
      : [
          [
            { tenant, id, place },
            { ...member, overdueCallSeconds },
          ] as const,
        ];
  });
  const samples = (field: (typeof counters)[number][0] | (typeof gauges)[number][2]) =>
    labeled
      .filter(([, member]) => member[field] !== null)
      .map(([labels, member]): Sample => [labels, Number(member[field])]);
  const alarms = labeled.flatMap(([labels, member]) =>
    member.alarms.map((alarm): Sample => [{ ...labels, alarm }, 1]),
  );
  return [
    ...counters.map(([name, help]) =>
      family(`quorate_tenant_${name}_total`, 'counter', help, samples(name)),
    ),
    ...gauges.map(([name, help, field]) =>
      family(`quorate_member_${name}`, 'gauge', help, samples(field)),
    ),
    family('quorate_member_alarm', 'gauge', 'Present while the alarm is raised.', alarms),
  ].join('');
}
