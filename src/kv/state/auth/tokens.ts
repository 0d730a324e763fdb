/**
 * Tokens: `{claims}.{MAC}`, both in base64url. The MAC is HMAC-SHA-256 of the claims under the
 * tenant's secret. Tokens are not stored. Applying an entry checks the MAC and whether the user is
 * still the same; only code with a clock checks the expiry.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { hmac } from '@noble/hashes/hmac.js';
import { sha256 } from '@noble/hashes/sha2.js';
import { equalBytes } from '../../../common/auth/constant-time.ts';
import { type TokenClaims, TokenClaimsSchema } from '../../../common/gen/auth_records_pb.js';

/** A longer string is rejected as a token. A name of 1 KiB still fits. */
export const tokenLengthMax = 2_048;
const tokenPattern = /^([\w-]+)\.([\w-]{43})$/;

/** `expires` is in seconds since the epoch. */
export interface Claims {
  readonly user: string;
  readonly version: bigint;
  readonly expires: bigint;
}

export function signToken(secret: Uint8Array, claims: Claims): string {
  const data = toBinary(TokenClaimsSchema, create(TokenClaimsSchema, claims));
  return `${base64Encode(data, 'url')}.${base64Encode(hmac(sha256, secret, data), 'url')}`;
}

/** Returns a token's claims without checking its MAC, or null if the token is malformed. */
export function claimsOf(token: string): TokenClaims | null {
  return parseToken(token)?.claims ?? null;
}

/** Returns a token's claims, or null unless this secret signed the token. */
export function verifiedClaims(secret: Uint8Array, token: string): TokenClaims | null {
  const parts = parseToken(token);
  if (!parts) return null;
  const expected = hmac(sha256, secret, parts.data);
  return equalBytes(parts.mac, expected) ? parts.claims : null;
}

interface Parts {
  readonly data: Uint8Array;
  readonly mac: Uint8Array;
  readonly claims: TokenClaims;
}

function parseToken(token: string): Parts | null {
  if (token.length > tokenLengthMax) return null;
  const [, claims, mac] = tokenPattern.exec(token) ?? [];
  if (claims === undefined || mac === undefined) return null;
  try {
    const data = base64Decode(claims);
    return { data, mac: base64Decode(mac), claims: fromBinary(TokenClaimsSchema, data) };
  } catch {
    return null;
  }
}
