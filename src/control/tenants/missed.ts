/** Deletions and replacements that the groups have committed, but a recovered registry has lost. */

import { replacedBy } from '../../group/status.ts';
import { Conflict, type ControlContext, tenantKey } from '../registry.ts';
import {
  type Copies,
  copiesAfterRecovery,
  hasLostOpening,
  hasMissedClosure,
} from '../rows/outdated.ts';
import { deletedKey, type TenantRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { TenantError } from './errors.ts';
import { swap } from './replace.ts';
import { reservedMs, reserveSuccessor, successorOf } from './successor.ts';

/** The old group may not have learned that the pending replacement was completed. */
async function openedSuccessor(context: ControlContext, { replacement }: TenantRecord) {
  const successor = replacement && (await readRecord(context, deletedKey(replacement.successor)));
  return successor && (await hasLostOpening(context, successor.tenant)) && successor.tenant.id;
}

/** Records a replacement that only the groups know of, and returns whether there was one. */
export async function recordMissedReplacement(
  context: ControlContext,
  record: TenantRecord,
  { status, newest }: Copies,
) {
  const { tenant } = record;
  if (!hasMissedClosure(record, status, newest)) return false;
  const id = replacedBy(status) || (await openedSuccessor(context, record));
  if (!id) return false;
  // A successor that has just got the name must not be reserved again.
  const unchanged = [[tenantKey(tenant.name), record.modRevision]] as const;
  const successor =
    (await readRecord(context, deletedKey(id))) ??
    (await reserveSuccessor(context, { ...successorOf(tenant), id }, reservedMs, { unchanged }));
  if (successor.tenant.state !== 'deleted') return false;
  const replaced = { id: tenant.id, revision: newest?.revision ?? 0, was_empty: !newest };
  // With the group's revision, a successor that leads back to it is not followed again.
  const closed = {
    ...record,
    tenant: { ...tenant, revision: newest?.settingsRevision ?? tenant.revision },
  };
  try {
    await swap(context, closed, successor, { reason: 'replace' }, replaced);
    return true;
  } catch (error) {
    if (error instanceof TenantError) return false;
    throw error;
  }
}

/** Throws Conflict if it has recorded a lost replacement instead, and Unfinished if it cannot tell. */
export async function hasLostDeletion(context: ControlContext, record: TenantRecord) {
  const copies = await copiesAfterRecovery(context, record.tenant.id);
  if (copies === null) return false;
  if (await recordMissedReplacement(context, record, copies)) throw new Conflict();
  return hasMissedClosure(record, copies.status, copies.newest);
}
