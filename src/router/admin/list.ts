/**
 * GET /admin/tenants and /admin/tenants/{name}. The data comes from the registry, so no tenant is
 * contacted, except to learn its regions, with `fresh`, or with `Prefer: discover` if the registry does not know it yet.
 */

import { defaultTenant, systemTenant } from '../../common/protocol/member.ts';
import { tenantStates } from '../../common/protocol/responses/tenant.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { withOwnDeadline } from '../../control/jobs/budget.ts';
import { nodeControlOf } from '../../control/node-control.ts';
import { type InvalidRow, ignoreInvalidRow } from '../../control/parse-row.ts';
import { registryAttention } from '../../control/registry-attention.ts';
import { readAnyRecord } from '../../control/rows/implicit.ts';
import type { Tenant, TenantRecord } from '../../control/rows/record.ts';
import {
  type Filter,
  includesDefault,
  includesImplicit,
  keyRangeOf,
  matchesFilter,
  pageMax,
  pagesOf,
} from '../../control/survey/records.ts';
import { surveyNearRegistry } from '../../control/survey/remote.ts';
import { regionCheckFor } from '../../control/survey/survey.ts';
import { currentRecord } from '../../control/tenants/current.ts';
import { noSuchTenant } from '../../control/tenants/errors.ts';
import { currentUseOf } from '../../control/usage/collect.ts';
import type { RegionCheck } from '../../control/usage/region-check.ts';
import { builtInTokens } from '../../control/usage/tokens.ts';
import { type UsageContext, withUsage } from '../../control/with-usage.ts';
import { remainingMs, withTimeout } from '../../group/deadline.ts';
import { regionRiskOf } from '../../group/region-risk.ts';
import { groupStatus } from '../../group/status.ts';
import { type Call, json } from '../routing/call.ts';
import { choice, flag, integer, param, type QueryOf, timeout } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';
import { invalidField } from './invalid-rows.ts';
import { tenantResponse } from './tenant-schemas.ts';

const pageDefault = 100;
/** The most records that one request scans. A filter may match only a few of them. */
const scannedMax = 5_000;
const cursorMismatch = 'the cursor belongs to a different query';

export const tenantsQuery = {
  label: param(
    { type: 'string' },
    (given) => (given === '' || given.startsWith('=') ? null : given),
    'a label name, or name=value',
  ),
  search: param(
    { type: 'string' },
    (given) => (given.length > 256 ? null : given),
    'at most 256 characters',
  ),
  state: choice(...tenantStates),
  include: choice('default', 'implicit', 'all'),
  attention: flag,
  sort: choice('bytes'),
  limit: integer(1, pageMax),
  cursor: param(
    { type: 'string' },
    (given) => (/^(\d{1,16}\.)?[a-z0-9_-]{1,63}$/.test(given) ? given : null),
    'the next_cursor of the previous page',
  ),
  timeout,
};

/** An idle tenant does not notice that a node is down, so its report cannot show that. */
async function withUnreachableNodes(call: Call): Promise<Call & UsageContext> {
  const { nodes } = call.env.routing;
  if (!nodes?.isCluster(call.env)) return call;
  // A node that hangs must leave time to read the registry.
  return withTimeout(remainingMs(call.deadline) / 2, () => nodes.ping(call.env)).then(
    ({ unreachable }) => ({ ...call, unreachableNodes: unreachable }),
    () => call,
  );
}

export const tenantQuery = { fresh: flag, timeout };

export async function readTenant(call: Call, name: string, isFresh: boolean): Promise<Response> {
  const record = await currentRecord(call, name);
  if (record === null) throw noSuchTenant(call.env, name);
  const [tenant] = await withUsage(await withUnreachableNodes(call), [record]);
  return tenantResponse(
    isFresh ? await withFreshUsage(call, tenant as Tenant) : (tenant as Tenant),
  );
}

async function withFreshUsage({ env }: Call, tenant: Tenant): Promise<Tenant> {
  const { members, isComplete } = await currentUseOf(env, tenant.id);
  const [newest] = members;
  const reported_at = new Date(dateMs()).toISOString();
  const usage = newest && { bytes: newest.bytes, revision: newest.revision, reported_at };
  const outdated =
    'The usage may be outdated, because a member did not respond or runs an older version.';
  const warning = [tenant.warning, !isComplete && outdated].filter(Boolean).join(' ');
  return { ...tenant, ...(usage && { usage }), ...(warning && { warning }) };
}

/**
 * Lists tenants by name. Deleted tenants have released their names, so they are listed by ID. With
 * a filter, a page may be short or empty and still have a next page.
 */
export async function listTenants(
  original: Call,
  query: QueryOf<typeof tenantsQuery>,
): Promise<Response> {
  const discovers = original.request.headers.get('prefer') === 'discover';
  const nodes = nodeControlOf(original.env);
  if (discovers && nodes) for await (const _position of nodes.searchNodes(original));
  const call = await withUnreachableNodes(discovers ? withOwnDeadline(original) : original);
  if (query.sort !== null || query.attention) return overview(call, query);
  if (query.cursor?.includes('.')) throw new Refusal('bad-request', cursorMismatch);
  const pageSize = query.limit ?? pageDefault;
  const items: TenantRecord[] = [];
  const keyRange = keyRangeOf(query);
  const invalid: InvalidRow[] = [];
  const page = async (next_cursor: string | null) => {
    const isOnPage = ({ key }: InvalidRow) =>
      next_cursor === null || key.slice(key.indexOf('/') + 1) <= next_cursor;
    const more = {
      ...invalidField(invalid.filter(isOnPage)),
      ...implicitField(call, query),
      ...(await builtInAttention(call, query)),
    };
    return json({ items: await withUsage(call, items), next_cursor, ...more });
  };
  let scannedRows = 0;
  for await (const { records, rows, ...scanned } of pagesOf(call, query, query.cursor)) {
    invalid.push(...scanned.invalid);
    for (const record of records.filter((candidate) => matchesFilter(candidate, query))) {
      // The page is full and another match exists, so a next page follows.
      if (items.length === pageSize) return page(keyRange.nameOf(items.at(-1)?.tenant));
      items.push(record);
    }
    scannedRows += rows.length;
    if (scannedRows >= scannedMax) return page(rows.at(-1)?.key.split('/')[1] ?? null);
  }
  return page(null);
}

const implicitField = ({ env }: Call, filter: Filter) =>
  configOf(env).openTenants && !includesImplicit(filter) && { omits_implicit: true };

/** An unreachable member must not hold up the list. */
const regionsMs = 1_500;

/**
 * The registry, which holds the operator tokens, is never an item, and `default` only on request. If they
 * need attention, the first page lists them separately.
 */
async function builtInAttention(
  call: UsageContext,
  query: QueryOf<typeof tenantsQuery>,
  check?: RegionCheck,
) {
  const { cursor, label, state, search } = query;
  if (cursor !== null || label !== null || state !== null || search !== null) return {};
  const both = await Promise.all(
    [defaultTenant, systemTenant].map(async (name) => {
      const record =
        name === defaultTenant ? await readAnyRecord(call, name).catch(ignoreInvalidRow) : null;
      const [tenant] = record ? await withUsage(call, [record], check?.reportsOf) : [];
      const { attention, expiring_tokens } =
        tenant ??
        (await (name === systemTenant ? registryAttention(call) : builtInTokens(call, name)));
      const entry = { name, attention, expiring_tokens, region_risk: tenant?.region_risk };
      // A list wakes no tenant unless the caller has asked for `default`.
      if (tenant || !check || (name === defaultTenant && !includesDefault(query))) return entry;
      // The group has sent no report, so only its members know their regions.
      const status = () => groupStatus(call.env, name);
      const region_risk = await withTimeout(regionsMs, status).then(regionRiskOf, () => undefined);
      if (!region_risk?.command) return entry;
      return { ...entry, attention: [...(attention ?? []), 'region-risk'], region_risk };
    }),
  );
  const built_in = both.filter(({ attention }) => attention !== undefined);
  return built_in.length > 0 ? { built_in } : {};
}

/**
 * Scans all tenants, counts them, and returns the largest or those that need attention. A cursor
 * names the last tenant of its page, with its size if that decides the order.
 */
async function overview(
  call: Call & UsageContext,
  query: QueryOf<typeof tenantsQuery>,
): Promise<Response> {
  const bySize = query.sort === 'bytes';
  const [, size = '', last = ''] = /^(?:(\d+)\.)?(.*)$/.exec(query.cursor ?? '') ?? [];
  if (query.cursor !== null && bySize !== (size !== ''))
    throw new Refusal('bad-request', cursorMismatch);
  const pageSize = query.limit ?? pageDefault;
  const after = query.cursor === null ? null : { name: last, bytes: Number(size) };
  const check = regionCheckFor(call, query);
  // The survey may extend the deadline, so nothing waits for it. The extra item shows whether a next page exists.
  const [builtIn, { found, totals, invalid, unchecked }] = await Promise.all([
    builtInAttention(call, query, check),
    surveyNearRegistry(call, { ...query, bySize, after, limit: pageSize + 1 }),
  ]);
  const page = found.slice(0, pageSize);
  const end = found.length > pageSize ? page.at(-1) : undefined;
  const next_cursor = end === undefined ? null : bySize ? `${end.bytes}.${end.name}` : end.name;
  const uncheckedBuiltIn = includesDefault(query) ? 0 : (check?.unchecked.size ?? 0);
  return json({
    items: page.map(({ tenant }) => tenant),
    next_cursor,
    totals,
    ...invalidField(invalid),
    ...implicitField(call, query),
    ...builtIn,
    unchecked: unchecked + uncheckedBuiltIn || undefined,
  });
}
