/**
 * Decides which backup has the newer data. The date normally decides, but a fast clock gives old data a late
 * date. The revision cannot decide alone either, because it falls when a data directory is rolled back.
 */
import { recoveredRevisionMin } from '../common/keys/revision-floor.ts';
import { isFromFuture } from './rule.ts';
import type { Backup } from './saved.ts';

type Saved = Pick<Backup, 'name' | 'atMs' | 'group' | 'revision'>;
export type BackupOrder = (a: Saved, b: Saved) => number;

const disagrees = (a: Saved, b: Saved) => a.revision > b.revision && a.atMs < b.atMs;
const overtakes = (a: Saved, b: Saved) => a.group === b.group && disagrees(a, b);

/** Returns the names of the backups that a new one replaces, although their dates are still to come. */
export const replacedBy = (saved: Saved, all: readonly Saved[], nowMs: number) =>
  all.filter((other) => other.atMs > nowMs && !overtakes(saved, other)).map(({ name }) => name);

/**
 * Returns a comparison that sorts the newest data first. `byDate` is sorted by date, newest first. `recorded` is
 * the backup that the registry names as the newest, and `replaced` is what `replacedBy` returned for it.
 *
 * A backup is misdated if its group reached a higher revision under an earlier date, and either its date is in the
 * future or that other backup is `recorded`. It then ranks below all that overtake it, and remains a fallback.
 * It also ranks below a backup that is known to replace it, and below its successor from a recovery.
 */
export function orderOf(
  byDate: readonly Saved[],
  nowMs: number,
  recorded?: Saved,
  replaced: readonly string[] = [],
): BackupOrder {
  const known = recorded ? [...byDate, recorded] : byDate;
  const isMisdated = (backup: Saved) => {
    if (recorded && overtakes(recorded, backup)) return true;
    for (const other of isFromFuture(backup, nowMs) ? byDate : []) {
      if (overtakes(other, backup)) return true;
      // A higher revision before the group's newest plausible date was lost in a rollback.
      if (other.group === backup.group && !isFromFuture(other, nowMs)) break;
    }
    return false;
  };
  const newestPast = byDate.find((backup) => !isFromFuture(backup, nowMs));
  const recovered = byDate.find(
    (backup) => backup.revision >= recoveredRevisionMin && !isFromFuture(backup, nowMs),
  );
  const successorOf = (backup: Saved) => {
    const { name, group, revision } = backup;
    if (replaced.includes(name)) return recorded;
    if (!recovered || !disagrees(recovered, backup)) return undefined;
    if (group === recovered.group || (recorded && group === recorded.group)) return undefined;
    // A group that started empty after the recovery has a lower revision too, but no backup from before it.
    const isOlder =
      (isFromFuture(backup, nowMs) && newestPast?.group !== group) ||
      byDate.some(
        (old) => old.group === group && old.revision >= revision && old.atMs < recovered.atMs,
      );
    return isOlder ? recovered : undefined;
  };
  const rankOf = (backup: Saved) =>
    (isMisdated(backup) ? known : []).reduce(
      (ms, other) => (overtakes(other, backup) ? Math.min(ms, other.atMs - 1) : ms),
      Math.min(backup.atMs, (successorOf(backup)?.atMs ?? Infinity) - 1),
    );
  return (a, b) => rankOf(b) - rankOf(a) || b.revision - a.revision;
}

/** Returns a warning if dates and revisions leave a doubt that `used` has the newest data. */
export function orderWarning(used: Saved, all: readonly Saved[]): string | undefined {
  const rival = all.find((other) => disagrees(other, used) || disagrees(used, other));
  if (rival === undefined) return undefined;
  const difference = disagrees(rival, used) ? 'a higher revision' : 'a later date';
  return `${used.name} was chosen although ${rival.name} has ${difference}, because a clock was fast, a data directory was rolled back, or the tenant started empty. Check that the latest changes were restored`;
}
