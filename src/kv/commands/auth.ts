/**
 * Changes of users and roles, and enabling and disabling auth, with the semantics of etcd's auth
 * store (server/auth/store.go), including its errors and their order. permit.ts has decided before
 * whether the caller may make the change.
 */
import { create } from '@bufbuild/protobuf';
import type { Permission } from '../../common/gen/auth_pb.js';
import type { RoleRecord, UserRecord } from '../../common/gen/auth_records_pb.js';
import type { AuthChange } from '../../common/gen/command_pb.js';
import {
  type AuthEnableResponse,
  AuthEnableResponseSchema,
  type AuthRoleGrantPermissionRequest,
  type AuthRoleRevokePermissionRequest,
  type AuthUserAddRequest,
} from '../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { compareBytes } from '../../common/util/bytes.ts';
import { rootOnly } from '../access/needs.ts';
import { rootRole } from '../access/permit.ts';
import { authRulesVersion } from '../common/rules-versions.ts';
import type { Auth } from '../state/auth/auth.ts';
import { isGrantable } from '../state/auth/grants.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import { kinds } from '../state/records.ts';
import { header } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import { authEventOf } from './audit.ts';
import { tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';

export const rootUser = 'root';
/** The length of the secret that signs tokens. */
export const secretBytes = 32;

/** Whether the change raises the auth revision, or the error that rejects it. */
type AuthOutcome = 'counted' | 'uncounted' | { readonly refused: EtcdErrorName };

export const authCommand: CommandSpec<'auth'> = {
  rulesVersion: () => authRulesVersion,
  sender: () => 'client',
  needs: () => rootOnly,
  refusal: ({ closed, migration }) =>
    closed === 'TenantDeleted' ? closed : migration && 'TenantMigrating',
  isRefusedIfCorrupt: () => false,
  bytesAdded: () => 0,
  operations: () => [],
  allowsIdempotencyKey: false,
  auditEvent: authEventOf,
  *apply(store, request, { index }) {
    return tagged('auth', yield* applyAuthChange(store, request, index));
  },
};

/** etcd's responses to auth changes have only a header. `index` is the entry's log index. */
function* applyAuthChange(
  { auth, progress }: Store,
  { change }: AuthChange,
  index: number,
): Generator<void, Outcome<AuthEnableResponse>> {
  const outcome = yield* applyChange(auth, change, index);
  if (typeof outcome === 'object') return failure(outcome.refused);
  if (outcome === 'counted') auth.raiseRevision();
  const response = create(AuthEnableResponseSchema, { header: header(progress.revision) });
  return { ok: true, response };
}

function* applyChange(
  auth: Auth,
  change: AuthChange['change'],
  index: number,
): Generator<void, AuthOutcome> {
  switch (change.case) {
    case 'enable':
      return enable(auth, change.value.tokenSecret, index);
    case 'disable':
      return disable(auth, index);
    case 'userAdd':
      return addUser(auth, change.value, index);
    case 'userDelete':
      return deleteUser(auth, change.value.name, index);
    case 'userChangePassword': {
      const { name, hashedPassword } = change.value;
      return changePassword(auth, name, hashedPassword, index);
    }
    case 'userGrantRole':
      return grantRole(auth, change.value.user, change.value.role, index);
    case 'userRevokeRole':
      return revokeRole(auth, change.value.name, change.value.role, index);
    case 'roleAdd':
      return addRole(auth, change.value.name, index);
    case 'roleDelete':
      return yield* deleteRole(auth, change.value.role, index);
    case 'roleGrantPermission':
      return grantPermission(auth, change.value, index);
    case 'roleRevokePermission':
      return revokePermission(auth, change.value, index);
    default:
      change satisfies { case: undefined };
      return refused('NotCapable');
  }
}

function enable(auth: Auth, secret: Uint8Array, index: number): AuthOutcome {
  if (auth.enabled) return 'uncounted';
  if (secret.length !== secretBytes) return refused('NotCapable');
  const root = auth.user(rootUser);
  if (!root) return refused('RootUserNotExist');
  if (!root.roles.includes(rootRole)) return refused('RootRoleNotExist');
  auth.setEnabled(true, secret, index);
  // etcd counts disabling as a revision, but not enabling.
  return 'uncounted';
}

function disable(auth: Auth, index: number): AuthOutcome {
  if (!auth.enabled) return 'uncounted';
  auth.setEnabled(false, null, index);
  return 'counted';
}

function addUser(auth: Auth, request: AuthUserAddRequest, index: number): AuthOutcome {
  const { name, hashedPassword, options } = request;
  if (name === '') return refused('UserEmpty');
  if (auth.user(name)) return refused('UserAlreadyExist');
  const password = options?.noPassword ? '' : hashedPassword;
  return outcomeOfWrite(
    auth.putUser(name, { password, roles: [], version: versionAfter(auth) }, index),
  );
}

function deleteUser(auth: Auth, name: string, index: number): AuthOutcome {
  if (auth.enabled && name === rootUser) return refused('InvalidAuthMgmt');
  if (!auth.user(name)) return refused('UserNotFound');
  auth.delete(kinds.user, name, index);
  return 'counted';
}

/** A user without a password does not get one, as in etcd, but its tokens become invalid. */
function changePassword(auth: Auth, name: string, hashed: string, index: number): AuthOutcome {
  const user = auth.user(name);
  if (!user) return refused('UserNotFound');
  const password = user.password === '' ? '' : hashed;
  return outcomeOfWrite(
    auth.putUser(name, { password, roles: user.roles, version: versionAfter(auth) }, index),
  );
}

function grantRole(auth: Auth, name: string, role: string, index: number): AuthOutcome {
  const user = auth.user(name);
  if (!user) return refused('UserNotFound');
  if (role !== rootRole && !auth.role(role)) return refused('RoleNotFound');
  if (user.roles.includes(role)) return 'uncounted';
  return outcomeOfWrite(setRoles(auth, name, user, [...user.roles, role].sort(byBytes), index));
}

function revokeRole(auth: Auth, name: string, role: string, index: number): AuthOutcome {
  if (auth.enabled && name === rootUser && role === rootRole) return refused('InvalidAuthMgmt');
  const user = auth.user(name);
  if (!user) return refused('UserNotFound');
  if (!user.roles.includes(role)) return refused('RoleNotGranted');
  return outcomeOfWrite(setRoles(auth, name, user, without(user.roles, role), index));
}

function addRole(auth: Auth, name: string, index: number): AuthOutcome {
  if (name === '') return refused('RoleEmpty');
  if (auth.role(name)) return refused('RoleAlreadyExist');
  return outcomeOfWrite(auth.putRole(name, [], index));
}

function* deleteRole(auth: Auth, role: string, index: number): Generator<void, AuthOutcome> {
  if (auth.enabled && role === rootRole) return refused('InvalidAuthMgmt');
  if (!auth.role(role)) return refused('RoleNotFound');
  const users = yield* auth.usersWithout(role);
  auth.delete(kinds.role, role, index);
  auth.replaceUsers(users, index);
  return 'counted';
}

/** A permission with the same key and end is replaced. */
function grantPermission(
  auth: Auth,
  { name, perm }: AuthRoleGrantPermissionRequest,
  index: number,
): AuthOutcome {
  if (!perm) return refused('PermissionNotGiven');
  if (!isGrantable(perm)) return refused('InvalidAuthMgmt');
  const role = auth.role(name);
  if (!role) return refused('RoleNotFound');
  const others = role.permissions.filter((item) => !hasSameRange(item, perm));
  const permissions = [...others, perm].sort((a, b) => compareBytes(a.key, b.key));
  return outcomeOfWrite(auth.putRole(name, permissions, index));
}

function revokePermission(
  auth: Auth,
  request: AuthRoleRevokePermissionRequest,
  index: number,
): AuthOutcome {
  const role = auth.role(request.role);
  if (!role) return refused('RoleNotFound');
  const remaining = role.permissions.filter((item) => !hasSameRange(item, request));
  if (remaining.length === role.permissions.length) return refused('PermissionNotGranted');
  return outcomeOfWrite(auth.putRole(request.role, remaining, index));
}

function setRoles(
  auth: Auth,
  name: string,
  { password, version }: UserRecord,
  roles: string[],
  index: number,
): boolean {
  return auth.putUser(name, { password, roles, version }, index);
}

/** Returns the auth revision that this change creates. */
function versionAfter(auth: Auth): bigint {
  return BigInt(auth.revision + 1);
}

function hasSameRange(
  item: RoleRecord['permissions'][number],
  { key, rangeEnd }: Pick<Permission, 'key' | 'rangeEnd'>,
): boolean {
  return compareBytes(item.key, key) === 0 && compareBytes(item.rangeEnd, rangeEnd) === 0;
}

function without(names: readonly string[], name: string): string[] {
  return names.filter((item) => item !== name);
}

const encoder = new TextEncoder();

function byBytes(a: string, b: string): number {
  return compareBytes(encoder.encode(a), encoder.encode(b));
}

/** `written` is false if the record exceeded a size limit. */
function outcomeOfWrite(written: boolean): AuthOutcome {
  return written ? 'counted' : refused('AuthTooLarge');
}

function refused(error: EtcdErrorName): AuthOutcome {
  return { refused: error };
}
