/** POST /admin/tenants/{name}/undelete: a deleted tenant gets its name back, if the name is free. */
import { tenantKey } from '../../control/registry.ts';
import {
  deletedKey,
  type Tenant,
  type TenantRecord,
  usageKey,
} from '../../control/tenants/record.ts';
import { firstDue, readRecord, writeRecord } from '../../control/tenants/records.ts';
import { finishChange, finishCreation, unlessCutOff } from '../../control/tenants/steps.ts';
import type { Call } from '../rest/call.ts';
import { problem } from '../rest/problems.ts';
import { shown, type UndeleteBody } from './tenant-forms.ts';

const roundsMax = 4;

export async function undeleteTenant(
  call: Call,
  name: string,
  { id }: UndeleteBody,
): Promise<Response> {
  for (let round = 0; round < roundsMax; round += 1) {
    const present = await readRecord(call, tenantKey(name));
    // An earlier copy of this request has done it, perhaps not to the end.
    if (present?.tenant.id === id) return opened(call, present);
    if (present !== null) {
      const extras = { tenant: present.tenant };
      return problem('tenant-exists', `${name} is the name of another tenant now`, { extras });
    }
    const deleted = await readRecord(call, deletedKey(id));
    if (deleted?.tenant.name !== name || deleted.tenant.state !== 'deleted')
      return problem('tenant-not-found', `no deleted tenant ${name} with the id ${id} is kept`);
    const record = await giveBack(call, deleted);
    if (record !== null) return opened(call, record);
  }
  return problem('overloaded', `${name} changes all the time`);
}

async function opened(call: Call, record: TenantRecord): Promise<Response> {
  if (record.due === null) return shown(record.tenant);
  const finish = record.tenant.state === 'creating' ? finishCreation : finishChange;
  const isDone = (await unlessCutOff(finish(call, record), null)) !== null;
  return shown(record.tenant, isDone ? 200 : 202);
}

/** Null: another request was faster. */
function giveBack(call: Call, deleted: TenantRecord): Promise<TenantRecord | null> {
  const { tenant, isResizing, growsWithNodes, stateBefore, usage } = deleted;
  const { deleted_at: _, purge_at: __, ...rest } = tenant;
  const back: Tenant = {
    ...rest,
    state: stateBefore ?? 'active',
    revision: tenant.revision + 1,
    updated_at: new Date().toISOString(),
  };
  const due = firstDue(back);
  const record = { tenant: back, due, isResizing, growsWithNodes, stateBefore: null };
  return writeRecord(call, deleted, record, {
    unchanged: [[tenantKey(tenant.name), 0n]],
    put: usage === undefined ? [] : [[usageKey(tenant.name), JSON.stringify(usage)]],
    audit: ['tenant-undelete', tenant.name, { id: tenant.id }],
  });
}
