/**
 * The members and the size of each tenant, as its leader last reported them. They have keys of their
 * own, so a report never gets in the way of a change of the record.
 */
import { dateMs, steadyMs } from '../../api/clock.ts';
import { isNews, type TenantUsage } from '../../api/usage.ts';
import { startDeadline } from '../../group/deadline.ts';
import { groupSize } from '../../group/env.ts';
import { alertsOf } from '../alerts.ts';
import { isUnsaved, notesOf } from '../backups/notes.ts';
import type { ControlEnv } from '../env.ts';
import { type ControlContext, commit, type Row, readRow, tenantKey } from '../registry.ts';
import { attentionTo } from '../tenants/attention.ts';
import { type Tenant, type TenantRecord, usageKey } from '../tenants/record.ts';
import { readRecord, rowsBeside, writeRecord } from '../tenants/records.ts';

const workMs = 10_000;

export const usageOf = ({ text }: Row) => JSON.parse(text) as TenantUsage;

/**
 * Called at the tenant's leader (src/member-node.ts). A tenant that is not known is not written. If this
 * throws, the leader reports again.
 */
export async function reportUsage(env: ControlEnv, usage: TenantUsage): Promise<void> {
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  const record = await readRecord(context, tenantKey(usage.name));
  if (record?.tenant.id !== usage.id) return;
  const known = await readRow(context, usageKey(usage.name));
  // An earlier life of the leader may have told the same.
  if (known !== null && !isNews(usageOf(known), usage)) return;
  const { tenant, growsWithNodes, modRevision } = record;
  const size = groupSize(env);
  const hasGrown = growsWithNodes && size > tenant.size && usage.members.length === size;
  const grown = { ...tenant, size, revision: tenant.revision + 1 };
  const next = hasGrown ? { ...record, tenant: grown, growsWithNodes: false } : record;
  const nowMs = dateMs();
  const before = attentionTo(record, known === null ? undefined : usageOf(known), nowMs);
  const put = [
    [usageKey(usage.name), JSON.stringify(usage)] as const,
    ...alertsOf(env, record, before, attentionTo(next, usage, nowMs)),
  ];
  const unchanged = [[tenantKey(usage.name), modRevision]] as const;
  if (hasGrown) await writeRecord(context, record, next, { put });
  else await commit(context, { unchanged, put, drop: [] });
}

/**
 * The records, which are in the order of their names, with what was last reported of each. A deleted
 * tenant has its last report in its record.
 */
export async function withUsage(
  context: ControlContext,
  records: readonly TenantRecord[],
): Promise<Tenant[]> {
  const living = records.filter(({ stateBefore }) => stateBefore === null);
  const found = await reportsOf(context, living);
  const notes = context.env.BACKUP_EVERY ? await notesOf(context, living) : null;
  const nowMs = dateMs();
  return records.map((record) => {
    const { tenant } = record;
    const usage = record.usage ?? found.get(tenant.id);
    const reasons = attentionTo(record, usage, nowMs, isUnsaved(notes?.get(tenant.id)));
    const attention = reasons.length > 0 ? { attention: reasons } : {};
    if (usage === undefined) return { ...tenant, ...attention };
    const { atMs, members, bytes, revision } = usage;
    const reported_at = new Date(atMs).toISOString();
    return {
      ...tenant,
      members: [...members],
      usage: { bytes, revision, reported_at },
      ...attention,
    };
  });
}

/** By the ids of tenants. */
export async function reportsOf(
  context: ControlContext,
  records: readonly TenantRecord[],
): Promise<ReadonlyMap<string, TenantUsage>> {
  const reports = (await rowsBeside(context, usageKey, records)).map(usageOf);
  return new Map(reports.map((usage) => [usage.id, usage]));
}
