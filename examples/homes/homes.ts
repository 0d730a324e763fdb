/** Chooses the tenant for a session or a key. Only the names that are listed here reach Quorate. */

/**
 * The homes that take new sessions, by the visitor's continent. To grow, create a tenant and add it here.
 * No data moves.
 */
const europe = ['eu1', 'eu2', 'eu3'];
const america = ['na1', 'na2', 'na3'];
const asia = ['as1', 'as2'];
const nearby = new Map(Object.entries({ NA: america, SA: america, AS: asia, OC: asia }));

/** A home that takes no new sessions stays here until its last session has expired. */
const retiring: string[] = [];

/** Exact limits are hashed over this list. Changing it moves most keys, which resets their counts. */
const fixed = ['eu1', 'eu2', 'eu3', 'na1', 'na2', 'na3', 'as1', 'as2'];

const homes = new Set([...europe, ...america, ...asia, ...retiring]);

export const newSessionId = (home: string) => `${home}.${crypto.randomUUID()}`;

/** The ID comes from the visitor. Returns null unless it is well formed and names a listed home. */
export function homeOfSession(id: string): string | null {
  const home = /^([a-z0-9-]+)\.[0-9a-f-]{36}$/.exec(id)?.[1];
  return home !== undefined && homes.has(home) ? home : null;
}

/** An address always gets the same home, so starting more sessions does not raise its limit. */
export function homeNear(continent: unknown, ip: string): Promise<string> {
  return pick(nearby.get(String(continent)) ?? europe, ip);
}

/** Every location gets the same home for a key, so a limit on that key is exact. */
export const homeOfKey = (key: string) => pick(fixed, key);

async function pick(list: readonly string[], key: string): Promise<string> {
  const hash = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(key));
  return list[new DataView(hash).getUint32(0) % list.length] as string;
}
