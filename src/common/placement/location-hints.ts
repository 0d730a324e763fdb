/**
 * Chooses the region in which a slot's object is created. The platform uses a location hint only on
 * the first call to an object, and objects never move.
 */
import { foundingSlots } from '../protocol/limits.ts';

/**
 * Cloudflare's location hints for Durable Objects. Add new ones at the end (see `regionOfSlot`).
 */
export const locationHints = [
  ...(['wnam', 'enam', 'sam', 'weur', 'eeur', 'apac'] as const),
  ...(['apac-ne', 'apac-se', 'oc', 'afr', 'me'] as const),
];
export type LocationHint = (typeof locationHints)[number];

export function isLocationHint(name: string): name is LocationHint {
  return locationHints.includes(name as LocationHint);
}

const firstRegionalSlot = 701;
const slotsPerRegion = 20;
const voterSlotsPerRegion = 16;

/**
 * Slots 701 to 920 are reserved for moves, and the number of each determines its region. So whoever calls
 * such a slot first creates it in the right region, and a later move can use it again. Stored data depends
 * on this numbering, and so on the order of `locationHints`.
 */
export function regionOfSlot(slot: number): LocationHint | null {
  if (slot < firstRegionalSlot) return null;
  return locationHints[Math.floor((slot - firstRegionalSlot) / slotsPerRegion)] ?? null;
}

export function slotsInRegion(region: string): number[] {
  if (!isLocationHint(region)) return [];
  const first = firstRegionalSlot + slotsPerRegion * locationHints.indexOf(region);
  return Array.from({ length: slotsPerRegion }, (_, at) => first + at);
}

/** The region's slots for voters, in the order in which they are used. */
export const voterSlots = (region: string) => slotsInRegion(region).slice(0, voterSlotsPerRegion);

/** The region's slots for its read replica, in the order in which they are used. */
export const replicaSlots = (region: string) => slotsInRegion(region).slice(voterSlotsPerRegion);

/** A learner in such a slot is a read replica. Other learners are joining, or were added by hand. */
export function isReplicaSlot(slot: number): boolean {
  if (regionOfSlot(slot) === null) return false;
  return (slot - firstRegionalSlot) % slotsPerRegion >= voterSlotsPerRegion;
}

/**
 * `foundingRegions` are the regions that the tenant was created with. Returns null if only the slot
 * itself knows its region.
 */
export function assignedRegion(foundingRegions: readonly string[], slot: number): string | null {
  if (slot > foundingSlots.length) return regionOfSlot(slot);
  return foundingRegions[(slot - 1) % foundingRegions.length] ?? null;
}

/**
 * Reads `LOCATION_HINTS`: "1=weur,2=enam". Invalid entries are ignored, because a hint promises
 * nothing.
 */
export function hintOf(list: string | undefined, slot: number): LocationHint | null {
  if (slot >= firstRegionalSlot && regionOfSlot(slot) !== null) return regionOfSlot(slot);
  for (const item of (list ?? '').split(',')) {
    const [number, name = ''] = item.trim().split('=');
    if (number === String(slot) && isLocationHint(name)) return name;
  }
  return null;
}

/**
 * Cloudflare accepts these hints, but has no Durable Objects there and uses the nearest region
 * instead.
 */
const substitutes: Readonly<Record<string, string>> = { sam: 'enam', afr: 'weur', me: 'eeur' };
const withoutObjects = Object.keys(substitutes);

/** The region in which an object with this hint is assumed to run. */
export const hostRegion = (hint: string): string => substitutes[hint] ?? hint;

/** Returns a warning about the chosen regions, or null if all of them have Durable Objects. */
export function regionWarning(
  regions: readonly string[],
  replicas: readonly string[] = [],
): string | null {
  const empty = withoutObjects.filter((one) => regions.includes(one) || replicas.includes(one));
  if (empty.length === 0) return null;
  const effect = empty.some((region) => regions.includes(region))
    ? 'a majority of the members may end up in one region'
    : 'reads from there still go to another region';
  return `Cloudflare has no Durable Objects in ${empty.join(', ')} and uses the nearest region instead (enam for sam), so ${effect}`;
}

/** Returns the stub options for a location hint. */
export function locationOptions(hint: LocationHint | null): {
  readonly locationHint?: LocationHint;
} {
  return hint === null ? {} : { locationHint: hint };
}

/**
 * Carries the caller's `LOCATION_HINTS`. A slot learns its own hint from them, and slot 1 creates
 * the other slots with them.
 */
export const hintsHeader = 'quorate-location-hints';

/** Gives a slot its own hint, on the first request that it receives from another member. */
export const ownHintHeader = 'quorate-location-hint';

/** The origin of a request, from `request.cf`. */
export interface Origin {
  /** The data center that received the request. The other fields describe the client's address. */
  readonly colo?: unknown;
  readonly continent?: unknown;
  readonly longitude?: unknown;
  readonly latitude?: unknown;
}

type Region = readonly [LocationHint, LocationHint, LocationHint];

/**
 * The region of a request, followed by two nearby regions, because members in one region could fail
 * together. South America, Africa and the Middle East have no Durable Objects, so requests from
 * there get the nearest other regions.
 */
const regions = {
  westNorthAmerica: ['wnam', 'enam', 'weur'],
  eastNorthAmerica: ['enam', 'wnam', 'weur'],
  westEurope: ['weur', 'eeur', 'enam'],
  eastEurope: ['eeur', 'weur', 'enam'],
  asia: ['apac', 'oc', 'wnam'],
  oceania: ['oc', 'apac', 'wnam'],
} satisfies Record<string, Region>;

/** The regions that a tenant gets by default if its first member is in this one. */
export function regionsAround(first: string | null): readonly LocationHint[] {
  const host = hostRegion(first ?? '').replace(/-.*/, '');
  return Object.values(regions).find(([name]) => name === host) ?? regions.westEurope;
}

/** Returns hints in the format of `LOCATION_HINTS`, or '' if the request's origin is unknown. */
export function hintsNear({ continent, longitude }: Origin): string {
  const region = regionOf(String(continent), Number.parseFloat(String(longitude)));
  return region ? hintsIn(region) : '';
}

/** Repeats the regions over the founding slots, in the format of `LOCATION_HINTS`. */
export function hintsIn(list: readonly string[]): string {
  return foundingSlots.map((slot) => `${slot}=${assignedRegion(list, slot)}`).join();
}

/** For a caller whose location is unknown, or who must not choose regions. */
export const fallbackHints = hintsIn(regions.westEurope);

/**
 * Returns hints in the format of `LOCATION_HINTS` for the objects that a member in this region
 * creates.
 */
export function hintsAround(region: string | null): string {
  return hintsIn(regionsAround(region));
}

/** `longitude` is NaN if it is unknown. */
function regionOf(continent: string, longitude: number): Region | null {
  switch (continent) {
    case 'NA':
      return longitude < -100 ? regions.westNorthAmerica : regions.eastNorthAmerica;
    case 'SA':
      return regions.eastNorthAmerica;
    case 'EU':
      return longitude > 15 ? regions.eastEurope : regions.westEurope;
    case 'AF':
      return regions.westEurope;
    case 'AS':
      return longitude < 60 ? regions.eastEurope : regions.asia;
    case 'OC':
      return regions.oceania;
    default:
      return null;
  }
}
