/**
 * The router: a Hono app that dispatches each path to its handler (docs/contribute/architecture.md).
 *
 * Every request passes `enter`, which parses it once and gives Hono the result as its bindings. Every path exists at
 * the root, for the default tenant, and under /t/{tenant}. A tenant's own host (TENANT_HOST) is equivalent to /t/{tenant}.
 */

import { Hono } from 'hono';
import { configureMemory } from '../common/memory/budget.ts';
import { GrpcCode } from '../common/protocol/errors.ts';
import { configOf, perEnv, withConfig } from '../common/settings/config.ts';
import { neverFounding } from '../control/tenants/by-id.ts';
import { countRequest } from '../group/counters.ts';
import type { RequestContext } from './admission.ts';
import { isAuthorized } from './auth/gate.ts';
import { grantCredentials } from './auth/grant.ts';
import { hostRefusal } from './auth/origin.ts';
import { presentedCredentials } from './auth/token-format.ts';
import { locatedEnv, type RouterEnv, type RouterOptions } from './env.ts';
import {
  type AddApi,
  addDeploymentRoutes,
  addMetricsRoute,
  addRestRoutes,
  type ServeUnrouted,
} from './handlers/apis.ts';
import { type AddRoute, authenticated, internalError } from './handlers/handler.ts';
import { addPages } from './handlers/pages.ts';
import { addPublicRoutes } from './handlers/public.ts';
import { gatewayError } from './http/errors.ts';
import { framedOf } from './http/framed-request.ts';
import { pageNotFound, redirectTo } from './http/headers.ts';
import { isHost } from './http/host.ts';
import { confinedSite, rawPath, rawQuery, siteOf } from './http/path.ts';
import { normalizePath } from './http/paths.ts';
import { hasValidTarget, requestUrl } from './http/target.ts';
import { problem } from './routing/problems.ts';
import { etcdSurface } from './surfaces.ts';

/** The router caches by env, so the result is reused. */
const openEnvOf = perEnv((env: RouterEnv) => withConfig(env, { openDefault: true }));

const nothingPresented = { token: null, secret: null, certificate: null };

/** Creates the router. `prefix` is the path under which it is mounted. Call it with the result of `ownEnv`. */
export function createRouter(prefix = '', addApi?: AddApi) {
  const app = new Hono<{ Bindings: RequestContext }>({
    getPath: (_, given) => given?.env?.site.path ?? '',
  });
  function enter(
    request: Request,
    own?: object,
    ctx?: ExecutionContext,
    options: RouterOptions = {},
  ): Response | Promise<Response> {
    if (!isHost(request.headers.get('host')) || !hasValidTarget(request))
      return rejectInvalid(request);
    const wrongHost = hostRefusal(request, own as RouterEnv);
    if (wrongHost !== null) return rejectHost(request, wrongHost);
    const { onlyTenant, grant } = options;
    const granted = grant && grantCredentials(grant);
    if (granted === null)
      return problem(
        'permission-denied',
        "the request's grant has no keys in common with the service's",
      );
    const given = onlyTenant === undefined ? (own as RouterEnv) : openEnvOf(own as RouterEnv);
    const located = locatedEnv(given, request, () => isAuthorized(request, given));
    const env = typeof onlyTenant === 'object' ? neverFounding(located) : located;
    configureMemory(configOf(env).memoryBudgetBytes);
    const site =
      onlyTenant === undefined
        ? siteOf(requestUrl(request), prefix, configOf(env).tenantHost)
        : { ...confinedSite(requestUrl(request), prefix, onlyTenant), granted };
    const presented = granted ? nothingPresented : presentedCredentials(request);
    const again: RequestContext['enter'] = (other, ctx) => enter(other, own, ctx, options);
    const response = app.fetch(request, {
      request,
      env,
      options,
      site,
      presented,
      ctx,
      enter: again,
    });
    return Promise.resolve(response).then((ready) => uncachedByDefault(ready, site.path));
  }
  const route: AddRoute = (path, handler, method) =>
    app.on(method ?? 'ALL', path, (c) => handler(c.env, (name) => c.req.param(name)));
  /**
   * Serves a path that matches no route. It may be a non-canonical form of an etcd path
   * (http/paths.ts).
   */
  const serveUnrouted: ServeUnrouted = ({ request, env, ctx, options }, notFound) => {
    const url = requestUrl(request);
    const normalized = normalizePath(rawPath(url));
    switch (normalized.kind) {
      case 'none':
        return notFound();
      case 'malformed':
        return gatewayError(GrpcCode.InvalidArgument, 'invalid percent-encoding in the path');
      case 'elsewhere':
        return redirectTo(normalized.path, rawQuery(url));
      case 'decoded': {
        const decoded = url.replace(rawPath(url), normalized.path);
        return enter(new Request(decoded, framedOf(request)?.init ?? request), env, ctx, options);
      }
    }
  };
  const notFound = authenticated(etcdSurface, (incoming) => serveUnrouted(incoming, pageNotFound));
  addApi?.(route, serveUnrouted);
  addMetricsRoute(route);
  addRestRoutes(route);
  addPublicRoutes(route);
  addDeploymentRoutes(route, notFound);
  addPages(route, prefix, notFound);
  app.notFound((c) => notFound(c.env));
  app.onError((error, c) => internalError(error, c.env.site));
  return {
    fetch: enter,
    routes: app.routes,
    /** Like `fetch`, for tests and scripts. `url` may be only a path. */
    request: (url: string, init?: RequestInit, env?: object, ctx?: ExecutionContext) =>
      enter(new Request(url.startsWith('/') ? `http://localhost${url}` : url, init), env, ctx),
  };
}

/** Workers Cache shares a response that has no policy. */
function uncachedByDefault(response: Response, path: string): Response {
  const { status } = response;
  // A successful request for keys has its own policy, and reading a response's headers is slow in workerd.
  const isForKeys = path.startsWith('/v1/kv/') || path.startsWith('/v3/kv/');
  if (status === 101 || (isForKeys && (status === 200 || status === 201))) return response;
  const { headers } = response;
  if (!headers.has('cache-control')) headers.set('cache-control', 'no-store');
  return response;
}

function rejectHost(request: Request, reason: string): Response {
  countRequest('open', 403);
  return /\/v3(beta)?\//.test(rawPath(requestUrl(request)))
    ? etcdSurface.denied(reason)
    : problem('permission-denied', reason);
}

function rejectInvalid(request: Request): Response {
  countRequest('open', 400);
  const host = request.headers.get('host');
  if (isHost(host))
    return gatewayError(GrpcCode.InvalidArgument, 'the request target must be a path or a URL');
  const url = requestUrl(request);
  const path = url.slice(url.indexOf('://') + 3 + (host?.length ?? 0));
  const detail = 'the Host header must be a host name with an optional port';
  // A tenant may be named v1.
  return path.replace('/t/v1/', '/').includes('/v1/')
    ? problem('bad-request', detail)
    : gatewayError(GrpcCode.InvalidArgument, detail);
}

/**
 * Closes a connection that a client opens with CONNECT, because the router is not a proxy. Without
 * this handler, workerd logs an exception for each such request.
 */
export async function refuseTunnel(socket: Socket): Promise<void> {
  await socket.close();
}
