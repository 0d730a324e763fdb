/**
 * Authenticates a request and selects its tenant. A client may present API_TOKEN, an API token, a
 * login, a ticket or a client certificate. The caller is authenticated before the tenant is looked
 * up. A page of another origin is admitted only by a token or a ticket, unless CORS_ORIGINS lists it.
 */

import {
  isDefaultId,
  systemTenant,
  type TenantId,
  tenantPattern,
} from '../common/protocol/member.ts';
import { dateMs, steadyMs } from '../common/runtime/clock.ts';
import { configOf } from '../common/settings/config.ts';
import { spelled } from '../common/settings/variable-names.ts';
import { tenantOfId } from '../control/tenants/by-id.ts';
import { type Selection, selectTenant } from '../control/tenants/certified.ts';
import { isGuess, isWrongGuess } from '../control/tenants/guess.ts';
import { currentIdOf, findHolder, idOf } from '../control/tenants/names.ts';
import { startDeadline } from '../group/deadline.ts';
import type { KeepAlive } from '../group/env.ts';
import { learnFromToken } from '../group/wake.ts';
import { certificateOf, logRejection, rejection } from './auth/certificates.ts';
import { clientAddressOf } from './auth/client-address.ts';
import { credentialsOf, withSecret } from './auth/credentials.ts';
import { isAuthorized, isDeploymentSecret, isOpenAt } from './auth/gate.ts';
import { adoptAccessJwt, jwtIn, reject, verifyJwt } from './auth/jwt.ts';
import { takeLookupAttempt } from './auth/login-limits.ts';
import {
  foreignGrantReason,
  foreignReason,
  isCrossOrigin,
  isForeign,
  isListed,
} from './auth/origin.ts';
import {
  type PresentedCredentials,
  type PresentedToken,
  parseToken,
  presentedCredentials,
  tokenOf,
} from './auth/token-format.ts';
import { type Claims, verifyToken } from './auth/token-keys.ts';
import { type RouterEnv, type RouterOptions, trustedEnv } from './env.ts';
import { keepGoingIn } from './http/keep-going.ts';
import type { NamedSite } from './http/path.ts';
import { redeemTicket, redeemTokenTicket, verifyTicket } from './rest/access/tickets.ts';
import { type PresentedTicket, ticketOf } from './rest/serve.ts';
import { isTenantAt, tenantAt } from './site-tenant.ts';
import { catchRegistryError, type Surface } from './surfaces.ts';

/** The context of a request as it passes through the router. */
export interface RequestContext {
  readonly request: Request;
  readonly env: RouterEnv;
  readonly options: RouterOptions;
  readonly site: NamedSite;
  /** The request's credentials, not yet verified. */
  readonly presented: PresentedCredentials;
  /** Undefined outside the Workers runtime. */
  readonly ctx: ExecutionContext | undefined;
  /** Passes another request to the router, with this one's bindings and options. */
  readonly enter?: (request: Request, ctx?: ExecutionContext) => Response | Promise<Response>;
}

export type Serve = (incoming: RequestContext, tenant: TenantId) => Response | Promise<Response>;

export const notGranted = 'no grant gives access to this path';

export function admit(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Response | Promise<Response> {
  const { request, env, presented } = incoming;
  // A browser's preflight carries no credentials.
  if (request.method === 'OPTIONS') return surface.options(request, env);
  if (incoming.site.granted) {
    // The application may have authenticated the request by a cookie.
    if (isCrossOrigin(request) && !isListed(request, env))
      return surface.denied(foreignGrantReason(request));
    return surface.authorizesItself
      ? surface.denied(notGranted)
      : serveRequested(surface, serve, incoming);
  }
  return (presented.certificate === null ? admitCaller : admitCertificate)(
    surface,
    serve,
    incoming,
  );
}

/** A certificate with an OU confines the request to one tenant, whatever else the request has or names. */
function admitCertificate(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Response | Promise<Response> {
  const { request, env, presented } = incoming;
  const certificate = certificateOf(request, env, presented.certificate);
  if (certificate === null)
    return surface.unauthenticated(
      env,
      `only a bridge that has ${spelled('API_TOKEN')} can report a certificate`,
    );
  const { selector } = certificate;
  if (selector === null) return admitWithoutOu(surface, serve, incoming);
  if (typeof selector === 'string') return rejected(surface, incoming, selector);
  const { name } = selector;
  if (!surface.takesTokens || (incoming.site.namedBy !== null && incoming.site.name !== name))
    return rejected(surface, incoming, `it gives access only to the data of the tenant ${name}`);
  const site = { ...incoming.site, name };
  const admitSelected = (selected: Selection) => {
    if (typeof selected === 'string') return rejected(surface, incoming, selected);
    const serveSelected = () => serve({ ...incoming, site }, selected.id);
    const hasToken =
      jwtIn(request, env) ?? presentedSignedToken(presented, ticketOf(request, site));
    // A browser presents its certificate for any page.
    if (hasToken === null)
      return isForeign(request, env) && !isDeploymentSecret(presented.secret ?? '', env)
        ? surface.denied(foreignReason(request))
        : serveSelected();
    // The token has to be valid, and for the same tenant.
    return admitCaller(surface, serveSelected, { ...incoming, site: { ...site, namedBy: 'path' } });
  };
  const selected = selectTenant(env, selector);
  return selected instanceof Promise
    ? catchRegistryError(surface, selected.then(admitSelected))
    : admitSelected(selected);
}

/** A certificate without an OU, such as an operator's, gives no access by itself, even if the deployment is open. */
function admitWithoutOu(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Response | Promise<Response> {
  const { env, presented } = incoming;
  const refuse = () =>
    rejected(
      surface,
      incoming,
      `it has no OU; put the tenant's name in the OU, or send ${spelled('API_TOKEN')}`,
    );
  if (configOf(env).openDefault && !isDeploymentSecret(presented.secret ?? '', env))
    return refuse();
  if (presented.token || presented.secret) return admitCaller(surface, serve, incoming);
  // A login or a ticket needs no header.
  return admitCaller({ ...surface, unauthenticated: refuse }, serve, incoming);
}

function rejected(surface: Surface, { presented }: RequestContext, reason: string) {
  logRejection(presented.certificate ?? '', reason);
  return surface.denied(rejection(reason));
}

function admitCaller(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Response | Promise<Response> {
  const { request, env, site, presented } = incoming;
  const jwt =
    jwtIn(request, env) ?? (surface.authorizesItself ? adoptAccessJwt(request, env) : null);
  if (jwt !== null) return catchRegistryError(surface, admitJwt(surface, serve, incoming, jwt));
  if (surface.authorizesItself)
    return catchRegistryError(surface, Promise.resolve(serve(incoming, systemTenant)));
  const ticket = ticketOf(request, site);
  const signedToken = surface.takesTokens ? presentedSignedToken(presented, ticket) : null;
  if (signedToken !== null)
    return catchRegistryError(surface, admitSignedToken(surface, serve, incoming, signedToken));
  if (isRegistryRepair(incoming)) return serve(incoming, systemTenant);
  if (isAuthorized(request, env, presented.secret)) return serveRequested(surface, serve, incoming);
  if (isLogin(request, site))
    return isForeign(request, env)
      ? surface.denied(foreignReason(request))
      : catchRegistryError(surface, admitLogin(surface, serve, incoming));
  // Only its origin keeps this request from an open server. Without API_TOKEN, no ticket is valid there.
  if (isOpenAt(request, env) && (ticket === null || !configOf(env).apiToken))
    return surface.denied(foreignReason(request));
  if (ticket !== null)
    return catchRegistryError(surface, admitTicket(surface, serve, incoming, ticket));
  const assertion = adoptAccessJwt(request, env);
  if (assertion !== null)
    return catchRegistryError(surface, admitJwt(surface, serve, incoming, assertion));
  const isOperatorToken = presented.secret?.startsWith('operator_');
  return surface.unauthenticated(env, isOperatorToken ? adminOnly() : undefined);
}

/** Serves the tenant that the site selects, to a caller who may access it. */
export function serveRequested(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Response | Promise<Response> {
  const { request, env, site } = incoming;
  const serveAs = (tenant: TenantId | null) =>
    tenant === null ? surface.noSuchTenant(site) : serve(incoming, tenant);
  const id = tenantAt(env, site, request);
  return id instanceof Promise ? catchRegistryError(surface, id.then(serveAs)) : serveAs(id);
}

/** These paths can resolve a CORRUPT alarm or a lost quorum. None of them gives access to keys, which include secrets. */
const repairPaths = [
  '/v1/status',
  '/v1/recover',
  '/v1/members',
  '/v1/leader',
  '/v3/maintenance/alarm',
];

function isRegistryRepair({ request, env, site, presented }: RequestContext): boolean {
  return (
    site.name === systemTenant &&
    repairPaths.includes(site.path) &&
    credentialsOf(request, env, site, presented).operator
  );
}

const adminOnly = () =>
  `an operator token has no access to a tenant's data; send ${spelled('API_TOKEN')} or a token for the tenant`;

/**
 * Admits a client with a JWT. An operator has the rights of API_TOKEN, unless the scope is limited
 * to /admin. Any other identity has one tenant, which is also used for paths that name no tenant.
 */
async function admitJwt(
  surface: Surface,
  serve: Serve,
  unverified: RequestContext,
  jwt: string,
): Promise<Response> {
  const principal = await verifyJwt(jwt, unverified.env);
  if (principal.kind === 'rejected')
    return surface.unauthenticated(unverified.env, principal.reason);
  const incoming = { ...unverified, env: trustedEnv(unverified.env, unverified.request) };
  const { env, site } = incoming;
  if (surface.authorizesItself) return serve(incoming, systemTenant);
  if (principal.kind === 'operator')
    return principal.scope === 'operator'
      ? serveRequested(surface, serve, incoming)
      : surface.unauthenticated(env, adminOnly());
  if (!surface.takesTokens)
    return surface.unauthenticated(env, reject('this path needs the scope "operator"').reason);
  // The provider may name a tenant that does not exist, and a request would create it.
  const name = site.namedBy === null ? principal.tenant : site.name;
  const tenant = await (site.id === undefined ? idOf(env, name) : tenantOfId(env, site.id));
  // A grant for `default` stays valid after `default` is replaced.
  const isGranted = tenant !== null && isDefaultId(tenant) && isDefaultId(principal.tenant);
  if (isGranted || tenant === principal.tenant) return serve(incoming, tenant);
  // The ID may come from an outdated record.
  if (tenant !== null && (await isTenantAt(env, { ...site, name }, principal.tenant as TenantId)))
    return serve(incoming, principal.tenant as TenantId);
  const reason = `it is for the tenant ID "${principal.tenant}", which is not the ID of the requested tenant or does not exist`;
  return surface.unauthenticated(env, reject(reason).reason);
}

/** The login handler itself verifies the password, API token or link. */
async function admitLogin(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
): Promise<Response> {
  const { request, env, site } = incoming;
  const client = clientAddressOf(request, env);
  const tenant = await idOf(env, site.name, () => takeLookupAttempt(site.name, client));
  return tenant === null ? surface.noSuchTenant(site) : serve(incoming, tenant);
}

/** A ticket that was issued with API_TOKEN counts as API_TOKEN for a single request. */
async function admitTicket(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
  { text, scope }: PresentedTicket,
): Promise<Response> {
  const { request, env, site } = incoming;
  const ticket = await verifyTicket(env, text);
  if (ticket instanceof Response) return ticket;
  let tenant = await idOf(env, site.name);
  if (tenant && isGuess(env, tenant) && (await isWrongGuess(env, tenant)))
    tenant = await idOf(env, site.name);
  if (tenant === null) return surface.unauthenticated(env);
  const refused = await redeemTicket(env, tenant, ticket, scope);
  if (refused) return refused;
  const granted = withSecret(request, env);
  return serve({ ...incoming, request: granted, presented: presentedCredentials(granted) }, tenant);
}

/**
 * Admits a client with an API token, a ticket issued with such a token, or a login token. Each
 * gives access to exactly one tenant, which is also used for paths that name no tenant.
 */
async function admitSignedToken(
  surface: Surface,
  serve: Serve,
  incoming: RequestContext,
  signedToken: PresentedSignedToken,
): Promise<Response> {
  const { request, env, site } = incoming;
  const claims = await verifiedClaims(env, site, signedToken, keepGoingIn(incoming.ctx, incoming));
  if (claims === null) return surface.unauthenticated(env, expiryOf(signedToken));
  learnFromToken(env, claims.tenant);
  const refused =
    signedToken.kind === 'ticket'
      ? await redeemTokenTicket(env, request, claims, signedToken.scope)
      : null;
  return refused ?? serve(incoming, claims.tenant);
}

/**
 * Returns the reason to report if the token has expired. Its holder can read the expiry date
 * anyway.
 */
function expiryOf({ kind, text }: PresentedSignedToken): string | undefined {
  const expiresMs = Number(parseToken(kind, text)?.claims.expires) * 1_000;
  const noun = kind === 'ticket' ? 'ticket' : 'token';
  if (!(expiresMs <= dateMs())) return undefined;
  return `the ${noun} expired at ${new Date(expiresMs).toJSON()}; create a new ${noun}`;
}

/**
 * Returns the token's claims, or null if this deployment did not sign it or if it is for a
 * different tenant than the request names. If its tenant has been replaced, the claims name the
 * successor, which accepts the token if it was restored with it.
 */
export async function verifiedClaims(
  env: RouterEnv,
  site: NamedSite,
  { kind, text }: PresentedSignedToken,
  keepGoing?: KeepAlive,
): Promise<Claims | null> {
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const claims = await verifyToken(context, kind, text, keepGoing);
  if (claims === null) return null;
  // No member checks a grant from the identity provider, so the grant is valid for one tenant ID
  // only.
  const isBound = claims.identity !== undefined && !isDefaultId(claims.tenant);
  const current = isBound ? claims.tenant : currentIdOf(env, claims.tenant);
  const tenant = current instanceof Promise ? await current : current;
  if (site.namedBy === null || (await isTenantAt(env, site, tenant)))
    return tenant === claims.tenant ? claims : { ...claims, tenant };
  // An isolate that resolved the name directly has not learned of the replacement from the old
  // group.
  if (isBound || (site.id === undefined && tenantPattern.test(tenant) && tenant !== site.name))
    return null;
  const successor = (await findHolder(env, tenant)) ?? tenant;
  const isNamed = successor !== tenant && (await isTenantAt(env, site, successor));
  return isNamed ? { ...claims, tenant: successor } : null;
}

type PresentedSignedToken =
  Pick<PresentedToken, 'kind' | 'text'> | (PresentedTicket & { readonly kind: 'ticket' });

function presentedSignedToken(
  presented: PresentedCredentials,
  ticket: PresentedTicket | null,
): PresentedSignedToken | null {
  const token = tokenOf(presented);
  if (token !== null) return token;
  return ticket?.text.startsWith('ticket_') ? { kind: 'ticket', ...ticket } : null;
}

function isLogin({ method }: Request, { path }: NamedSite): boolean {
  return method === 'POST' && /^\/(v3(beta)?\/auth\/authenticate|v1\/sign-in)$/.test(path);
}
