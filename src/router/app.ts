/**
 * The router: a Hono app that dispatches each path to its handler.
 *
 * Each path has one handler and no middleware, so Hono calls the handler directly and a request
 * costs no extra promise. Requests for keys are most of the traffic, so `fetch` passes them to
 * their handler without Hono's routing. Every path exists at the root, for the default tenant, and
 * under /t/{tenant}. A tenant's own host (TENANT_HOST) is equivalent to /t/{tenant}.
 */

import { type Context, Hono } from 'hono';
import { configOf } from '../api/config.ts';
import { GrpcCode } from '../api/errors.ts';
import { rpcAt } from '../api/etcd/rpcs.ts';
import { type TenantId, tenantPattern } from '../api/member.ts';
import { configureMemory } from '../api/memory/budget.ts';
import { warnOfLostData } from '../control/backups/round.ts';
import { cachedIdOf, checkForDeletion } from '../control/tenants/names.ts';
import { countRequest } from '../group/counters.ts';
import { anonymous, type Credentials } from '../group/credentials.ts';
import { isDeleted } from '../group/group.ts';
import { recordMembership } from './admin/record-membership.ts';
import { restoreAsClient, restoreAsOperator } from './admin/restore.ts';
import { adminRoutes, serveAdmin } from './admin/table.ts';
import { admit, type RequestContext, type Serve, verifiedClaims } from './admission.ts';
import { certificateOf } from './auth/certificates.ts';
import { credentialsOf } from './auth/credentials.ts';
import { isAuthorized } from './auth/gate.ts';
import { presentedCredentials, tokenOf } from './auth/token-format.ts';
import { serveChaos } from './chaos.ts';
import { isBrowser, type PageName, redirectToPage, servePage } from './console.ts';
import { hasCrossRequestPromises, locatedEnv, type RequestRuntime, type RouterEnv } from './env.ts';
import { batchPath } from './etcd/batch.ts';
import { gatewayError } from './etcd/errors.ts';
import { isGatewayPath, serveGateway } from './etcd/gateway.ts';
import { pageNotFound, preflight, redirectTo } from './etcd/headers.ts';
import { normalizePath } from './etcd/paths.ts';
import { type Probe, serveHealth, serveLivez, serveReadyz, serveVersion } from './health.ts';
import { isHost } from './http/host.ts';
import {
  confinedSite,
  type NamedSite,
  rawPath,
  rawQuery,
  selectorOf,
  siteOf,
} from './http/path.ts';
import { hasValidTarget, requestUrl } from './http/target.ts';
import { skipBody } from './http/upload.ts';
import { serveMetrics } from './metrics/metrics.ts';
import {
  serveChapter,
  serveDocs,
  serveIndex,
  serveOpenApi,
  serveTenantSchema,
} from './openapi/serve.ts';
import { isTracingEnabled, RequestTrace } from './request-trace.ts';
import { serveRest } from './rest/serve.ts';
import { routes } from './rest/table.ts';
import { problem } from './routing/problems.ts';
import { Attempt } from './successor.ts';
import {
  adminCalls,
  catchRegistryError,
  etcdCalls,
  etcdSurface,
  restCalls,
  type Surface,
  serveNamed,
} from './surfaces.ts';

export type RouterApp = Hono<{ Bindings: RouterEnv }>;
type Ctx = Context<{ Bindings: RouterEnv }>;

type HonoHandler = (c: Ctx) => Response | Promise<Response>;
type Handler = (incoming: RequestContext) => Response | Promise<Response>;

/**
 * Each request's parsed URL. It is computed once, when Hono reads the path, and shared by all
 * handlers.
 */
const sites = new WeakMap<Request, NamedSite>();

/** Creates the router. `prefix` is the path under which it is mounted. Call it with the result of `ownEnv`. */
export function createRouter(prefix = ''): RouterApp {
  const siteOfRequest = (request: Request, env: RouterEnv | undefined) =>
    env?.onlyTenant === undefined
      ? siteOf(requestUrl(request), prefix, configOf(env).tenantHost)
      : confinedSite(requestUrl(request), prefix, env.onlyTenant);
  const getPath = (request: Request, { env }: { env?: RouterEnv } = {}) => {
    const site = siteOfRequest(request, env);
    sites.set(request, site);
    return site.path;
  };
  const app: RouterApp = new Hono({ getPath });
  /**
   * Serves a path that matches no route. It may be a non-canonical form of an etcd path
   * (etcd/paths.ts).
   */
  const serveUnrouted = ({ request, env, ctx }: RequestContext, notFound: () => Response) => {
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
  const etcd = addEtcdRoutes(app, serveUnrouted);
  const rest = addRestRoutes(app);
  addPublicRoutes(app);
  addDeploymentRoutes(app, notFound);
  addPages(app, prefix, notFound);
  app.notFound(notFound);
  app.onError((error, c) => internalError(error, requestContextOf(c).site));
  const { fetch } = app;
  app.fetch = (request, own, ctx) => {
    if (!isHost(request.headers.get('host'))) return rejectInvalidHost(request);
    if (!hasValidTarget(request)) return rejectInvalidTarget();
    const env = locatedEnv(own as RouterEnv, request, () =>
      isAuthorized(request, own as RouterEnv),
    );
    configureMemory(configOf(env).memoryBudgetBytes);
    const site = siteOfRequest(request, env);
    const { path } = site;
    const handler = path.startsWith('/v3/kv/') ? etcd : path.startsWith('/v1/kv/') ? rest : null;
    // Hono removes the body from the response to HEAD.
    if (handler === null || request.method === 'HEAD')
      return Promise.resolve(fetch(request, env, ctx)).then(uncachedByDefault);
    return handler({
      request,
      env,
      site,
      presented: presentedCredentials(request),
      ctx: ctx as RequestContext['ctx'],
    });
  };
  return app;
}

/** Workers Cache shares a response that has no policy. To save time, the handlers for keys set their own. */
function uncachedByDefault(response: Response): Response {
  const { status, headers } = response;
  if (status !== 101 && !headers.has('cache-control')) headers.set('cache-control', 'no-store');
  return response;
}

/** Expected outcomes are returned, so only a bug gets here. */
function internalError(error: unknown, { path }: NamedSite): Response {
  console.error(error);
  return /^\/(v1|admin)\//.test(path)
    ? problem('internal-error', 'an unexpected error occurred; see the service log', {
        outcome: 'unknown',
      })
    : gatewayError(GrpcCode.Internal, 'quorate: internal error');
}

function rejectInvalidHost(request: Request): Response {
  const url = requestUrl(request);
  countRequest('open', 400);
  const path = url.slice(url.indexOf('://') + 3 + (request.headers.get('host')?.length ?? 0));
  const detail = 'the Host header must be a host name with an optional port';
  return path.includes('/v1/')
    ? problem('bad-request', detail)
    : gatewayError(GrpcCode.InvalidArgument, detail);
}

function rejectInvalidTarget(): Response {
  countRequest('open', 400);
  return gatewayError(GrpcCode.InvalidArgument, 'the request target must be a path or a URL');
}

/**
 * Closes a connection that a client opens with CONNECT, because the router is not a proxy. Without
 * this handler, workerd logs an exception for each such request.
 */
export async function refuseTunnel(socket: Socket): Promise<void> {
  await socket.close();
}

type ServeUnrouted = (
  incoming: RequestContext,
  notFound: () => Response,
) => Response | Promise<Response>;

/** Returns the handler of the gateway's paths. */
function addEtcdRoutes(app: RouterApp, otherwise: ServeUnrouted): Handler {
  const gateway = withAdmission(etcdCalls, (incoming, tenant) => {
    const { request, env, site, presented, ctx } = incoming;
    const rpc = site.path.slice(
      site.path.startsWith('/v3beta') ? '/v3beta/'.length : '/v3/'.length,
    );
    if (isGatewayPath(rpc))
      return serveGateway(request, env, tenant, site, rpc, runtimeOf(ctx), presented);
    return otherwise(incoming, () => gatewayError(GrpcCode.NotFound, 'Not Found'));
  });
  for (const path of ['/v3/*', '/v3beta/*']) app.all(path, (c) => gateway(requestContextOf(c)));
  app.all(
    '/metrics',
    authenticated(etcdSurface, ({ request, env, ctx }, tenant) =>
      serveMetrics(request, env, tenant, runtimeOf(ctx).keepGoing),
    ),
  );
  return gateway;
}

/** Returns the handler of the REST API's paths. */
function addRestRoutes(app: RouterApp): Handler {
  const serve: Serve = ({ request, env, site, ctx }, tenant) => {
    const pending = serveRest(request, env, tenant, site, runtimeOf(ctx));
    if (site.path !== '/v1/members' || request.method !== 'PUT') return pending;
    return pending.then((response) => recordMembership(env, site.name, tenant, response));
  };
  const restoreAdmitted: Serve = async (incoming, tenant) => {
    const { request, env, site, ctx } = incoming;
    return (await restoreAsClient(request, env, site, runtimeOf(ctx))) ?? serve(incoming, tenant);
  };
  const restore = authenticated(adminCalls, async (incoming) => {
    const { request, env, site, ctx } = incoming;
    const restored = await restoreAsOperator(request, env, site, runtimeOf(ctx));
    return restored ?? admit(restCalls, restoreAdmitted, incoming);
  });
  app.post('/v1/restore', async (c) => skipBody(c.req.raw, await restore(c)));
  const rest = withAdmission(restCalls, serve);
  app.all('/v1/*', (c) => rest(requestContextOf(c)));
  return rest;
}

/**
 * Adds the deployment-wide routes, which exist only if neither the path nor the host names a
 * tenant.
 */
function addDeploymentRoutes(app: RouterApp, notFound: HonoHandler): void {
  const withoutTenant = (handler: HonoHandler) => (c: Ctx) =>
    (requestContextOf(c).site.namedBy === null ? handler : notFound)(c);
  app.all('/chaos/:fault', (c) => {
    const fault = c.req.param('fault');
    const serve: Serve = ({ request, env }) => serveChaos(request, env, fault);
    return withoutTenant(authenticated(etcdSurface, serve))(c);
  });
  const admin: Serve = ({ request, env, site, ctx }) =>
    serveAdmin(request, env, site, runtimeOf(ctx));
  app.all('/admin/*', withoutTenant(authenticated(adminCalls, admin)));
}

/**
 * Adds the console and the API reference. A tenant's own host serves them too, and /t/{tenant}
 * redirects to the deployment's pages.
 */
function addPages(app: RouterApp, root: string, notFound: HonoHandler): void {
  const redirectTo =
    (name: PageName) =>
    ({ site }: RequestContext) =>
      redirectToPage(name, root, site.namedBy === 'path' ? site.name : null);
  const serve = (name: PageName) => (incoming: RequestContext, file: string) => {
    const { request, env, site } = incoming;
    if (site.namedBy === 'path') return redirectTo(name)(incoming);
    const tenant = site.namedBy === 'host' ? site.name : undefined;
    return servePage(name, request, file, { tenant, console: configOf(env).hasConsole });
  };
  const pageHandler =
    (name: PageName, handler: (incoming: RequestContext, file: string) => Response): HonoHandler =>
    (c) => {
      const incoming = requestContextOf(c);
      const isServed = name === 'docs' || configOf(c.env).hasConsole;
      if (!isServed || !tenantPattern.test(incoming.site.name)) return notFound(c);
      const response = handler(incoming, c.req.param('file') ?? '');
      countRequest('open', response.status);
      return response;
    };
  const forBrowsers =
    (name: PageName, otherwise: HonoHandler): HonoHandler =>
    (c) =>
      isBrowser(c.req.raw) ? pageHandler(name, redirectTo(name))(c) : otherwise(c);
  app.all('/', forBrowsers('console', notFound));
  app.all('/console', pageHandler('console', redirectTo('console')));
  const docs = unauthenticated(({ request }) => serveDocs(request));
  app.all('/docs', forBrowsers('docs', docs));
  app.all(
    '/llms.txt',
    unauthenticated(({ request }) => serveIndex(request, root)),
  );
  for (const name of ['console', 'docs'] as const)
    app.all(`/${name}/`, pageHandler(name, serve(name)));
  app.all('/console/:file', pageHandler('console', serve('console')));
  // One route serves pages and Markdown files, because Hono is slower for all paths if two routes
  // differ only in a pattern.
  app.all('/docs/:file{.+}', (c) => {
    const file = c.req.param('file');
    if (!file.endsWith('.md')) return pageHandler('docs', serve('docs'))(c);
    return unauthenticated(({ request }) => serveChapter(request, file))(c);
  });
}

function requestContextOf(c: Ctx): RequestContext {
  const { raw: request } = c.req;
  const site = sites.get(request) as NamedSite;
  return {
    request,
    env: c.env,
    site,
    presented: presentedCredentials(request),
    ctx: executionContextOf(c),
  };
}

function executionContextOf(c: Ctx): ExecutionContext | undefined {
  try {
    return c.executionCtx as ExecutionContext;
  } catch {
    return undefined;
  }
}

/**
 * Without an ExecutionContext, background work is never canceled and a request cannot be aborted.
 */
function runtimeOf(ctx: ExecutionContext | undefined): RequestRuntime {
  const keepGoing = (work: Promise<unknown>) => ctx?.waitUntil(work);
  return {
    ctx: ctx as RequestRuntime['ctx'],
    keepGoing,
    keepBatch: hasCrossRequestPromises ? keepGoing : null,
    // workerd treats a `retryable` error as a lost connection, and logs any other error.
    abort: (reason) => ctx?.abort?.(Object.assign(new Error(reason), { retryable: true })),
  };
}

/** Wraps a handler that requires no authentication. */
function unauthenticated(
  serve: (incoming: RequestContext) => Response | Promise<Response>,
): HonoHandler {
  return async (c) => {
    if (c.req.raw.method === 'OPTIONS') return preflight();
    const response = await serve(requestContextOf(c));
    countRequest('open', response.status);
    return response;
  };
}

/**
 * Adds the routes that require no authentication. health.ts decides what an unauthenticated caller
 * may see.
 */
function addPublicRoutes(app: RouterApp): void {
  const probing = (serve: (probe: Probe, check: string | null) => Promise<Response>) => {
    const probe = (incoming: RequestContext, isFirst = true): Response | Promise<Response> => {
      const { request, env, site, presented, ctx } = incoming;
      const check = site.path.split('/')[2] ?? null;
      const runProbe = async (tenant: TenantId | null, credentials: Credentials | null) => {
        const response = await serve({ request, env, tenant, credentials }, check);
        if (tenant === null || credentials === null || !isFirst) return response;
        // Resolving the tenant again finds the group that has replaced a closed one.
        if (isDeleted(tenant)) return probe(incoming, false);
        const checking = checkForDeletion({ env, tenant }, selectorOf(site), response.status);
        ctx?.waitUntil(checking);
        return response;
      };
      // This check is about the node, so it must not wait for the registry to find the caller's tenant.
      if (site.path === '/readyz/serving') return runProbe(null, null);
      if (presented.certificate !== null) {
        const hasNoOu = certificateOf(request, env, presented.certificate)?.selector === null;
        if (!hasNoOu)
          return admit(
            etcdCalls,
            (_, tenant) => runProbe(tenant, credentialsOf(request, env)),
            incoming,
          );
        if (configOf(env).openDefault) return runProbe(null, null);
      }
      if (isAuthorized(request, env))
        return serveNamed(etcdSurface, env, site.name, (tenant) => runProbe(tenant, anonymous));
      const token = tokenOf(presented);
      // An unauthenticated probe must not wake any member, including the registry's.
      const probeAnonymously = () => runProbe(cachedIdOf(env, site.name), null);
      if (token === null) return probeAnonymously();
      const probeWithToken = async () => {
        const claims = await verifiedClaims(env, site, token);
        if (claims === null) return probeAnonymously();
        return runProbe(claims.tenant, credentialsOf(request, env));
      };
      return catchRegistryError(etcdSurface, probeWithToken());
    };
    return unauthenticated((incoming) => probe(incoming));
  };
  app.all(
    '/version',
    unauthenticated(({ request, env, ctx }) => {
      // `quorate serve` requests this path at startup, before any member has started.
      if (env.NOTES && !configOf(env).nodes) ctx?.waitUntil(warnOfLostData(env));
      return serveVersion(request);
    }),
  );
  app.all(
    '/openapi.json',
    unauthenticated(({ request }) => serveOpenApi(request)),
  );
  app.all(
    '/tenants.schema.json',
    unauthenticated(({ request }) => serveTenantSchema(request)),
  );
  app.all('/health', probing(serveHealth));
  for (const path of ['/livez', '/livez/:check']) app.all(path, probing(serveLivez));
  for (const path of ['/readyz', '/readyz/:check']) app.all(path, probing(serveReadyz));
}

function authenticated(surface: Surface, serve: Serve): HonoHandler {
  const handler = withAdmission(surface, serve);
  return (c) => handler(requestContextOf(c));
}

/**
 * Wraps a handler so that it serves only authorized callers and existing tenants. The caller is
 * checked first.
 */
function withAdmission(surface: Surface, serve: Serve): Handler {
  const send = (
    incoming: RequestContext,
    finish: (response: Response) => Response,
    isFirst: boolean,
  ) => {
    const { request, env, site } = incoming;
    const attempt = new Attempt(request, site, isFirst);
    const serveTenant: Serve = (admitted, tenant) => {
      if (!surface.authorizesItself) attempt.setTenant(tenant);
      return serve(admitted, tenant);
    };
    const fail = (error: unknown) => internalError(error, site);
    const settle = (response: Response): Response | Promise<Response> => {
      if (attempt.isFinal(response)) return finish(response);
      const repeat = (copy: Request) => send({ ...incoming, request: copy }, (same) => same, false);
      return attempt
        .retryAtSuccessor(surface, env, response, repeat, incoming.ctx)
        .then(finish, fail);
    };
    try {
      const response = admit(surface, serveTenant, incoming);
      return response instanceof Promise ? response.then(settle, fail) : settle(response);
    } catch (error) {
      return fail(error);
    }
  };
  const handle: Handler = (incoming) => {
    const finish = (response: Response) => {
      countRequest(surface.name, response.status);
      return surface.finish(response, incoming.request, incoming.env);
    };
    return send(incoming, finish, true);
  };
  return (incoming) =>
    isTracingEnabled(incoming.env) ? serveTraced(incoming, handle) : handle(incoming);
}

async function serveTraced(
  incoming: RequestContext,
  handle: (incoming: RequestContext) => Response | Promise<Response>,
): Promise<Response> {
  const { request, env, site, ctx } = incoming;
  const { method, headers } = request;
  // The calls in a batch are traced individually. A request with a non-canonical path gets here
  // twice.
  if (env.trace || site.path.endsWith(`/v3/${batchPath}`)) return handle(incoming);
  const traceparent = headers.get('traceparent');
  const info = { method, path: site.base + site.path, route: routeOf(site.path), traceparent };
  const trace = new RequestTrace(env, runtimeOf(ctx).keepGoing, info);
  let status = 500;
  try {
    const response = await handle({ ...incoming, env: trace.env });
    ({ status } = response);
    return response;
  } finally {
    trace.end(status);
  }
}

const sectionOf = (path: string) => /^\/[^/]+(\/[^/]+)?/.exec(path)?.[0] ?? '';
const sections = new Set([
  '/metrics',
  ...[...routes, ...adminRoutes].map(({ path }) => sectionOf(path)),
]);

/**
 * Returns the part of a path that names a span. It has few possible values, and contains no tenant
 * or key.
 */
function routeOf(path: string): string {
  const section = sectionOf(path);
  if (sections.has(section)) return section;
  return rpcAt(path.replace(/^\/v3(beta)?\//, '')) ? path : '';
}
