/**
 * The format of signed tokens: `{kind}_{claims}.{MAC}`, with the last two parts in base64url. The
 * MAC uses one of the deployment's keys (token-keys.ts), so a forged token is rejected before any
 * member is called. Every kind except `operator` gives access to exactly one tenant.
 *
 * - `quorate`: an API token.
 * - `ticket`: issued to a client with an API token, for one watch or snapshot.
 * - `link`: signs in to the console, once (rest/access/sign-in.ts).
 * - `login`: the token of a user who has logged in without API_TOKEN.
 * - `operator`: an operator token.
 */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { sha256 } from '@noble/hashes/sha2.js';
import { withoutBearer } from '../../common/auth/bearer.ts';
import { certificateHeader } from '../../common/auth/client-certificate.ts';
import { type SealedClaims, SealedClaimsSchema } from '../../common/gen/tenant_pb.js';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { presentedSecret } from './gate.ts';

type Kind = 'quorate' | 'ticket' | 'link' | 'login' | 'operator';

export interface SignedToken {
  readonly claims: SealedClaims;
  /** The bytes that the MAC covers. */
  readonly signed: Uint8Array<ArrayBuffer>;
  readonly mac: Uint8Array<ArrayBuffer>;
}

const tokenPatterns = {
  quorate: /^quorate_([\w-]+)\.([\w-]{43})$/,
  ticket: /^ticket_([\w-]+)\.([\w-]{43})$/,
  link: /^link_([\w-]+)\.([\w-]{43})$/,
  login: /^login_([\w-]+)\.([\w-]{43})$/,
  operator: /^operator_([\w-]+)\.([\w-]{43})$/,
};
/** A login token embeds the user's token, whose user name may be 1 KiB long. */
const lengthMax = 4_096;
const encoder = new TextEncoder();

export async function signToken(
  kind: Kind,
  claims: MessageInitShape<typeof SealedClaimsSchema>,
  key: CryptoKey,
): Promise<string> {
  const data = toBinary(SealedClaimsSchema, create(SealedClaimsSchema, claims));
  const head = `${kind}_${base64Encode(data, 'url')}`;
  const mac = new Uint8Array(await crypto.subtle.sign('HMAC', key, encoder.encode(head)));
  return `${head}.${base64Encode(mac, 'url')}`;
}

/** Clients send the same token with every request. */
const parsed = perIsolate(() => new RecentMap<string, SignedToken>(1_000));

/**
 * Parses a token without verifying it. Returns null if it is malformed. A recently parsed token
 * returns the same object again, so callers can cache what they derive from it.
 */
export function parseToken(kind: Kind, text: string): SignedToken | null {
  if (text.length > lengthMax || !text.startsWith(kind)) return null;
  const cached = parsed().get(text);
  if (cached !== undefined) return cached;
  const signedToken = parse(kind, text);
  if (signedToken !== null) parsed().set(text, signedToken);
  return signedToken;
}

function parse(kind: Kind, text: string): SignedToken | null {
  const [, claims, mac] = tokenPatterns[kind].exec(text) ?? [];
  if (claims === undefined || mac === undefined) return null;
  try {
    return {
      claims: fromBinary(SealedClaimsSchema, base64Decode(claims)),
      signed: encoder.encode(`${kind}_${claims}`) as Uint8Array<ArrayBuffer>,
      mac: base64Decode(mac) as Uint8Array<ArrayBuffer>,
    };
  } catch {
    return null;
  }
}

/** The unverified credentials in a request's headers. A field is null if its header is missing. */
export interface PresentedCredentials {
  readonly token: string | null;
  readonly secret: string | null;
  /** The client certificate that a bridge reports (certificates.ts). */
  readonly certificate: string | null;
}

export function presentedCredentials(request: Request): PresentedCredentials {
  const { headers } = request;
  const given = headers.get('grpc-metadata-token');
  return {
    token: given === null ? null : withoutBearer(given),
    secret: presentedSecret(request),
    certificate: headers.get(certificateHeader),
  };
}

export interface PresentedToken {
  readonly kind: 'quorate' | 'login';
  readonly text: string;
  readonly signedToken: SignedToken;
}

/**
 * Returns the presented API token or login token without verifying it, or null if there is none.
 */
export function tokenOf({ token, secret }: PresentedCredentials): PresentedToken | null {
  return tokenIn(token) ?? tokenIn(secret);
}

function tokenIn(text: string | null): PresentedToken | null {
  if (text === null) return null;
  const kind = text.startsWith('login_') ? 'login' : 'quorate';
  const signedToken = parseToken(kind, text);
  return signedToken && { kind, text, signedToken };
}

/** Members receive and store only this hash, never the token. */
export function hashOfToken(text: string): Uint8Array {
  return sha256(encoder.encode(text));
}
