/**
 * The purges that the destination has recorded since the registry's backup (backup/markers.ts). A marker does
 * not show whether the purge erased a customer, or only data that a successor with the same origin had replaced.
 */

import { type Files, reasonOf } from '../../backup/files.ts';
import { type Marker, Markers, markerFolder } from '../../backup/markers.ts';
import { type Backup, folderOf } from '../../backup/saved.ts';
import { type Jurisdiction, jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { withTimeout } from '../../group/deadline.ts';
import { isUnreadable } from '../backups/deployment.ts';
import { listRegistryBackups, readBatches } from '../backups/registry-file.ts';
import { configuredDestination, listWithin } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { hasServed, originOf } from '../rows/record.ts';
import type { RestoreSource } from '../rows/restore.ts';
import { openFile } from './batches.ts';
import { isDeletedEntry, isExpired } from './records.ts';

const listMs = 20_000;

/** Whether a later purge forbids restoring a tenant in the registry's backup. Throws StorageError. */
export type WasPurged = (entry: BackupEntry) => Promise<boolean>;

/** The result lists each destination once. */
export function purgesSince(env: ControlEnv, source: RestoreSource): WasPurged {
  const { backupMs = Infinity, sharedFromMs } = source;
  const listed = new Map<string | null, Promise<Purges>>();
  return async (entry) => {
    const own = jurisdictionOf(entry.id);
    // A jurisdiction without a destination of its own may use the general one.
    const jurisdiction = configuredDestination(env, own) === 'none' ? null : own;
    const destination = configuredDestination(env, jurisdiction);
    if (backupMs === Infinity || destination === 'none') return false;
    const purges = listed.getOrInsertComputed(jurisdiction, () =>
      readPurges(destination.open(), jurisdiction, source),
    );
    const { markers, hasLivingSuccessor, hasOutlived } = await purges;
    const marked = markers.purgesOf(entry.name).filter(
      ({ folder, group, atMs }) =>
        folder === folderOf(entry) &&
        // A tenant that is listed in spite of an older marker has been revived.
        atMs >= backupMs &&
        (atMs < sharedFromMs || entry.selectors.some((selector) => selector.group === group)),
    );
    for (const marker of marked)
      if (!(await hasOutlived(entry, marker)))
        return isDeletedEntry(entry) || !(await hasLivingSuccessor(entry));
    return false;
  };
}

export interface Purges {
  readonly markers: Markers;
  /** Whether the destination shows that a purged tenant's last successor was not purged. Throws StorageError. */
  hasLivingSuccessor(entry: BackupEntry): Promise<boolean>;
  /** Whether the lost deployment still served a tenant whose copy a rehearsal has purged. Throws StorageError. */
  hasOutlived(entry: BackupEntry, purge: Marker): Promise<boolean>;
}

/** Throws StorageError. */
export async function readPurges(
  files: Files,
  jurisdiction: Jurisdiction | null,
  source: RestoreSource,
): Promise<Purges> {
  const markers = new Markers(
    await listWithin(listMs, () => files.list(markerFolder)),
    source.untilMs,
  );
  let registry: ReturnType<typeof readLastRegistry> | undefined;

  /** Reads the newest intact backup, whatever time is being restored. Keeps only names with purges. */
  async function readLastRegistry() {
    for (const backup of await listRegistryBackups(files, jurisdiction)) {
      if (backup.group !== source.deployment) continue;
      try {
        const relevant: BackupEntry[] = [];
        for await (const { entries = [] } of readBatches(files, backup, 'tenants'))
          relevant.push(...entries.filter(({ name }) => markers.purgesOf(name).length > 0));
        return { savedMs: backup.atMs, byName: Map.groupBy(relevant, ({ name }) => name) };
      } catch (error) {
        if (!isUnreadable(error)) throw error;
      }
    }
    return null;
  }

  async function hasLivingSuccessor(entry: BackupEntry): Promise<boolean> {
    const { name } = entry;
    const origin = originOf(entry.record?.tenant ?? entry).id;
    registry ??= readLastRegistry();
    const { savedMs = 0, byName } = (await registry) ?? {};
    const listed = byName?.get(name) ?? [];
    const last = listed.find(
      ({ record }) =>
        record &&
        hasServed(record) &&
        !record.tenant.replaced_by &&
        originOf(record.tenant).id === origin,
    );
    const purges = markers.purgesOf(name);
    const keptMs = markers.lastKeptMs({ name, id: origin }, source.sharedFromMs);
    if (purges.every(({ atMs }) => atMs <= keptMs)) return last !== undefined || keptMs >= savedMs;
    // A purge may have no `kept` marker, and that of a tenant without a backup may have no marker at all.
    if (last === undefined || last.id === entry.id || last.newest === null) return false;
    const others = [entry, ...listed].filter((other) => other !== last).map(folderOf);
    return purges.every(({ folder, atMs }) => atMs < savedMs || others.includes(folder));
  }

  async function hasOutlived({ name, id }: BackupEntry, { atMs, deletedMs }: Marker) {
    if (deletedMs === undefined && atMs < source.sharedFromMs) return false;
    registry ??= readLastRegistry();
    const { savedMs = 0, byName } = (await registry) ?? {};
    const tenant = byName?.get(name)?.find((entry) => entry.id === id)?.record?.tenant;
    const servedMs = tenant?.state === 'deleted' ? Date.parse(tenant.deleted_at ?? '') : savedMs;
    return tenant !== undefined && servedMs > (deletedMs ?? atMs);
  }

  return { markers, hasLivingSuccessor, hasOutlived };
}

/** Omits the names whose first customer was restored after its purge. In doubt, a name counts as purged. */
export function withoutLiving(names: string[], purges: Purges): Promise<string[]> {
  const isLiving = (name: string) =>
    purges.hasLivingSuccessor({ name, id: name as TenantId, selectors: [] });
  return withTimeout(listMs, () => Promise.all(names.map(isLiving))).then(
    (living) => names.filter((_, index) => !living[index]),
    () => names,
  );
}

/**
 * The names whose first customer is gone in the newest readable registry backup after the restored time. A tenant
 * without a backup of its own leaves no marker. The restore needs no data from these files, so errors become a warning.
 */
export async function namesPurgedLater(env: ControlEnv, source: RestoreSource) {
  const [general] = source.files;
  if (!general || source.untilMs === Number.MAX_SAFE_INTEGER) return { names: [], warnings: [] };
  const warnings: string[] = [];
  const warn = (error: unknown) => {
    warnings[0] ??= `A later backup of the registry could not be read, so an implicit tenant may get the ID of one that was erased or purged after the restored time. Run the restore again, or remove those IDs from your application. The cause was: ${reasonOf(error)}`;
    return null;
  };
  const names = await withTimeout(listMs, async () => {
    const files = openFile(env, general);
    for (const backup of await listRegistryBackups(files)) {
      if (backup.group !== source.deployment || backup.atMs <= source.untilMs) continue;
      const found = await purgedNamesIn(files, backup).catch(warn);
      if (found) return found;
    }
    return null;
  }).catch(warn);
  return { names: names ?? [], warnings };
}

/** A replacement or deletion also retires a name, but that customer may return as an implicit tenant. */
async function purgedNamesIn(files: Files, backup: Backup): Promise<string[]> {
  const living = new Set<string>();
  const names: string[] = [];
  for await (const { entries = [], retired = [] } of readBatches(files, backup, 'tenants')) {
    for (const entry of entries)
      if (!entry.record?.tenant.replaced_by && !isExpired(entry))
        living.add(originOf(entry.record?.tenant ?? entry).id);
    names.push(...retired.filter((name) => !living.has(name)));
  }
  return names;
}
