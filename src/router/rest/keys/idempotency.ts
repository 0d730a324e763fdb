/**
 * Idempotency-Key (draft-ietf-httpapi-idempotency-key-header): a write takes effect once, however
 * often it is sent with its key. This file hashes the key and the request; the state machine
 * compares them (src/kv/commands/once.ts).
 */

import { sha256 } from '@noble/hashes/sha2.js';
import { dateMs, steadyMs } from '../../../common/runtime/clock.ts';
import { joinBytes } from '../../../common/util/bytes.ts';
import type { IdempotencyMark } from '../../../group/prepare.ts';
import { claimedUser } from '../../auth/credentials.ts';
import { preferenceOf } from '../../http/accept.ts';
import { rawQuery, type Site } from '../../http/path.ts';
import type { Call } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';

const hashBytes = 16;
/** The native hash is faster for more bytes, but its call costs more than a small input does. */
const inTickBytesMax = 1_024;
/** The key may be quoted, as in the draft, or unquoted, as many clients send it. */
const keyPattern = /^(?:"([ !#-[\]-~]{1,255})"|([!#-[\]-~]{1,255}))$/;
/** The client's own keys, which it needs only while it retries. */
const randomKeyPattern = /^[\da-f]{32}$/;
const ageSecondsMax = 1e9;
const encoder = new TextEncoder();

/**
 * Returns null if the request has no Idempotency-Key, and throws Refusal if it is malformed. Each
 * user has a separate key space, so no user gets another's response or finds a key taken.
 */
export async function idempotencyMarkOf(
  { request, site, credentials }: Pick<Call, 'request' | 'site' | 'credentials'>,
  body: string | Uint8Array = '',
): Promise<IdempotencyMark | null> {
  const text = request.headers.get('idempotency-key');
  if (text === null) return null;
  const [, quoted, bare] = keyPattern.exec(text) ?? [];
  const key = quoted ?? bare;
  if (key === undefined) {
    throw new Refusal(
      'bad-request',
      'Idempotency-Key must be 1 to 255 printable characters, in quotes',
    );
  }
  const bytes = typeof body === 'string' ? encoder.encode(body) : body;
  const user = claimedUser(credentials);
  // The seconds since the first attempt. A header of its own would have to be allowed by CORS.
  const age = preferenceOf(request, 'resend-age', /^\d+(\.\d+)?/);
  return {
    firstSentMs: age ? steadyMs() - 1_000 * Math.min(Number(age), ageSecondsMax) : undefined,
    keyHash: await hashOf(encoder.encode(`idempotency ${key}${user === '' ? '' : `\n${user}`}`)),
    requestHash: await hashOf(encoder.encode(`${requestSignature(request, site)}\n`), bytes),
    timeMs: dateMs(),
    isChosen: !randomKeyPattern.test(key) || preferenceOf(request, 'key', /^chosen/) !== undefined,
  };
}

/** Headers that change the meaning of a write, with the names that stored hashes use for them. */
const conditional = [
  ['kv-fence', 'fence'],
  ['if-match', 'if-match'],
  ['if-none-match', 'if-none-match'],
] as const;

/**
 * Returns the parts of a request, other than its body, that must be equal in a retry. `timeout` is
 * excluded.
 */
function requestSignature({ method, url, headers }: Request, { path }: Site): string {
  const query = rawQuery(url)
    .split('&')
    .filter((pair) => pair !== '' && !pair.startsWith('timeout='))
    .sort();
  const conditions = conditional.flatMap(([header, name]) => {
    const text = headers.get(header);
    return text === null ? [] : [` ${name} ${text}`];
  });
  return `${method} ${normalizeUrl(`${path}?${query.join('&')}`)}${conditions.join('')}`;
}

/**
 * Normalizes percent-encoding (RFC 3986, 6.2.2), because clients encode URLs differently: `%6D`
 * becomes `m`, and `%2f` becomes `%2F`.
 */
function normalizeUrl(encoded: string): string {
  return encoded.replace(/%[\da-f]{2}/gi, (byte) => {
    const character = String.fromCharCode(Number.parseInt(byte.slice(1), 16));
    return /[\w.~-]/.test(character) ? character : byte.toUpperCase();
  });
}

export async function hashOf(...parts: readonly Uint8Array[]): Promise<Uint8Array> {
  const bytes = joinBytes(parts);
  const digest =
    bytes.length <= inTickBytesMax
      ? sha256(bytes)
      : new Uint8Array(await crypto.subtle.digest('SHA-256', bytes));
  return digest.subarray(0, hashBytes);
}
