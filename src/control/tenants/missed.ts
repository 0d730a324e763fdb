/**
 * Creations, deletions and replacements that the groups have committed, but a recovered registry has lost.
 *
 * See src/control/tenants/README.md#terms for the terms successor and fence.
 */

import { replacedBy } from '../../group/status.ts';
import { withGroupSettings } from '../members/settings.ts';
import { type ControlContext, RegistryConflict, tenantKey } from '../registry.ts';
import {
  type Copies,
  compare,
  copiesAfterRecovery,
  copiesOf,
  lostChangeOf,
  predatesRecovery,
  tooFewMembers,
} from '../rows/outdated.ts';
import { deletedKey, type Tenant, type TenantRecord } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';
import { isPlaceholder } from '../rows/tenant-restore.ts';
import { TenantError } from './errors.ts';
import { swap } from './replace.ts';
import { finishCreation } from './steps.ts';
import { reservedMs, reserveSuccessor, successorOf } from './successor.ts';

/**
 * Returns the ID of the pending replacement's successor if that has been opened, which the old group may not
 * have learned.
 */
async function openedSuccessor(context: ControlContext, { replacement }: TenantRecord) {
  const successor = replacement && (await readRecord(context, deletedKey(replacement.successor)));
  return successor && (await lostChangeOf(context, successor)) === 'opening' && successor.tenant.id;
}

/** Records a replacement that only the groups know of, and returns whether there was one. */
export async function recordMissedReplacement(
  context: ControlContext,
  record: TenantRecord,
  { status, newest }: Copies,
) {
  const { tenant } = record;
  if (compare(record, { status, newest }) !== 'closure') return false;
  const id = replacedBy(status) || (await openedSuccessor(context, record));
  if (!id) return false;
  // A successor that has just got the name must not be reserved again.
  const unchanged = [[tenantKey(tenant.name), record.modRevision]] as const;
  const successor =
    (await readRecord(context, deletedKey(id))) ??
    (await reserveSuccessor(context, { ...successorOf(tenant), id }, reservedMs, { unchanged }));
  if (successor.tenant.state !== 'deleted') return false;
  const replaced = { id: tenant.id, revision: newest?.revision ?? 0, was_empty: !newest };
  // The fence took one revision, and naming the successor another. The swap needs the revision before both: a higher
  // one would reopen a successor that has been closed since.
  const beforeFence = (newest?.settingsRevision ?? 0) - (newest?.replacedBy ? 2 : 1);
  const closed = {
    ...record,
    tenant: { ...tenant, revision: Math.max(tenant.revision, beforeFence) },
  };
  try {
    await swap(context, closed, successor, { reason: 'replace' }, replaced);
    return true;
  } catch (error) {
    if (error instanceof TenantError) return false;
    throw error;
  }
}

/**
 * Whether the group has committed a deletion that its record lacks. Throws Conflict if this call has recorded a
 * lost replacement instead, and Unfinished if it cannot tell.
 */
export async function hasLostDeletion(context: ControlContext, record: TenantRecord) {
  const copies = await copiesAfterRecovery(context, record.tenant.id);
  if (copies === null) return false;
  if (await recordMissedReplacement(context, record, copies)) throw new RegistryConflict();
  return compare(record, copies) === 'closure';
}

export const lostDeletionReason = (name: string) =>
  `the registry has lost the deletion of ${name}; if it was purged, purge it again. Otherwise delete it again, then undelete it if you need it`;

/** The record after the end of its creation, which a recovered registry may have lost. Any other record is unchanged. */
export function asIfCreated(record: TenantRecord): TenantRecord {
  if (record.tenant.state !== 'creating' || isPlaceholder(record)) return record;
  const { tenant, founders = record.copy?.founders } = record;
  const finished = { founders, copy: undefined, isBeingAdopted: undefined };
  return { ...record, tenant: { ...tenant, state: 'active' }, ...finished };
}

/**
 * Whether the record is `creating` and older than a recovery of the registry. Its creation may have been finished, so
 * the tenant may have data and newer settings, and must not be discarded or overwritten.
 */
export async function mayBeCreated(context: ControlContext, record: TenantRecord) {
  return asIfCreated(record) !== record && predatesRecovery(context, tenantKey(record.tenant.name));
}

/** Finishes a creation that another request has begun. Throws like `finishCreation` and `recordMissedCreation`. */
export async function resumeCreation(
  context: ControlContext,
  record: TenantRecord,
): Promise<Tenant> {
  await recordMissedCreation(context, record);
  return finishCreation(context, record);
}

/**
 * Returns only if the creation is certainly unfinished. If it was finished, activates the record and throws Conflict.
 * A closure that the registry has lost too is then handled like any other. Throws Unfinished if it cannot tell.
 */
export async function recordMissedCreation(context: ControlContext, record: TenantRecord) {
  if (!(await mayBeCreated(context, record))) return;
  const { id } = record.tenant;
  const copies = await copiesOf(context, id);
  const created = asIfCreated(record);
  if (compare(created, copies) === 'closure') await writeRecord(context, record, created);
  // A group gets its settings only once it has its data.
  else if (copies.newest?.settingsRevision) await recordServing(context, record);
  else if (copies.silent > 0) throw tooFewMembers(id);
  else return;
  throw new RegistryConflict();
}

/** Takes over the group's settings, which the job would otherwise overwrite with those of the creation. */
async function recordServing(context: ControlContext, record: TenantRecord): Promise<void> {
  const created = asIfCreated(record);
  const tenant = await withGroupSettings(context, created.tenant);
  // A clone begins with one member.
  const isResizing = record.copy ? tenant.size > 1 : record.isResizing;
  await writeRecord(context, record, { ...created, tenant, isResizing });
}
