/**
 * The identity provider's public keys (JWT_KEYS).
 *
 * Fetched keys stay in use until a later fetch succeeds. The registry stores a copy, so an isolate
 * that starts during an outage of the provider can verify tokens too.
 */

import { createLocalJWKSet, type JSONWebKeySet, type JWTVerifyGetKey } from 'jose';
import { sleep, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { abortAfter } from '../../common/util/abort-after.ts';
import { commit, RegistryError, readRow } from '../../control/registry.ts';
import { startDeadline } from '../../group/deadline.ts';
import { refused } from '../../group/result.ts';
import type { RouterEnv } from '../env.ts';

const registryKey = 'identity-provider/keys';
const refreshEveryMs = 600_000;
/**
 * Anyone can send a token that names an unknown key, so the fetches that such tokens cause are
 * rate-limited.
 */
const unknownKeyEveryMs = 10_000;
const retryFirstMs = 2_000;
const retryMaxMs = 60_000;
const fetchTimeoutMs = 5_000;
const registryTimeoutMs = 1_000;
const pollMs = 25;

class ProviderKeys {
  readonly source: string;
  private keys: JWTVerifyGetKey | null = null;
  /** The copy that this isolate last read from the registry or wrote to it. */
  private stored = '';
  private refreshAt = Number.NEGATIVE_INFINITY;
  private unknownKeyAt = Number.NEGATIVE_INFINITY;
  /**
   * This is a timestamp instead of a promise, because the runtime drops a request's promises when
   * its client disconnects.
   */
  private busyUntil = Number.NEGATIVE_INFINITY;
  private failure: { readonly reason: string; readonly pauseMs: number } | null = null;

  constructor(source: string) {
    this.source = source;
  }

  /** While one request refreshes the keys, the others use the previous ones. */
  async current(env: RouterEnv): Promise<JWTVerifyGetKey> {
    if (this.keys === null) await this.waitForRefresh();
    if (steadyMs() >= this.refreshAt && steadyMs() >= this.busyUntil) await this.refresh(env);
    if (this.keys === null) await this.waitForRefresh();
    if (this.keys === null) throw this.unavailable();
    return this.keys;
  }

  /**
   * Refreshes the keys for a token that no current key has signed, because the provider may have a
   * new key.
   */
  async latest(env: RouterEnv): Promise<JWTVerifyGetKey> {
    await this.waitForRefresh();
    const mayFetch = this.failure === null && steadyMs() >= this.unknownKeyAt;
    if (mayFetch) {
      this.unknownKeyAt = steadyMs() + unknownKeyEveryMs;
      await this.refresh(env);
    }
    await this.waitForRefresh();
    if (this.keys === null || this.failure !== null) throw this.unavailable();
    return this.keys;
  }

  private async waitForRefresh(): Promise<void> {
    while (steadyMs() < this.busyUntil) await sleep(pollMs);
  }

  private async refresh(env: RouterEnv): Promise<void> {
    this.busyUntil = steadyMs() + fetchTimeoutMs + registryTimeoutMs;
    const isInline = this.source.trimStart().startsWith('{');
    let jwks: JSONWebKeySet | null = null;
    try {
      jwks = isInline
        ? JSON.parse(this.source)
        : await abortAfter(fetchTimeoutMs, (signal) => fetchKeys(env, this.source, signal));
      this.keys = keySet(jwks);
      this.failure = null;
      this.refreshAt = steadyMs() + refreshEveryMs;
    } catch (error) {
      jwks = null;
      const reason = error instanceof Error ? error.message : String(error);
      const pauseMs = Math.min(retryMaxMs, 2 * (this.failure?.pauseMs ?? retryFirstMs / 2));
      this.failure = { reason, pauseMs };
      this.refreshAt = steadyMs() + pauseMs;
      console.error(`${spelled('JWT_KEYS')}: cannot load the identity provider's keys: ${reason}`);
    }
    try {
      if (!isInline) await this.syncRegistry(env, jwks);
    } catch (error) {
      // The copy is only a fallback. The next refresh tries again.
      if (!(error instanceof RegistryError)) throw error;
    } finally {
      this.busyUntil = Number.NEGATIVE_INFINITY;
    }
  }

  /** Stores the keys that were just fetched or, if the fetch failed, loads the stored ones. */
  private async syncRegistry(env: RouterEnv, jwks: JSONWebKeySet | null): Promise<void> {
    const context = { env, deadline: startDeadline(registryTimeoutMs, steadyMs()) };
    const text = JSON.stringify({ url: this.source, jwks });
    if (jwks === null ? this.keys !== null : text === this.stored) return;
    const row = await readRow(context, registryKey);
    if (jwks !== null) {
      if (row?.text !== text)
        await commit(context, { unchanged: [], put: [[registryKey, text]], drop: [] });
      this.stored = text;
    } else if (row !== null) {
      const copy = JSON.parse(row.text) as { url: string; jwks: JSONWebKeySet };
      if (copy.url === this.source) this.keys = keySet(copy.jwks);
    }
  }

  /** The reason stays in the log, because the client is not authenticated. */
  private unavailable(): RegistryError {
    const detail = `its keys (${spelled('JWT_KEYS')}) could not be loaded; see the service log`;
    return new RegistryError(refused('NoLeader', false, detail), 'the identity provider');
  }
}

function keySet(jwks: JSONWebKeySet | null): JWTVerifyGetKey {
  if (!Array.isArray(jwks?.keys) || jwks.keys.length === 0)
    throw new Error('expected a JWKS with at least one key: {"keys":[…]}');
  return createLocalJWKSet(jwks);
}

/** `url` points to a JWKS, or to an OpenID discovery document that names one. */
async function fetchKeys(
  { JWT_NETWORK: network = globalThis }: RouterEnv,
  url: string,
  signal: AbortSignal,
): Promise<JSONWebKeySet> {
  const headers = { accept: 'application/json, application/jwk-set+json', 'user-agent': 'Quorate' };
  const get = async (from: string) => {
    const response = await network.fetch(from, { headers, signal });
    if (response.ok) return (await response.json()) as JSONWebKeySet & { jwks_uri?: unknown };
    await response.body?.cancel();
    throw new Error(`the provider returned status ${response.status}`);
  };
  const document = await get(url);
  return typeof document?.jwks_uri === 'string' ? get(document.jwks_uri) : document;
}

const cache = perIsolate(() => ({
  provider: null as ProviderKeys | null,
}));

/** Its methods throw RegistryError if the keys are unavailable. */
export function providerKeys(env: RouterEnv): ProviderKeys {
  const source = configOf(env).jwtKeys;
  const state = cache();
  if (state.provider?.source !== source) state.provider = new ProviderKeys(source);
  return state.provider;
}
