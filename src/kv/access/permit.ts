/** Decides whether a caller has the permissions that an operation needs, in the current state. */

import { type Identity, TokenScope } from '../../common/gen/tenant_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { binaryString, endOfKeys, type IntervalSet } from '../../common/util/intervals.ts';
import { sizeLimitRulesVersion } from '../common/rules-versions.ts';
import { drain } from '../reads/range.ts';
import { attachedKeys } from '../state/attachments.ts';
import type { Auth } from '../state/auth/auth.ts';
import { type Grants, intervalOf } from '../state/auth/grants.ts';
import type { Store } from '../state/store.ts';
import type { Need, Needs } from './needs.ts';

/** A user with this role may do everything. */
export const rootRole = 'root';

export type Caller =
  /** The caller has presented the deployment's secret. */
  | { readonly kind: 'operator' }
  | { readonly kind: 'token'; readonly token: string; readonly needsAuth?: boolean }
  /**
   * A user that the operator vouches for: a client certificate names it, and the bridge has checked
   * the certificate.
   */
  | { readonly kind: 'named'; readonly name: string }
  /** A user whose token another part of the service has already checked. */
  | {
      readonly kind: 'user';
      readonly name: string;
      readonly version: bigint;
      readonly needsAuth?: boolean;
    }
  /**
   * An API token, which is checked whether or not auth is enabled. If `identity` is set, the
   * platform issued the token, and the identity carries its permissions.
   */
  | {
      readonly kind: 'apiToken';
      readonly id: string;
      readonly hash: Uint8Array;
      readonly identity?: Identity;
    };

/** The number of lease keys that may still be read, by the commands of one entry or by one read. */
export interface Visits {
  visitsLeft: number;
}

/**
 * Returns the error, or null if the caller is authorized. `caller` is null for an anonymous
 * request.
 */
export function permit(
  store: Store,
  caller: Caller | null,
  needs: Needs,
  visits: Visits,
): EtcdErrorName | null {
  return drain(permitInPages(store, caller, needs, visits));
}

/** Like `permit`, but yields between pages of the keys of a lease. */
export function* permitInPages(
  store: Store,
  caller: Caller | null,
  needs: Needs,
  visits: Visits,
): Generator<void, EtcdErrorName | null> {
  const { auth } = store;
  if (caller?.kind === 'apiToken') return yield* permitToken(store, caller, needs, visits);
  if (!auth.enabled) return needsAuth(caller) ? 'InvalidAuthToken' : null;
  if (caller === null) return 'UserEmpty';
  if (caller.kind === 'operator') return null;
  const name = userNameOf(auth, caller);
  if (name === null) return 'InvalidAuthToken';
  const user = auth.user(name);
  if (!user) return 'PermissionDenied';
  if (user.roles.includes(rootRole)) return null;
  const grants = auth.grantsOf(name);
  for (const need of needs) {
    const refused = yield* checkNeed(store, grants, need, visits);
    if (refused) return refused;
  }
  return null;
}

/** Whether the caller's only credential is a login, which is invalid while auth is disabled. */
export function needsAuth(caller: Caller | null): boolean {
  return (caller?.kind === 'token' || caller?.kind === 'user') && caller.needsAuth === true;
}

function* permitToken(
  store: Store,
  token: Extract<Caller, { kind: 'apiToken' }>,
  needs: Needs,
  visits: Visits,
): Generator<void, EtcdErrorName | null> {
  const rights = store.tokens.rightsOf(token);
  if (!rights) return 'InvalidAuthToken';
  const { scope, grants } = rights;
  for (const need of needs) {
    if (need.kind === 'root' && scope >= TokenScope.ADMIN) continue;
    if (need.kind === 'change' && scope < TokenScope.WRITE) return 'PermissionDenied';
    const refused = yield* checkNeed(store, grants, need, visits);
    if (refused) return refused;
  }
  return null;
}

/**
 * Returns null if the token is invalid, its user doesn't exist, or the password has since changed.
 */
export function userNameOf(
  auth: Auth,
  caller: Exclude<Caller, { kind: 'operator' | 'apiToken' }>,
): string | null {
  if (caller.kind === 'named') return caller.name;
  const known = caller.kind === 'user' ? caller : auth.userOf(caller.token);
  return known && auth.user(known.name)?.version === known.version ? known.name : null;
}

function* checkNeed(
  store: Store,
  grants: Grants,
  need: Need,
  visits: Visits,
): Generator<void, EtcdErrorName | null> {
  switch (need.kind) {
    case 'root':
    case 'group':
      return 'PermissionDenied';
    case 'change':
      return null;
    case 'everyKey':
      return grants.write.covers('\0', endOfKeys) ? null : 'PermissionDenied';
    case 'keys': {
      const [begin, end] = intervalOf(need.key, need.rangeEnd);
      return grants[need.access].covers(begin, end) ? null : 'PermissionDenied';
    }
    case 'lease':
      return yield* checkLeaseKeys(store, grants[need.access], need.id, visits);
    default:
      return need satisfies never;
  }
}

/**
 * Counts each key that it reads, up to the first key that is not granted. Older rules count whole
 * pages, whose boundaries depend on stale rows that not every member has.
 */
function* checkLeaseKeys(
  store: Store,
  granted: IntervalSet,
  lease: bigint,
  visits: Visits,
): Generator<void, EtcdErrorName | null> {
  const countsEachKey = store.progress.rulesVersion >= sizeLimitRulesVersion;
  const pageBytes = countsEachKey ? undefined : Number.POSITIVE_INFINITY;
  for (const page of attachedKeys(store, lease.toString(), pageBytes)) {
    if (!countsEachKey) visits.visitsLeft -= page.length;
    if (visits.visitsLeft < 0) return 'TooManyVisits';
    for (const key of page) {
      if (countsEachKey) visits.visitsLeft -= 1;
      if (visits.visitsLeft < 0) return 'TooManyVisits';
      if (!granted.has(binaryString(key))) return 'PermissionDenied';
    }
    yield;
  }
  return null;
}
