/** Converts a request's credentials to the callers that the state machine authorizes. */

import { create } from '@bufbuild/protobuf';
import { type AuthCaller, AuthCallerSchema, type MemberRequest } from '../common/gen/member_pb.js';
import type { ShownToken } from '../common/gen/tenant_pb.js';
import type { Caller } from '../kv/access/permit.ts';
import type { Auth } from '../kv/state/auth/auth.ts';
import { claimsOf } from '../kv/state/auth/tokens.ts';

export type Credentials = Exclude<Caller, { kind: 'user' }>;

/** No signature is ever valid for this token. */
const invalidToken = '';

/**
 * Returns null if the request has no credentials. An expired token counts as an invalid one. `now`
 * is in milliseconds since the epoch.
 */
export function credentialsOf(
  {
    operator,
    token,
    user,
    apiToken,
    needsAuth = false,
  }: Pick<MemberRequest, 'operator' | 'token' | 'user' | 'apiToken'> &
    Partial<Pick<MemberRequest, 'needsAuth'>>,
  now: number,
): Credentials | null {
  if (apiToken) return apiTokenOf(apiToken, now);
  if (operator) return { kind: 'operator' };
  if (user !== '') return { kind: 'named', name: user };
  if (token === '') return null;
  const claims = claimsOf(token);
  const isValid = claims && now < Number(claims.expires) * 1_000;
  return { kind: 'token', token: isValid ? token : invalidToken, needsAuth };
}

/**
 * Returns a caller that can be authorized later, when the token may have expired. Returns null if
 * there is no valid caller.
 */
export function durableCaller(credentials: Credentials | null, auth: Auth): AuthCaller | null {
  if (credentials === null) return null;
  if (credentials.kind === 'operator')
    return create(AuthCallerSchema, { caller: { case: 'operator', value: true } });
  if (credentials.kind === 'named')
    return create(AuthCallerSchema, { caller: { case: 'named', value: credentials.name } });
  if (credentials.kind === 'apiToken') {
    const { kind: _, ...value } = credentials;
    return create(AuthCallerSchema, { caller: { case: 'apiToken', value } });
  }
  const user = auth.userOf(credentials.token);
  const { needsAuth = false } = credentials;
  return (
    user && create(AuthCallerSchema, { caller: { case: 'user', value: { ...user, needsAuth } } })
  );
}

export function callerOf(durable: AuthCaller | undefined): Caller | null {
  const { case: kind, value } = durable?.caller ?? { case: undefined };
  if (kind === 'user') {
    const { name, version, needsAuth } = value;
    return { kind, name, version, needsAuth };
  }
  if (kind === 'named') return { kind, name: value };
  if (kind === 'apiToken') return apiTokenOf(value);
  return kind === 'operator' && value ? { kind } : null;
}

/** An expired identity is left out. No record has an empty hash, so the caller is refused then. */
function apiTokenOf({ id, hash, identity }: ShownToken, now = 0): Credentials {
  const isValid = identity && now < Number(identity.expiresMs);
  return { kind: 'apiToken', id, hash, ...(isValid && { identity }) };
}
