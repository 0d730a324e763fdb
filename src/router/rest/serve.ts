/** The entry point of /v1, which serves the routes in table.ts. */
import type { TenantId } from '../../common/protocol/member.ts';
import type { RequestRuntime, RouterEnv } from '../env.ts';
import type { Site } from '../http/path.ts';
import { createRouteFinder } from '../routing/find.ts';
import type { TicketScope } from '../routing/route.ts';
import { serveTable } from '../routing/serve-table.ts';
import { routes } from './table.ts';

const findRoute = createRouteFinder(routes);

export function serveRest(
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: Site,
  runtime: RequestRuntime,
): Promise<Response> {
  return serveTable(findRoute, request, env, tenant, site, runtime);
}

export interface PresentedTicket {
  readonly text: string;
  /** The scope that the route requires. */
  readonly scope: TicketScope;
}

/** Returns the request's ticket if it has one and the route accepts tickets, and otherwise null. */
export function ticketOf(request: Request, { path, query }: Site): PresentedTicket | null {
  const text = /(?:^|&)ticket=([^&]*)/.exec(query)?.[1];
  // Few requests have a ticket, so the route is looked up last.
  if (text === undefined) return null;
  const found = findRoute(request, path);
  const scope = found.kind === 'route' ? found.route.takesTicket : undefined;
  return scope === undefined ? null : { text, scope };
}
