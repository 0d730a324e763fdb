/**
 * GET /v1/me: returns the caller's identity and permissions, so that a UI can offer only permitted
 * actions.
 */
import { base64Encode } from '@bufbuild/protobuf/wire';
import type { KeyInterval } from '../../../common/gen/browse_pb.js';
import { type CallerRights, CallerRightsSchema } from '../../../common/gen/member_pb.js';
import { TokenScope } from '../../../common/gen/tenant_pb.js';
import { defaultTenant, isDefaultId, tenantPattern } from '../../../common/protocol/member.ts';
import { compareBytes, keyAfter } from '../../../common/util/bytes.ts';
import { isProduction } from '../../../control/tenants/production.ts';
import { prepareRead } from '../../../group/prepare.ts';
import { isCustomer } from '../../auth/credentials.ts';
import { utf8Text } from '../../http/query.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { isOpen, withPrefix } from '../keys/interval.ts';

const scopeNames = {
  [TokenScope.NONE]: null,
  [TokenScope.READ]: 'read',
  [TokenScope.WRITE]: 'write',
  [TokenScope.ADMIN]: 'admin',
} as const;

/**
 * With `production`, the response also reports whether the tenant is labeled `production`, where
 * users should confirm large changes.
 */
export async function whoAmI(call: Call, production: boolean): Promise<Response> {
  const { message, headers } = await readRights(call);
  const { who, scope, arranges, read, write, expiresMs } = message;
  const isOperator = arranges && !isCustomer(call.credentials);
  const expiry =
    expiresMs === 0n
      ? null
      : new Date(call.credentials.grantEndsMs ?? safeNumber(expiresMs)).toISOString();
  const tenant = tenantOf(call, message);
  const me = {
    tenant,
    who,
    scope: isOperator ? 'operator' : scopeNames[scope],
    read: read.map(rangeOf),
    write: write.map(rangeOf),
    expires_at: expiry,
    ...(production && { production: await isProduction(call, tenant) }),
  };
  return json(me, headers);
}

export function readRights(call: Call) {
  const query = { case: 'rights', value: {} } as const;
  return sendRequest(
    call,
    prepareRead({ case: 'authQuery', value: { query } }),
    CallerRightsSchema,
  );
}

/** Only the tenant knows an API token's scope, which never changes. */
const tokenScopes = new WeakMap<object, TokenScope>();

/** Whether the caller is a user, or has a grant, JWT or API token, that cannot write. Throws Refusal. */
export async function hasReadScope(call: Call): Promise<boolean> {
  const { apiToken, token, user } = call.credentials;
  if (!apiToken && token === '' && user === '') return false;
  const readScope = async () => (await readRights({ ...call, isFollowUp: true })).message.scope;
  // A user's roles can change at any time.
  if (!apiToken) return (await readScope()) < TokenScope.WRITE;
  const scope = apiToken.identity?.scope ?? tokenScopes.get(apiToken) ?? (await readScope());
  tokenScopes.set(apiToken, scope);
  return scope < TokenScope.WRITE;
}

/**
 * A token selects its tenant without a name in the path. The name then comes from the ID or from
 * the group.
 */
function tenantOf({ tenant, site }: Call, { tenant: reportedName }: CallerRights): string {
  if (isDefaultId(tenant)) return defaultTenant;
  return tenantPattern.test(tenant) ? tenant : reportedName || site.name;
}

/** Formats an interval as the parameters that a list request takes. */
function rangeOf({ key, rangeEnd }: KeyInterval): object {
  const isAll = isOpen(key) && isOpen(rangeEnd);
  if (isAll) return { prefix: '' };
  if (compareBytes(withPrefix(key).rangeEnd, rangeEnd) === 0) return encodeParts({ prefix: key });
  if (compareBytes(keyAfter(key), rangeEnd) === 0) return encodeParts({ key });
  return encodeParts({ start: key, end: isOpen(rangeEnd) ? null : rangeEnd });
}

/** If any part is not valid UTF-8, all parts are encoded as base64. */
function encodeParts(parts: Readonly<Record<string, Uint8Array | null>>): object {
  const encodeWith = (text: (bytes: Uint8Array) => string | null) =>
    Object.fromEntries(
      Object.entries(parts).map(([name, bytes]) => [name, bytes && text(bytes)] as const),
    );
  const isText = Object.values(parts).every((bytes) => bytes === null || utf8Text(bytes) !== null);
  return isText ? encodeWith(utf8Text) : { ...encodeWith(base64Encode), key_encoding: 'base64' };
}
