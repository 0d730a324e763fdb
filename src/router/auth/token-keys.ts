/**
 * The keys that sign API tokens. The registry stores them, so a deployment needs no setting for
 * them. The newest key signs. A token signed by an older key is valid while the registry has that
 * key.
 *
 * An isolate reads the keys when a token names an unknown one. Any client can send such a token, so
 * these reads are rate-limited. The isolate also reads the keys periodically, because a key may
 * have been deleted.
 *
 * A replica of the registry may supply the keys if it can prove their age, which then counts
 * towards `freshMs`. Only the leader can confirm that a key does not exist, and only keys from the
 * leader sign tokens or verify operator tokens.
 *
 * A restore may add a lost deployment's key next to a key with the same number. It is stored with a
 * leading zero, and is used only for verification.
 */

import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import type { SealedClaims } from '../../common/gen/tenant_pb.js';
import type { TenantId } from '../../common/protocol/member.ts';
import { dateMs, sleep, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { hasNearbyRegistry, readNearbyRows } from '../../control/nearby.ts';
import {
  type ControlContext,
  commit,
  ignoreConflict,
  signingKeyPrefix as prefix,
  prefixEnd,
  RegistryError,
  type Row,
  readRows,
} from '../../control/registry.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { KeepAlive } from '../../group/env.ts';
import { parseToken, type SignedToken } from './token-format.ts';

/** The minimum interval between an isolate's reads. Reads for signing a new token are exempt. */
const readIntervalMs = 2_000;
const pollMs = 25;
/**
 * An isolate accepts a deleted key for at most this long, provided that the registry can be read.
 */
const freshMs = 300_000;
/** The oldest keys that a replica may supply. */
const replicaAgeMsMax = 270_000;
/** Keys of this age are read again in the background. The read also renews the replica's proof. */
const renewAfterMs = 180_000;
const refreshWithinMs = 2_000;
const refreshAgainMs = 60_000;
const keysMax = 100;
const rowsMax = 4 * keysMax;
const secretBytes = 32;

const cache = perIsolate(() => ({
  /** The keys by number. Newer keys have higher numbers, and the last key of a number signs. */
  keys: new Map<number, readonly CryptoKey[]>(),
  /** The keys include every change that was acknowledged before this time. */
  readAt: Number.NEGATIVE_INFINITY,
  mayReadAt: Number.NEGATIVE_INFINITY,
  isFromReplica: false,
  /** When the last renewal in the background began. */
  renewedAt: Number.NEGATIVE_INFINITY,
  /** Until this time, another request is refreshing the expired keys. */
  refreshingUntil: Number.NEGATIVE_INFINITY,
  /** When to try again, if the last attempt to read expired keys has failed. */
  retryAt: null as number | null,
}));

/**
 * The cache age allowed for signing logins and tickets, which last an hour at most. Few of them
 * then need a registry read.
 */
export const keyAgeMsMax = 60_000;

export interface SigningKey {
  readonly id: number;
  readonly key: CryptoKey;
}

/**
 * Returns the current signing key, and creates one if there is none. `ageMsMax` is the maximum age
 * of the cached keys. Throws RegistryError.
 */
export async function signingKey(context: ControlContext, ageMsMax = 0): Promise<SigningKey> {
  const { keys, isFromReplica, readAt } = cache();
  if (keys.size === 0 || isFromReplica || steadyMs() - readAt >= ageMsMax) await readKeys(context);
  return newest() ?? addKey(context);
}

/**
 * Adds a key that signs all new tokens. Returns its number, or null if there are too many keys.
 * Throws RegistryError.
 */
export async function rotateKeys(context: ControlContext): Promise<number | null> {
  await readKeys(context);
  return cache().keys.size >= keysMax ? null : (await addKey(context, true)).id;
}

/** Returns the key numbers in ascending order. The last key signs. Throws RegistryError. */
export async function keyNumbers(context: ControlContext): Promise<number[]> {
  await readKeys(context);
  return [...cache().keys.keys()].sort((a, b) => a - b);
}

/** Deletes a key, which invalidates all tokens that it has signed. Throws RegistryError. */
export async function dropKey(context: ControlContext, id: number): Promise<void> {
  const rows = await readRows(context, prefix, prefixEnd(prefix), rowsMax);
  await commit(context, {
    unchanged: [],
    put: [],
    drop: rows.map(({ key }) => key).filter((key) => numberOf(key) === id),
    audit: ['token-key-drop', String(id), {}],
  });
  cache().keys.delete(id);
}

/**
 * `isRequested` is true if an operator requested the key, and false if the first token needs it.
 */
async function addKey(context: ControlContext, isRequested = false): Promise<SigningKey> {
  const id = String((newest()?.id ?? 0) + 1);
  const next = `${prefix}${id}`;
  const secret = base64Encode(crypto.getRandomValues(new Uint8Array(secretBytes)), 'url');
  // If another router has added this key first, its key is used.
  await commit(context, {
    unchanged: [[next, 0n]],
    put: [[next, secret]],
    drop: [],
    ...(isRequested && { audit: ['token-key-add', id, {}] }),
  }).catch(ignoreConflict);
  await readKeys(context);
  return newest() as SigningKey;
}

function newest(): SigningKey | null {
  if (cache().keys.size === 0) return null;
  const id = Math.max(...cache().keys.keys());
  return { id, key: cache().keys.get(id)?.at(-1) as CryptoKey };
}

/** The tenant is a valid ID, because the deployment signs only IDs that it has looked up. */
export type Claims = SealedClaims & { readonly tenant: TenantId };

/**
 * Returns the token's claims if this deployment signed it and it has not expired, and otherwise
 * null. With `keepGoing`, the keys may be renewed in the background.
 */
export async function verifyToken(
  context: ControlContext,
  kind: Parameters<typeof parseToken>[0],
  text: string,
  keepGoing?: KeepAlive,
): Promise<Claims | null> {
  const signedToken = parseToken(kind, text);
  if (signedToken === null || dateMs() >= Number(signedToken.claims.expires) * 1_000) return null;
  const { keyId } = signedToken.claims;
  const keys = await keysByNumber(context, keyId, kind !== 'operator');
  if (await isSignedBy(keys, signedToken)) {
    if (keepGoing && configOf(context.env).registryReplicas) renewEarly(context, keepGoing);
    return signedToken.claims as Claims;
  }
  // A restore may have added a key with this number.
  const { backupSecret, backupKeys } = configOf(context.env);
  if (!(backupSecret || backupKeys) || steadyMs() < cache().mayReadAt) return null;
  cache().mayReadAt = steadyMs() + readIntervalMs;
  await refresh(context, false);
  return (await isSignedBy(cache().keys.get(keyId) ?? null, signedToken))
    ? (signedToken.claims as Claims)
    : null;
}

type Keys = readonly CryptoKey[] | null;

/**
 * The key that has verified each token. A refresh replaces the key objects, which invalidates these
 * entries.
 */
const verifiedBy = new WeakMap<SignedToken, CryptoKey>();

async function isSignedBy(keys: Keys, signedToken: SignedToken): Promise<boolean> {
  for (const key of keys ?? []) {
    if (verifiedBy.get(signedToken) === key) return true;
    if (!(await crypto.subtle.verify('HMAC', key, signedToken.mac, signedToken.signed))) continue;
    verifiedBy.set(signedToken, key);
    return true;
  }
  return false;
}

async function keysByNumber(
  context: ControlContext,
  id: number,
  mayUseReplica: boolean,
): Promise<Keys> {
  const requestedAt = steadyMs();
  const state = cache();
  for (;;) {
    const nowMs = steadyMs();
    const key = state.isFromReplica && !mayUseReplica ? undefined : state.keys.get(id);
    if (key === undefined) {
      if (state.readAt > requestedAt && !state.isFromReplica) return null;
      if (nowMs >= state.mayReadAt) return readUnknown(context, id, mayUseReplica);
    } else if (nowMs < state.readAt + freshMs || nowMs < (state.retryAt ?? nowMs)) return key;
    else if (nowMs >= state.refreshingUntil) {
      await refresh(context, mayUseReplica);
      if (state.keys.has(id) || !state.isFromReplica) return state.keys.get(id) ?? null;
    }
    // Another request is reading the keys, or has just read them.
    await sleep(pollMs);
  }
}

async function readUnknown(
  context: ControlContext,
  id: number,
  mayUseReplica: boolean,
): Promise<Keys> {
  const state = cache();
  state.mayReadAt = steadyMs() + readIntervalMs;
  const isFirst = state.readAt === Number.NEGATIVE_INFINITY;
  if (isFirst && mayUseReplica && (await readReplica(context, replicaAgeMsMax))) {
    const key = state.keys.get(id);
    if (key !== undefined) {
      // The leader has not been called yet, so a request with a newer key need not wait.
      state.mayReadAt = Number.NEGATIVE_INFINITY;
      return key;
    }
  }
  await readKeys(context);
  return state.keys.get(id) ?? null;
}

/** One request reads the keys. The others wait for it, unless the previous attempt has failed too. */
async function refresh({ env }: ControlContext, mayUseReplica: boolean): Promise<void> {
  const state = cache();
  const context = () => ({ env, deadline: startDeadline(refreshWithinMs, steadyMs()) });
  state.refreshingUntil = steadyMs() + 2 * refreshWithinMs;
  if (state.retryAt !== null) state.retryAt = steadyMs() + refreshAgainMs;
  try {
    if (!(mayUseReplica && (await readReplica(context(), replicaAgeMsMax))))
      await readKeys(context());
  } catch (error) {
    // The cached keys stay valid until the registry can be read.
    if (!(error instanceof RegistryError)) throw error;
    state.retryAt = steadyMs() + refreshAgainMs;
  } finally {
    state.refreshingUntil = Number.NEGATIVE_INFINITY;
  }
}

/** If this fails, a request reads the keys once they have expired. */
function renewEarly(context: ControlContext, keepGoing: KeepAlive): void {
  const state = cache();
  const nowMs = steadyMs();
  const isDue = nowMs >= Math.max(state.readAt + renewAfterMs, state.renewedAt + refreshAgainMs);
  if (!isDue || !hasNearbyRegistry(context.env)) return;
  state.renewedAt = nowMs;
  keepGoing(readReplica(context, 0));
}

/** Returns whether the nearest replica has supplied keys that are at most this old. */
async function readReplica({ env }: ControlContext, ageMsMax: number): Promise<boolean> {
  const range = { from: prefix, end: prefixEnd(prefix), limit: rowsMax };
  const found = await readNearbyRows(env, range, ageMsMax);
  if (found === null || steadyMs() >= found.freshAtMs + freshMs) return false;
  await cacheKeys(found.rows, found.freshAtMs, true);
  return true;
}

const numberOf = (key: string) => Number(key.slice(prefix.length));

async function readKeys(context: ControlContext): Promise<void> {
  const beganAt = steadyMs();
  await cacheKeys(await readRows(context, prefix, prefixEnd(prefix), rowsMax), beganAt, false);
}

async function cacheKeys(
  rows: readonly Row[],
  readAt: number,
  isFromReplica: boolean,
): Promise<void> {
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  const found = await Promise.all(
    rows.map(async ({ key, text }) => {
      const secret = base64Decode(text) as Uint8Array<ArrayBuffer>;
      const imported = await crypto.subtle.importKey('raw', secret, algorithm, false, [
        'sign',
        'verify',
      ]);
      return [numberOf(key), imported] as const;
    }),
  );
  if (isFromReplica && readAt <= cache().readAt) return;
  cache().keys.clear();
  for (const [id, key] of found) cache().keys.set(id, [...(cache().keys.get(id) ?? []), key]);
  Object.assign(cache(), { readAt, isFromReplica, retryAt: null });
}
