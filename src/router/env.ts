/** The bindings that only the router uses, in addition to those of the control plane. */

import { fallbackHints, hintsNear, type Origin } from '../common/placement/location-hints.ts';
import { configOf, lacksFlag, perEnv, withConfig } from '../common/settings/config.ts';
import type { ControlEnv } from '../control/env.ts';
import type { KeepAlive, RequestOptions } from '../group/env.ts';
import { routerRegionOf } from '../group/regions.ts';

export interface RouterEnv extends ControlEnv {
  /**
   * Fetches the identity provider's keys, as ALERTS sends alerts. Without it, the global `fetch` is
   * used.
   */
  readonly JWT_NETWORK?: Pick<Fetcher, 'fetch'>;
  /** The Workers KV namespace that is being moved. */
  readonly QUORATE_OLD_KV?: KVNamespace;
}

/** The env that the runtime passes to an entry point. */
export type WorkerEnv = Omit<RouterEnv, 'routing'>;

/** A tenant's name, or its ID. */
export type OnlyTenant = string | { readonly id: string };

/** The result of `narrowGrant` (auth/grant.ts). */
export interface Grant {
  readonly scope: 'read' | 'write' | 'admin';
  readonly prefixes: readonly string[] | undefined;
  readonly user: string | undefined;
  /** As it was given. The scope `admin` shows the history too. */
  readonly history: boolean;
  readonly ttlMs: number;
}

export interface RouterOptions extends RequestOptions {
  /** Admits any caller, but only to this tenant. The application has authenticated the caller. */
  readonly onlyTenant?: OnlyTenant | undefined;
  /** Limits the caller of `onlyTenant`. */
  readonly grant?: Grant | undefined;
}

/** The options of one request, and the runtime's controls over its lifetime. */
export interface RequestRuntime {
  readonly options: RequestOptions;
  readonly keepGoing: KeepAlive;
  /**
   * Like `keepGoing`, for a batch that also carries the calls of other requests. Null if the
   * runtime may stop this request's work at any time, in which case its calls are not batched.
   */
  readonly keepBatch: KeepAlive | null;
  /** Aborts the request immediately, including its sockets and any unsent data. */
  readonly abort: (reason: string) => void;
  /** Passes another request through the whole router, as if it had arrived beside this one. An embedded store has no router. */
  readonly reenter?: ((request: Request) => Response | Promise<Response>) | undefined;
  /** Only a drill uses this, to call the Worker's own entry point `KV` through a binding. */
  readonly ctx?: { readonly exports?: { KV?(options: object): KVNamespace } } | undefined;
}

/**
 * A request may settle the promises of other requests. They are resumed only with this runtime
 * flag, which a Worker with an early compatibility date lacks.
 */
export const hasCrossRequestPromises = !lacksFlag('handle_cross_request_promise_resolution');

const locatedEnvs = perEnv(() => new Map<string, RouterEnv>());

/**
 * Adds the router's region to `env`.
 *
 * Without LOCATION_HINTS, objects are created near the request that first reaches them. That
 * includes requests which only check whether a group exists, such as a failed login, so only a
 * trusted caller's location counts.
 */
export function locatedEnv(env: RouterEnv, request: Request, isTrusted: () => boolean): RouterEnv {
  // Reading `request.cf` is slow if there is none.
  if (!env?.routing?.hasRegions(env) || !request.cf) return env;
  const origin = request.cf as Origin;
  const routerRegion = routerRegionOf(origin, request.headers.get('cf-placement'));
  const hasOwnHints = configOf(env).locationHints && !configOf(env).hasDefaultHints;
  const hints = hasOwnHints ? '' : (isTrusted() && hintsNear(origin)) || fallbackHints;
  return locatedEnvs(env).getOrInsertComputed(`${routerRegion} ${hints}`, () => ({
    ...withConfig(env, hints ? { locationHints: hints, hasDefaultHints: true } : {}),
    routerRegion,
  }));
}

/** Returns the env for a caller whose token was verified after `locatedEnv` ran. */
export const trustedEnv = (env: RouterEnv, request: Request) =>
  locatedEnv(env, request, () => true);
