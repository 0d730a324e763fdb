/** The router's own region, and which regions are near it. */
import {
  hintsNear,
  hostRegion,
  type LocationHint,
  type Origin,
} from '../common/placement/location-hints.ts';

/** The regions that host Durable Objects, by round-trip time from each router region. */
const nearestFirst = {
  wnam: ['wnam', 'enam', 'apac-ne', 'apac', 'oc', 'weur', 'eeur', 'apac-se'],
  enam: ['enam', 'wnam', 'weur', 'eeur', 'apac-ne', 'apac', 'oc', 'apac-se'],
  weur: ['weur', 'eeur', 'enam', 'wnam', 'apac-se', 'apac', 'apac-ne', 'oc'],
  eeur: ['eeur', 'weur', 'enam', 'wnam', 'apac-se', 'apac', 'apac-ne', 'oc'],
  'apac-ne': ['apac-ne', 'apac', 'apac-se', 'oc', 'wnam', 'enam', 'weur', 'eeur'],
  'apac-se': ['apac-se', 'apac', 'apac-ne', 'oc', 'wnam', 'weur', 'eeur', 'enam'],
  'south-asia': ['apac-se', 'apac', 'apac-ne', 'weur', 'eeur', 'oc', 'enam', 'wnam'],
  oc: ['oc', 'apac-se', 'apac', 'apac-ne', 'wnam', 'enam', 'weur', 'eeur'],
} as const satisfies Record<string, readonly LocationHint[]>;

export type RouterRegion = keyof typeof nearestFirst;

/** Large data centers, including those next to the main cloud regions, by their airport codes. */
const dataCenters: Readonly<Record<RouterRegion, string>> = {
  wnam: 'DEN LAS LAX PDX PHX SEA SFO SJC SLC YVR',
  enam: 'ATL BOS CMH DFW EWR GRU IAD MIA ORD YUL YYZ',
  weur: 'AMS BRU CDG DUB FRA LHR LIS MAD MAN MRS MXP ZRH',
  eeur: 'ARN BUD DXB HEL OTP SOF TLV VIE WAW',
  'apac-ne': 'ICN KIX NRT TPE',
  'apac-se': 'BKK CGK HKG KUL MNL SIN',
  'south-asia': 'BLR BOM DEL HYD KHI MAA',
  oc: 'AKL BNE MEL PER SYD',
};
const regionByDataCenter = new Map<unknown, RouterRegion>(
  Object.entries(dataCenters).flatMap(([region, codes]) =>
    codes.split(' ').map((code) => [code, region as RouterRegion] as const),
  ),
);

const southAsiaLongitudeMax = 92;
const northeastAsiaLatitude = 23;
const northeastAsiaLongitude = 100;

/**
 * `placement` is the header `cf-placement`, such as `remote-AMS` if Cloudflare runs the Worker away from the
 * client. The client's address is the last resort. Returns undefined if the region is unknown.
 */
export function routerRegionOf(origin: Origin, placement: string | null): RouterRegion | undefined {
  const [mode, code] = placement?.split('-') ?? [];
  const known = regionByDataCenter.get(mode === 'remote' ? code : code || origin.colo);
  if (known !== undefined || mode === 'remote') return known;
  const region = /^1=(\w+)/.exec(hintsNear(origin))?.[1];
  if (region !== 'apac') return region as RouterRegion | undefined;
  if (Number(origin.longitude) < southAsiaLongitudeMax) return 'south-asia';
  const isNortheast =
    Number(origin.latitude) > northeastAsiaLatitude &&
    Number(origin.longitude) > northeastAsiaLongitude;
  return isNortheast ? 'apac-ne' : 'apac-se';
}

/** The region of a router next to an object with this location hint. */
export function routerRegionAt(hint: string | null): RouterRegion | undefined {
  const region = hint === 'apac' ? 'apac-ne' : hostRegion(hint ?? '');
  return region in nearestFirst ? (region as RouterRegion) : undefined;
}

/** 0 for the router's own region, and higher the farther away `region` is. Null if it is not a known region. */
export function distanceRank(from: RouterRegion, region: string): number | null {
  // `apac` covers both parts of Asia.
  if (region === 'apac' && from.startsWith('apac')) return 0;
  const rank = (nearestFirst[from] as readonly string[]).indexOf(hostRegion(region));
  return rank < 0 ? null : rank;
}
