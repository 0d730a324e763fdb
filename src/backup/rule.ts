/** The retention rule, and the test for whether a tenant needs a new backup. */
import type { Period, Rule } from '../common/settings/settings.ts';
import { dayMs } from '../common/util/parse-time.ts';

/** Twice the interval between the usage reports of a tenant's leader, to allow for clock skew. */
const reportedWithinMs = 2 * 3_600_000;

interface Dated {
  readonly atMs: number;
}

/** Such a backup was taken while a clock was fast. The minute allows for ordinary skew. */
export const isFromFuture = ({ atMs }: Dated, nowMs: number) => atMs > nowMs + 60_000;

export const futureWarning = (name: string) =>
  `the backup ${name} is dated in the future, so a clock was fast or is slow now. Check the clock; the next backup of the same data records which one is newer`;

/** Each function gives the same result for all times in one period. */
const periods = {
  hourly: (atMs: number) => Math.floor(atMs / 3_600_000),
  daily: (atMs: number) => Math.floor(atMs / dayMs),
  // The first day of 1970 was a Thursday.
  weekly: (atMs: number) => Math.floor((atMs / dayMs + 3) / 7),
  monthly: (atMs: number) => new Date(atMs).toISOString().slice(0, 7),
} satisfies Record<Period, unknown>;

/** The backups that the rule keeps, always including the newest. `saved` is newest first. */
export function retained<T extends Dated>(saved: readonly T[], rule: Rule): T[] {
  const kept = new Set(saved.slice(0, 1));
  for (const [count, period] of rule) {
    const newest = new Map<string | number, T>();
    for (const backup of saved) {
      const name = periods[period](backup.atMs);
      if (!newest.has(name) && newest.size < count) newest.set(name, backup);
    }
    for (const backup of newest.values()) kept.add(backup);
  }
  return saved.filter((backup) => kept.has(backup));
}

interface RevisionAtTime extends Dated {
  readonly revision: number;
}

/**
 * Whether the last backup is current. The registry has the revision that each leader last reported, so an
 * unchanged tenant need not be woken. A leader may delay a report by an hour, so the backup only counts
 * as current if it started long enough after the last report.
 */
export function isUpToDate(
  reported: RevisionAtTime | undefined,
  last: RevisionAtTime | undefined,
): boolean {
  if (last === undefined || reported === undefined) return false;
  return last.atMs >= reported.atMs + reportedWithinMs && reported.revision <= last.revision;
}
