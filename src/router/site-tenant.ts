/** Resolves a request's site, which selects its tenant by a name or by an ID. These functions throw RegistryError. */
import type { TenantId } from '../common/protocol/member.ts';
import { tenantOfId } from '../control/tenants/by-id.ts';
import { idOf, nameResolvesTo } from '../control/tenants/names.ts';
import { confirmedIdOf } from '../control/tenants/refusal.ts';
import type { RouterEnv } from './env.ts';
import { copiedBytesMax } from './http/body.ts';
import type { Site } from './http/path.ts';

/** Each of these paths begins with a client call, which a missing or closed group refuses. */
const keyPaths =
  /^\/(v1\/(kv|txn|increment|touch|locks|leases)|v3\/kv\/(range|put|deleterange|txn))(\/|$)/;

/** The tenant for a caller who may access whichever tenant the site selects. */
export function tenantAt(
  env: RouterEnv,
  { name, id, path, isConfined }: Site,
  request: Request,
): TenantId | null | Promise<TenantId | null> {
  // Other sockets never leave their first group, and their callers may access every tenant.
  if ((isConfined || path.endsWith('/batch')) && request.headers.has('upgrade'))
    return confirmedIdOf(env, id === undefined ? { name } : { id });
  if (id === undefined) return idOf(env, name);
  return tenantOfId(env, id, keyPaths.test(path) && isRepeatable(request));
}

/** Whether the router can repeat the request if its tenant turns out to be replaced (successor.ts). */
function isRepeatable({ method, headers }: Request): boolean {
  if (method !== 'PUT' && method !== 'POST') return true;
  return Number(headers.get('content-length') ?? Number.NaN) <= copiedBytesMax;
}

/** Whether the site selects this tenant, which a caller's credentials name. */
export async function isTenantAt(env: RouterEnv, { name, id }: Site, tenant: TenantId) {
  if (id === undefined) return nameResolvesTo(env, name, tenant);
  return (await tenantOfId(env, id)) === tenant || (await confirmedIdOf(env, { id })) === tenant;
}
