/**
 * This isolate's cache of recent logins. A password is cached only as a hash, with a key that only
 * this isolate has.
 *
 * - Recently rejected passwords: a program that keeps using an old password is not guessing, and
 *   must not use up the attempts of all clients with the same address (src/common/auth/login-attempts.ts).
 * - Accepted passwords, with the hash that the group stores: a client that logs in for every
 *   stream, as etcd's clients do, costs one hash and one attempt. The password stays valid while
 *   the stored hash is unchanged.
 */
import { hmac } from '@noble/hashes/hmac.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';

/**
 * Longer than the interval between allowed attempts, so that other clients with the same address
 * get one too.
 */
const rememberedMs = 4_000;
const refusedMax = 1_000;
const acceptedMax = 10_000;
const nameLengthMax = 1_024;
const encoder = new TextEncoder();

export interface Login {
  readonly tenant: string;
  readonly client: string;
  readonly name: string;
  readonly password: string;
}

const cache = perIsolate(() => ({
  /** The time of the rejection, by cache key. */
  refused: new RecentMap<string, number>(refusedMax),
  /** The password hash that the group stores, by cache key. */
  accepted: new RecentMap<string, string>(acceptedMax),
  /**
   * Generated at the first login, because an isolate has no random numbers before its first
   * request.
   */
  secret: null as Uint8Array | null,
}));

/** Returns the cache key of a login, or null if the login cannot be cached. */
export function loginCacheKey({ tenant, client, name, password }: Login): string | null {
  if (name.length > nameLengthMax) return null;
  const state = cache();
  state.secret ??= crypto.getRandomValues(new Uint8Array(32));
  const hash = hmac(sha256, state.secret, encoder.encode(JSON.stringify([client, password])));
  return `${userKey(tenant, name)}${hash.join()}`;
}

/**
 * Returns true if this login was rejected recently. After `rememberedMs`, one attempt is let
 * through. Concurrent attempts are still rejected, because a program may send many at once.
 */
export function wasRefused(key: string | null, now = steadyMs()): boolean {
  const at = key === null ? undefined : cache().refused.get(key);
  if (at === undefined) return false;
  if (now - at < rememberedMs) return true;
  rememberRefused(key, now);
  return false;
}

export function rememberRefused(key: string | null, now = steadyMs()): void {
  if (key !== null) cache().refused.set(key, now);
}

/** Forgets a rejection, because the password has now been accepted. */
export function forgetLogin(key: string | null): void {
  if (key !== null) cache().refused.delete(key);
}

/**
 * Forgets all rejections for a user whose password has changed, because the new password may be
 * among them.
 */
export function forgetRefused(tenant: string, name: string): void {
  for (const key of cache().refused.keys())
    if (key.startsWith(userKey(tenant, name))) cache().refused.delete(key);
}

/** Returns the stored hash that this password last matched, or null if none is cached. */
export function cachedPasswordHash(key: string | null): string | null {
  const storedHash = key === null ? undefined : cache().accepted.get(key);
  if (key === null || storedHash === undefined) return null;
  cache().accepted.set(key, storedHash);
  return storedHash;
}

export function rememberAccepted(key: string | null, storedHash: string): void {
  if (key !== null) cache().accepted.set(key, storedHash);
}

/** Forgets an accepted password, because the user was deleted or has a new password. */
export function forgetAccepted(key: string | null): void {
  if (key !== null) cache().accepted.delete(key);
}

function userKey(tenant: string, name: string): string {
  return JSON.stringify([tenant, name]);
}
