import { recordMembership } from '../admin/record-membership.ts';
import { restoreAsClient, restoreAsOperator } from '../admin/restore.ts';
import { serveAdmin } from '../admin/table.ts';
import { admit, notGranted, type RequestContext, type Serve } from '../admission.ts';
import { serveChaos } from '../chaos.ts';
import { keepGoingIn } from '../http/keep-going.ts';
import { skipBody } from '../http/upload.ts';
import { serveMetrics } from '../metrics/metrics.ts';
import { serveRest } from '../rest/serve.ts';
import { adminCalls, etcdSurface, restCalls } from '../surfaces.ts';

import { type AddRoute, authenticated, type PlainHandler, runtimeOf } from './handler.ts';

export type ServeUnrouted = (
  incoming: RequestContext,
  notFound: () => Response,
) => Response | Promise<Response>;

/** Adds the routes of an API that the core does not know. */
export type AddApi = (route: AddRoute, otherwise: ServeUnrouted) => void;

export function addMetricsRoute(route: AddRoute): void {
  route(
    '/metrics',
    authenticated(etcdSurface, ({ request, env, site, ctx }, tenant) =>
      site.granted
        ? etcdSurface.denied(notGranted)
        : serveMetrics(request, env, tenant, site, keepGoingIn(ctx)),
    ),
  );
}

export function addRestRoutes(route: AddRoute): void {
  const serve: Serve = (incoming, tenant) => {
    const { request, env, site } = incoming;
    const pending = serveRest(request, env, tenant, site, runtimeOf(incoming));
    if (site.path !== '/v1/members' || request.method !== 'PUT') return pending;
    return pending.then((response) =>
      recordMembership(env, site.id ?? site.name, tenant, response),
    );
  };
  const restoreAdmitted: Serve = async (incoming, tenant) => {
    const { request, env, site } = incoming;
    return (
      (await restoreAsClient(request, env, site, runtimeOf(incoming))) ?? serve(incoming, tenant)
    );
  };
  const restore = authenticated(adminCalls, async (incoming) => {
    const { request, env, site } = incoming;
    const restored = await restoreAsOperator(request, env, site, runtimeOf(incoming));
    return restored ?? admit(restCalls, restoreAdmitted, incoming);
  });
  route(
    '/v1/restore',
    async (incoming) => skipBody(incoming.request, await restore(incoming)),
    'POST',
  );
  route('/v1/*', authenticated(restCalls, serve));
}

/**
 * Adds the deployment-wide routes, which exist only if neither the path nor the host names a
 * tenant.
 */
export function addDeploymentRoutes(route: AddRoute, notFound: PlainHandler): void {
  const withoutTenant =
    (handler: PlainHandler): PlainHandler =>
    (incoming) =>
      (incoming.site.namedBy === null ? handler : notFound)(incoming);
  route('/chaos/:fault', (incoming, param) => {
    const fault = param('fault') ?? '';
    const serve: Serve = ({ request, env }) => serveChaos(request, env, fault);
    return withoutTenant(authenticated(etcdSurface, serve))(incoming);
  });
  const admin: Serve = (incoming) =>
    serveAdmin(incoming.request, incoming.env, incoming.site, runtimeOf(incoming));
  route('/admin/*', withoutTenant(authenticated(adminCalls, admin)));
}
