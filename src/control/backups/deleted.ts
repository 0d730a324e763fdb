/**
 * The backups of deleted tenants. A round saves each of them once more after its group is closed, so that its
 * last writes can be undeleted after a disaster. A purge only leaves a marker (src/backup/markers.ts).
 */
import { dateMs } from '../../api/clock.ts';
import { isScratchId } from '../../api/drill.ts';
import { reasonOf } from '../../backup/files.ts';
import { writeMarker } from '../../backup/markers.ts';
import { folderOf } from '../../backup/saved.ts';
import { withTimeout } from '../../group/deadline.ts';
import { type ControlContext, readRow, tenantKey } from '../registry.ts';
import { originOf, type Tenant, type TenantRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { parseOrFailed, tenantRestoreKey } from '../rows/tenant-restore.ts';
import type { TenantRef } from './save.ts';
import {
  type BackupStatus,
  backupStatusKey,
  finalBackupKey,
  parseBackupStatuses,
  readBackupStatus,
} from './status.ts';
import { destinationFor, scheduleOf } from './storage.ts';

const markerMs = 5_000;

/** Returns null unless the tenant is deleted and still lacks its final backup. */
export async function missingFinalBackup(
  context: ControlContext,
  { tenant: { name, id, state, deleted_at, updated_at }, stateBefore }: TenantRecord,
): Promise<{ readonly tenant: TenantRef; readonly backupStatus: BackupStatus } | null> {
  // A successor that is being prepared is listed as deleted, and its record has never been updated.
  const hasServed = stateBefore !== 'creating' && updated_at !== undefined && !isScratchId(id);
  if (state !== 'deleted' || !hasServed || scheduleOf(context.env) === 'off') return null;
  const tenant = { name, id, deletedAt: deleted_at };
  const backupStatus = await readBackupStatus(context, tenant);
  if (backupStatus.last) return null;
  // A tenant that was restored as a deleted one still has the backup that it came from.
  const row = await readRow(context, tenantRestoreKey(id));
  const origin = row ? parseOrFailed(row).origin : undefined;
  const isRestored = origin && !origin.id && origin.restoredMs >= Date.parse(deleted_at ?? '');
  return isRestored ? null : { tenant, backupStatus };
}

/** Only logs a failure of the destination, which must not keep the data from being erased. */
export async function markPurged(context: ControlContext, tenant: Tenant): Promise<void> {
  const { name, id } = tenant;
  const destination = destinationFor(context.env, id);
  if (destination === 'none') return;
  const keys = [finalBackupKey(id), backupStatusKey(name)];
  const rows = await Promise.all(keys.map((key) => readRow(context, key)));
  const statuses = parseBackupStatuses(
    rows.filter((row) => row !== null),
    context.env,
  );
  const last = statuses.find((status) => status.id === id && status.last)?.last;
  // A successor needs a marker even without a backup, because its predecessors' backups are the same customer's.
  if (last === undefined && (tenant.replaced === undefined || isScratchId(id))) return;
  // The time is read before the holder, so that the holder's own purge gets a later one.
  const atMs = dateMs();
  try {
    await withTimeout(markerMs, async () => {
      const files = destination.open();
      await writeMarker(files, folderOf(tenant), { group: last?.group, atMs }, 'purged');
      const holder = (await readRecord(context, tenantKey(name)))?.tenant;
      if (holder?.replaced)
        await writeMarker(files, folderOf({ name, id: originOf(holder).id }), { atMs }, 'kept');
    });
  } catch (error) {
    console.error(`the backups of ${name} could not be marked as purged: ${reasonOf(error)}`);
  }
}
