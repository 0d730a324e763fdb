/**
 * A snapshot's ID contains the wall time at which it was opened. Otherwise an abandoned snapshot
 * would never expire in a tenant that sleeps between requests, because each instance counts idle
 * time from its own start.
 */
import type { Platform } from '../platform.ts';

/**
 * Most snapshots take less time. A snapshot that an instance sees being read is kept, however old
 * it is.
 */
export const snapshotAgeMaxMs = 3_600_000;

export function newSnapshotId(platform: Platform): string {
  return `${platform.randomId()}.${platform.wallTime()}`;
}

/** Whether an instance that finds this snapshot open may consider it abandoned. */
export function isExpired(id: string, platform: Platform): boolean {
  const openedAt = Number(id.split('.')[1]);
  // A time far in the future came from a wrong clock.
  return Math.abs(platform.wallTime() - openedAt) > snapshotAgeMaxMs;
}
