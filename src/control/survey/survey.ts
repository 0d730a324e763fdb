/**
 * A survey scans all tenants, counts them, and returns the largest or those that need attention. It holds one page
 * in memory. There is no index, because some reasons depend on the time.
 */

import { remainingMs } from '../../group/deadline.ts';
import type { InvalidRow } from '../parse-row.ts';
import type { Reason } from '../rows/alerts.ts';
import type { Tenant } from '../rows/record.ts';
import { RegionCheck } from '../usage/region-check.ts';
import { type UsageContext, withUsage } from '../with-usage.ts';
import { type Filter, keyRangeOf, matchesFilter, pagesOf } from './records.ts';

/** After this many records, a survey that runs out of time returns what it has found instead of failing. */
const partialFrom = 20_000;
/** The time that such a survey leaves for the rest of the request. */
const reserveMs = 2_000;

interface SortKey {
  readonly name: string;
  readonly bytes: number;
}

export interface SurveyQuery extends Filter {
  readonly attention: boolean;
  readonly bySize: boolean;
  /** The last tenant of the previous page. */
  readonly after: SortKey | null;
  readonly limit: number;
}

export interface Survey {
  readonly found: readonly (SortKey & { readonly tenant: Tenant })[];
  readonly totals: { tenants: number; bytes: number; attention: number; complete: boolean };
  /** The number of tenants for each reason. */
  readonly reasons: Partial<Record<Reason, number>>;
  readonly invalid: Pick<InvalidRow, 'key' | 'message'>[];
  /** The number of tenants whose regions are left for a later survey. */
  readonly unchecked: number;
}

export const regionCheckFor = ({ env }: UsageContext, { attention }: { attention: boolean }) =>
  attention && env.routing.hasRegions(env) ? new RegionCheck() : undefined;

export async function surveyTenants(context: UsageContext, query: SurveyQuery): Promise<Survey> {
  const { after, bySize } = query;
  const { nameOf } = keyRangeOf(query);
  const compare = (a: SortKey, b: SortKey) =>
    (bySize ? b.bytes - a.bytes : 0) || (a.name < b.name ? -1 : a.name > b.name ? 1 : 0);
  const check = regionCheckFor(context, query);
  const totals = { tenants: 0, bytes: 0, attention: 0, complete: false };
  const reasons: Survey['reasons'] = {};
  const invalid: Survey['invalid'] = [];
  let found: Survey['found'][number][] = [];
  let scannedRows = 0;
  for await (const page of pagesOf(context, query, null)) {
    if (after === null) invalid.push(...page.invalid.map(({ key, message }) => ({ key, message })));
    const matching = page.records.filter((record) => matchesFilter(record, query));
    for (const tenant of await withUsage(context, matching, check?.reportsOf)) {
      const entry = { name: nameOf(tenant) ?? '', bytes: tenant.usage?.bytes ?? 0, tenant };
      const needsAttention = tenant.attention !== undefined;
      totals.tenants += 1;
      totals.bytes += entry.bytes;
      totals.attention += Number(needsAttention);
      for (const reason of tenant.attention ?? []) reasons[reason] = (reasons[reason] ?? 0) + 1;
      if ((needsAttention || !query.attention) && (after === null || compare(after, entry) < 0))
        found.push(entry);
    }
    found = found.sort(compare).slice(0, query.limit);
    totals.complete = page.isLast;
    scannedRows += page.rows.length;
    if (scannedRows >= partialFrom && remainingMs(context.deadline) < reserveMs) break;
  }
  return { found, totals, reasons, invalid, unchecked: check?.unchecked.size ?? 0 };
}
