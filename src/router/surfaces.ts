/**
 * Resolves tenant names, and builds the responses for requests that are rejected before any handler
 * runs.
 */

import { GrpcCode } from '../common/protocol/errors.ts';
import { tenantPattern, tenantRule } from '../common/protocol/member.ts';
import { configOf } from '../common/settings/config.ts';
import { ignoredAccessAdvice } from '../common/settings/variable-names.ts';
import { RegistryError } from '../control/registry.ts';
import type { RouterEnv } from './env.ts';
import { gatewayError } from './http/errors.ts';
import { preflight } from './http/headers.ts';
import type { Site } from './http/path.ts';
import { restPreflight, withCors } from './rest/cors.ts';
import { problem } from './routing/problems.ts';

/**
 * The behavior that differs between the APIs. /v3 and /v1 report the same errors in different
 * formats.
 */
export interface Surface {
  readonly name: string;
  /** True if API tokens and their tickets are accepted. */
  readonly takesTokens?: true;
  /** True if the routes authorize requests themselves. */
  readonly authorizesItself?: true;
  readonly options: (request: Request, env: RouterEnv) => Response;
  /** Adds the headers that every response has. */
  readonly finish: (response: Response, request: Request, env: RouterEnv) => Response;
  /** `reason` is why the client's token was rejected, if that is known. */
  readonly unauthenticated: (env: RouterEnv, reason?: string) => Response;
  readonly denied: (reason: string) => Response;
  readonly noSuchTenant: (site: Pick<Site, 'name' | 'id'>) => Response;
  /** The response if the registry could not be reached to look up the tenant. */
  readonly registryUnavailable: (fault: RegistryError) => Response;
}

const credentialsAdvice = () => ignoredAccessAdvice(/^(API_TOKEN|OPEN_DEFAULT|JWT_KEYS)$/);
const tenantsAdvice = () => ignoredAccessAdvice(/^OPEN_TENANTS$/);

export const etcdSurface: Surface = {
  name: 'v3',
  options: preflight,
  finish: (response) => response,
  unauthenticated: (_, reason = credentialsAdvice().slice('. '.length)) => {
    // etcd's clients compare the message, so the reason goes into a header (RFC 6750).
    const response = gatewayError(GrpcCode.Unauthenticated, 'etcdserver: invalid auth token');
    if (reason === '') return response;
    const description = reason
      .slice(0, 500)
      .replace(/"/g, "'")
      .replace(/[^ -~]|\\/g, '?');
    const challenge = `Bearer error="invalid_token", error_description="${description}"`;
    response.headers.set('www-authenticate', challenge);
    return response;
  },
  denied: (reason) => gatewayError(GrpcCode.PermissionDenied, `quorate: ${reason}`),
  noSuchTenant: ({ id, name: tenant }) =>
    id !== undefined || tenantPattern.test(tenant)
      ? gatewayError(
          GrpcCode.NotFound,
          `quorate: tenant "${id ?? tenant}" not found${tenantsAdvice()}`,
        )
      : gatewayError(
          GrpcCode.InvalidArgument,
          `quorate: invalid tenant name "${tenant}": ${tenantRule}`,
        ),
  registryUnavailable: ({ message, refused }) =>
    gatewayError(
      refused.error === 'Misconfigured' ? GrpcCode.FailedPrecondition : GrpcCode.Unavailable,
      `quorate: ${message}`,
    ),
};

const localRemedy =
  '. For local development, run `npm start` or `npx wrangler dev --var QUORATE_OPEN_DEFAULT:true --var QUORATE_OPEN_TENANTS:true`';

const restSurface: Surface = {
  name: 'v1',
  options: restPreflight,
  finish: withCors,
  unauthenticated: (env, reason) => {
    if (reason !== undefined) return problem('unauthenticated', reason);
    const { apiToken, isOwnWorker, platform, hasApiToken, jwtKeys } = configOf(env);
    // Plain `wrangler dev` runs a clone with the settings for production, so its 401 names the remedy.
    const isUnconfiguredClone =
      isOwnWorker && platform === 'cloudflare' && !hasApiToken && !jwtKeys;
    return problem(
      'unauthenticated',
      apiToken
        ? `send a valid token in the header Authorization: Bearer${credentialsAdvice()}`
        : `this deployment has no token yet: set the secret QUORATE_API_TOKEN and send it as Authorization: Bearer, or set QUORATE_OPEN_DEFAULT="true" to allow anonymous access${isUnconfiguredClone ? localRemedy : credentialsAdvice()}`,
    );
  },
  denied: (reason) => problem('permission-denied', reason),
  noSuchTenant: ({ id, name }) => {
    if (id !== undefined)
      return problem(
        'tenant-not-found',
        id ? `no tenant has the ID ${id}` : 'the ID of the tenant is missing or malformed',
      );
    return tenantPattern.test(name)
      ? problem('tenant-not-found', `tenant ${name} does not exist${tenantsAdvice()}`)
      : problem('bad-request', `invalid tenant name "${name}": ${tenantRule}`);
  },
  registryUnavailable: ({ message, refused }) =>
    problem(refused.error === 'Misconfigured' ? 'misconfigured' : 'not-ready', message),
};

export const etcdCalls: Surface = { ...etcdSurface, takesTokens: true };
export const restCalls: Surface = { ...restSurface, takesTokens: true };
export const adminCalls: Surface = { ...restSurface, authorizesItself: true };

/** Awaits the response, and converts a RegistryError into the API's error response. */
export async function catchRegistryError(
  surface: Surface,
  response: Promise<Response>,
): Promise<Response> {
  try {
    return await response;
  } catch (error) {
    if (error instanceof RegistryError) return surface.registryUnavailable(error);
    throw error;
  }
}
