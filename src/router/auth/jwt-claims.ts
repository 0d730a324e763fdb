/** Reads the subject and the grant from a verified JWT, in the formats that providers can issue. */

import { create, toBinary } from '@bufbuild/protobuf';
import type { JWTPayload } from 'jose';
import * as v from 'valibot';
import { type Identity, IdentitySchema, TokenScope } from '../../common/gen/tenant_pb.js';
import { spelled } from '../../common/settings/variable-names.ts';

/** The caller's identity may add at most this much to a command (src/kv/commands/apply.ts). */
export const identityBytesMax = 2_048;
const encoder = new TextEncoder();

const scopes = {
  read: TokenScope.READ,
  write: TokenScope.WRITE,
  admin: TokenScope.ADMIN,
} as const;
/** In both lists, each scope includes those before it. */
export const tenantScopes = ['read', 'write', 'admin'] as const;
const operatorScopes = ['tenants:read', 'tenants:write', 'operator'] as const;

export const shortString = v.pipe(v.string(), v.minLength(1), v.maxLength(255));
export const tenantGrant = v.strictObject({
  /** The tenant's ID, which is never reused. */
  tenant: shortString,
  scope: v.picklist(tenantScopes),
  /** If omitted, the grant covers all keys. */
  prefixes: v.optional(v.pipe(v.array(shortString), v.minLength(1))),
});
const operatorGrant = v.strictObject({ scope: v.picklist(operatorScopes) });
type Grant = v.InferOutput<typeof tenantGrant | typeof operatorGrant>;

export type Principal = { readonly expiresMs: number } & (
  | { readonly kind: 'customer'; readonly tenant: string; readonly identity: Identity }
  | {
      readonly kind: 'operator';
      readonly who: string;
      readonly scope: (typeof operatorScopes)[number];
    }
);

/** The message is the reason that is returned to the client and logged. */
export class JwtRejected extends Error {}

/** `path` locates the claim that holds the grant. Throws JwtRejected. */
export function principalIn(payload: JWTPayload, path: string): Principal {
  const who = subjectIn(payload);
  const grant = grantIn(payload, path);
  const expiresMs = Math.min(Math.floor((payload.exp ?? 0) * 1_000), 8.64e15);
  if (!('tenant' in grant)) return { kind: 'operator', who, scope: grant.scope, expiresMs };
  const identity = identityOf(who, grant, expiresMs);
  if (identity === null)
    throw new JwtRejected(`its subject and prefixes exceed ${identityBytesMax} bytes`);
  return { kind: 'customer', tenant: grant.tenant, identity, expiresMs };
}

/** Returns null if the identity is too large. */
export function identityOf(
  who: string,
  {
    scope,
    prefixes = [],
  }: { scope: keyof typeof scopes; prefixes?: readonly string[] | undefined },
  expiresMs: number,
): Identity | null {
  const identity = create(IdentitySchema, {
    who,
    scope: scopes[scope],
    expiresMs: BigInt(expiresMs),
    prefixes: prefixes.map((prefix) => encoder.encode(prefix)),
  });
  return toBinary(IdentitySchema, identity).length > identityBytesMax ? null : identity;
}

/** Machines have no `sub` at some providers. Cloudflare Access names them in `common_name`. */
function subjectIn({ sub, common_name, client_id, email }: JWTPayload): string {
  const subject = [typeof sub === 'number' ? String(sub) : sub, common_name, client_id].find(
    (claim) => claim !== undefined && claim !== null && claim !== '',
  );
  if (!v.is(shortString, subject))
    throw new JwtRejected('its subject (sub) must be a string of 1 to 255 characters');
  return v.is(shortString, email) ? `${subject} ${email}` : subject;
}

/** Dots separate the levels of a path, but a name may contain dots too, as Auth0's URLs do. */
function claimAt(claims: unknown, path: string): unknown {
  if (typeof claims !== 'object' || claims === null) return undefined;
  const entries = Object.entries(claims);
  const exact = entries.find(([name]) => name === path);
  if (exact) return exact[1];
  return entries
    .filter(([name]) => path.startsWith(`${name}.`))
    .map(([name, inner]) => claimAt(inner, path.slice(name.length + 1)))
    .find((claim) => claim !== undefined);
}

function grantIn(payload: JWTPayload, path: string): Grant {
  const claim = claimAt(payload, path);
  if (claim === undefined || claim === null)
    throw new JwtRejected(
      `it has no claim "${path}" (${spelled('JWT_CLAIM')} sets the claim to read)`,
    );
  const grants = valuesOf(claim, path).flatMap((value) => grantsOf(value, path));
  const [first] = grants;
  if (first === undefined)
    throw new JwtRejected(
      `its claim "${path}" has neither a JSON object nor a role such as quorate:write:acme`,
    );
  if (grants.some(({ scope }) => scope === 'operator')) return { scope: 'operator' };
  if (grants.some((grant) => targetOf(grant) !== targetOf(first)))
    throw new JwtRejected(
      `its claim "${path}" has grants for different tenants or prefixes; a token can have only one`,
    );
  return grants.reduce((widest, grant) => (rankOf(grant) > rankOf(widest) ? grant : widest));
}

const targetOf = (grant: Grant) => JSON.stringify({ ...grant, scope: undefined });
const rankOf = ({ scope }: Grant) => [...tenantScopes, ...operatorScopes].indexOf(scope);

/** A list may also be a string: as JSON, or with spaces between its roles, as in `scope` and `scp`. */
function valuesOf(claim: unknown, path: string): unknown[] {
  if (typeof claim !== 'string') return [claim].flat();
  return /^\s*[[{]/.test(claim) ? [parseClaim(claim, path)].flat() : claim.split(/\s+/);
}

/** A value is a grant, a grant as a JSON string, or a role. Roles of other services grant nothing. */
function grantsOf(value: unknown, path: string): Grant[] {
  if (typeof value !== 'string') return [validateGrant(value, path)];
  if (value.trimStart().startsWith('{')) return [validateGrant(parseClaim(value, path), path)];
  if (!value.startsWith('quorate:')) return [];
  const role = value.slice('quorate:'.length);
  const [, scope, tenant] = /^(read|write|admin):(.+)$/.exec(role) ?? [];
  return [validateGrant(tenant === undefined ? { scope: role } : { tenant, scope }, path)];
}

function parseClaim(json: string, path: string): unknown {
  try {
    return JSON.parse(json);
  } catch {
    throw new JwtRejected(`its claim "${path}" is not valid JSON`);
  }
}

function validateGrant(grant: unknown, path: string): Grant {
  const isForTenant =
    v.is(v.object({ tenant: v.nonOptional(v.unknown()) }), grant) ||
    v.is(v.object({ scope: v.picklist(tenantScopes) }), grant);
  const result = v.safeParse(isForTenant ? tenantGrant : operatorGrant, grant);
  if (result.success) return result.output;
  throw new JwtRejected(`its claim "${path}" is invalid: ${describeIssue(result.issues[0])}`);
}

export function describeIssue(issue: v.BaseIssue<unknown>): string {
  const field = v.getDotPath(issue);
  const reason =
    issue.expected === 'never'
      ? 'unknown field'
      : issue.received === 'undefined'
        ? 'missing'
        : issue.message;
  return field ? `${field}: ${reason}` : reason;
}
