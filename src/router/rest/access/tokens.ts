/**
 * /v1/tokens: API tokens, which give access to one tenant without a login. The secret is returned
 * only once. Members and the log store only the token's ID and hash.
 */

import { create } from '@bufbuild/protobuf';
import * as v from 'valibot';
import {
  type ApiToken,
  ApiTokenSchema,
  ApiTokensSchema,
  TenantChangedSchema,
  TokenScope,
} from '../../../common/gen/tenant_pb.js';
import { agreedTime } from '../../../control/agreed-time.ts';
import { prepareTenantChange, prepareTenantQuery } from '../../../group/prepare.ts';
import { hashOfToken, signToken } from '../../auth/token-format.ts';
import { signingKey } from '../../auth/token-keys.ts';
import { type Call, json, sendRequest } from '../../routing/call.ts';
import { wholeSecondsOf } from '../../routing/params.ts';
import { isRefusal, Refusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';

const day = 86_400;
const ttlDefaultSeconds = 90 * day;
const ttlMaxSeconds = 3_650 * day;
const nameLengthMax = 64;
const prefixesMax = 64;
const prefixLengthMax = 256;

/**
 * The start of an ID tells links and their sessions from other tokens, so members store them all alike.
 * A session keeps the rest of its link's ID.
 */
const idMarks = { link: '11cc00', session: '5e5500' } as const;

const typeOf = (id: string) =>
  (['link', 'session'] as const).find((type) => id.startsWith(idMarks[type])) ?? 'token';
const marked = (type: keyof typeof idMarks, id: string) =>
  idMarks[type] + id.slice(idMarks[type].length);
const randomId = () => crypto.getRandomValues(new Uint8Array(8)).toHex();

export const sessionIdOf = (linkId: string): string => marked('session', linkId);

const scopes = { read: TokenScope.READ, write: TokenScope.WRITE, admin: TokenScope.ADMIN } as const;
const scopeNames = Object.keys(scopes) as (keyof typeof scopes)[];

export const tokenBody = requestObject({
  name: v.optional(v.pipe(v.string(), v.maxLength(nameLengthMax)), ''),
  scope: v.picklist(scopeNames),
  /** If true, the token only signs in to the console, once (sign-in.ts). */
  link: v.optional(v.boolean(), false),
  prefixes: v.optional(
    v.pipe(
      v.array(v.pipe(v.string(), v.minLength(1), v.maxLength(prefixLengthMax))),
      // A program that has computed an empty list must not give away all keys.
      v.minLength(1, 'must not be empty; omit prefixes to allow all keys'),
      v.maxLength(prefixesMax),
    ),
  ),
  ttl: v.optional(
    v.pipe(
      v.union([v.number(), v.string()]),
      v.transform(wholeSecondsOf),
      v.check(
        (ttl) => ttl >= 1 && ttl <= ttlMaxSeconds,
        'must be a duration such as "30d" or "12h", or a positive number of seconds, up to ten years',
      ),
    ),
    ttlDefaultSeconds,
  ),
});

export async function createToken(
  call: Call,
  body: v.InferOutput<typeof tokenBody>,
): Promise<Response> {
  const { scope, prefixes = [] } = body;
  if (scope === 'admin' && prefixes.length > 0)
    throw new Refusal(
      'bad-request',
      'prefixes: not allowed with the scope admin, which has access to all keys',
    );
  const issued = await issueToken(call, body.link ? 'link' : 'quorate', {
    ...body,
    ...(body.link && { id: marked('link', randomId()) }),
    scope: scopes[scope],
    prefixes: prefixes.map((prefix) => encoder.encode(prefix)),
  });
  const { token, text, headers } = issued;
  return json({ ...tokenJson(token), token: text }, headers, 201);
}

interface Issued {
  readonly token: ApiToken;
  readonly text: string;
  readonly headers: Readonly<Record<string, string>>;
}

/** Issues a token for the call's tenant. */
export async function issueToken(
  call: Call,
  kind: Parameters<typeof signToken>[0],
  {
    id = randomId(),
    name,
    scope,
    prefixes = [],
    ttl,
  }: {
    readonly id?: string;
    readonly name: string;
    readonly scope: TokenScope;
    readonly prefixes?: readonly Uint8Array[];
    /** In seconds. */
    readonly ttl: number;
  },
): Promise<Issued> {
  const key = await signingKey(call);
  // A new token removes those that have expired by its time.
  const now = await agreedTime(call);
  const expires = Math.floor(now / 1_000) + ttl;
  const secret = crypto.getRandomValues(new Uint8Array(16));
  const text = await signToken(
    kind,
    { tenant: call.tenant, tokenId: id, keyId: key.id, expires: BigInt(expires), secret },
    key.key,
  );
  const token = create(ApiTokenSchema, {
    id,
    name,
    scope,
    prefixes: [...prefixes],
    createdMs: BigInt(now),
    expiresMs: BigInt(expires) * 1_000n,
  });
  const value = { token, hash: hashOfToken(text) };
  const data = await sendRequest(
    call,
    prepareTenantChange({ case: 'createToken', value }),
    TenantChangedSchema,
  );
  return { token, text, headers: data.headers };
}

export async function listTokens(call: Call): Promise<Response> {
  const data = await sendRequest(
    call,
    prepareTenantQuery({ case: 'listTokens', value: {} }),
    ApiTokensSchema,
  );
  return json({ tokens: data.message.tokens.map(tokenJson) }, data.headers);
}

/** Revoking a link that has been used ends the session that it started. */
export async function revokeToken(call: Call, id: string): Promise<Response> {
  const { token, headers } = await revoke(call, id).catch((error: unknown) => {
    if (typeOf(id) !== 'link' || !isRefusal(error, 'token-not-found')) throw error;
    return revoke(call, sessionIdOf(id));
  });
  return json(tokenJson(token), headers);
}

export async function revoke(call: Call, id: string): Promise<Omit<Issued, 'text'>> {
  const prepared = prepareTenantChange({ case: 'revokeToken', value: { id } });
  const { message, headers } = await sendRequest(call, prepared, TenantChangedSchema);
  const { result } = message;
  if (result.case !== 'token') throw new Error('the response to a revocation is missing the token');
  return { token: result.value, headers };
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function tokenJson(token: ApiToken) {
  const { id, name, scope, prefixes } = token;
  return {
    id,
    name,
    type: typeOf(id),
    scope: scopeNames.find((entry) => scopes[entry] === scope),
    prefixes: prefixes.map((entry) => decoder.decode(entry)),
    ...timesOf(token),
  };
}

export function timesOf({ createdMs, expiresMs }: ApiToken) {
  return {
    created_at: new Date(Number(createdMs)).toISOString(),
    expires_at: new Date(Number(expiresMs)).toISOString(),
  };
}
