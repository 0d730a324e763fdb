/**
 * The declaration of a route in a route table (rest/table.ts, admin/table.ts), and the argument of
 * its handler.
 */

import type * as v from 'valibot';
import type { ticketScopes } from '../../common/protocol/responses/v1.ts';
import type { RequestRuntime } from '../env.ts';
import type { Call } from './call.ts';
import { type QueryOf, type QuerySpec, timeout } from './params.ts';

export type TicketScope = (typeof ticketScopes)[number];

type Method = 'GET' | 'PUT' | 'POST' | 'PATCH' | 'DELETE';

/**
 * The access level that a route requires of an admitted client (auth/gate.ts). The group authorizes
 * its own users, so the router enforces only the operator's privileges.
 *
 * - `caller`: anyone, or while the tenant's auth is enabled, a user whose roles grant the keys.
 * - `user`: anyone, or while auth is enabled, any user.
 * - `root`: anyone, or while auth is enabled, a user with the root role.
 * - `group`: like `root`, but not an API token, because the operator controls a group's size and
 *   location.
 * - `operator`: a client that presents the deployment's secret and no user.
 * - `tenants:read`, `tenants:write`: like `operator`, or an operator token with that scope. These
 *   routes are below /admin, which checks them itself (admin/operators.ts).
 */
export type AccessLevel = 'caller' | 'user' | 'root' | 'group' | 'operator' | OperatorScope;
export type OperatorScope = 'tenants:read' | 'tenants:write';

/**
 * Headers that change what a client may conclude from the response, so a route that does not
 * support them rejects them.
 */
export const meaningfulHeaders = ['kv-fence', 'kv-min-revision', 'idempotency-key'] as const;

type RequestHeader =
  | (typeof meaningfulHeaders)[number]
  | 'if-match'
  | 'if-none-match'
  | 'kv-consistency'
  | 'kv-creation-key'
  | 'last-event-id'
  | 'prefer';

/** The schema of a body, or of each message of a stream, by media type. It is null if the body is not JSON. */
export type Content = Readonly<Record<string, v.GenericSchema | null>>;

export interface RouteRequest<Query = unknown, Body = unknown> extends RequestRuntime {
  readonly call: Call;
  readonly query: Query;
  /** The JSON of the request, if the route declares a body. */
  readonly body: Body;
  /** The raw body, which identifies a request with an Idempotency-Key. */
  readonly bodyText: string;
  /** The value of the path parameter, still percent-encoded. Empty if the path has none. */
  readonly pathParam: string;
}

interface RouteSpec<Spec extends QuerySpec, Body> {
  /** The query parameters. By default, only `timeout` is accepted. */
  readonly query?: Spec;
  /** The request headers that the route reads. */
  readonly headers?: readonly RequestHeader[];
  /** The schema of the JSON body. A schema that accepts `undefined` makes the body optional. */
  readonly body?: v.GenericSchema<unknown, Body>;
  /** The limit of the JSON body, if it is lower than the usual one. */
  readonly bodyBytesMax?: number;
  /** True if the body is read as raw bytes, whatever its content type. */
  readonly takesBytes?: true;
  /** The responses by status. Every other response is a problem document (problems.ts). */
  readonly responses: Readonly<Record<number, Content>>;
  /** If two routes have the same method and path, this one serves only requests of this kind. */
  readonly when?: 'key64' | 'websocket';
  /** True if the response is a stream. Such a GET route does not support HEAD. */
  readonly streams?: true;
  /** The route also accepts a ticket with this scope in the query (rest/access/tickets.ts). */
  readonly takesTicket?: TicketScope;
  /**
   * True if the handler runs to completion even if the client disconnects, so that no lease is left
   * behind.
   */
  readonly finishes?: true;
  /**
   * True if the handler waits for one thing at a time. Its body and its calls then share a timer,
   * which is faster.
   */
  readonly isSequential?: true;
  /** The route can create credentials that would outlive a grant, so a caller with a grant is refused. */
  readonly createsCredentials?: true;
  /** The default for a request without `timeout`. */
  readonly timeoutMs?: number;
  // This is declared as a method, so that routes with different query types fit into one table.
  serve(request: RouteRequest<QueryOf<Spec>, Body>): Response | Promise<Response>;
}

export interface Route extends RouteSpec<QuerySpec, unknown> {
  readonly query: QuerySpec;
  readonly method: Method;
  /**
   * The path after the tenant prefix. `{id}` matches one segment, and `{+key}` everything that
   * follows, including slashes.
   */
  readonly path: string;
  readonly who: AccessLevel;
}

export function route<Spec extends QuerySpec, Body = undefined>(
  method: Method,
  path: string,
  who: AccessLevel,
  spec: RouteSpec<Spec, Body>,
): Route {
  return { method, path, who, query: { timeout }, ...spec } as Route;
}
