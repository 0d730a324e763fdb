import { rpcAt } from '../../common/etcd/rpcs.ts';
import { adminRoutes } from '../admin/table.ts';
import type { RequestContext } from '../admission.ts';
import { batchPath } from '../http/paths.ts';
import { RequestTrace } from '../request-trace.ts';
import { routes } from '../rest/table.ts';

export async function serveTraced(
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
  const trace = new RequestTrace(env, (work) => ctx?.waitUntil(work), info);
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
