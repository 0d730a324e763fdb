/** Cloudflare's location hints, with their names. */
export const regionNames: Readonly<Record<string, string>> = {
  wnam: 'Western North America',
  enam: 'Eastern North America',
  sam: 'South America',
  weur: 'Western Europe',
  eeur: 'Eastern Europe',
  apac: 'Asia-Pacific',
  'apac-ne': 'Northeast Asia',
  'apac-se': 'Southeast Asia',
  oc: 'Oceania',
  afr: 'Africa',
  me: 'Middle East',
};

/** A node of a self-hosted cluster has only its own name. */
export const regionName = (region: string): string =>
  (Object.hasOwn(regionNames, region) && regionNames[region]) || region;
