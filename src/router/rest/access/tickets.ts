/**
 * Tickets. A browser's EventSource, WebSocket or link cannot send the Authorization header, and
 * presents a ticket instead.
 *
 * A ticket has the format `{expiry}.{nonce}.{MAC}`. The MAC, keyed with the deployment's token,
 * also covers the tenant and the scope, so the ticket is valid for nothing else. Each use is a
 * command with an idempotency key, so the state machine rejects a second use.
 */

import { create } from '@bufbuild/protobuf';
import { base64Encode } from '@bufbuild/protobuf/wire';
import * as v from 'valibot';
import { equalBytes } from '../../../common/auth/constant-time.ts';
import { TxnRequestSchema } from '../../../common/gen/rpc_pb.js';
import type { TenantId } from '../../../common/protocol/member.ts';
import { ticketScopes } from '../../../common/protocol/responses/v1.ts';
import { dateMs, steadyMs } from '../../../common/runtime/clock.ts';
import { configOf } from '../../../common/settings/config.ts';
import { spelled } from '../../../common/settings/variable-names.ts';
import { joinBytes } from '../../../common/util/bytes.ts';
import { type Credentials, operator } from '../../../group/credentials.ts';
import { startDeadline } from '../../../group/deadline.ts';
import { prepareWrite } from '../../../group/prepare.ts';
import { sendPrepared } from '../../../group/send-prepared.ts';
import { asIdentity, setVerifiedCredentials } from '../../auth/credentials.ts';
import { signToken } from '../../auth/token-format.ts';
import { type Claims, keyAgeMsMax, signingKey } from '../../auth/token-keys.ts';
import type { RouterEnv } from '../../env.ts';
import { decodeBase64 } from '../../http/base64.ts';
import { type Call, checkCaller, json } from '../../routing/call.ts';
import { problem, storeRefusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';
import type { TicketScope } from '../../routing/route.ts';
import { hashOf } from '../keys/idempotency.ts';

/**
 * Shorter than the 90 s for which the state machine is guaranteed to remember each use
 * (src/kv/commands/once.ts).
 */
const ttlMaxSeconds = 60;
const ticketPattern = /^(\d{1,12})\.([\w-]{22})\.([\w-]{43})$/;
const nonceBytes = 16;
const randomBytes = 8;
const encoder = new TextEncoder();

export const ticketBody = requestObject({
  scope: v.picklist(ticketScopes),
  ttl: v.optional(
    v.pipe(v.number(), v.gtValue(0), v.maxValue(ttlMaxSeconds), v.transform(Math.ceil)),
    ttlMaxSeconds,
  ),
});

/**
 * A ticket gives the same access as API_TOKEN, so only a client that presents API_TOKEN gets one. A
 * deployment without API_TOKEN admits everyone and issues tickets that have no effect, so that a
 * page works with both kinds of deployment. There, only the tenant's own auth is checked.
 */
export async function issueTicket(
  call: Call,
  { scope, ttl }: v.InferOutput<typeof ticketBody>,
): Promise<Response> {
  if (call.options.isEmbedded)
    return problem(
      'permission-denied',
      'openStore acts as the operator, so its ticket could read every key, including deleted values; to let a browser watch keys, serve it with tenantServiceAt and a grant',
    );
  if (call.credentials.apiToken) return issueForToken(call, call.credentials.apiToken, scope, ttl);
  if (!call.credentials.operator) {
    if (configOf(call.env).hasApiToken)
      return problem('unauthenticated', `tickets require ${spelled('API_TOKEN')} to be set`);
    await checkCaller(call);
  }
  const expiry = String(Math.floor(dateMs() / 1_000) + ttl);
  const key = await keyOf(call.env);
  const random = crypto.getRandomValues(new Uint8Array(randomBytes));
  const nonce = base64Encode(await nonceOf(key, expiry, random), 'url');
  const signed = encoder.encode(`${call.tenant}\n${scope}\n${expiry}\n${nonce}`);
  const mac = new Uint8Array(await crypto.subtle.sign('HMAC', key, signed));
  const ticket = `${expiry}.${nonce}.${base64Encode(mac, 'url')}`;
  return json({ ticket, scope, expires_in: ttl }, { 'cache-control': 'no-store' }, 201);
}

/**
 * Issues a ticket that has the rights of an API token, and becomes invalid together with that
 * token.
 */
async function issueForToken(
  call: Call,
  { id, hash, identity }: NonNullable<Credentials['apiToken']>,
  scope: TicketScope,
  wantedTtl: number,
): Promise<Response> {
  await checkCaller(call);
  const key = await signingKey(call, keyAgeMsMax);
  // Neither the ticket nor its watch may outlive a grant.
  const { grantEndsMs } = call.credentials;
  const now = Math.floor(dateMs() / 1_000);
  const ttl = Math.max(0, Math.min(wantedTtl, Math.floor((grantEndsMs ?? Infinity) / 1_000) - now));
  const expires = BigInt(now + ttl);
  const nonce = crypto.getRandomValues(new Uint8Array(16));
  const claims = {
    tenant: call.tenant,
    tokenId: id,
    keyId: key.id,
    expires,
    secret: hash,
    nonce,
    scope,
    tokenExpiresMs: BigInt(call.credentials.tokenExpiresMs ?? 0),
    hidesHistory: call.credentials.hidesHistory ?? false,
    ...(identity && {
      identity: { ...identity, expiresMs: BigInt(grantEndsMs ?? identity.expiresMs) },
    }),
  };
  const ticket = await signToken('ticket', claims, key.key);
  return json({ ticket, scope, expires_in: ttl }, { 'cache-control': 'no-store' }, 201);
}

/**
 * Redeems a ticket that was issued for an API token. Returns null if the request is admitted, and
 * otherwise an error response.
 */
export async function redeemTokenTicket(
  env: RouterEnv,
  request: Request,
  { tenant, tokenId, secret, nonce, scope: given, identity, tokenExpiresMs, hidesHistory }: Claims,
  scope: TicketScope,
): Promise<Response | null> {
  if ((given || 'watch') !== scope) return refusedTicket('is not valid for this request');
  const refused = await useOnce(env, tenant, base64Encode(nonce, 'url'));
  // The request runs with the credentials of the token that the ticket was issued for.
  const credentials = identity
    ? { ...asIdentity(identity), hidesHistory }
    : {
        apiToken: { id: tokenId, hash: secret },
        tokenExpiresMs: Number(tokenExpiresMs) || undefined,
      };
  if (refused === null) setVerifiedCredentials(request, credentials);
  return refused;
}

interface Ticket {
  readonly expiry: string;
  readonly nonce: string;
  readonly mac: Uint8Array<ArrayBuffer>;
}

const refusedTicket = (reason: string) => problem('unauthenticated', `the ticket ${reason}`);

/** Verifies that this deployment issued the ticket, without checking its tenant. */
export async function verifyTicket(env: RouterEnv, text: string): Promise<Ticket | Response> {
  const [, expiry = '', nonce = '', mac = ''] = ticketPattern.exec(text) ?? [];
  const [given, bytes] = [decodeBase64(mac), decodeBase64(nonce)];
  if (given === null || bytes?.length !== nonceBytes) return refusedTicket('is malformed');
  const expected = await nonceOf(await keyOf(env), expiry, bytes.subarray(0, randomBytes));
  if (!equalBytes(bytes, expected)) return refusedTicket('is not valid for this request');
  if (dateMs() >= Number(expiry) * 1_000) return refusedTicket('has expired');
  return { expiry, nonce, mac: given as Uint8Array<ArrayBuffer> };
}

/** Redeems the ticket. Returns null if the request is admitted, and otherwise an error response. */
export async function redeemTicket(
  env: RouterEnv,
  tenant: TenantId,
  { expiry, nonce, mac }: Ticket,
  scope: TicketScope,
): Promise<Response | null> {
  const signed = encoder.encode(`${tenant}\n${scope}\n${expiry}\n${nonce}`);
  const isOurs = await crypto.subtle.verify('HMAC', await keyOf(env), mac, signed);
  return isOurs ? useOnce(env, tenant, nonce) : refusedTicket('is not valid for this request');
}

/**
 * The second half of a nonce is a MAC of the first, so a forged ticket is rejected before its
 * tenant is looked up.
 */
async function nonceOf(key: CryptoKey, expiry: string, random: Uint8Array): Promise<Uint8Array> {
  const signed = encoder.encode(`nonce\n${expiry}\n${base64Encode(random, 'url')}`);
  const mac = new Uint8Array(await crypto.subtle.sign('HMAC', key, signed));
  return joinBytes([random, mac.subarray(0, nonceBytes - randomBytes)]);
}

/** Returns null if this is the ticket's first use, and otherwise an error response. */
async function useOnce(env: RouterEnv, tenant: TenantId, nonce: string): Promise<Response | null> {
  const nowMs = dateMs();
  const once = {
    keyHash: await hashOf(encoder.encode(`ticket ${nonce}`)),
    requestHash: crypto.getRandomValues(new Uint8Array(16)),
    timeMs: nowMs,
  };
  const prepared = prepareWrite({ case: 'txn', value: create(TxnRequestSchema) }, () => null, once);
  const deadline = startDeadline(null, steadyMs());
  const result = await sendPrepared({ env, tenant, credentials: operator, deadline }, prepared);
  if (result.ok) return null;
  if (result.error === 'IdempotencyMismatch')
    return problem('unauthenticated', 'the ticket has already been used');
  return storeRefusal(result.error, result.outcomeUnknown, result.detail).toResponse();
}

/** Without API_TOKEN the key is random, so that no ticket is valid. */
function keyOf(env: RouterEnv): Promise<CryptoKey> {
  const secret = configOf(env).apiToken || crypto.randomUUID();
  const algorithm = { name: 'HMAC', hash: 'SHA-256' };
  const bytes = encoder.encode(`quorate ticket ${secret}`);
  return crypto.subtle.importKey('raw', bytes, algorithm, false, ['sign', 'verify']);
}
