/** Helpers that encode auth changes and users' commands. */
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { type Permission, Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import {
  type AsSchema,
  AuthChangeSchema,
  CommandSchema,
} from '../../../src/common/gen/command_pb.js';
import { signToken } from '../../../src/kv/state/auth/tokens.ts';
import { bytes, type Machine } from '../support.ts';

type AuthChangeInit = NonNullable<MessageInitShape<typeof AuthChangeSchema>['change']>;

export const secret = new Uint8Array(32).fill(7);
export const hashed = 'a hash';

function encoded(op: NonNullable<MessageInitShape<typeof CommandSchema>['op']>): Uint8Array {
  return toBinary(CommandSchema, create(CommandSchema, { op }));
}

export function change(init: AuthChangeInit): Uint8Array {
  return encoded({ case: 'auth', value: create(AuthChangeSchema, { change: init }) });
}

export const enable = change({ case: 'enable', value: { tokenSecret: secret } });
export const disable = change({ case: 'disable', value: {} });
export const addUser = (name: string, hashedPassword = hashed): Uint8Array =>
  change({ case: 'userAdd', value: { name, hashedPassword } });
export const deleteUser = (name: string): Uint8Array =>
  change({ case: 'userDelete', value: { name } });
export const changePassword = (name: string, hashedPassword: string): Uint8Array =>
  change({ case: 'userChangePassword', value: { name, hashedPassword } });
export const grantRole = (user: string, role: string): Uint8Array =>
  change({ case: 'userGrantRole', value: { user, role } });
export const revokeRole = (name: string, role: string): Uint8Array =>
  change({ case: 'userRevokeRole', value: { name, role } });
export const addRole = (name: string): Uint8Array => change({ case: 'roleAdd', value: { name } });
export const deleteRole = (role: string): Uint8Array =>
  change({ case: 'roleDelete', value: { role } });
export const allow = (name: string, permType: Type, key: string, end = ''): Uint8Array =>
  change({
    case: 'roleGrantPermission',
    value: { name, perm: { permType, key: bytes(key), rangeEnd: bytes(end) } },
  });
export const forbid = (role: string, key: string, end = ''): Uint8Array =>
  change({ case: 'roleRevokePermission', value: { role, key: bytes(key), rangeEnd: bytes(end) } });

/** `READ key end` of each permission of a role. */
export function permissionsOf(machine: Machine, role: string): string[] {
  const format = ({ permType, key, rangeEnd }: Permission): string =>
    [Type[permType], ...[key, rangeEnd].map((part) => new TextDecoder().decode(part))]
      .join(' ')
      .trimEnd();
  return (machine.machine.auth.role(role)?.permissions ?? []).map(format);
}

/** Wraps the command with a currently valid token of this user. */
export function as(machine: Machine, user: string, command: Uint8Array): Uint8Array {
  return wrapped({ token: tokenFor(machine, user) }, command);
}

export function tokenFor({ machine: { auth } }: Machine, user: string): string {
  const version = auth.user(user)?.version ?? 0n;
  return signToken(auth.secret ?? secret, { user, version, expires: 0n });
}

export function wrapped(
  by: Omit<MessageInitShape<typeof AsSchema>, 'command' | '$typeName'>,
  command: Uint8Array,
): Uint8Array {
  return encoded({ case: 'as', value: { ...by, command: fromBinary(CommandSchema, command) } });
}

/** Enables auth, and creates a user and a role for each name in `roles`. */
export function enabled(machine: Machine, ...roles: readonly string[]): Machine {
  for (const name of ['root', ...roles])
    for (const command of [addUser(name), addRole(name), grantRole(name, name)])
      machine.apply(command);
  machine.apply(enable);
  return machine;
}
