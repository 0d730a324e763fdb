/**
 * Verifies JWTs of the platform's identity provider. The router checks the token, and members
 * receive only the identity in it. A verified token is cached until it expires.
 */

import { base64Encode } from '@bufbuild/protobuf/wire';
import {
  decodeProtectedHeader,
  errors,
  type JWTVerifyGetKey,
  type JWTVerifyResult,
  jwtVerify,
} from 'jose';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { RegistryError } from '../../control/registry.ts';
import type { RouterEnv } from '../env.ts';
import { JwtRejected, type Principal, principalIn } from './jwt-claims.ts';
import { isCrossOrigin } from './origin.ts';
import { providerKeys } from './provider-keys.ts';
import { hashOfToken, presentedCredentials } from './token-format.ts';

/** A JSON header in base64url, then two more parts. An encrypted token has four more. */
const jwtPattern = /^e[wy][\w-]{10,}=*(\.[\w-]*=*){2,4}$/;
/** Tokens that list hundreds of groups have tens of kilobytes. */
const lengthMax = 65_536;
/** Longer tokens are cached by their hash, which bounds the cache's memory. */
const cachedLengthMax = 8_192;
const cachedPrincipalsMax = 2_000;
/** For `nbf` only: the provider's clock may be ahead. */
const clockToleranceSeconds = 10;
/** JWTs that a provider signs with the same keys for other purposes (RFC 8725, section 3.11). */
const otherTypes = /^(application\/)?(logout|secevent|dpop|token-introspection)\+jwt$/i;
const logEveryMs = 60_000;

const cache = perIsolate(() => ({
  known: new RecentMap<string, Principal>(cachedPrincipalsMax),
  /** When each reason for a rejection was last logged. */
  logged: new RecentMap<string, number>(100),
}));
const assertions = new WeakMap<Request, string>();

function hasProvider(env: RouterEnv): boolean {
  const { jwtKeys, jwtIssuer, jwtAudience } = configOf(env);
  return Boolean(jwtKeys && jwtIssuer && jwtAudience);
}

/** Returns false if the deployment has no identity provider. */
export const isJwt = (text: string, env: RouterEnv) => hasProvider(env) && jwtPattern.test(text);

/** Null if the request has no JWT, or the deployment has no provider. */
export function jwtIn(request: Request, env: RouterEnv): string | null {
  if (!hasProvider(env)) return null;
  const { token, secret } = presentedCredentials(request);
  const sent = [token, secret].find(
    (candidate) => candidate !== null && jwtPattern.test(candidate),
  );
  return sent ?? assertions.get(request) ?? null;
}

/**
 * Uses the JWT that Cloudflare Access has added as the request's credential, if the request has no
 * other. Access derives that header from a cookie, which browsers also send on behalf of other
 * sites, so cross-origin requests cannot use it.
 */
export function adoptAccessJwt(request: Request, env: RouterEnv): string | null {
  const jwt = request.headers.get('cf-access-jwt-assertion');
  if (jwt === null || !isJwt(jwt, env) || isCrossOrigin(request)) return null;
  const { token, secret } = presentedCredentials(request);
  if (token !== null || secret !== null) return null;
  assertions.set(request, jwt);
  return jwt;
}

const cacheKey = (jwt: string) =>
  jwt.length > cachedLengthMax ? base64Encode(hashOfToken(jwt)) : jwt;

/** Returns null unless `verifyJwt` has accepted the token and it has not expired. */
export function cachedPrincipal(jwt: string): Principal | null {
  const principal = cache().known.get(cacheKey(jwt));
  return principal !== undefined && dateMs() < principal.expiresMs ? principal : null;
}

interface Rejected {
  readonly kind: 'rejected';
  readonly reason: string;
}

/** Throws RegistryError if the provider's keys are unavailable. */
export async function verifyJwt(jwt: string, env: RouterEnv): Promise<Principal | Rejected> {
  try {
    return cachedPrincipal(jwt) ?? (await verify(jwt, env));
  } catch (error) {
    if (error instanceof RegistryError) throw error;
    return reject(reasonOf(error, env));
  }
}

/** Also logs the reason, because etcd's protocol cannot return it to the client. */
export function reject(cause: string): Rejected {
  const reason = `the JWT was rejected: ${cause}`;
  if (steadyMs() >= (cache().logged.get(reason) ?? Number.NEGATIVE_INFINITY) + logEveryMs) {
    cache().logged.set(reason, steadyMs());
    console.warn(reason);
  }
  return { kind: 'rejected', reason };
}

async function verify(jwt: string, env: RouterEnv): Promise<Principal> {
  if (jwt.length > lengthMax) throw new JwtRejected(`it is longer than ${lengthMax} bytes`);
  if (jwt.split('.').length > 3)
    throw new JwtRejected(
      `it is encrypted; request a signed access token for ${spelled('JWT_AUDIENCE')}`,
    );
  const provider = providerKeys(env);
  const { payload, protectedHeader } = await verifyWith(jwt, await provider.current(env), env)
    // Without `kid`, a new key shows up as a wrong signature.
    .catch(async (error) => {
      const mayBeNewKey =
        error instanceof errors.JWKSNoMatchingKey ||
        (error instanceof errors.JWSSignatureVerificationFailed && !decodeProtectedHeader(jwt).kid);
      if (!mayBeNewKey) throw error;
      return verifyWith(jwt, await provider.latest(env), env);
    });
  // Amazon Cognito's access tokens have `client_id` instead of `aud`.
  const audience = payload.aud ?? payload.client_id;
  if (![audience].flat().includes(configOf(env).jwtAudience))
    throw new JwtRejected(
      mismatch('audience (aud)', audience, spelled('JWT_AUDIENCE'), configOf(env).jwtAudience),
    );
  if (otherTypes.test(protectedHeader.typ ?? ''))
    throw new JwtRejected(`its type (typ) is ${protectedHeader.typ}; send an access token`);
  if (payload.cnf)
    throw new JwtRejected('it is bound to a key (cnf), and only bearer tokens are supported');
  const principal = principalIn(payload, configOf(env).jwtClaim);
  if (dateMs() >= principal.expiresMs) throw new JwtRejected(expiredAt(principal.expiresMs));
  cache().known.set(cacheKey(jwt), principal);
  return principal;
}

async function verifyWith(
  jwt: string,
  keys: JWTVerifyGetKey,
  env: RouterEnv,
): Promise<JWTVerifyResult> {
  const options = {
    issuer: configOf(env).jwtIssuer,
    requiredClaims: ['exp'],
    clockTolerance: clockToleranceSeconds,
    currentDate: new Date(dateMs()),
  };
  try {
    return await jwtVerify(jwt, keys, options);
  } catch (error) {
    if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error;
    for await (const key of error)
      try {
        return await jwtVerify(jwt, key, options);
      } catch (failure) {
        if (!(failure instanceof errors.JWSSignatureVerificationFailed)) throw failure;
      }
    throw new errors.JWSSignatureVerificationFailed();
  }
}

/** Claims and settings are quoted only for tokens that the provider has signed. */
function reasonOf(error: unknown, env: RouterEnv): string {
  if (error instanceof JwtRejected) return error.message;
  if (error instanceof errors.JWTExpired) return expiredAt(Number(error.payload.exp) * 1_000);
  if (error instanceof errors.JWTClaimValidationFailed) {
    const { claim, reason, payload } = error;
    if (claim === 'iss')
      return mismatch('issuer (iss)', payload.iss, spelled('JWT_ISSUER'), configOf(env).jwtIssuer);
    if (reason === 'missing') return `it has no claim "${claim}"`;
    if (reason === 'invalid') return `its claim "${claim}" must be a number`;
    return 'it is not valid yet (nbf); check the clocks of the provider and the service';
  }
  if (error instanceof errors.JWKSNoMatchingKey)
    return `${spelled('JWT_KEYS')} has no key that matches its key ID (kid) and algorithm (alg)`;
  if (error instanceof errors.JWSSignatureVerificationFailed) return 'its signature is invalid';
  if (error instanceof errors.JOSENotSupported)
    return 'its algorithm (alg) is not supported; use a public-key algorithm such as RS256';
  if (error instanceof errors.JWSInvalid || error instanceof errors.JWTInvalid)
    return 'it is malformed';
  return `its key in ${spelled('JWT_KEYS')} cannot be used: ${error instanceof Error ? error.message : error}`;
}

const expiredAt = (ms: number) => `it expired at ${new Date(ms).toJSON()}`;

function mismatch(claim: string, value: unknown, setting: string, expected: unknown): string {
  return `its ${claim} is ${JSON.stringify(value) ?? 'missing'}, but ${setting} is "${expected}"`;
}
