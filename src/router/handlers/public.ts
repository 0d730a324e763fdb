import type { TenantId } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import { warnOfLostData } from '../../control/backups/round.ts';
import { nodeControlOf } from '../../control/node-control.ts';
import { cachedIdOf, checkForDeletion } from '../../control/tenants/names.ts';
import { anonymous, type Credentials } from '../../group/credentials.ts';
import { isCluster } from '../../group/env.ts';
import { isDeleted } from '../../group/group.ts';
import { admit, type RequestContext, serveRequested, verifiedClaims } from '../admission.ts';
import { certificateOf } from '../auth/certificates.ts';
import { credentialsOf } from '../auth/credentials.ts';
import { isAuthorized } from '../auth/gate.ts';
import { tokenOf } from '../auth/token-format.ts';
import { type Probe, serveHealth, serveLivez, serveReadyz, serveVersion } from '../health.ts';
import { keepGoingIn } from '../http/keep-going.ts';
import { selectorOf } from '../http/path.ts';
import { serveOpenApi, serveTenantSchema } from '../openapi/serve.ts';
import { catchRegistryError, etcdCalls, etcdSurface } from '../surfaces.ts';

import { type AddRoute, unauthenticated } from './handler.ts';

export function addPublicRoutes(route: AddRoute): void {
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
        keepGoingIn(ctx)(checking);
        return response;
      };
      // This check is about the node, so it must not wait for the registry to find the caller's tenant.
      if (site.path === '/readyz/serving') return runProbe(null, null);
      if (presented.certificate !== null) {
        const hasNoOu = certificateOf(request, env, presented.certificate)?.selector === null;
        if (!hasNoOu)
          return admit(
            etcdCalls,
            (_, tenant) => runProbe(tenant, credentialsOf(request, env, site)),
            incoming,
          );
        if (configOf(env).openDefault) return runProbe(null, null);
      }
      if (isAuthorized(request, env))
        return serveRequested(etcdSurface, (_, tenant) => runProbe(tenant, anonymous), incoming);
      const token = tokenOf(presented);
      // An unauthenticated probe must not wake any member, including the registry's.
      const probeAnonymously = () => runProbe(cachedIdOf(env, site.name), null);
      if (token === null) return probeAnonymously();
      const probeWithToken = async () => {
        const claims = await verifiedClaims(env, site, token);
        if (claims === null) return probeAnonymously();
        return runProbe(claims.tenant, credentialsOf(request, env, site));
      };
      return catchRegistryError(etcdSurface, probeWithToken());
    };
    return unauthenticated((incoming) => probe(incoming));
  };
  route(
    '/version',
    unauthenticated(({ request, env, ctx }) => {
      // `quorate serve` requests this path at startup, before any member has started.
      if (nodeControlOf(env)?.listsTenants(env) && !isCluster(env))
        ctx?.waitUntil(warnOfLostData(env));
      return serveVersion(request);
    }),
  );
  route(
    '/openapi.json',
    unauthenticated(({ request }) => serveOpenApi(request)),
  );
  route(
    '/tenants.schema.json',
    unauthenticated(({ request }) => serveTenantSchema(request)),
  );
  route('/health', probing(serveHealth));
  for (const path of ['/livez', '/livez/:check']) route(path, probing(serveLivez));
  for (const path of ['/readyz', '/readyz/:check']) route(path, probing(serveReadyz));
}
