/** Keeps the voters spread when a group on Cloudflare that has no `regions` of its own changes its size. */

import { spreadVoters, votersIn, withRoomForMore } from '../../common/placement/spread.ts';
import { foundingSlots } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { memberStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import type { RegionOf } from '../placement.ts';

/**
 * Returns the regions of the new voters, and a `regionOf` that also covers the free founding slots. A slot that has
 * not saved its region matches none, so a regional slot is used instead.
 */
export async function regionsToGrow(
  env: ControlEnv,
  id: TenantId,
  voters: readonly number[],
  size: number,
  regionOfMember: RegionOf,
): Promise<{ readonly wanted: readonly string[]; readonly regionOf: RegionOf }> {
  const free = foundingSlots.filter((slot) => !voters.includes(slot));
  const unknown = free.filter((slot) => regionOfMember(slot) === null);
  const reports = await Promise.all(unknown.map((slot) => memberStatus(env, id, slot, {})));
  const regionOf: RegionOf = (slot) =>
    regionOfMember(slot) ?? reports.find(({ place }) => place === slot)?.region ?? null;
  const taken = voters.map(regionOf);
  // The free founding slots show which regions were chosen for the group, unless it has moved since.
  const hasMoved = voters.some((slot) => slot > foundingSlots.length);
  const all = hasMoved ? taken : [...taken, ...free.map(regionOf)];
  const chosen = all.includes(null) ? withRoomForMore(all) : all;
  // A voter that does not report its region is assumed to be where a new one would go.
  const assumed = taken.filter((region) => region === null).length;
  const regions = spreadVoters(id, chosen, taken, assumed + size - voters.length);
  return { wanted: regions.slice(assumed), regionOf };
}

/** Keeps the lowest slot of every region before it keeps a second voter in any. `voters` is sorted. */
export function votersAfterShrink(voters: readonly number[], size: number, regionOf: RegionOf) {
  const rank = (slot: number) => {
    const region = regionOf(slot);
    const lower = voters.filter((other) => other < slot);
    return region === null ? 0 : votersIn(region, lower.map(regionOf));
  };
  return voters.toSorted((a, b) => rank(a) - rank(b)).slice(0, size);
}
