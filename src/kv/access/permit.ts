/** Decides whether a caller may do what has these needs, in the present state. */
import type { EtcdErrorName } from '../../api/errors.ts';
import { type Identity, TokenScope } from '../../api/gen/tenant_pb.js';
import { binaryString, type IntervalSet } from '../../api/intervals.ts';
import { roomRulesVersion } from '../common/batch.ts';
import { drain } from '../reads/range.ts';
import { attachedKeys } from '../state/attachments.ts';
import type { Auth } from '../state/auth/auth.ts';
import { type Grants, intervalOf } from '../state/auth/grants.ts';
import type { Store } from '../state/store.ts';
import type { Need, Needs } from './needs.ts';

/** A user with this role may do everything. */
export const rootRole = 'root';

export type Caller =
  /** Holds the deployment's secret. */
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
   * An API token, which counts whether auth is enabled or not. `identity`: the token is the platform's, and
   * says by itself what it allows.
   */
  | {
      readonly kind: 'apiToken';
      readonly id: string;
      readonly hash: Uint8Array;
      readonly identity?: Identity;
    };

/** Keys of leases that may still be looked at: by the commands of one entry, or for one read. */
export interface Visits {
  visitsLeft: number;
}

/** `caller` null: the request does not say who it is. Result null: the caller may. */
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
  const name = nameOf(auth, caller);
  if (name === null) return 'InvalidAuthToken';
  const user = auth.user(name);
  if (!user) return 'PermissionDenied';
  if (user.roles.includes(rootRole)) return null;
  const grants = auth.grantsOf(name);
  for (const need of needs) {
    const refused = yield* lacks(store, grants, need, visits);
    if (refused) return refused;
  }
  return null;
}

/** Only the login lets this caller in, and while auth is not enabled a login means nothing. */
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
    const refused = yield* lacks(store, grants, need, visits);
    if (refused) return refused;
  }
  return null;
}

/**
 * null: the token is invalid, its user does not exist, or the user's password has changed since.
 */
export function nameOf(
  auth: Auth,
  caller: Exclude<Caller, { kind: 'operator' | 'apiToken' }>,
): string | null {
  if (caller.kind === 'named') return caller.name;
  const known = caller.kind === 'user' ? caller : auth.userOf(caller.token);
  return known && auth.user(known.name)?.version === known.version ? known.name : null;
}

function* lacks(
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
    case 'keys': {
      const [begin, end] = intervalOf(need.key, need.rangeEnd);
      return grants[need.access].covers(begin, end) ? null : 'PermissionDenied';
    }
    case 'lease':
      return yield* lacksKeys(store, grants[need.access], need.id, visits);
    default:
      return need satisfies never;
  }
}

/**
 * Counts each key that it reads, up to the first one that is not granted. Older rules count whole
 * pages. Where a page ends there depends on rows of keys that do not count any more, and not every
 * member has those.
 */
function* lacksKeys(
  store: Store,
  granted: IntervalSet,
  lease: bigint,
  visits: Visits,
): Generator<void, EtcdErrorName | null> {
  const areCountedAlone = store.progress.rulesVersion >= roomRulesVersion;
  const pageBytes = areCountedAlone ? undefined : Number.POSITIVE_INFINITY;
  for (const page of attachedKeys(store, lease.toString(), pageBytes)) {
    if (!areCountedAlone) visits.visitsLeft -= page.length;
    if (visits.visitsLeft < 0) return 'TooManyVisits';
    for (const key of page) {
      if (areCountedAlone) visits.visitsLeft -= 1;
      if (visits.visitsLeft < 0) return 'TooManyVisits';
      if (!granted.has(binaryString(key))) return 'PermissionDenied';
    }
    yield;
  }
  return null;
}
