/** The last report of each tenant's leader: its members, size and health (usage/reports.ts). */

import type { MemberStatus } from '../../common/protocol/member.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, type RegistryChange, type Row, readRow } from '../registry.ts';
import { type Tenant, type TenantRecord, usageKey } from './record.ts';
import { relatedRows } from './records.ts';
import { usageSchema } from './usage-schema.ts';

/** Throws InvalidRow. */
export const usageOf = (row: Row) => parseRow(usageSchema, row);

/** An invalid report is only logged, because the leader's next one replaces it. */
export const lastReport = (row: Row | null) => parseOrLog(row, usageOf);

/** Returns the last reports of these tenants, by tenant id. */
export async function reportsOf(
  context: ControlContext,
  records: readonly TenantRecord[],
): Promise<ReadonlyMap<string, TenantUsage>> {
  const reports = (await relatedRows(context, usageKey, records)).flatMap(
    (row) => lastReport(row) ?? [],
  );
  return new Map(reports.map((usage) => [usage.id, usage]));
}

/**
 * Updates the stored report from the leader's status. A move commits this as it ends, so the record never
 * shows the old members without a move.
 */
export async function reportOfLeader(
  context: ControlContext,
  { id, name }: Tenant,
  { voters, learners, revision, commitIndex, databaseBytes }: MemberStatus,
  regions?: TenantUsage['regions'],
): Promise<Pick<RegistryChange, 'put' | 'unchanged'>> {
  const key = usageKey(name);
  const row = await readRow(context, key);
  const previous = lastReport(row);
  const members = [...voters, ...learners].sort((a, b) => a - b);
  const usage: TenantUsage = {
    id,
    name,
    bytes: databaseBytes,
    ...previous,
    atMs: dateMs(),
    index: commitIndex,
    revision,
    members,
    learners,
    ...(regions && { regions: { ...regions, ...previous?.regions } }),
  };
  return { put: [[key, JSON.stringify(usage)]], unchanged: [[key, row?.modRevision ?? 0n]] };
}
