/**
 * A stored report may not name the members' regions, and a tenant without writes sends no new report.
 * The list of tenants that need attention therefore queries such a tenant's members, until all have responded.
 */

import type { TenantUsage } from '../../common/reports/usage.ts';
import { configOf } from '../../common/settings/config.ts';
import { withTimeout } from '../../group/deadline.ts';
import type { ControlContext } from '../registry.ts';
import type { TenantRecord } from '../rows/record.ts';
import { reportsOf } from '../rows/reports.ts';
import { saveReport, slotsWithoutRegion } from './reports.ts';

/** Each tenant takes about ten of the request's 1,000 subrequests. */
const tenantsMax = 40;
/** An unreachable member must not hold up the list. */
const waitMs = 2_000;

export class RegionCheck {
  /** The IDs of the tenants that are left for a later request. */
  readonly unchecked = new Set<string>();
  private remaining = tenantsMax;

  /** Like `reportsOf`, but first completes and stores the reports that lack regions. */
  readonly reportsOf: typeof reportsOf = async (context, records) => {
    let reports = await reportsOf(context, records);
    const batch = incomplete(context, records, reports).slice(0, this.remaining);
    this.remaining -= batch.length;
    if (batch.length > 0) {
      await Promise.allSettled(batch.map((report) => complete(context, report)));
      reports = await reportsOf(context, records);
    }
    for (const { id } of incomplete(context, records, reports)) this.unchecked.add(id);
    return reports;
  };
}

/** As with a retry, a newer report takes precedence. */
const complete = (context: ControlContext, report: TenantUsage) =>
  withTimeout(waitMs, () => saveReport(context, { ...report, regions: {} }, true));

/** Tenants that were never queried come first, so that unreachable ones do not block them. */
function incomplete(
  { env }: ControlContext,
  records: readonly TenantRecord[],
  reports: ReadonlyMap<string, TenantUsage>,
) {
  // Under `npm start`, a report without regions comes from members that have none.
  const mayLackRegions = configOf(env).platform === 'dev';
  return records
    .flatMap((record) => {
      const report = reports.get(record.tenant.id);
      const isComplete = report?.regions
        ? slotsWithoutRegion(record, report).length === 0
        : mayLackRegions;
      return report && !isComplete ? report : [];
    })
    .sort((a, b) => Number('regions' in a) - Number('regions' in b));
}
