/**
 * The tenant's API tokens. A record holds a token's permissions and a hash of the token, so reading
 * the state doesn't reveal a usable token. The router checks the MAC and the expiry before it sends
 * a request.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { equalBytes } from '../../common/auth/constant-time.ts';
import {
  type ApiToken,
  type CreateToken,
  CreateTokenSchema,
  type ShownToken,
  TokenScope,
} from '../../common/gen/tenant_pb.js';
import { binaryString, endOfKeys, IntervalSet } from '../../common/util/intervals.ts';
import type { Grants } from './auth/grants.ts';
import { failure, type Outcome } from './outcome.ts';
import { kinds, type Records } from './records.ts';

/** The parts of the store that this file uses. */
interface TokenState {
  readonly records: Records;
  readonly tokens: Tokens;
}

/** The most tokens per tenant. Expired tokens are deleted when the limit is reached. */
export const tokensMax = 1_000;
export const nameBytesMax = 256;
export const prefixesMax = 64;
const prefixBytesMax = 1_024;
const hashBytes = 32;
const idPattern = /^[0-9a-f]{16}$/;

/** A token's name and permissions. */
export interface TokenRights {
  readonly name: string;
  readonly scope: TokenScope;
  readonly grants: Grants;
}

interface CachedToken extends TokenRights {
  readonly hash: Uint8Array;
}

/** A full cache is emptied. */
const cachedMax = 1_000;

export class Tokens {
  private readonly records: Records;
  private readonly cache = new Map<string, CachedToken | null>();
  private cachedAt = -1;

  constructor(records: Records) {
    this.records = records;
  }

  /** Returns null for a token that is unknown or revoked. */
  rightsOf({
    id,
    hash,
    identity,
  }: Pick<ShownToken, 'id' | 'hash' | 'identity'>): TokenRights | null {
    if (identity) return { name: identity.who, scope: identity.scope, grants: grantsOf(identity) };
    const changeCount = this.records.changeCountOf(kinds.token);
    if (this.cachedAt !== changeCount || this.cache.size >= cachedMax) this.cache.clear();
    this.cachedAt = changeCount;
    const known = this.cache.getOrInsertComputed(id, () => this.read(id));
    return known && equalBytes(known.hash, hash) ? known : null;
  }

  list(): ApiToken[] {
    return this.all().flatMap(({ token }) => token ?? []);
  }

  /** The tokens with their hashes. */
  all(): CreateToken[] {
    return this.records.names(kinds.token).flatMap((id) => this.find(id) ?? []);
  }

  find(id: string): CreateToken | null {
    const data = this.records.get(kinds.token, id);
    return data && fromBinary(CreateTokenSchema, data);
  }

  private read(id: string): CachedToken | null {
    const { token, hash } = this.find(id) ?? {};
    if (!token || !hash) return null;
    const { name, scope } = token;
    return { name, scope, hash, grants: grantsOf(token) };
  }
}

function grantsOf({ scope, prefixes }: Pick<ApiToken, 'scope' | 'prefixes'>): Grants {
  const begins = prefixes.length === 0 ? [''] : prefixes.map(binaryString);
  const keys = IntervalSet.of(begins.map((begin) => [begin, endOfPrefix(begin)] as const));
  return { read: keys, write: scope >= TokenScope.WRITE ? keys : new IntervalSet() };
}

/** The first binary string after all that begin with the prefix. */
function endOfPrefix(prefix: string): string {
  const rest = prefix.replace(/\xff+$/, '');
  if (rest === '') return endOfKeys;
  const last = rest.length - 1;
  return rest.slice(0, last) + String.fromCharCode(rest.charCodeAt(last) + 1);
}

/** `index` is the log index of the entry that is being applied. */
export function createToken(
  { records, tokens }: TokenState,
  { token, hash }: CreateToken,
  index: number,
): Outcome<ApiToken> {
  if (!token || !isWellFormed(token) || hash.length !== hashBytes) return failure('NotCapable');
  if (records.size(kinds.token).count >= tokensMax) {
    // The time comes from a router's clock, so all members agree on which tokens have expired.
    const expired = tokens.list().filter(({ expiresMs }) => expiresMs <= token.createdMs);
    if (expired.length === 0) return failure('TooManyTokens');
    for (const { id } of expired) records.delete(kinds.token, id, index);
  }
  const data = toBinary(CreateTokenSchema, create(CreateTokenSchema, { token, hash }));
  records.put(kinds.token, token.id, data, index);
  return { ok: true, response: token };
}

export function revokeToken(
  { records, tokens }: TokenState,
  id: string,
  index: number,
): Outcome<ApiToken> {
  const token = tokens.find(id)?.token;
  if (!token) return failure('TokenNotFound');
  records.delete(kinds.token, id, index);
  return { ok: true, response: token };
}

/** Whether the token has the form that Quorate's router creates. */
function isWellFormed({ id, name, scope, prefixes }: ApiToken): boolean {
  return (
    idPattern.test(id) &&
    scope >= TokenScope.READ &&
    scope <= TokenScope.ADMIN &&
    name.length <= nameBytesMax &&
    prefixes.length <= prefixesMax &&
    prefixes.every(({ length }) => length <= prefixBytesMax)
  );
}
