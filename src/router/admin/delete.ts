/**
 * DELETE /admin/tenants/{name}: the name is free at once. The data are wiped when their time to be
 * undeleted is over, or at once with `purge=1`.
 */
import { dateMs } from '../../api/clock.ts';
import { dayMs } from '../../api/usage.ts';
import { keptDays } from '../../control/env.ts';
import { readRow, tenantKey } from '../../control/registry.ts';
import {
  deletedKey,
  retiredKey,
  type Tenant,
  type TenantRecord,
  usageKey,
} from '../../control/tenants/record.ts';
import { firstDue, readRecord, writeRecord } from '../../control/tenants/records.ts';
import {
  beginPurge,
  finishDeletion,
  finishPurge,
  unlessCutOff,
} from '../../control/tenants/steps.ts';
import { usageOf } from '../../control/usage/reports.ts';
import { groupOf } from '../../group/group.ts';
import type { Call } from '../rest/call.ts';
import { flag, type QueryOf, text, timeout } from '../rest/params.ts';
import { matches, readCondition } from '../rest/preconditions.ts';
import { problem, Refusal } from '../rest/problems.ts';
import { noSuchTenant } from './list.ts';
import { shown } from './tenant-forms.ts';

export const deleteQuery = { purge: flag, id: text, timeout };

const roundsMax = 4;

export async function deleteTenant(
  call: Call,
  name: string,
  { purge, id }: QueryOf<typeof deleteQuery>,
): Promise<Response> {
  const daysKept = purge ? 0 : keptDays(call.env);
  if (id !== null && !purge) throw new Refusal('bad-request', 'id: needs purge=1');
  for (let round = 0; round < roundsMax; round += 1) {
    const present = await readRecord(call, tenantKey(name));
    const isMeant = id === null || present?.tenant.id === id;
    const record = isMeant ? present : await deletedOne(call, name, id);
    if (record === null) return noSuchTenant(call, name);
    refuseOthers(call, record.tenant);
    // Nothing is lost with half a copy.
    const days = record.copy ? 0 : daysKept;
    const gone = isMeant
      ? await takeName(call, record, days)
      : await beginPurge(call, record, true);
    if (gone === null) continue;
    if (days > 0) {
      const isClosed = await unlessCutOff(finishDeletion(call, gone), false);
      return shown(gone.tenant, isClosed ? 200 : 202);
    }
    const isWiped = await unlessCutOff(finishPurge(call, gone), false);
    return isWiped ? new Response(null, { status: 204 }) : shown(gone.tenant, 202);
  }
  return problem('overloaded', `${name} changes all the time`);
}

/** A tenant that was deleted before, and that is kept still. */
async function deletedOne(call: Call, name: string, id: string): Promise<TenantRecord | null> {
  const record = await readRecord(call, deletedKey(id));
  return record?.tenant.name === name ? record : null;
}

/** If-Match holds the revision of the record. */
export function refuseOthers({ request }: Call, { name, revision }: Tenant): void {
  const condition = readCondition(request, 'if-match');
  if (condition === null || matches(condition, BigInt(revision))) return;
  throw new Refusal('precondition-failed', `${name} is at revision ${revision}`, {
    extras: { revision },
  });
}

/** Null: another request has changed the record meanwhile. `days`: 0, the data are not kept. */
async function takeName(
  call: Call,
  record: TenantRecord,
  days: number,
): Promise<TenantRecord | null> {
  const { tenant } = record;
  const now = dateMs();
  const deleted_at = new Date(now).toISOString();
  const gone: Tenant = {
    ...tenant,
    ...{ revision: tenant.revision + 1, updated_at: deleted_at, deleted_at },
    ...(days > 0
      ? { state: 'deleted', purge_at: new Date(now + days * dayMs).toISOString() }
      : { state: 'purging' }),
  };
  const reported = days > 0 ? await readRow(call, usageKey(tenant.name)) : null;
  const usage = reported === null ? undefined : usageOf(reported);
  const deleted = {
    ...record,
    tenant: gone,
    due: firstDue(gone),
    stateBefore: tenant.state,
    usage,
  };
  const written = await writeRecord(call, record, deleted, {
    put: [[retiredKey(tenant.name), '']],
    drop: [usageKey(tenant.name)],
    audit: [days > 0 ? 'tenant-delete' : 'tenant-purge', tenant.name, { id: tenant.id }],
  });
  // Otherwise the first request for the next tenant of the name would find that out, and be refused.
  if (written !== null) groupOf(tenant.id).isDeleted = true;
  return written;
}
