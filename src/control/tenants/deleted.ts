/**
 * Converts between the record of a tenant that has its name and the record of a deleted one.
 *
 * See src/control/tenants/README.md#terms for the term closed.
 */

import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import { agreedTime } from '../agreed-time.ts';
import { type ControlContext, readRow } from '../registry.ts';
import { servingState, type Tenant, type TenantRecord, usageKey } from '../rows/record.ts';
import { firstDue } from '../rows/records.ts';
import { lastReport } from '../rows/reports.ts';
import { isPlaceholder } from '../rows/tenant-restore.ts';

/** Returns the tenant's record after its deletion. Its data is kept for `days` days, and 0 starts the purge. */
export async function asDeleted(
  context: ControlContext,
  record: TenantRecord,
  days: number,
): Promise<TenantRecord> {
  const { tenant } = record;
  const now = days > 0 ? await agreedTime(context) : dateMs();
  const deleted_at = new Date(now).toISOString();
  const deletedTenant: Tenant = {
    ...tenant,
    revision: tenant.revision + 1,
    updated_at: deleted_at,
    deleted_at,
    ...(days > 0
      ? { state: 'deleted', purge_at: new Date(now + days * dayMs).toISOString() }
      : { state: 'purging' }),
  };
  const reported = days > 0 ? await readRow(context, usageKey(tenant.name)) : null;
  const usage = lastReport(reported) ?? undefined;
  // A tenant that has never served counts as closed at once. Routers do not resolve the name of a tenant that
  // is being created, unless they take the name for the ID.
  const isDirect = configOf(context.env).openTenants && tenant.id === tenant.name;
  const stateBefore = servingState(record);
  const hasNeverServed = stateBefore === 'creating' && !isDirect && !isPlaceholder(record);
  return {
    ...record,
    tenant: deletedTenant,
    due: firstDue(deletedTenant),
    stateBefore,
    isBeingAdopted: undefined,
    usage,
    closedRevision: hasNeverServed ? deletedTenant.revision : undefined,
  };
}

export function asUndeleted(deleted: TenantRecord): Omit<TenantRecord, 'modRevision'> {
  const { tenant, isResizing, growsWithNodes, stateBefore, founders, placement } = deleted;
  const { deleted_at: _, purge_at: __, replaced_by: ___, ...rest } = tenant;
  const undeleted: Tenant = {
    ...rest,
    state: stateBefore ?? 'active',
    revision: tenant.revision + 1,
    updated_at: new Date().toISOString(),
  };
  const internalState = { isResizing, growsWithNodes, stateBefore: null, founders, placement };
  return { tenant: undeleted, due: firstDue(undeleted), ...internalState };
}
