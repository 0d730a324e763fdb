/** A tenant as the admin API shows it: its record, with its last report and the status of its backups. */

import { dateMs } from '../common/runtime/clock.ts';
import { configOf } from '../common/settings/config.ts';
import { missingFinalBackups } from './backups/deleted.ts';
import { backupStatusesOf, isUnsaved } from './backups/status.ts';
import { nodeControlOf } from './node-control.ts';
import type { ControlContext } from './registry.ts';
import type { Tenant, TenantRecord } from './rows/record.ts';
import { reportsOf } from './rows/reports.ts';
import { attentionReasonsOf, reportedRegionRisk, reportedRegions } from './usage/attention.ts';
import { withTokensInUse } from './usage/reports.ts';
import { formatExpiringToken } from './usage/tokens.ts';

export interface UsageContext extends ControlContext {
  /** The numbers of the nodes that are down, if the caller has checked. */
  readonly unreachableNodes?: readonly number[];
}

/**
 * The records, which are in the order of their names, with what was last reported of each. A deleted
 * tenant has its last report in its record.
 */
export async function withUsage(
  context: UsageContext,
  records: readonly TenantRecord[],
  readReports = reportsOf,
): Promise<Tenant[]> {
  const undeleted = records.filter(({ stateBefore }) => stateBefore === null);
  const found = await readReports(context, undeleted);
  const backupStatuses = configOf(context.env).backupEvery
    ? await backupStatusesOf(context, undeleted)
    : null;
  const unsaved = await missingFinalBackups(context, records);
  const nowMs = dateMs();
  return records.map((record) => {
    const tenant = {
      ...record.tenant,
      ...(record.growsWithNodes && { grows_with_nodes: true as const }),
    };
    const reported = record.usage ?? found.get(tenant.id);
    const usage = reported && withTokensInUse(reported);
    const reasons = attentionReasonsOf(
      context.env,
      record,
      usage,
      nowMs,
      unsaved.has(tenant.id) || isUnsaved(backupStatuses?.get(tenant.id)),
      nodeControlOf(context.env)?.outageReasons(
        context.env,
        record,
        usage,
        context.unreachableNodes ?? [],
      ),
    );
    const attention = reasons.length > 0 ? { attention: reasons } : {};
    if (usage === undefined) return { ...tenant, ...attention };
    const { atMs, members, bytes, revision } = usage;
    const region_risk = reportedRegionRisk(record, usage);
    const reported_at = new Date(atMs).toISOString();
    return {
      ...tenant,
      members: [...members],
      ...(usage.regions && { member_regions: reportedRegions(record, usage) }),
      usage: { bytes, revision, reported_at },
      ...attention,
      ...(region_risk && { region_risk }),
      ...(reasons.includes('token-expiring') && {
        expiring_tokens: (usage.expiringTokens ?? []).map(formatExpiringToken),
      }),
    };
  });
}
