/** Chooses the backup that a tenant is restored from, and explains any fallback. Nothing here writes. */

import type { Files } from '../../backup/files.ts';
import { type BackupOrder, orderOf, orderWarning } from '../../backup/order.ts';
import { futureWarning, isFromFuture } from '../../backup/rule.ts';
import { type Backup, backupsIn, brokenChain, chainOf, folderOf } from '../../backup/saved.ts';
import { jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { isSelected } from '../backups/registry-file.ts';
import { type Destination, destinationsToRead, listWithin } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import { listedFileBytes } from '../jobs/width.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { RestoreSource } from '../rows/restore.ts';
import type { RestoreNote, RestoreOrigin } from '../rows/tenant-restore.ts';
import { isDeletedEntry } from './records.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';

const listMs = 15_000;
/** The shortest BACKUP_EVERY. */
const roundMsMin = 60_000;

export interface StoredBackup {
  readonly destination: Destination;
  readonly files: Files;
  readonly backup: Backup;
  readonly chain: readonly Backup[] | 'broken';
  /** Its folder has no later backup, so retention keeps it as the last of its group. */
  readonly isLast: boolean;
}
export type UsableBackup = StoredBackup & { readonly chain: readonly Backup[] };

type Rejected = Readonly<Record<string, string>>;

/** The backups that belong to one tenant. */
export class TenantBackups {
  private readonly source: RestoreSource;
  private readonly entry: BackupEntry;
  private readonly order: BackupOrder;
  /** The newest data comes first. */
  private readonly stored: readonly StoredBackup[];

  private constructor(source: RestoreSource, entry: BackupEntry, stored: readonly StoredBackup[]) {
    this.source = source;
    this.entry = entry;
    const all = stored.map(({ backup }) => backup);
    this.order = orderOf(all, dateMs(), parseBackupName(entry.newest ?? ''), entry.replaced);
    this.stored = stored.toSorted((a, b) => this.order(a.backup, b.backup));
  }

  /** Throws StorageError. */
  static async list(
    env: ControlEnv,
    source: RestoreSource,
    entry: BackupEntry,
  ): Promise<TenantBackups> {
    const found: StoredBackup[] = [];
    for (const destination of destinationsToRead(env, [jurisdictionOf(entry.id)])) {
      const files = destination.open();
      const all = backupsIn(await listWithin(listMs, () => files.list(folderOf(entry))));
      const own = all.filter((backup) => isSelected(backup, entry.selectors));
      for (const backup of own)
        found.push({
          destination,
          files,
          backup,
          chain: chainOf(all, backup),
          isLast: backup === all[0],
        });
    }
    return new TenantBackups(source, entry, found);
  }

  /** The newest backup that has all its files and is not known to be corrupt. */
  newest(rejected: Rejected = {}): UsableBackup | undefined {
    return this.usable().find(({ backup }) => rejected[backup.name] === undefined);
  }

  /** The size of a backup with those that it builds on, and of this listing. */
  bytesToLoad({ chain }: UsableBackup): number {
    return chain.reduce((sum, { bytes }) => sum + bytes, this.stored.length * listedFileBytes);
  }

  named(name: string | undefined): UsableBackup | undefined {
    return this.usable().find(({ backup }) => backup.name === name);
  }

  /** Whether a tenant that was restored from `origin` already has the best data that is available. */
  isSatisfiedBy({ backup }: RestoreOrigin, rejected: Rejected = {}): boolean {
    const [restored, best] = [parseBackupName(backup), this.newest(rejected)?.backup];
    return (
      restored.atMs <= this.source.untilMs && (best === undefined || !this.isNewer(best, restored))
    );
  }

  /** Describes what the tenant lacks if it is restored from this backup. */
  noteFor(name: string, rejected: Rejected = {}): RestoreNote | undefined {
    const used = parseBackupName(name);
    const fault = this.faultAfter(used, rejected);
    const doubt = orderWarning(
      used,
      this.stored.map(({ backup }) => backup),
    );
    return joinNotes(
      fault !== undefined && lossNote(`an older backup was used, because ${fault}`),
      isFromFuture(used, dateMs()) && infoNote(futureWarning(name)),
      doubt !== undefined && infoNote(doubt),
      this.entry.isUnlisted &&
        lossNote(
          `the registry's backup does not list it, so it has default settings${isDeletedEntry(this.entry) ? '' : ', and is active even if it had been deleted or suspended'}`,
        ),
      this.entry.isSuperseded &&
        infoNote('a newer tenant has its name, so it is restored as a deleted tenant'),
    );
  }

  /** Explains why there is nothing to restore. */
  noteForNone(rejected: Rejected = {}): RestoreNote {
    const fault = this.faultAfter(undefined, rejected);
    if (fault !== undefined) return lossNote(fault);
    return isDeletedEntry(this.entry)
      ? infoNote('it was deleted and has no backup')
      : lossNote('it has no backup');
  }

  private usable(): UsableBackup[] {
    return this.stored.filter(
      (candidate): candidate is UsableBackup => candidate.chain !== 'broken',
    );
  }

  /** Explains why the newest backup that is known to have existed after `used` is not used. */
  private faultAfter(used: Backup | undefined, rejected: Rejected): string | undefined {
    const { newest: recorded, usage } = this.entry;
    const [first] = this.stored;
    const isSkipped = (backup: Backup) => used === undefined || this.isNewer(backup, used);
    if (recorded && isSkipped(parseBackupName(recorded)))
      if (first === undefined || this.isNewer(parseBackupName(recorded), first.backup))
        return `${recorded} is missing from the destination`;
    if (first && isSkipped(first.backup)) {
      const { name } = first.backup;
      const fault = first.chain === 'broken' ? brokenChain : rejected[name];
      return fault ? `${name} cannot be restored: ${fault}` : `${name} was not available at first`;
    }
    // Without a recorded name, a revision that a whole round has not saved points to a missing file.
    const isOld = used && (this.source.backupMs ?? 0) - used.atMs >= roundMsMin - 5_000;
    if (recorded === undefined && isOld && usage && usage.revision > used.revision)
      return `no backup has revision ${usage.revision}, which the tenant had reached`;
    return undefined;
  }

  private isNewer(a: Backup, b: Backup): boolean {
    return this.order(a, b) < 0;
  }
}

export const parseBackupName = (name: string) => backupsIn([{ name, bytes: 0 }])[0] as Backup;
