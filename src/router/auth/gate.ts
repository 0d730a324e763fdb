/**
 * Decides who may use this deployment. By default nobody may. Only the secret API_TOKEN or
 * OPEN_DEFAULT="true" grants access, and both do so for every tenant. OPEN_TENANTS only determines
 * which names exist. The members decide what a tenant's own users may do (docs/decisions/auth.md).
 */

import { withoutBearer } from '../../common/auth/bearer.ts';
import { noCertificateHeader } from '../../common/auth/client-certificate.ts';
import { equalText } from '../../common/auth/constant-time.ts';
import { configOf } from '../../common/settings/config.ts';
import type { RouterEnv } from '../env.ts';
import { offeredProtocols } from '../http/web-socket.ts';
import { isForeign } from './origin.ts';

export function isAuthorized(
  request: Request,
  env: RouterEnv,
  presented = presentedSecret(request),
): boolean {
  if (isOpenAt(request, env) && !isForeign(request, env)) return true;
  return presented !== null && isDeploymentSecret(presented, env);
}

/** Whether the port at which the request has arrived serves clients without a token. */
export function isOpenAt({ headers }: Request, env: RouterEnv): boolean {
  return configOf(env).openDefault && !headers.has(noCertificateHeader);
}

/**
 * Returns the presented secret, or null if there is none. etcd's own clients send it without
 * `Bearer`, and etcd accepts both forms since 3.5.32.
 */
export function presentedSecret(request: Request): string | null {
  const header =
    request.headers.get('authorization') ??
    request.headers.get('grpc-metadata-authorization') ??
    socketToken(request);
  return header === null ? null : withoutBearer(header);
}

export function isDeploymentSecret(presented: string, env: RouterEnv): boolean {
  const secret = configOf(env).apiToken || configOf(env).bridgeSecret;
  return Boolean(secret) && equalText(presented, secret);
}

/**
 * A browser's WebSocket can set no header except its subprotocols, so the token follows `Bearer` in
 * that list, as with etcd.
 */
function socketToken(request: Request): string | null {
  const offered = offeredProtocols(request);
  const at = offered.indexOf('Bearer');
  return at < 0 ? null : (offered[at + 1] ?? null);
}
