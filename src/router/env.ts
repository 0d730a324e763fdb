/**
 * The bindings and variables that only the router reads, in addition to those of the control plane.
 *
 * An invalid value (MEMBERS="4") falls back to the default, which is always the restrictive or the
 * usual choice. A typo therefore never opens a deployment to anonymous access.
 */
import { fallbackHints, hintsNear, type Origin } from '../api/location-hints.ts';
import type { MemoryEnv } from '../api/memory/budget.ts';
import type { ControlEnv } from '../control/env.ts';
import type { KeepAlive } from '../group/env.ts';
import { routerRegionOf } from '../group/regions.ts';

export interface RouterEnv extends ControlEnv, MemoryEnv {
  /**
   * Replaces a missing API_TOKEN under `quorate serve --client-cert-auth`. Only the bridge of that
   * process knows it, and uses it to report the users of client certificates.
   */
  readonly QUORATE_BRIDGE_SECRET?: string;
  /**
   * Fetches the identity provider's keys, as ALERTS sends alerts. Without it, the global `fetch` is
   * used.
   */
  readonly JWT_NETWORK?: Pick<Fetcher, 'fetch'>;
  /** The only tenant that the request can reach. The application has authenticated its caller (worker.ts). */
  readonly onlyTenant?: string;
  /** The real API_TOKEN, where store.ts has replaced that variable. */
  readonly ticketSecret?: string;
  /** Identifies a standalone server's data directory. */
  readonly DIRECTORY_ID?: string;
  /** The tenants, separated by commas, that bindings to the entry point `KV` may use without a token. */
  readonly QUORATE_KV_TENANTS?: string;
  /** The Workers KV namespace that is being moved, and its destination: `TENANT` or `TENANT/PREFIX`. */
  readonly QUORATE_OLD_KV?: KVNamespace;
  readonly QUORATE_OLD_KV_TO?: string;
}

/** The runtime's controls over the lifetime of one request. */
export interface RequestRuntime {
  readonly keepGoing: KeepAlive;
  /**
   * Like `keepGoing`, for a batch that also carries the calls of other requests. Null if the
   * runtime may stop this request's work at any time, in which case its calls are not batched.
   */
  readonly keepBatch: KeepAlive | null;
  /** Aborts the request immediately, including its sockets and any unsent data. */
  readonly abort: (reason: string) => void;
}

const flags = (globalThis as { Cloudflare?: Cloudflare }).Cloudflare?.compatibilityFlags;
/**
 * A request may settle the promises of other requests. They are resumed only with this runtime
 * flag, which a Worker with an early compatibility date lacks.
 */
export const hasCrossRequestPromises =
  flags === undefined || flags.handle_cross_request_promise_resolution;

const locatedEnvs = new WeakMap<RouterEnv, Map<string, RouterEnv>>();

/**
 * Adds the router's region to `env`.
 *
 * Without LOCATION_HINTS, objects are created near the request that first reaches them. That
 * includes requests which only check whether a group exists, such as a failed login, so only a
 * trusted caller's location counts.
 */
export function locatedEnv(env: RouterEnv, request: Request, isTrusted: () => boolean): RouterEnv {
  // Reading `request.cf` is slow if there is none.
  if (!env || env.SERVING_SINCE || !request.cf) return env;
  const origin = request.cf as Origin;
  const routerRegion = routerRegionOf(origin, request.headers.get('cf-placement'));
  const hasOwnHints = env.LOCATION_HINTS && !env.hasDefaultHints;
  const hints = hasOwnHints ? '' : (isTrusted() && hintsNear(origin)) || fallbackHints;
  const cached = locatedEnvs.get(env) ?? new Map<string, RouterEnv>();
  locatedEnvs.set(env, cached);
  const name = `${routerRegion} ${hints}`;
  const located = cached.get(name) ?? {
    ...env,
    routerRegion,
    ...(hints && { LOCATION_HINTS: hints, hasDefaultHints: true }),
  };
  cached.set(name, located);
  return located;
}

/** Returns the env for a caller whose token was verified after `locatedEnv` ran. */
export const trustedEnv = (env: RouterEnv, request: Request) =>
  locatedEnv(env, request, () => true);
