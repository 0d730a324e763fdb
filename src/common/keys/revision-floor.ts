/**
 * The revision at which a tenant continues after it has lost writes, through a restore or the recovery
 * of a lost quorum. Clients may have seen any of the lost revisions, so none of them may be used again.
 *
 * It depends on the clock alone, and rises faster than a tenant writes. So it is also above the revisions
 * of every earlier restore or recovery, including those that left no trace. It stays below 2^45, the
 * highest revision that a snapshot may have (kv/snapshot/format.ts), until the year 2069.
 */

/** 25,000 revisions a second, as an average over the time since the previous restore. */
export const revisionsPerMs = 25;

/** The floor is always far above this, and writes alone do not reach it. */
export const recoveredRevisionMin = 2 ** 32;

/** Until then the floor is the wall time itself. Stored revisions depend on this date, so it must never change. */
const steepFromMs = 1_796_083_200_000; // 2026-12-01

export function revisionFloor(wallTime: number): number {
  return wallTime + (revisionsPerMs - 1) * Math.max(0, wallTime - steepFromMs);
}
