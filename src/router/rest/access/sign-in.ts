/**
 * Single-use links that sign in to the console.
 *
 * A link contains a special kind of API token that gives no access by itself. Signing in revokes it
 * and issues a new token with the same rights. A token can be revoked only once, so a link works
 * only once.
 */

import * as v from 'valibot';
import { dateMs } from '../../../common/runtime/clock.ts';
import { authorCredentials } from '../../auth/author.ts';
import { verifyToken } from '../../auth/token-keys.ts';
import { type Call, json } from '../../routing/call.ts';
import { isRefusal, Refusal } from '../../routing/problems.ts';
import { isTenantAt } from '../../site-tenant.ts';
import { issueToken, revoke, sessionIdOf, tokenJson } from './tokens.ts';

export const signInBody = v.strictObject({ link: v.string() });

export async function signIn(
  call: Call,
  { link }: v.InferOutput<typeof signInBody>,
): Promise<Response> {
  const refused = new Refusal(
    'unauthenticated',
    'the sign-in link has expired or has already been used',
  );
  const claims = await verifyToken(call, 'link', link);
  if (claims === null) throw refused;
  const { tenant } = claims;
  // The call's ID may be a guess, or outdated.
  if (tenant !== call.tenant && !(await isTenantAt(call.env, call.site, tenant))) throw refused;
  // The audit log attributes both changes to the link, and shows the address of its user.
  const { client } = call.credentials;
  const author = authorCredentials(`sign-in link ${claims.tokenId}`);
  const asLink = { ...call, tenant, credentials: { ...author, ...(client && { client }) } };
  const used = await revoke(asLink, claims.tokenId).catch((error: unknown) => {
    throw isRefusal(error, 'token-not-found') ? refused : error;
  });
  const { name, scope, prefixes, expiresMs } = used.token;
  const ttl = Math.max(1, Math.floor((Number(expiresMs) - dateMs()) / 1_000));
  const { token, text, headers } = await issueToken(asLink, 'quorate', {
    id: sessionIdOf(claims.tokenId),
    name,
    scope,
    prefixes,
    ttl,
  });
  return json({ ...tokenJson(token), token: text }, headers, 201);
}
