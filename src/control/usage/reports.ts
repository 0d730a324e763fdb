/**
 * The members and the size of each tenant, as its leader last reported them. They have keys of their
 * own, so a report never gets in the way of a change of the record.
 */
import { dateMs, steadyMs } from '../../api/clock.ts';
import { isNews, type TenantUsage } from '../../api/usage.ts';
import { groupSize, type RouterEnv } from '../../router/env.ts';
import { startDeadline } from '../../group/deadline.ts';
import { type Asker, commit, type Row, readRow, tenantKey } from '../registry.ts';
import { alertsOf } from '../alerts.ts';
import { attentionTo } from '../tenants/attention.ts';
import { isUnsaved, notesOf } from '../backups/notes.ts';
import { type Kept, type Tenant, usageKey } from '../tenants/record.ts';
import { readRecord, rowsBeside, writeRecord } from '../tenants/records.ts';

const workMs = 10_000;

export const usageOf = ({ text }: Row) => JSON.parse(text) as TenantUsage;

/**
 * Called at the tenant's leader (src/member-node.ts). A tenant that is not known is not written. False: the
 * record changed meanwhile, and the report has to come again.
 */
export async function reportUsage(env: RouterEnv, usage: TenantUsage): Promise<boolean> {
  const asker = { env, deadline: startDeadline(workMs, steadyMs()) };
  const kept = await readRecord(asker, tenantKey(usage.name));
  if (kept?.tenant.id !== usage.id) return true;
  const known = await readRow(asker, usageKey(usage.name));
  // An earlier life of the leader may have told the same.
  if (known !== null && !isNews(usageOf(known), usage)) return true;
  const { tenant, growsWithNodes, modRevision } = kept;
  const size = groupSize(env);
  const hasGrown = growsWithNodes && size > tenant.size && usage.members.length === size;
  const grown = { ...tenant, size, revision: tenant.revision + 1 };
  const next = hasGrown ? { ...kept, tenant: grown, growsWithNodes: false } : kept;
  const nowMs = dateMs();
  const before = attentionTo(kept, known === null ? undefined : usageOf(known), nowMs);
  const put = [
    [usageKey(usage.name), JSON.stringify(usage)] as const,
    ...alertsOf(env, kept, before, attentionTo(next, usage, nowMs)),
  ];
  const written = hasGrown
    ? await writeRecord(asker, kept, next, { put })
    : await commit(asker, { unchanged: [[tenantKey(usage.name), modRevision]], put, drop: [] });
  return written !== null;
}

/**
 * The records, which are in the order of their names, with what was last reported of each. A deleted
 * tenant has its last report in its record.
 */
export async function withUsage(asker: Asker, records: readonly Kept[]): Promise<Tenant[]> {
  const living = records.filter(({ stateBefore }) => stateBefore === null);
  const found = await reportsOf(asker, living);
  const notes = asker.env.BACKUP_EVERY ? await notesOf(asker, living) : null;
  const nowMs = dateMs();
  return records.map((kept) => {
    const { tenant } = kept;
    const usage = kept.usage ?? found.get(tenant.id);
    const reasons = attentionTo(kept, usage, nowMs, isUnsaved(notes?.get(tenant.id)));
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
  asker: Asker,
  records: readonly Kept[],
): Promise<ReadonlyMap<string, TenantUsage>> {
  const reports = (await rowsBeside(asker, usageKey, records)).map(usageOf);
  return new Map(reports.map((usage) => [usage.id, usage]));
}
