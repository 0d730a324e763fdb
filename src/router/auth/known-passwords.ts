/**
 * What this isolate remembers of passwords. A password is kept as a hash with a key that only this
 * isolate has.
 *
 * - Refused a moment ago: a program that keeps using an old password is not guessing, and must not
 *   use up the attempts of all clients with the same address (src/api/attempts.ts).
 * - Right, with what the group keeps of it: a client that logs in for every stream that it opens, as
 *   etcd's do, costs one hash and one attempt. While the group keeps the same, the password is right.
 */
import { hmac } from '@noble/hashes/hmac.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { steadyMs } from '../../api/clock.ts';
import { RecentMap } from '../../api/recent-map.ts';
import { perIsolate } from '../../group/isolate.ts';

/**
 * Longer than it takes until another attempt is allowed, so that other clients of that address get
 * their turn.
 */
const rememberedMs = 4_000;
const refusedMax = 1_000;
const rightMax = 10_000;
const nameLengthMax = 1_024;
const encoder = new TextEncoder();

export interface Login {
  readonly tenant: string;
  readonly client: string;
  readonly name: string;
  readonly password: string;
}

const cache = perIsolate(() => ({
  /** The time of the refusal, by user and hash. */
  refused: new RecentMap<string, number>(refusedMax),
  /** What the group keeps, by user and hash. */
  right: new RecentMap<string, string>(rightMax),
  /**
   * Drawn with the first login, because an isolate has no random numbers before its first request.
   */
  secret: null as Uint8Array | null,
}));

/** The key under which a login is remembered; null: it is not remembered. */
export function keyOf({ tenant, client, name, password }: Login): string | null {
  if (name.length > nameLengthMax) return null;
  const known = cache();
  known.secret ??= crypto.getRandomValues(new Uint8Array(32));
  const hash = hmac(sha256, known.secret, encoder.encode(JSON.stringify([client, password])));
  return `${userKey(tenant, name)}${hash.join()}`;
}

/**
 * After a while one such login is tried again. Those that come at the same time are still refused,
 * because a program may send many at once.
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

/** The password is right now. */
export function forgetLogin(key: string | null): void {
  if (key !== null) cache().refused.delete(key);
}

/** The user has a new password, which may be one of those that were refused. */
export function forgetRefused(tenant: string, name: string): void {
  for (const key of cache().refused.keys())
    if (key.startsWith(userKey(tenant, name))) cache().refused.delete(key);
}

/** Null: nobody here knows. */
export function keptOf(key: string | null): string | null {
  const kept = key === null ? undefined : cache().right.get(key);
  if (key === null || kept === undefined) return null;
  cache().right.set(key, kept);
  return kept;
}

export function rememberRight(key: string | null, kept: string): void {
  if (key !== null) cache().right.set(key, kept);
}

/** The user is gone, or has got another password. */
export function forgetRight(key: string | null): void {
  if (key !== null) cache().right.delete(key);
}

function userKey(tenant: string, name: string): string {
  return JSON.stringify([tenant, name]);
}
