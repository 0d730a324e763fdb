/** The requests that a member has served in the last hour, by the minute. */

export const minuteMs = 60_000;
export const minutesKept = 60;

export interface ActiveMinute {
  /** Minutes since the epoch. */
  readonly minute: number;
  readonly requests: number;
  readonly errors: number;
  /** The median and the 99th percentile of the latency, or null if nothing was measured. */
  readonly p50Ms: number | null;
  readonly p99Ms: number | null;
}

/**
 * Adds up the reports of several members, oldest minute first. Percentiles cannot be added, so a
 * minute gets those of the member that served the most requests in it.
 */
export function mergeMinutes(reports: readonly ActiveMinute[]): ActiveMinute[] {
  const merged = new Map<number, ActiveMinute>();
  for (const report of [...reports].sort((a, b) => b.requests - a.requests)) {
    const known = merged.get(report.minute);
    const requests = report.requests + (known?.requests ?? 0);
    const errors = report.errors + (known?.errors ?? 0);
    merged.set(report.minute, { ...(known ?? report), requests, errors });
  }
  return [...merged.values()].sort((a, b) => a.minute - b.minute);
}
