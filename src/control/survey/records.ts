/** Selects tenants' records, for lists and surveys. */
import { defaultTenant } from '../../common/protocol/member.ts';
import { ignoreInvalidRow, parseEach } from '../parse-row.ts';
import { type ControlContext, keyAfter, prefixEnd, scanRows, tenantKey } from '../registry.ts';
import { parseAnyRecord, scanAllRecords } from '../rows/implicit.ts';
import { deletedKey, type Tenant, type TenantRecord } from '../rows/record.ts';
import { currentRecord } from '../tenants/current.ts';

export const pageMax = 1_000;

export interface Filter {
  readonly label: string | null;
  readonly state: Tenant['state'] | null;
  readonly search: string | null;
  readonly include: 'default' | 'implicit' | 'all' | null;
}

/**
 * Yields the records after the cursor. If the query includes `default`, it is yielded even if it
 * has no row yet.
 */
export async function* pagesOf(context: ControlContext, query: Filter, cursor: string | null) {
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

export const includesDefault = ({ include }: Filter) => include === 'default' || include === 'all';
export const includesImplicit = ({ include }: Filter) =>
  include === 'implicit' || include === 'all';

/**
 * Returns the registry key range to scan. Live tenants are keyed by name, and deleted tenants by
 * ID.
 */
export function keyRangeOf({ state }: Filter) {
  const isGone = state === 'deleted' || state === 'purging';
  const prefix = isGone ? deletedKey('') : tenantKey('');
  return {
    isGone,
    end: prefixEnd(prefix),
    after: (last: string | null) => (last === null ? prefix : keyAfter(prefix + last)),
    nameOf: (tenant: Tenant | undefined) => tenant?.[isGone ? 'id' : 'name'] ?? null,
  };
}

export function matchesFilter({ tenant }: TenantRecord, filter: Filter): boolean {
  const { label, state, search } = filter;
  if (search !== null && !hasWords(tenant, search)) return false;
  if (tenant.name === defaultTenant && !includesDefault(filter)) return false;
  return (state === null || tenant.state === state) && (label === null || hasLabel(tenant, label));
}

function hasLabel({ labels }: Tenant, label: string): boolean {
  const equals = label.indexOf('=');
  if (equals < 0) return Object.hasOwn(labels, label);
  const name = label.slice(0, equals);
  return Object.hasOwn(labels, name) && labels[name] === label.slice(equals + 1);
}

/** Only a whole ID matches, because a short word would match random parts of IDs. */
function hasWords({ name, labels, id, origin }: Tenant, search: string): boolean {
  const pairs = Object.entries(labels).map((pair) => pair.join('='));
  const text = [name, ...pairs].join(' ').toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word) || word === id || word === origin?.id);
}
