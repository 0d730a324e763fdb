/**
 * The metrics of this isolate's router. A deployment has many isolates, and any of them may serve a
 * scrape. The label `isolate` separates their series, so that no counter appears to decrease.
 */

import { rpcLabels } from '../../common/etcd/rpcs.ts';
import { etcdSeries } from '../../common/etcd/version.ts';
import { memoryBudget } from '../../common/memory/budget.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { spanCounts } from '../../common/tracing/otlp.ts';
import { counters, requestCounts } from '../../group/counters.ts';
import type { RouterEnv } from '../env.ts';
import { countsOf, durationBounds, type RpcCounts, totalRpcCounts } from '../http/rpc-counts.ts';
import { isDiskFull } from '../node-reports.ts';
import { type Distribution, family, histogram, type Labels, type Sample } from './text.ts';

let isolateName = '';

/** Generated at the first request, because the platform provides no random numbers before then. */
function isolate(): string {
  isolateName ||= crypto.randomUUID().slice(0, 8);
  return isolateName;
}

export function routerMetrics(env: RouterEnv, tenant: TenantId): string {
  return (
    isolateMetrics(env, { isolate: isolate() }) +
    tenantRpcMetrics(tenant, { tenant, isolate: isolate() })
  );
}

/** A self-hosted node has one isolate. The calls of all tenants are summed, which keeps the series few. */
export function nodeRouterMetrics(env: RouterEnv): string {
  return isolateMetrics(env, {}) + rpcMetrics(totalRpcCounts(), {});
}

const totals = [
  ['attempts', 'Requests sent to members.', () => counters.attempts],
  ['redirects', 'Responses that redirected to another member.', () => counters.redirects],
  ['faults', 'Requests to members that received no response.', () => counters.faults],
  ['unknown_outcomes', 'Writes whose outcome is unknown.', () => counters.unknownOutcomes],
  ['memory_waits', 'Times that a request waited for memory.', () => memoryBudget().waits],
  ['memory_timeouts', 'Waits for memory that timed out.', () => memoryBudget().rejections],
  ['spans_sent', 'Spans accepted by the collector.', () => spanCounts.sent],
  ['spans_dropped', 'Spans that could not be exported.', () => spanCounts.dropped],
] as const;

function isolateMetrics(env: RouterEnv, labels: Labels): string {
  const requests = [...requestCounts()].map(([label, count]): Sample => {
    const [surface = '', status = ''] = label.split(' ');
    return [{ ...labels, surface, status }, count];
  });
  return [
    family('etcd_cluster_version', 'gauge', 'Version of the etcd API served on /v3.', [
      [{ cluster_version: etcdSeries }, 1],
    ]),
    family(
      'quorate_router_requests_total',
      'counter',
      'Requests received, across all tenants.',
      requests,
    ),
    family('quorate_router_disk_full', 'gauge', "1 if this node's disk is full.", [
      [labels, isDiskFull(env) ? 1 : 0],
    ]),
    memoryMetrics(labels),
    ...totals.map(([name, help, read]) =>
      family(`quorate_router_${name}_total`, 'counter', help, [[labels, read()]]),
    ),
  ].join('');
}

function memoryMetrics(labels: Labels): string {
  const budget = memoryBudget();
  budget.sweep();
  const used: Sample[] = [
    [{ ...labels, use: 'caches' }, budget.caches.bytes + budget.memtables.bytes],
    [{ ...labels, use: 'requests' }, budget.heldBytes],
  ];
  return (
    family('quorate_router_memory_budget_bytes', 'gauge', 'Size of the memory budget.', [
      [labels, budget.bytes],
    ]) +
    family(
      'quorate_router_memory_used_bytes',
      'gauge',
      'Memory that is drawn from the budget.',
      used,
    )
  );
}

function tenantRpcMetrics(tenant: TenantId, labels: Labels): string {
  const { rpcs, health } = countsOf(tenant);
  return [
    rpcMetrics([...rpcs.values()], labels),
    family('etcd_server_health_success', 'counter', 'Successful /health checks.', [
      [labels, health.success],
    ]),
    family('etcd_server_health_failures', 'counter', 'Failed /health checks.', [
      [labels, health.failure],
    ]),
  ].join('');
}

function rpcMetrics(counted: readonly RpcCounts[], labels: Labels): string {
  const labelsOf = ({ rpc }: RpcCounts): Labels => ({
    ...labels,
    ...rpcLabels(rpc),
  });
  const started = counted.map((counts): Sample => [labelsOf(counts), counts.started]);
  const handled = counted.flatMap((counts) =>
    [...counts.handled].map(
      ([grpc_code, count]): Sample => [{ ...labelsOf(counts), grpc_code }, count],
    ),
  );
  const durations = counted
    .filter(({ rpc }) => rpc.method.methodKind === 'unary')
    .map(
      (counts): Distribution => ({
        labels: labelsOf(counts),
        classes: counts.durations,
        sum: counts.seconds,
      }),
    );
  return [
    family('grpc_server_started_total', 'counter', 'RPCs started on /v3.', started),
    family('grpc_server_handled_total', 'counter', 'RPCs completed on /v3.', handled),
    histogram(
      'grpc_server_handling_seconds',
      'Duration of unary RPCs on /v3.',
      durationBounds,
      durations,
    ),
  ].join('');
}
