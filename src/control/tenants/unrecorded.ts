/**
 * A recovered registry may lack a tenant whose group still serves. Routers keep such a tenant's ID until the group is
 * closed, and no round saves it. So it gets a record again: as the holder if its name is free, and otherwise as a deleted
 * tenant, which closes it (consensus-rules.md 19). A tenant whose ID is its name needs none of this, because it counts as implicit.
 *
 * See src/control/tenants/README.md#terms for the terms holder, origin and closed.
 */

import { jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import { isScratchId } from '../../common/protocol/drill.ts';
import {
  isDefaultId,
  systemTenant,
  type TenantId,
  tenantPattern,
  withHistory,
  withMetrics,
} from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { groupStatus, isOpen, newestOf } from '../../group/status.ts';
import { Unfinished } from '../jobs/job.ts';
import { readGroupMove, sizeToRecord } from '../members/group-move.ts';
import { withGroupSettings } from '../members/settings.ts';
import { type ControlContext, readFirstOf, readRow, tenantKey } from '../registry.ts';
import { readAnyRecord, unwrittenRecord } from '../rows/implicit.ts';
import { mayHaveLostTenants } from '../rows/outdated.ts';
import { deletedKey, purgedKey, retiredKey, type TenantRecord } from '../rows/record.ts';
import { writeRecord } from '../rows/records.ts';
import { isRunning, readRestore } from '../rows/restore.ts';
import { isPlaceholder, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { asDeleted } from './deleted.ts';
import { historyOfGroup } from './history.ts';
import { hasLostDeletion } from './missed.ts';
import { finishDeletion, tryStep } from './steps.ts';
import { takeName } from './take-name.ts';

/** Whether only a record leads from the tenant's name to this ID. `default` is found through its successors. */
export const needsRecord = (id: string) =>
  !tenantPattern.test(id) && id !== systemTenant && !isDefaultId(id) && !isScratchId(id);

/** Records the tenant if it serves without a record. Throws Conflict, Unfinished and TenantError. */
export async function recordIfLost(context: ControlContext, id: TenantId): Promise<void> {
  // A restore has the tenant's labels and origin if a backup lists it, so it goes first.
  if (await readFirstOf(context, [deletedKey(id), tenantRestoreKey(id)])) return;
  if (!(await mayHaveLostTenants(context)) || isRunning(await readRestore(context))) return;
  const status = await groupStatus(context.env, id, { [withMetrics]: '1', [withHistory]: '1' });
  const newest = newestOf(status);
  const name = newest?.metrics?.name;
  if (!name || !isOpen(status)) return;
  const holder = await readAnyRecord(context, name);
  if (holder && (holder.tenant.id === id || isPlaceholder(holder))) return;
  if (await readRow(context, purgedKey(name, id))) return;
  if (holder) await requireServing(context, holder, id);

  const size = await sizeToRecord(context, id, await readGroupMove(context, id), newest);
  const unwritten = unwrittenRecord(name, size, {
    id,
    jurisdiction: jurisdictionOf(id),
    // It may have been restored from an earlier tenant of the name, whose erasure must not overlook it.
    origin: { id, is_first: false, may_be_copy: true },
    ...historyOfGroup(status),
  });
  const record = { ...unwritten, tenant: await withGroupSettings(context, unwritten.tenant) };
  const unchanged = [deletedKey(id), purgedKey(name, id)].map((key) => [key, 0n] as const);
  if (holder === null) {
    const audit = ['tenant-create', name, { id, adopt: true }] as const;
    await takeName(context, null, record, { unchanged, audit });
    return;
  }
  const deleted = await asDeleted(
    context,
    record,
    Math.max(1, configOf(context.env).keepDeletedDays),
  );
  const written = await writeRecord(
    context,
    { ...deleted, due: null },
    // The name's last report is the holder's.
    { ...deleted, usage: undefined },
    {
      unchanged: [[tenantKey(name), holder.modRevision], ...unchanged],
      // A retired name would hide an implicit tenant.
      put: holder.tenant.implicit ? [] : [[retiredKey(name), '']],
      audit: ['tenant-delete', name, { id }],
    },
  );
  console.error(
    `The registry had lost the tenant ${name} with the ID ${id}, and another tenant has that name now. It is kept as a deleted tenant until ${deleted.tenant.purge_at}.`,
  );
  await tryStep(context, written, finishDeletion);
}

/** A holder that is closed may have been replaced by the tenant `id`, or have been deleted before its creation. */
async function requireServing(context: ControlContext, holder: TenantRecord, id: TenantId) {
  const { tenant } = holder;
  const isServing =
    tenant.state !== 'creating' &&
    !(await hasLostDeletion(context, holder)) &&
    isOpen(await groupStatus(context.env, tenant.id));
  if (!isServing)
    throw new Unfinished(
      `the registry has lost the tenant ${id}, and cannot record it until the listed tenant ${tenant.name} serves or is deleted`,
    );
}
