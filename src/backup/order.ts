/**
 * Decides which backup has the newer data. The date normally decides, but a fast clock gives old data a late
 * date. The revision cannot decide alone either, because it falls when a data directory is rolled back.
 */
import { isFromFuture } from './rule.ts';
import type { Backup } from './saved.ts';

type Saved = Pick<Backup, 'name' | 'atMs' | 'group' | 'revision'>;
export type BackupOrder = (a: Saved, b: Saved) => number;

const overtakes = (a: Saved, b: Saved) =>
  a.group === b.group && a.revision > b.revision && a.atMs < b.atMs;

/**
 * Returns a comparison that sorts the newest data first. `byDate` is sorted by date, newest first, and `recorded` is
 * the backup that the registry names as the newest.
 *
 * A backup is misdated if its group reached a higher revision under an earlier date, and either its date is in the
 * future or that other backup is `recorded`. It then ranks below all that overtake it, and remains a fallback.
 */
export function orderOf(byDate: readonly Saved[], nowMs: number, recorded?: Saved): BackupOrder {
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
  const rankOf = (backup: Saved) =>
    (isMisdated(backup) ? known : []).reduce(
      (ms, other) => (overtakes(other, backup) ? Math.min(ms, other.atMs - 1) : ms),
      backup.atMs,
    );
  return (a, b) => rankOf(b) - rankOf(a) || b.revision - a.revision;
}

/** Returns a warning if the date and the revision disagree on whether `used` is newer than another backup. */
export function orderWarning(used: Saved, all: readonly Saved[]): string | undefined {
  const rival = all.find((other) => overtakes(other, used) || overtakes(used, other));
  if (rival === undefined) return undefined;
  const difference = overtakes(rival, used) ? 'a higher revision' : 'a later date';
  return `${used.name} was chosen although ${rival.name} has ${difference}, because a clock was fast or a data directory was rolled back. Check that the latest changes were restored`;
}
