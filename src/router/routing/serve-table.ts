/** Serves a request from a route table, and converts errors into problem documents. */

import { StorageError } from '../../backup/files.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { RegistryError } from '../../control/registry.ts';
import { SourceError, TenantError } from '../../control/tenants/errors.ts';
import { withClient } from '../auth/client-address.ts';
import { isCustomer } from '../auth/credentials.ts';
import type { RequestRuntime, RouterEnv } from '../env.ts';
import { timerOf } from '../http/framed-request.ts';
import type { Site } from '../http/path.ts';
import type { RequestMemory } from '../http/request-memory.ts';
import { parseBody, readText } from './body.ts';
import { type Call, startCall } from './call.ts';
import type { RouteFinder } from './find.ts';
import { readQuery } from './params.ts';
import {
  codeOfTenantProblem,
  methodNotAllowed,
  problem,
  Refusal,
  storeRefusal,
} from './problems.ts';
import { type AccessLevel, meaningfulHeaders, type Route } from './route.ts';

/** The access levels whose changes are recorded in an audit log. */
const auditedLevels: ReadonlySet<AccessLevel> = new Set([
  'root',
  'group',
  'operator',
  'tenants:write',
]);

/** Serves a request from the table that `find` was created for. */
export async function serveTable(
  find: RouteFinder,
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: Site,
  runtime: RequestRuntime,
): Promise<Response> {
  const found = find(request, site.path);
  switch (found.kind) {
    case 'nothing':
      return problem('not-found', `no route matches ${site.path.slice(0, 200)}`);
    case 'otherMethods':
      return methodNotAllowed(request, found.allow);
    case 'route':
      break;
    default:
      return found satisfies never;
  }
  const { route, pathParam } = found;
  let memory: RequestMemory | undefined;
  const timer = route.isSequential && timerOf(request);
  try {
    refuseHeaders(request, route);
    if ((route.body || route.takesBytes) && isEncoded(request)) return encodingRefused();
    if (pathParam === '' && route.path.endsWith('{+key}')) refuseTrailingSlash(site);
    const query = readQuery(site.query, route.query);
    const timeoutMs = (query.timeout as number | null | undefined) ?? route.timeoutMs ?? null;
    const started = startCall(request, env, tenant, site, timeoutMs, runtime);
    ({ memory } = started);
    const isAudited = auditedLevels.has(route.who) && route.method !== 'GET';
    const timed = timer ? { ...started, timer } : started;
    const call = isAudited
      ? { ...timed, credentials: withClient(started.credentials, request, env) }
      : timed;
    if (route.who === 'operator') refuseUsers(call);
    if (route.who === 'group') refuseCustomers(call);
    if (route.createsCredentials && site.granted)
      throw new Refusal('permission-denied', 'a caller with a grant cannot create tokens or users');
    const bodyText =
      route.body === undefined
        ? ''
        : await readText(call, route.path === '/v1/sign-in', route.bodyBytesMax);
    const body = route.body === undefined ? undefined : parseBody(bodyText, route.body);
    const served = route.serve({ call, query, body, bodyText, pathParam, ...runtime });
    if (route.finishes) runtime.keepGoing(Promise.resolve(served).catch(() => {}));
    return memory.finish(await served);
  } catch (error) {
    memory?.release();
    return errorResponse(error);
  } finally {
    timer?.stop();
  }
}

function errorResponse(error: unknown): Response {
  if (error instanceof Refusal) return error.toResponse();
  if (error instanceof StorageError) return problem('backup-storage-failed', error.message);
  if (error instanceof SourceError)
    return storeRefusal(error.error, false, error.detail).toResponse();
  if (error instanceof TenantError) {
    const { tenant } = error;
    return problem(codeOfTenantProblem[error.problem], error.message, { extras: { tenant } });
  }
  if (!(error instanceof RegistryError)) throw error;
  const { error: name, outcomeUnknown } = error.refused;
  return storeRefusal(name, outcomeUnknown, error.message).toResponse();
}

/** The parameters of a range, or `key64`, belong to the path without the slash. */
function refuseTrailingSlash({ path, query }: Site): void {
  if (/(^|&)(prefix|start|end|key64)(=|&|$)/.test(query))
    throw new Refusal(
      'bad-request',
      `the key after ${path} is empty; to select keys in the query, remove the trailing slash`,
    );
}

const revisionHeaders = ['if-match', 'if-none-match'] as const;

function refuseHeaders({ headers }: Request, route: Route): void {
  for (const name of route.method === 'GET' ? [] : revisionHeaders)
    if (!route.headers?.includes(name) && headers.has(name))
      throw new Refusal(
        'bad-request',
        `this route cannot apply the ${name} header; remove it, and put a condition on keys into compare of /v1/txn or unchanged_since of /v1/revert`,
      );
  for (const name of meaningfulHeaders) {
    if (!route.headers?.includes(name) && headers.has(name))
      throw new Refusal('bad-request', `this route does not support the ${name} header`);
  }
  // A resumed upload would replace the whole value with its tail.
  if (headers.has('content-range'))
    throw new Refusal('bad-request', 'this route does not support the content-range header');
}

/**
 * A value is stored without its headers, so compressed bytes would later be returned with no
 * indication of their encoding.
 */
function isEncoded({ headers }: Request): boolean {
  const codings = headers.get('content-encoding')?.toLowerCase().split(',') ?? [];
  return codings.some((coding) => !['', 'identity'].includes(coding.trim()));
}

function encodingRefused(): Response {
  const detail = 'send the body without Content-Encoding';
  return problem('unsupported-encoding', detail, { headers: { 'accept-encoding': 'identity' } });
}

function refuseCustomers({ credentials }: Call): void {
  // `openTenant` with `user` is still the operator.
  if (isCustomer(credentials) && !credentials.isAuthorOnly)
    throw new Refusal(
      'permission-denied',
      `this requires ${spelled('API_TOKEN')}; a tenant's token is not sufficient`,
    );
}

function refuseUsers({ credentials: { token, user } }: Call): void {
  if (token !== '' || user !== '')
    throw new Refusal(
      'permission-denied',
      `this requires ${spelled('API_TOKEN')}; a user's token is not sufficient`,
    );
}
