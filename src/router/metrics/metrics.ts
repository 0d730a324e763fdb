/**
 * GET /metrics in Prometheus' text format: this isolate's router metrics, and the metrics of each
 * member of the tenant. `?place=2` returns only that member, like a scrape of one etcd member, or
 * 503 if it is unreachable. `?place=none` returns only the router and wakes no member.
 * `?place=tenants` returns the registry's view of all tenants, and `?place=node` a self-hosted
 * node.
 */

import { isDefaultId, type TenantId, withMetrics } from '../../common/protocol/member.ts';
import { attentionReasons } from '../../common/protocol/responses/tenant.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RegistryError } from '../../control/registry.ts';
import { readRegistryHealth, registryReasonsOf } from '../../control/registry-attention.ts';
import { surveyNearRegistry } from '../../control/survey/remote.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { KeepAlive } from '../../group/env.ts';
import { groupStatus, isInitialized, memberStatus } from '../../group/status.ts';
import type { RouterEnv } from '../env.ts';
import { acceptsGzip } from '../http/accept.ts';
import { etcdHeaders, getOnly, plainText } from '../http/headers.ts';
import { rawQuery, type Site } from '../http/path.ts';
import { nodeReportsOf } from '../node-reports.ts';
import { memberMetrics } from './member-metrics.ts';
import { routerMetrics } from './router-metrics.ts';
import { family, type Sample } from './text.ts';

const contentType = 'text/plain; version=0.0.4; charset=utf-8; escaping=underscores';
const withMetricsHeader = { [withMetrics]: '1' };
const slotPattern = /^[1-9][0-9]{0,3}$/;

export async function serveMetrics(
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: Site,
  keepGoing: KeepAlive,
): Promise<Response> {
  if (request.method !== 'GET' && request.method !== 'HEAD') return getOnly();
  const target = new URLSearchParams(rawQuery(request.url)).get('place');
  if (target === 'none') return metricsResponse(request, routerMetrics(env, tenant));
  const seesDeployment = isDefaultId(tenant) && !site.isConfined;
  if (target === 'tenants' && seesDeployment) {
    const text = await tenantMetrics(env).catch(ignoreRegistryError);
    return text === null
      ? plainText('the tenant registry is unavailable\n', 503)
      : metricsResponse(request, text);
  }
  if (target === 'node' && seesDeployment) {
    const text = await nodeReportsOf(env)?.metrics(env, keepGoing);
    return text === undefined
      ? plainText('place=node is available only under quorate serve\n', 400)
      : metricsResponse(request, text);
  }
  if (target === null) {
    const registryText = seesDeployment ? tenantMetrics(env).catch(ignoreRegistryError) : null;
    const groupText = await groupMetrics(env, tenant);
    return metricsResponse(
      request,
      routerMetrics(env, tenant) + groupText + ((await registryText) ?? ''),
    );
  }
  if (!slotPattern.test(target))
    return plainText('place must be a member ID, none, tenants or node\n', 400);
  const status = await memberStatus(env, tenant, Number(target), withMetricsHeader);
  if (!('born' in status)) return plainText(`the member is unreachable: ${status.error}\n`, 503);
  if (!status.born) return plainText('no member has this ID\n', 503);
  return metricsResponse(
    request,
    memberMetrics([status], () => ({ tenant })),
  );
}

function ignoreRegistryError(error: unknown): null {
  if (error instanceof RegistryError) return null;
  throw error;
}

async function groupMetrics(env: RouterEnv, tenant: TenantId): Promise<string> {
  const { members } = await groupStatus(env, tenant, withMetricsHeader);
  const initialized = members.filter(isInitialized);
  const up = members.map(
    (member): Sample => [{ tenant, place: member.place }, 'born' in member ? 1 : 0],
  );
  return (
    family('quorate_member_up', 'gauge', '1 if the member responded to this scrape.', up) +
    memberMetrics(initialized, ({ place }) => ({ tenant, place }))
  );
}

/**
 * Compresses the response if the client accepts gzip. Prometheus does, and metrics compress well.
 */
function metricsResponse(request: Request, text: string): Response {
  const headers = new Headers({ ...etcdHeaders, 'content-type': contentType });
  headers.set('vary', 'accept-encoding');
  if (!acceptsGzip(request)) return new Response(text, { headers });
  headers.set('content-encoding', 'gzip');
  const compressed = new Response(text).body?.pipeThrough(new CompressionStream('gzip')) ?? null;
  return new Response(compressed, { headers, encodeBody: 'manual' });
}

/** Without a cache, scrapes would keep the registry's members awake. */
const cacheTtlMs = 300_000;
const scanTimeoutMs = 10_000;

const cache = perIsolate(() => ({ text: '', until: Number.NEGATIVE_INFINITY }));

/** Counts the tenants that need attention. Throws RegistryError. */
async function tenantMetrics(env: RouterEnv): Promise<string> {
  const now = steadyMs();
  if (now < cache().until) return cache().text;
  const context = { env, deadline: startDeadline(scanTimeoutMs, now) };
  const filter = { label: null, state: null, search: null, include: 'implicit' } as const;
  const query = { ...filter, attention: false, bySize: false, after: null, limit: 0 };
  const [{ reasons }, ofRegistry] = await Promise.all([
    surveyNearRegistry(context, query),
    readRegistryHealth(context).then(registryReasonsOf),
  ]);
  const help = 'Number of tenants that need attention, including the registry.';
  const samples = attentionReasons.map(
    (reason): Sample => [{ reason }, (reasons[reason] ?? 0) + Number(ofRegistry.includes(reason))],
  );
  const text = family('quorate_tenants_unwell', 'gauge', help, samples);
  Object.assign(cache(), { text, until: now + cacheTtlMs });
  return text;
}
