/** The purges that the destination has recorded since the registry's backup (backup/markers.ts). */
import { jurisdictionOf } from '../../api/jurisdiction.ts';
import { Markers, markerFolder } from '../../backup/markers.ts';
import { folderOf } from '../../backup/saved.ts';
import { configuredDestination, listWithin } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { RestoreSource } from '../rows/restore.ts';

const listMs = 20_000;

/** Whether a tenant in the registry's backup was purged later. Throws StorageError. */
export type WasPurged = (entry: BackupEntry) => Promise<boolean>;

/** The result lists each destination once. */
export function purgesSince(env: ControlEnv, source: RestoreSource): WasPurged {
  const { backupMs = Infinity, sharedFromMs, untilMs } = source;
  const listed = new Map<string | null, Promise<Markers>>();
  return async (entry) => {
    const jurisdiction = jurisdictionOf(entry.id);
    const destination = configuredDestination(env, jurisdiction);
    if (backupMs === Infinity || destination === 'none') return false;
    const markers =
      listed.get(jurisdiction) ??
      listWithin(listMs, () => destination.open().list(markerFolder)).then(
        (listing) => new Markers(listing, untilMs),
      );
    listed.set(jurisdiction, markers);
    return (await markers).purgesIn(folderOf(entry)).some(
      ({ group, atMs }) =>
        // A tenant that is listed in spite of an older marker has been revived.
        atMs >= backupMs &&
        (atMs < sharedFromMs || entry.selectors.some((selector) => selector.group === group)),
    );
  };
}
