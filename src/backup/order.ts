/**
 * Decides which backup has the newer data. The date normally decides, but a fast clock gives old data a late
 * date. The revision cannot decide alone either, because it falls when a data directory is rolled back.
 * Only the writer of a new backup knows that all others are older, so it corrects their dates in the destination.
 */
import { recoveredRevisionMin } from '../common/keys/revision-floor.ts';
import type { File, Files } from './files.ts';
import { isFromFuture } from './rule.ts';
import { type Backup, backupsIn, correctionOf } from './saved.ts';

type Saved = Pick<Backup, 'name' | 'atMs' | 'group' | 'revision' | 'beforeMs'>;
export type BackupOrder = (a: Saved, b: Saved) => number;

const disagrees = (a: Saved, b: Saved) => a.revision > b.revision && a.atMs < b.atMs;
const overtakes = (a: Saved, b: Saved) => a.group === b.group && disagrees(a, b);

const dateOf = ({ atMs, beforeMs = Infinity }: Saved) => Math.min(atMs, beforeMs - 1);

/** Returns a function that gives a backup the corrected date that it has in `all`. */
function correctorOf(all: readonly Saved[]): (backup: Saved) => Saved {
  const dates = new Map(all.map((backup) => [backup.name, dateOf(backup)]));
  return (backup) => ({ ...backup, atMs: dates.get(backup.name) ?? backup.atMs });
}

/**
 * Records that the backup `name` follows those of its group that have later dates. A higher revision keeps its date,
 * because it has writes that a rollback has lost. Throws StorageError.
 */
export async function correctDates(
  files: Pick<Files, 'write'>,
  listing: readonly File[],
  name: string,
): Promise<void> {
  const all = backupsIn(listing);
  const newest = all.find((backup) => backup.name === name);
  if (newest === undefined) return;
  const isMisdated = (other: Saved) =>
    other.group === newest.group &&
    other.revision <= newest.revision &&
    dateOf(other) > newest.atMs;
  // The oldest comes first, so that an interruption keeps their order.
  for (const other of all.filter(isMisdated).reverse())
    await files.write(correctionOf(other.name, newest.atMs), new TextEncoder().encode(`${name}\n`));
}

/** Returns the names of the backups that a new one replaces, although their dates are still to come. */
export const replacedBy = (saved: Saved, all: readonly Saved[], nowMs: number) =>
  all.filter((other) => other.atMs > nowMs && !overtakes(saved, other)).map(({ name }) => name);

/**
 * Returns a comparison that sorts the newest data first. `recorded` is the backup that the registry names as the
 * newest, and `replaced` is what `replacedBy` returned for it.
 */
export function orderOf(
  all: readonly Saved[],
  nowMs: number,
  recorded?: Saved,
  replaced: readonly string[] = [],
): BackupOrder {
  const correct = correctorOf(all);
  const byDate = all.map(correct).sort((a, b) => b.atMs - a.atMs);
  const rankOf = ranking(byDate, nowMs, recorded && correct(recorded), replaced);
  return (a, b) =>
    rankOf(correct(b)) - rankOf(correct(a)) || b.revision - a.revision || b.atMs - a.atMs;
}

/**
 * Returns the date by which a backup ranks. This covers the misdated backups that have no correction.
 *
 * A backup is misdated if its group reached a higher revision under an earlier date, and either its date is in the
 * future or that other backup is `recorded`. It then ranks below all that overtake it, and remains a fallback.
 * It also ranks below a backup that is known to replace it, and below its successor from a recovery.
 */
function ranking(
  byDate: readonly Saved[],
  nowMs: number,
  recorded: Saved | undefined,
  replaced: readonly string[],
): (backup: Saved) => number {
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
  return (backup) =>
    (isMisdated(backup) ? known : []).reduce(
      (ms, other) => (overtakes(other, backup) ? Math.min(ms, other.atMs - 1) : ms),
      Math.min(backup.atMs, (successorOf(backup)?.atMs ?? Infinity) - 1),
    );
}

/** Returns a warning if dates and revisions leave a doubt that `chosen` has the newest data. */
export function orderWarning(chosen: Saved, all: readonly Saved[]): string | undefined {
  const correct = correctorOf(all);
  const used = correct(chosen);
  const rival = all.map(correct).find((other) => disagrees(other, used) || disagrees(used, other));
  if (rival === undefined) return undefined;
  const difference = disagrees(rival, used) ? 'a higher revision' : 'a later date';
  return `${used.name} was chosen although ${rival.name} has ${difference}, because a clock was fast, a data directory was rolled back, or the tenant started empty. Check that the latest changes were restored`;
}
