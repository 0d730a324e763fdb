/**
 * PATCH /admin/tenants/{name}: writes what is wanted into the record, and then tells the group, which
 * enforces it.
 */
import { tenantKey } from '../../control/registry.ts';
import { labelsMax, type Tenant, type TenantRecord } from '../../control/tenants/record.ts';
import { firstDue, readRecord, writeRecord } from '../../control/tenants/records.ts';
import { finishChange, unlessCutOff } from '../../control/tenants/steps.ts';
import { withUsage } from '../../control/usage/reports.ts';
import type { Call } from '../rest/call.ts';
import { problem, Refusal } from '../rest/problems.ts';
import { refuseOthers } from './delete.ts';
import { noSuchTenant } from './list.ts';
import { shown, type TenantPatch } from './tenant-forms.ts';

const roundsMax = 4;

/** 202: the group does not know yet, and hears of it later. */
export async function changeTenant(
  call: Call,
  name: string,
  patch: TenantPatch,
): Promise<Response> {
  for (let round = 0; round < roundsMax; round += 1) {
    const before = await readRecord(call, tenantKey(name));
    if (before === null) return noSuchTenant(call, name);
    refuseOthers(call, before.tenant);
    if (before.tenant.state === 'creating')
      return problem('not-ready', `${name} is being created; send its PUT again to finish that`);
    const record = await save(call, before, patched(before.tenant, patch), patch);
    if (record === null) continue;
    if (record.due === null) return shown(record.tenant);
    const isDone = (await unlessCutOff(finishChange(call, record), null)) !== null;
    return shown(record.tenant, isDone ? 200 : 202);
  }
  return problem('overloaded', `${name} changes all the time`);
}

/** etcd's calls that add and remove members do not change the record. */
async function hasOtherSize(call: Call, record: TenantRecord): Promise<boolean> {
  const [{ members } = record.tenant] = await withUsage(call, [record]);
  return members !== undefined && members.length !== record.tenant.size;
}

/** The same tenant if the patch changes nothing. Throws Refusal. */
function patched(tenant: Tenant, patch: TenantPatch): Tenant {
  const { size = tenant.size, state = tenant.state, labels } = patch;
  const { quota_bytes = tenant.quota_bytes } = patch;
  const { requests_per_second = tenant.requests_per_second } = patch;
  const merged = { ...(labels !== null && tenant.labels), ...labels };
  const record = Object.entries(merged).filter((one): one is [string, string] => one[1] !== null);
  if (record.length > labelsMax)
    throw new Refusal('bad-request', `labels: ${record.length} are more than ${labelsMax}`);
  const settings = { size, state, quota_bytes, requests_per_second };
  const next = { ...tenant, ...settings, labels: Object.fromEntries(record) };
  if (JSON.stringify(next) === JSON.stringify(tenant)) return tenant;
  const updated_at = new Date().toISOString();
  // The places that are removed are the last ones.
  const regions = next.regions.slice(0, next.size);
  return { ...next, regions, revision: tenant.revision + 1, updated_at };
}

/** Null: another request has changed the record meanwhile. */
async function save(
  call: Call,
  before: TenantRecord,
  tenant: Tenant,
  patch: TenantPatch,
): Promise<TenantRecord | null> {
  const isOtherSize = patch.size !== undefined && (await hasOtherSize(call, before));
  const growsWithNodes = before.growsWithNodes && patch.size === undefined;
  const isSame = tenant === before.tenant && growsWithNodes === before.growsWithNodes;
  if (isSame && !isOtherSize) return before;
  const isResizing = before.isResizing || isOtherSize || tenant.size !== before.tenant.size;
  const ofGroup = ['state', 'quota_bytes', 'requests_per_second'] as const;
  const isForGroup = isResizing || ofGroup.some((field) => tenant[field] !== before.tenant[field]);
  const due = isForGroup ? firstDue(tenant) : before.due;
  const audit = ['tenant-change', tenant.name, { id: tenant.id, ...patch }] as const;
  return writeRecord(
    call,
    before,
    { ...before, tenant, due, isResizing, growsWithNodes },
    { audit },
  );
}
