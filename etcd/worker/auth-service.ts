/**
 * The calls of etcd's auth service that contain a password. The password is hashed or compared
 * here, and never leaves the router.
 */

import { create, type DescMessage, fromBinary, type MessageInitShape } from '@bufbuild/protobuf';
import {
  AuthBeginSchema,
  AuthBegunSchema,
  AuthIssueSchema,
  AuthWhoIsSchema,
} from '../../src/common/gen/member_pb.js';
import {
  AuthenticateRequestSchema,
  AuthenticateResponseSchema,
  AuthUserAddRequestSchema,
  AuthUserAddResponseSchema,
  AuthUserChangePasswordRequestSchema,
  AuthUserChangePasswordResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { isDefaultId, type TenantId } from '../../src/common/protocol/member.ts';
import { currentIdOf, learnClosed } from '../../src/control/tenants/names.ts';
import { afterRefusal } from '../../src/control/tenants/refusal.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { groupOf } from '../../src/group/group.ts';
import type { GroupResult } from '../../src/group/result.ts';
import { sendPrepared } from '../../src/group/send-prepared.ts';
import { groupStatus, hasDeletionTombstone, isInitialized } from '../../src/group/status.ts';
import { clientAddressOf } from '../../src/router/auth/client-address.ts';
import { userClaims } from '../../src/router/auth/credentials.ts';
import { isAuthorized } from '../../src/router/auth/gate.ts';
import { isJwt, reject, verifyJwt } from '../../src/router/auth/jwt.ts';
import {
  refundPasswordAttempt,
  takeLookupAttempt,
  takePasswordAttempt,
  tryAcquirePermit,
  waitForPermit,
} from '../../src/router/auth/login-limits.ts';
import {
  cachedPasswordHash,
  forgetAccepted,
  forgetLogin,
  forgetRefused,
  loginCacheKey,
  rememberAccepted,
  rememberRefused,
  wasRefused,
} from '../../src/router/auth/password-cache.ts';
import { hashPassword, verifyPassword } from '../../src/router/auth/passwords.ts';
import { hashOfToken, parseToken, signToken } from '../../src/router/auth/token-format.ts';
import { keyAgeMsMax, signingKey, verifyToken } from '../../src/router/auth/token-keys.ts';
import { namedError } from '../../src/router/http/errors.ts';
import { isTenantAt } from '../../src/router/site-tenant.ts';
import { prepareAuthChange } from './prepare.ts';
import { type GatewayCall, readRequest, respond, respondEncoded } from './request.ts';

const encoder = new TextEncoder();

/** An etcd client presents an API token as the password of this user. */
const tokenUser = 'token';
/** Limits the cost of hashing, which grows with the length. */
const passwordLengthMax = 4_096;

/**
 * Concurrent logins run one at a time, so a correct password is never rejected by the rate limit.
 */
export async function authenticate(call: GatewayCall): Promise<Response> {
  const request = readRequest(AuthenticateRequestSchema, call);
  if (request instanceof Response) return request;
  const { name, password } = request;
  if (name === tokenUser && parseToken('quorate', password)) return logInByToken(call, password);
  if (name === tokenUser && isJwt(password, call.env)) return logInByJwt(call, password);
  if (password.length > passwordLengthMax) return namedError('AuthFailed');
  const client = clientAddressOf(call.request, call.env);
  const refused = isUnauthenticated(call) ? await rejectIfUninitialized(call, client) : null;
  if (refused) return refused;
  const login = { name, password, client };
  const key = loginCacheKey({ tenant: call.tenant, ...login });
  for (let waits = 0; ; waits += 1) {
    const cached = await logInFromCache(call, login, key);
    if (cached !== null) return cached;
    const releasePermit = tryAcquirePermit(JSON.stringify([call.tenant, name, client]));
    if (releasePermit !== null) return logIn(call, login, key).finally(releasePermit);
    if (!(await waitForPermit(waits, call.deadline))) return namedError('TooManyRequests');
  }
}

/** Returns true if the client has not proved that it may use the deployment. */
function isUnauthenticated({ request, env }: GatewayCall): boolean {
  return !isAuthorized(request, env);
}

/**
 * Rejects an unauthenticated login to an uninitialized tenant. Like any other request, the login
 * would otherwise create the group.
 */
async function rejectIfUninitialized(
  { env, tenant }: GatewayCall,
  client: string,
): Promise<Response | null> {
  // Only members of an existing group report a term.
  if ((groupOf(tenant).hint?.term ?? 0n) > 0n) return null;
  if (!takeLookupAttempt(tenant, client)) return namedError('TooManyRequests');
  const { members } = await groupStatus(env, tenant);
  if (members.some((member) => isInitialized(member) || member.damage)) return null;
  // Another tenant may have the name now, and the router then repeats the login there.
  if (members.some(hasDeletionTombstone)) {
    learnClosed(tenant);
    return namedError('TenantDeleted');
  }
  return namedError(members.some((member) => 'error' in member) ? 'NoLeader' : 'AuthFailed');
}

/**
 * Logs in with an API token. The response contains that same token, which selects its tenant in
 * later requests.
 */
async function logInByToken(call: GatewayCall, text: string, isFirst = true): Promise<Response> {
  const claims = await verifyToken(call, 'quorate', text);
  if (claims === null) return namedError('AuthFailed');
  const tenant = await currentIdOf(call.env, claims.tenant);
  if (!(await isRequested(call, tenant))) return namedError('AuthFailed');
  const credentials = { ...anonymous, apiToken: { id: claims.tokenId, hash: hashOfToken(text) } };
  const op = { case: 'authWhoIs', value: create(AuthWhoIsSchema) } as const;
  const result = await sendPrepared({ ...call, tenant, credentials }, { kind: 'read', op });
  if (!result.ok && result.error === 'TenantDeleted') {
    const outcome = { isRepeatable: isFirst };
    const { verdict } = await afterRefusal({ env: call.env, tenant }, 'id', outcome);
    if (verdict === 'repeat') return logInByToken(call, text, false);
    if (verdict === 'unavailable') return namedError('NoLeader');
  }
  if (!result.ok)
    return namedError(result.error === 'InvalidAuthToken' ? 'AuthFailed' : result.error);
  return withToken(call, text);
}

/** Logs in with a JWT from the identity provider, and returns that same JWT. */
async function logInByJwt(call: GatewayCall, jwt: string): Promise<Response> {
  const principal = await verifyJwt(jwt, call.env);
  if (principal.kind === 'customer' && (await isRequested(call, principal.tenant as TenantId)))
    return withToken(call, jwt);
  if (principal.kind !== 'rejected') reject('an etcd login needs a grant for the requested tenant');
  return namedError('AuthFailed');
}

/** A login without a tenant's name may be for any tenant. The call's ID may be a guess, or outdated. */
async function isRequested({ env, site, tenant }: GatewayCall, id: TenantId): Promise<boolean> {
  return id === tenant || isDefaultId(tenant) || isTenantAt(env, site, id);
}

function withToken(call: GatewayCall, token: string): Response {
  return respond(call, AuthenticateResponseSchema, { token });
}

interface Login {
  readonly name: string;
  readonly password: string;
  readonly client: string;
}

/** Decides a login from this isolate's cache. Returns null if the password must be checked. */
async function logInFromCache(
  call: GatewayCall,
  { name, client }: Login,
  key: string | null,
): Promise<Response | null> {
  if (wasRefused(key)) return namedError('AuthFailed');
  const password = cachedPasswordHash(key);
  if (password === null) return null;
  const issued = await issue(call, { name, client, password });
  if (issued.ok || issued.error !== 'AuthFailed') return loginResponse(call, issued);
  forgetAccepted(key);
  return null;
}

async function logIn(
  call: GatewayCall,
  { name, password, client }: Login,
  key: string | null,
): Promise<Response> {
  const attempt = { tenant: call.tenant, name, client };
  if (!takePasswordAttempt(attempt)) return namedError('TooManyRequests');
  const value = create(AuthBeginSchema, { name, client });
  const begun = await sendPrepared(call, { kind: 'read', op: { case: 'authBegin', value } });
  // Unauthenticated clients must not learn which users exist, so a user without a password is
  // treated as unknown.
  const isHidden = !begun.ok && begun.error === 'NoPasswordUser' && isUnauthenticated(call);
  if (!begun.ok && !isHidden) {
    if (begun.error !== 'TooManyRequests') refundPasswordAttempt(attempt);
    return loginResponse(call, begun);
  }
  const { password: storedHash, version } = begun.ok
    ? fromBinary(AuthBegunSchema, begun.response)
    : create(AuthBegunSchema);
  if (!(await verifyPassword(password, storedHash))) {
    rememberRefused(key);
    return namedError('AuthFailed');
  }
  refundPasswordAttempt(attempt);
  forgetLogin(key);
  rememberAccepted(key, storedHash);
  return loginResponse(call, await issue(call, { name, client, version }));
}

/**
 * An unauthenticated client will present only the returned token, so it gets one that names the
 * tenant and that the router can verify.
 */
async function loginResponse(call: GatewayCall, issued: GroupResult): Promise<Response> {
  if (!isUnauthenticated(call)) return toResponse(call, issued, AuthenticateResponseSchema);
  if (!issued.ok) {
    // After AuthNotEnabled, etcd's clients continue without a token, which works only with a certificate.
    const needsToken = issued.error === 'AuthNotEnabled' && !call.credentials.isCertified;
    return namedError(needsToken ? 'AuthFailed' : issued.error);
  }
  const response = fromBinary(AuthenticateResponseSchema, issued.response);
  const { id: keyId, key } = await signingKey(call, keyAgeMsMax);
  const { expires = 0n } = userClaims(response.token) ?? {};
  const secret = encoder.encode(response.token);
  response.token = await signToken('login', { tenant: call.tenant, keyId, expires, secret }, key);
  return respond(call, AuthenticateResponseSchema, response);
}

function issue(
  call: GatewayCall,
  proof: MessageInitShape<typeof AuthIssueSchema>,
): Promise<GroupResult> {
  const value = create(AuthIssueSchema, proof);
  return sendPrepared(call, { kind: 'read', op: { case: 'authIssue', value } });
}

/** As in etcd, a hash that the client sends is ignored. */
export async function addUser(call: GatewayCall): Promise<Response> {
  const request = readRequest(AuthUserAddRequestSchema, call);
  if (request instanceof Response) return request;
  const { name, password, options } = request;
  if (name === '') return namedError('UserEmpty');
  if (password.length > passwordLengthMax) return namedError('RequestTooLarge');
  const hashedPassword = options?.noPassword ? '' : await hashPassword(password);
  const value = { ...request, password: '', hashedPassword };
  const result = await sendPrepared(call, prepareAuthChange({ case: 'userAdd', value }));
  forgetRefused(call.tenant, name);
  return toResponse(call, result, AuthUserAddResponseSchema);
}

export async function changePassword(call: GatewayCall): Promise<Response> {
  const request = readRequest(AuthUserChangePasswordRequestSchema, call);
  if (request instanceof Response) return request;
  const { name, password } = request;
  if (password.length > passwordLengthMax) return namedError('RequestTooLarge');
  const value = { ...request, password: '', hashedPassword: await hashPassword(password) };
  const result = await sendPrepared(call, prepareAuthChange({ case: 'userChangePassword', value }));
  forgetRefused(call.tenant, name);
  return toResponse(call, result, AuthUserChangePasswordResponseSchema);
}

function toResponse(call: GatewayCall, result: GroupResult, response: DescMessage): Response {
  return result.ok ? respondEncoded(call, response, result.response) : namedError(result.error);
}
