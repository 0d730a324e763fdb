/** The routes of etcd's API, which the Worker's root adds to the router. */

import { GrpcCode } from '../../common/protocol/errors.ts';
import type { ServeUnrouted } from '../handlers/apis.ts';
import { type AddRoute, authenticated, runtimeOf } from '../handlers/handler.ts';
import { etcdCalls } from '../surfaces.ts';
import { gatewayError } from './errors.ts';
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
