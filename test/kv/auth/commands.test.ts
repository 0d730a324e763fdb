/**
 * Changes of users and roles, with etcd's responses, errors and auth revisions
 * (server/auth/store.go).
 */
import { describe, expect, test } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { AlarmType } from '../../../src/common/gen/maintenance_pb.js';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { authRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { raise } from '../maintenance.ts';
import { Machine, set } from '../support.ts';
import {
  addRole,
  addUser,
  allow,
  as,
  change,
  changePassword,
  deleteRole,
  deleteUser,
  disable,
  enable,
  enabled,
  forbid,
  grantRole,
  hashed,
  permissionsOf,
  revokeRole,
  wrapped,
} from './support.ts';

const { READ, WRITE, READWRITE } = Type;

const revisionOf = ({ machine }: Machine): number => machine.auth.revision;
const rolesOf = ({ machine }: Machine, user: string): string[] | undefined =>
  machine.auth.user(user)?.roles;

/**
 * Applies the commands in order, and returns each one's error and how much it raised the auth
 * revision.
 */
function outcomesOf(machine: Machine, ...commands: Uint8Array[]): [string, number][] {
  return commands.map((command) => {
    const before = revisionOf(machine);
    return [machine.error(command), revisionOf(machine) - before];
  });
}

describe('users', () => {
  test('need a unique name, and have either a password hash or no password', () => {
    const machine = new Machine();
    const options = { noPassword: true };
    const none = change({ case: 'userAdd', value: { name: 'c', hashedPassword: 'x', options } });
    expect(outcomesOf(machine, addUser(''), addUser('b'), addUser('b'), none)).toEqual([
      ['UserEmpty', 0],
      ['ok', 1],
      ['UserAlreadyExist', 0],
      ['ok', 1],
    ]);
    const { auth } = machine.machine;
    expect([auth.user('b')?.password, auth.user('c')?.password]).toEqual([hashed, '']);
  });

  test('get a new version when their password changes or they are recreated', () => {
    const machine = new Machine();
    machine.apply(addUser('b'));
    expect(machine.machine.auth.user('b')).toMatchObject({ password: hashed, version: 2n });
    machine.apply(changePassword('b', 'other'));
    expect(machine.machine.auth.user('b')).toMatchObject({ password: 'other', version: 3n });
    machine.apply(deleteUser('b'));
    machine.apply(addUser('b'));
    expect(machine.machine.auth.user('b')?.version).toBe(5n);
    machine.apply(grantRole('b', 'root'));
    expect(machine.machine.auth.user('b')?.version).toBe(5n);
  });

  test('without a password do not get one from a password change', () => {
    const machine = new Machine();
    machine.apply(change({ case: 'userAdd', value: { name: 'c', options: { noPassword: true } } }));
    machine.apply(changePassword('c', 'x'));
    expect(machine.machine.auth.user('c')?.password).toBe('');
  });

  test('that do not exist cause UserNotFound', () => {
    const machine = new Machine();
    machine.apply(addRole('r'));
    const all = [
      deleteUser('x'),
      changePassword('x', ''),
      grantRole('x', 'r'),
      revokeRole('x', 'r'),
    ];
    expect(outcomesOf(machine, ...all)).toEqual(all.map(() => ['UserNotFound', 0]));
  });

  test('are listed in byte order', () => {
    const machine = new Machine();
    for (const name of ['b', '\u{1F600}', '\uFB00', 'a']) machine.apply(addUser(name));
    expect(machine.machine.auth.names(1)).toEqual(['a', 'b', '\uFB00', '\u{1F600}']);
  });
});

describe('roles', () => {
  test('need a unique, non-empty name', () => {
    const machine = new Machine();
    expect(outcomesOf(machine, addRole(''), addRole('r'), addRole('r'))).toEqual([
      ['RoleEmpty', 0],
      ['ok', 1],
      ['RoleAlreadyExist', 0],
    ]);
  });

  test('can be granted and revoked; root can be granted before it exists, and a repeated grant counts once', () => {
    const machine = new Machine();
    for (const item of [addUser('u'), addRole('r'), addRole('q')]) machine.apply(item);
    const given = ['r', 'q', 'root', 'r', 'x'].map((role) => grantRole('u', role));
    expect(outcomesOf(machine, ...given)).toEqual([
      ['ok', 1],
      ['ok', 1],
      ['ok', 1],
      ['ok', 0],
      ['RoleNotFound', 0],
    ]);
    expect(rolesOf(machine, 'u')).toEqual(['q', 'r', 'root']);
    expect(outcomesOf(machine, revokeRole('u', 'q'), revokeRole('u', 'q'))).toEqual([
      ['ok', 1],
      ['RoleNotGranted', 0],
    ]);
    expect(rolesOf(machine, 'u')).toEqual(['r', 'root']);
  });

  test('are removed from their users when they are deleted', () => {
    const machine = new Machine();
    for (const item of [addUser('u'), addUser('v'), addRole('r'), addRole('q')])
      machine.apply(item);
    for (const item of [grantRole('u', 'r'), grantRole('u', 'q'), grantRole('v', 'r')])
      machine.apply(item);
    expect(outcomesOf(machine, deleteRole('r'), deleteRole('r'))).toEqual([
      ['ok', 1],
      ['RoleNotFound', 0],
    ]);
    expect([rolesOf(machine, 'u'), rolesOf(machine, 'v')]).toEqual([['q'], []]);
  });
});

describe('permissions', () => {
  test('for the same range replace each other, and are sorted by key', () => {
    const machine = new Machine();
    machine.apply(addRole('r'));
    const all = [allow('r', READ, 'b'), allow('r', WRITE, 'a', 'c'), allow('r', READWRITE, 'b')];
    expect(outcomesOf(machine, ...all)).toEqual(all.map(() => ['ok', 1]));
    machine.apply(allow('r', READ, 'b', 'z'));
    expect(permissionsOf(machine, 'r')).toEqual(['WRITE a c', 'READWRITE b', 'READ b z']);
    expect(outcomesOf(machine, forbid('r', 'b'), forbid('r', 'b'), forbid('r', 'a'))).toEqual([
      ['ok', 1],
      ['PermissionNotGranted', 0],
      ['PermissionNotGranted', 0],
    ]);
    expect(permissionsOf(machine, 'r')).toEqual(['WRITE a c', 'READ b z']);
  });

  test.each([
    ['without any', undefined, 'PermissionNotGiven'],
    ['of no key', ['', ''], 'InvalidAuthMgmt'],
    ['of no key up to the end', ['', '\0'], 'InvalidAuthMgmt'],
    ['of an inverted range', ['b', 'a'], 'InvalidAuthMgmt'],
    ['of an empty range', ['b', 'b'], 'InvalidAuthMgmt'],
    ['of all keys', ['\0', '\0'], 'ok'],
    ['from a key on', ['b', '\0'], 'ok'],
  ] as const)('%s: %s gives %s', (_, range, expected) => {
    const machine = new Machine();
    machine.apply(addRole('r'));
    const none = change({ case: 'roleGrantPermission', value: { name: 'r' } });
    expect(machine.error(range ? allow('r', READ, range[0], range[1]) : none)).toBe(expected);
  });

  test('for a role that does not exist cause RoleNotFound', () => {
    const machine = new Machine();
    expect([machine.error(allow('x', READ, 'a')), machine.error(forbid('x', 'a'))]).toEqual([
      'RoleNotFound',
      'RoleNotFound',
    ]);
  });
});

describe('enabling auth', () => {
  test('needs a root user with the root role, and is idempotent', () => {
    const machine = new Machine();
    expect(revisionOf(machine)).toBe(1);
    expect(outcomesOf(machine, disable, enable)).toEqual([
      ['ok', 0],
      ['RootUserNotExist', 0],
    ]);
    machine.apply(addUser('root'));
    expect(machine.error(enable)).toBe('RootRoleNotExist');
    machine.apply(grantRole('root', 'root'));
    // As in etcd, only disabling raises the auth revision.
    expect(outcomesOf(machine, enable, as(machine, 'root', enable))).toEqual([
      ['ok', 0],
      ['ok', 0],
    ]);
    expect(machine.machine.auth.enabled).toBe(true);
    expect(outcomesOf(machine, as(machine, 'root', disable), disable)).toEqual([
      ['ok', 1],
      ['ok', 0],
    ]);
    expect([machine.machine.auth.enabled, machine.machine.auth.secret]).toEqual([false, null]);
  });

  test('prevents deleting the root user or role, and revoking that role from root', () => {
    const machine = enabled(new Machine());
    const all = [deleteUser('root'), deleteRole('root'), revokeRole('root', 'root')];
    const asRoot = all.map((item) => as(machine, 'root', item));
    expect(outcomesOf(machine, ...asRoot)).toEqual(all.map(() => ['InvalidAuthMgmt', 0]));
    machine.apply(as(machine, 'root', disable));
    expect(outcomesOf(machine, ...all.reverse())).toEqual(all.map(() => ['ok', 1]));
  });

  test('survives a restart', () => {
    const machine = enabled(new Machine(), 'r');
    const before = machine.machine.auth.revision;
    machine.reopen();
    expect([machine.machine.auth.enabled, machine.machine.auth.revision]).toEqual([true, before]);
    expect(machine.error(set('k'))).toBe('UserEmpty');
  });

  test('does not change the revision of the keys', () => {
    expect(enabled(new Machine(), 'r').machine.revision).toBe(1);
  });
});

test('auth commands are refused under older rules', () => {
  const machine = new Machine();
  const results = machine.applyEntry(encodeBatch([addUser('u'), as(machine, 'u', set('k'))], 2));
  expect(results).toEqual([0, 1].map(() => ({ ok: false, error: 'NotCapable' })));
  expect(machine.machine.auth.names(1)).toEqual([]);
});

test('older rules ignore a user that the operator vouches for', () => {
  const command = wrapped({ user: 'root' }, set('k'));
  const machine = enabled(new Machine(), 'u');
  const results = machine.applyEntry(encodeBatch([command], authRulesVersion));
  expect(results).toEqual([{ ok: false, error: 'InvalidAuthToken' }]);
  expect(machine.error(command)).toBe('ok');
  // Code with those rules ignores the name, and treats the caller as anonymous.
  const open = new Machine();
  expect(open.applyEntry(encodeBatch([command], authRulesVersion))).toMatchObject([{ ok: true }]);
  expect(open.contents()).toEqual(['k=']);
});

test('older rules refuse newer commands from any caller', () => {
  const machine = new Machine();
  const alarm = raise(AlarmType.NOSPACE, 7n);
  const commands = [alarm, wrapped({ operator: true }, alarm), set('k')];
  const results = machine.applyEntry(encodeBatch(commands, authRulesVersion));
  expect(results.map((item) => (item.ok ? 'ok' : item.error))).toEqual([
    'NotCapable',
    'NotCapable',
    'ok',
  ]);
  expect(machine.machine.alarms.raised).toEqual([]);
});
