/** The routes of etcd's API, which the Worker's root adds to the router. */

import { GrpcCode } from '../../src/common/protocol/errors.ts';
import type { ServeUnrouted } from '../../src/router/handlers/apis.ts';
import { type AddRoute, authenticated, runtimeOf } from '../../src/router/handlers/handler.ts';
import { gatewayError } from '../../src/router/http/errors.ts';
import { etcdCalls } from '../../src/router/surfaces.ts';
import { isGatewayPath, serveGateway } from './gateway.ts';

export function addEtcdRoutes(route: AddRoute, otherwise: ServeUnrouted): void {
  const gateway = authenticated(etcdCalls, (incoming, tenant) => {
    const { request, env, site, presented } = incoming;
    const rpc = site.path.slice(
      site.path.startsWith('/v3beta') ? '/v3beta/'.length : '/v3/'.length,
    );
    if (isGatewayPath(rpc))
      return serveGateway(request, env, tenant, site, rpc, runtimeOf(incoming), presented);
    return otherwise(incoming, () => gatewayError(GrpcCode.NotFound, 'Not Found'));
  });
  for (const path of ['/v3/*', '/v3beta/*']) route(path, gateway);
}
