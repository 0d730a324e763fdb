/**
 * Chooses the regions of new members on Cloudflare. An object without a location hint is created next to
 * its first caller, so every call that may create one takes its hint from here.
 */

import { foundingSlots } from '../protocol/limits.ts';
import type { TenantId } from '../protocol/member.ts';
import { RecentMap } from '../util/recent-map.ts';
import { jurisdictionOf, jurisdictions } from './jurisdiction.ts';
import {
  hintOf,
  hostRegion,
  isLocationHint,
  type LocationHint,
  regionsAround,
} from './location-hints.ts';

/** With fewer regions, one of them has at least half of the voters. */
export const regionsMin = 3;

/** Null stands for an unknown region. */
type Regions = readonly (string | null)[];

/**
 * Returns a region for each of `count` new voters, always one with the fewest voters so far. `taken` has the
 * regions of the present voters, and `chosen` those that were chosen for the group's slots. Nearby regions are
 * added only if fewer than three slots have a region, and no two of them share one.
 */
export function spreadVoters(
  tenant: TenantId,
  chosen: Regions,
  taken: Regions,
  count: number,
): LocationHint[] {
  const named = chosen.filter((region) => isAllowed(tenant, region));
  const pool = [...new Set(named)];
  if (pool.length === named.length) {
    const jurisdiction = jurisdictionOf(tenant);
    const nearby = jurisdiction ? jurisdictions[jurisdiction] : regionsAround(pool[0] ?? null);
    for (const region of nearby)
      if (pool.length < regionsMin && votersIn(region, pool) === 0) pool.push(region);
  }
  const added: LocationHint[] = [];
  const load = (region: string) => votersIn(region, [...taken, ...added]);
  while (added.length < count) added.push(pool.reduce((a, b) => (load(b) < load(a) ? b : a)));
  return added;
}

/**
 * Prepares `chosen` for `spreadVoters` if some slots' regions are unknown. One of those may be the group's third
 * region, so repetitions no longer limit the group to two.
 */
export function withRoomForMore(chosen: Regions): Regions {
  const distinct = [...new Set(chosen)].filter((region) => region !== null);
  return distinct.length > 1 ? distinct : chosen;
}

/** Counts the voters that an outage of `region` would affect. `apac` overlaps both parts of Asia. */
export function votersIn(region: string, voters: Regions): number {
  const host = hostRegion(region);
  return voters
    .flatMap((other) => (other === null ? [] : hostRegion(other)))
    .filter((other) => other.startsWith(host) || host.startsWith(other)).length;
}

function isAllowed(tenant: TenantId, region: string | null): region is LocationHint {
  if (region === null || !isLocationHint(region)) return false;
  const jurisdiction = jurisdictionOf(tenant);
  return jurisdiction === null || jurisdictions[jurisdiction].some((name) => name === region);
}

export interface SlotHints {
  readonly hint: LocationHint | null;
  /** The hints of this slot and of all founding slots, in the format of `LOCATION_HINTS`. */
  readonly list: string;
}

/** Every call to a member needs its hints, so they are computed once. */
const cache = new RecentMap<string, SlotHints>(1_000);

/** Completes `list`, which has the format of `LOCATION_HINTS`, and may be empty or omit any slot. */
export function hintsOfSlot(list: string, tenant: TenantId, slot: number): SlotHints {
  const key = `${jurisdictionOf(tenant)} ${slot} ${list}`;
  const cached = cache.get(key);
  if (cached !== undefined) return cached;
  const listed = (number: number) => {
    const region = hintOf(list, number);
    return isAllowed(tenant, region) ? region : null;
  };
  const chosen = foundingSlots.map(listed);
  const regions = [...chosen];
  for (const at of regions.keys()) {
    // The first three slots must be spread by themselves, because most groups use no others.
    const taken = at < regionsMin ? regions.slice(0, regionsMin) : regions;
    regions[at] ??= spreadVoters(tenant, chosen, taken, 1)[0] ?? null;
  }
  const cycle = [...new Set(regions)];
  const hint = regions[slot - 1] ?? listed(slot) ?? cycle[(slot - 1) % cycle.length] ?? null;
  const entries = new Set([...regions.map((name, at) => `${at + 1}=${name}`), `${slot}=${hint}`]);
  const hints = { hint, list: [...entries].join() };
  cache.set(key, hints);
  return hints;
}
