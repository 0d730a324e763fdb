/**
 * GET /admin/tenants and /admin/tenants/{name}. The data comes from the registry, so no tenant is
 * contacted, except to learn its regions.
 */

import { nodeList } from '../../api/cluster/node-list.ts';
import { pingAllNodes } from '../../api/cluster/nodes.ts';
import { configOf } from '../../api/config.ts';
import { defaultTenant, systemTenant } from '../../api/member.ts';
import { tenantStates } from '../../api/responses/tenant.ts';
import { type InvalidRow, ignoreInvalidRow, parseEach } from '../../control/parse-row.ts';
import {
  type ControlContext,
  keyAfter,
  prefixEnd,
  scanRows,
  tenantKey,
} from '../../control/registry.ts';
import { parseAnyRecord, readAnyRecord, scanAllRecords } from '../../control/rows/implicit.ts';
import { deletedKey, type Tenant, type TenantRecord } from '../../control/rows/record.ts';
import { currentRecord } from '../../control/tenants/current.ts';
import { noSuchTenant } from '../../control/tenants/errors.ts';
import { RegionCheck } from '../../control/usage/region-check.ts';
import { type UsageContext, withUsage } from '../../control/usage/reports.ts';
import { builtInTokens } from '../../control/usage/tokens.ts';
import { remainingMs, withTimeout } from '../../group/deadline.ts';
import { regionRiskOf } from '../../group/region-risk.ts';
import { groupStatus } from '../../group/status.ts';
import { type Call, json } from '../routing/call.ts';
import { choice, flag, integer, param, type QueryOf, timeout } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';
import { invalidField } from './invalid-rows.ts';
import { tenantResponse } from './tenant-schemas.ts';

const pageDefault = 100;
const pageMax = 1_000;
/** The most records that one request scans. A filter may match only a few of them. */
const scannedMax = 5_000;
/** The most records that an overview scans, which takes a few seconds. */
const overviewMax = 20_000;
const cursorMismatch = 'the cursor belongs to a different query';

export const tenantsQuery = {
  label: param(
    { type: 'string' },
    (given) => (given === '' || given.startsWith('=') ? null : given),
    'a label name, or name=value',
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
  if (nodeList(call.env) === null) return call;
  // A node that hangs must leave time to read the registry.
  return withTimeout(remainingMs(call.deadline) / 2, () => pingAllNodes(call.env)).then(
    ({ unreachable }) => ({ ...call, unreachableNodes: unreachable }),
    () => call,
  );
}

export async function readTenant(call: Call, name: string): Promise<Response> {
  const record = await currentRecord(call, name);
  if (record === null) throw noSuchTenant(call.env, name);
  const [tenant] = await withUsage(await withUnreachableNodes(call), [record]);
  return tenantResponse(tenant as Tenant);
}

/**
 * Lists tenants by name. Deleted tenants have released their names, so they are listed by ID. With
 * a filter, a page may be short or empty and still have a next page.
 */
export async function listTenants(
  original: Call,
  query: QueryOf<typeof tenantsQuery>,
): Promise<Response> {
  const call = await withUnreachableNodes(original);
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
  const { cursor, label, state } = query;
  if (cursor !== null || label !== null || state !== null) return {};
  const both = await Promise.all(
    [defaultTenant, systemTenant].map(async (name) => {
      const record =
        name === defaultTenant ? await readAnyRecord(call, name).catch(ignoreInvalidRow) : null;
      const [tenant] = record ? await withUsage(call, [record], check?.reportsOf) : [];
      const { attention, expiring_tokens } = tenant ?? (await builtInTokens(call, name));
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
  const keyRange = keyRangeOf(query);
  const totals = { tenants: 0, bytes: 0, attention: 0, complete: false };
  const storedSize = ({ usage }: Tenant) => usage?.bytes ?? 0;
  const compare = (a: SortKey, b: SortKey) =>
    (bySize ? b.bytes - a.bytes : 0) || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0);
  const before = query.cursor === null ? null : { name: last, bytes: Number(size) };
  let found: (SortKey & { readonly tenant: Tenant })[] = [];
  const invalid: InvalidRow[] = [];
  const check = query.attention && !configOf(call.env).isSelfHosted ? new RegionCheck() : undefined;
  for await (const { tenants, isLast, ...scanned } of scanTenants(call, query, check)) {
    if (before === null) invalid.push(...scanned.invalid);
    for (const tenant of tenants) {
      const needsAttention = tenant.attention !== undefined;
      totals.tenants += 1;
      totals.bytes += storedSize(tenant);
      totals.attention += Number(needsAttention);
      const entry = { name: keyRange.nameOf(tenant) ?? '', bytes: storedSize(tenant), tenant };
      if ((needsAttention || !query.attention) && (before === null || compare(before, entry) < 0))
        found.push(entry);
    }
    // The extra item shows whether a next page exists.
    found = found.sort(compare).slice(0, pageSize + 1);
    totals.complete = isLast;
  }
  const page = found.slice(0, pageSize);
  const end = found.length > pageSize ? page.at(-1) : undefined;
  const next_cursor = end === undefined ? null : bySize ? `${end.bytes}.${end.name}` : end.name;
  const items = page.map(({ tenant }) => tenant);
  return json({
    items,
    next_cursor,
    totals,
    ...invalidField(invalid),
    ...implicitField(call, query),
    ...(await builtInAttention(call, query, check)),
    unchecked: check?.unchecked.size || undefined,
  });
}

/**
 * Yields the tenants that match `query`, in pages. If there are too many to scan, no page has
 * `isLast`.
 */
export async function* scanTenants(
  context: UsageContext,
  query: Filter,
  check?: RegionCheck,
): AsyncGenerator<{
  readonly tenants: readonly Tenant[];
  readonly invalid: readonly InvalidRow[];
  readonly isLast: boolean;
}> {
  let scannedRows = 0;
  for await (const { records, rows, invalid, isLast } of pagesOf(context, query, null)) {
    const matching = records.filter((record) => matchesFilter(record, query));
    yield { tenants: await withUsage(context, matching, check?.reportsOf), invalid, isLast };
    scannedRows += rows.length;
    if (scannedRows >= overviewMax) return;
  }
}

type Filter = Pick<QueryOf<typeof tenantsQuery>, 'label' | 'state' | 'include'>;

/**
 * Yields the records after the cursor. If the query includes `default`, it is yielded even if it
 * has no row yet.
 */
async function* pagesOf(context: ControlContext, query: Filter, cursor: string | null) {
  const keyRange = keyRangeOf(query);
  const isAhead = includesDefault(query) && !keyRange.isGone && (cursor ?? '') < defaultTenant;
  const known = isAhead
    ? await currentRecord(context, defaultTenant).catch(ignoreInvalidRow)
    : null;
  let implicitDefault = known?.modRevision === 0n ? known : null;
  const hasImplicit = !keyRange.isGone && includesImplicit(query);
  const pages = hasImplicit
    ? scanAllRecords(context, cursor, pageMax)
    : scanRows(context, keyRange.after(cursor), keyRange.end, pageMax);
  for await (const rows of pages) {
    const { valid: records, invalid } = parseEach(rows, parseAnyRecord);
    const isLast = rows.length < pageMax;
    const at = records.findIndex(({ tenant }) => tenant.name >= defaultTenant);
    if (implicitDefault && (at >= 0 || isLast)) {
      if (records[at]?.tenant.name !== defaultTenant)
        records.splice(at < 0 ? records.length : at, 0, implicitDefault);
      implicitDefault = null;
    }
    yield { records, rows, invalid, isLast };
  }
}

const includesDefault = ({ include }: Filter) => include === 'default' || include === 'all';
const includesImplicit = ({ include }: Filter) => include === 'implicit' || include === 'all';

interface SortKey {
  readonly name: string;
  readonly bytes: number;
}

/**
 * Returns the registry key range to scan. Live tenants are keyed by name, and deleted tenants by
 * ID.
 */
function keyRangeOf({ state }: Pick<QueryOf<typeof tenantsQuery>, 'state'>) {
  const isGone = state === 'deleted' || state === 'purging';
  const prefix = isGone ? deletedKey('') : tenantKey('');
  return {
    isGone,
    end: prefixEnd(prefix),
    after: (last: string | null) => (last === null ? prefix : keyAfter(prefix + last)),
    nameOf: (tenant: Tenant | undefined) => tenant?.[isGone ? 'id' : 'name'] ?? null,
  };
}

function matchesFilter({ tenant }: TenantRecord, filter: Filter): boolean {
  const { label, state } = filter;
  if (tenant.name === defaultTenant && !includesDefault(filter)) return false;
  return (state === null || tenant.state === state) && (label === null || hasLabel(tenant, label));
}

function hasLabel({ labels }: Tenant, label: string): boolean {
  const equals = label.indexOf('=');
  if (equals < 0) return Object.hasOwn(labels, label);
  const name = label.slice(0, equals);
  return Object.hasOwn(labels, name) && labels[name] === label.slice(equals + 1);
}
