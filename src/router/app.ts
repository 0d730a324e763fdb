/**
 * The router: a Hono app that dispatches each path to its handler (docs/contribute/architecture.md).
 *
 * Every request reaches its handler through `enter`. That is no middleware, because Hono calls a path's only handler
 * directly. Every path exists at the root, for the default tenant, and under /t/{tenant}. A tenant's own host
 * (TENANT_HOST) is equivalent to /t/{tenant}.
 */

import { type Context, Hono } from 'hono';
import { configOf } from '../api/config.ts';
import { GrpcCode } from '../api/errors.ts';
import { configureMemory } from '../api/memory/budget.ts';
import { countRequest } from '../group/counters.ts';
import { isAuthorized } from './auth/gate.ts';
import { presentedCredentials } from './auth/token-format.ts';
import { locatedEnv, type RouterEnv } from './env.ts';
import { gatewayError } from './etcd/errors.ts';
import { pageNotFound, redirectTo } from './etcd/headers.ts';
import { normalizePath } from './etcd/paths.ts';
import {
  addDeploymentRoutes,
  addEtcdRoutes,
  addRestRoutes,
  type ServeUnrouted,
} from './handlers/apis.ts';
import { type AddRoute, authenticated, type Handler, internalError } from './handlers/handler.ts';
import { addPages } from './handlers/pages.ts';
import { addPublicRoutes } from './handlers/public.ts';
import { isHost } from './http/host.ts';
import { confinedSite, rawPath, rawQuery, siteOf } from './http/path.ts';
import { hasValidTarget, requestUrl } from './http/target.ts';
import { problem } from './routing/problems.ts';
import { etcdSurface } from './surfaces.ts';

export type RouterApp = Hono<{ Bindings: RouterEnv }>;
type Ctx = Context<{ Bindings: RouterEnv }>;

/** No request has this path. */
const invalidPath = ' ';

/** Creates the router. `prefix` is the path under which it is mounted. Call it with the result of `ownEnv`. */
export function createRouter(prefix = ''): RouterApp {
  const siteOfRequest = (request: Request, env: RouterEnv | undefined) =>
    env?.onlyTenant === undefined
      ? siteOf(requestUrl(request), prefix, configOf(env).tenantHost)
      : confinedSite(requestUrl(request), prefix, env.onlyTenant);
  // An invalid request matches no route, and `enter` rejects it.
  const getPath = (request: Request, { env }: { env?: RouterEnv } = {}) =>
    isHost(request.headers.get('host')) && hasValidTarget(request)
      ? siteOfRequest(request, env).path
      : invalidPath;
  const app: RouterApp = new Hono({ getPath });
  const enter = async (c: Ctx, handler: Handler): Promise<Response> => {
    const { raw: request, path } = c.req;
    if (path === invalidPath) return rejectInvalid(request);
    const env = locatedEnv(c.env, request, () => isAuthorized(request, c.env));
    configureMemory(configOf(env).memoryBudgetBytes);
    const site = siteOfRequest(request, env);
    try {
      const presented = presentedCredentials(request);
      const incoming = { request, env, site, presented, ctx: executionContextOf(c) };
      return uncachedByDefault(await handler(incoming, (name) => c.req.param(name)));
    } catch (error) {
      return uncachedByDefault(internalError(error, site));
    }
  };
  const route: AddRoute = (path, handler, method) =>
    app.on(method ?? 'ALL', path, (c) => enter(c, handler));
  /**
   * Serves a path that matches no route. It may be a non-canonical form of an etcd path
   * (etcd/paths.ts).
   */
  const serveUnrouted: ServeUnrouted = ({ request, env, ctx }, notFound) => {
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
        return app.fetch(new Request(decoded, request), env, ctx);
      }
    }
  };
  const notFound = authenticated(etcdSurface, (incoming) => serveUnrouted(incoming, pageNotFound));
  addEtcdRoutes(route, serveUnrouted);
  addRestRoutes(route);
  addPublicRoutes(route);
  addDeploymentRoutes(route, notFound);
  addPages(route, prefix, notFound);
  app.notFound((c) => enter(c, notFound));
  return app;
}

/** Workers Cache shares a response that has no policy. */
function uncachedByDefault(response: Response): Response {
  const { status, headers } = response;
  if (status !== 101 && !headers.has('cache-control')) headers.set('cache-control', 'no-store');
  return response;
}

function rejectInvalid(request: Request): Response {
  countRequest('open', 400);
  const host = request.headers.get('host');
  if (isHost(host))
    return gatewayError(GrpcCode.InvalidArgument, 'the request target must be a path or a URL');
  const url = requestUrl(request);
  const path = url.slice(url.indexOf('://') + 3 + (host?.length ?? 0));
  const detail = 'the Host header must be a host name with an optional port';
  return path.includes('/v1/')
    ? problem('bad-request', detail)
    : gatewayError(GrpcCode.InvalidArgument, detail);
}

function executionContextOf(c: Ctx): ExecutionContext | undefined {
  try {
    return c.executionCtx as ExecutionContext;
  } catch {
    return undefined;
  }
}

/**
 * Closes a connection that a client opens with CONNECT, because the router is not a proxy. Without
 * this handler, workerd logs an exception for each such request.
 */
export async function refuseTunnel(socket: Socket): Promise<void> {
  await socket.close();
}
