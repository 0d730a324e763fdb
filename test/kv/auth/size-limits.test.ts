/** The size limits of users and roles. Each is one row, and all of them may be read in one turn. */

import { create } from '@bufbuild/protobuf';
import { describe, expect, test } from 'vitest';
import { PermissionSchema, Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { clusterRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { bytes, Machine, set } from '../support.ts';
import { clearAll, Transfer } from '../transfer.ts';
import {
  addRole,
  addUser,
  allow,
  as,
  changePassword,
  deleteRole,
  deleteUser,
  enabled,
  forbid,
  grantRole,
  revokeRole,
} from './support.ts';

const kiB = 1_024;
const full = 'AuthTooLarge';
const key = (sizeKiB: number, first = 'k'): string => first.padEnd(sizeKiB * kiB, 'x');
const grantOf = (role: string, sizeKiB: number, first?: string): Uint8Array =>
  allow(role, Type.READ, key(sizeKiB, first));

function applied(machine: Machine, ...commands: Uint8Array[]): string[] {
  return commands.map((command) => machine.error(command));
}

/** Applies the command as a leader with older code would have logged it. */
function applyUnderOlderRules(machine: Machine, command: Uint8Array): string {
  const [result] = machine.applyEntry(encodeBatch([command], clusterRulesVersion));
  return result?.ok ? 'ok' : (result?.error ?? 'no result');
}

describe('a role', () => {
  test('at its size limit refuses more permissions and stays unchanged', () => {
    const machine = new Machine();
    const grants = [grantOf('r', 100, 'a'), grantOf('r', 100, 'b'), grantOf('r', 100, 'c')];
    expect(applied(machine, addRole('r'), ...grants)).toEqual(['ok', 'ok', 'ok', full]);
    expect(machine.machine.auth.revision).toBe(4);
    expect(machine.machine.auth.role('r')?.permissions).toHaveLength(2);
    // Revoking a permission frees space, and replacing one needs none.
    const replaced = allow('r', Type.WRITE, key(100, 'a'));
    expect(applied(machine, replaced, forbid('r', key(100, 'b')), grantOf('r', 100, 'c'))).toEqual([
      'ok',
      'ok',
      'ok',
    ]);
  });

  test('that does not exist causes RoleNotFound, even for an oversized permission', {
    tags: 'long',
  }, () => {
    expect(new Machine().error(grantOf('r', 1_000))).toBe('RoleNotFound');
  });

  test('that older rules let exceed the limit may shrink but not grow', () => {
    const machine = new Machine();
    machine.apply(addRole('r'));
    const grants = ['a', 'b', 'c'].map((first) => grantOf('r', 400, first));
    expect(grants.map((item) => applyUnderOlderRules(machine, item))).toEqual(['ok', 'ok', 'ok']);
    expect(applied(machine, allow('r', Type.READ, 'z'), forbid('r', key(400, 'a')))).toEqual([
      full,
      'ok',
    ]);
  });
});

test('a user at the size limit refuses more roles and a longer password hash', {
  tags: 'long',
}, () => {
  const machine = new Machine();
  const roles = Array.from({ length: 300 }, (_, at) => key(1, `${1_000 + at}`));
  for (const role of roles) machine.apply(addRole(role));
  machine.apply(addUser('u'));
  const results = applied(machine, ...roles.map((role) => grantRole('u', role)));
  const fitting = results.indexOf(full);
  expect(fitting).toBeGreaterThan(250);
  expect(new Set(results.slice(fitting))).toEqual(new Set([full]));
  expect(machine.machine.auth.user('u')?.roles).toHaveLength(fitting);
  expect(applied(machine, changePassword('u', key(2)), revokeRole('u', roles[0] ?? ''))).toEqual([
    full,
    'ok',
  ]);
});

test('the name of a user or role is limited to 1 KiB of UTF-8', () => {
  const names = [
    'x'.repeat(kiB),
    'x'.repeat(kiB + 1),
    'é'.repeat(kiB / 2),
    'é'.repeat(kiB / 2 + 1),
  ];
  for (const add of [addUser, addRole])
    expect(applied(new Machine(), ...names.map((name) => add(name)))).toEqual([
      ...['ok', full],
      ...['ok', full],
    ]);
});

describe('all users and roles together', () => {
  /** Adds roles of 201 KiB until one doesn't fit, and returns how many did. */
  function fill(machine: Machine): number {
    for (let at = 0; at < 100; at += 1) {
      machine.apply(addRole(`r${at}`));
      if (machine.error(grantOf(`r${at}`, 200)) === full) return at;
    }
    throw new Error('never full');
  }

  test('have the same cached size as after a restart, after each change', () => {
    const machine = new Machine();
    const bytesIn = ({ machine: { auth } }: Machine) =>
      (auth as unknown as { sizeLimits: { total(): number } }).sizeLimits.total();
    const changes = [
      ...[addRole('r'), addRole('s'), addUser('é'), addUser('u'), addUser('u')],
      ...[grantRole('é', 'r'), grantRole('u', 'r'), grantRole('u', 's'), revokeRole('u', 's')],
      ...[allow('r', Type.READ, 'k'), allow('s', Type.READ, 'k', 'l'), forbid('r', 'k')],
      ...[changePassword('u', 'another hash'), changePassword('é', ''), set('k', 'v')],
      ...[deleteRole('r'), deleteUser('é'), deleteUser('é'), addUser('é')],
    ];
    for (const change of changes) {
      machine.apply(change);
      expect(bytesIn(machine)).toBe(bytesIn(new Machine({}, machine.sql)));
    }
    expect(bytesIn(machine)).toBeGreaterThan(3 * 256);
  });

  test('are limited to 8 MiB, also after a restart and after a snapshot', {
    tags: 'long',
  }, () => {
    const machine = new Machine();
    const count = fill(machine);
    expect(count).toBe(Math.floor((8 * kiB) / 200.5));
    const to = new Machine();
    to.apply(addRole('other'));
    machine.machine.openSnapshot('s');
    new Transfer(machine, to, 's').run();
    clearAll(to);
    const after = [
      grantOf(`r${count}`, 200),
      forbid('r0', key(200)),
      grantOf(`r${count}`, 200),
      grantOf('r0', 200),
    ];
    const expected = [full, 'ok', 'ok', full];
    expect(applied(to, ...after)).toEqual(expected);
    machine.reopen();
    expect(applied(machine, ...after)).toEqual(expected);
    expect(to.hash()).toBe(machine.hash());
  });
});

describe('an auth change', () => {
  const users = 200;

  function workOf({ machine }: Machine, ...commands: Uint8Array[]): number {
    const applied = machine.apply(machine.appliedIndex + 1, encodeBatch(commands));
    return applied.ok ? applied.work : -1;
  }

  test('that rewrites all users counts as work, so that many such entries end a turn', () => {
    const machine = new Machine();
    for (const role of ['a', 'b']) machine.apply(addRole(role));
    for (let at = 0; at < users; at += 1)
      machine.apply(addUser(`u${at}`), grantRole(`u${at}`, 'a'));
    const { counters } = machine.sql;
    const before = counters.statements;
    expect(workOf(machine, deleteRole('b'))).toBeGreaterThanOrEqual(users);
    // No user has that role, so no user is rewritten.
    expect(counters.statements - before).toBeLessThan(users / 4);
    expect(workOf(machine, deleteRole('a'))).toBeGreaterThan(30 * users);
    expect(machine.machine.auth.user('u7')?.roles).toEqual([]);
  });

  test('to a user keeps the cached grants, and a change to a role invalidates them', () => {
    const machine = enabled(new Machine(), 'u', 'v');
    const count = 5_000;
    const permissions = Array.from({ length: count }, (_, at) =>
      create(PermissionSchema, { permType: Type.WRITE, key: bytes(`k${at}`) }),
    );
    machine.machine.auth.putRole('u', permissions, machine.machine.appliedIndex);
    const write = () => as(machine, 'u', set('k7'));
    const asRoot = (command: Uint8Array) => as(machine, 'root', command);
    expect(workOf(machine, write())).toBeGreaterThan(count);
    expect(workOf(machine, asRoot(changePassword('v', 'new')), write())).toBeLessThan(200);
    expect(workOf(machine, asRoot(allow('v', Type.READ, 'a')), write())).toBeGreaterThan(count);
    machine.apply(asRoot(forbid('u', 'k7')));
    expect(machine.error(write())).toBe('PermissionDenied');
  });

  test('to a large role counts as work in proportion to its size', () => {
    const machine = new Machine();
    machine.apply(addRole('r'));
    // The record for the audit log counts, too.
    expect(workOf(machine, grantOf('r', 1))).toBeLessThan(200);
    machine.apply(grantOf('r', 200, 'l'));
    expect(workOf(machine, grantOf('r', 1, 'm'))).toBeGreaterThan(200 * 30);
  });
});

test("an entry under older rules that would exceed the platform's row limit is refused without throwing", () => {
  const machine = new Machine();
  machine.apply(addRole('r'));
  const run = machine.sql.run.bind(machine.sql);
  machine.sql.run = (query, ...bindings) => {
    // Simulates Cloudflare's row size limit, which neither node:sqlite nor a self-hosted workerd
    // has.
    const size = bindings.reduce<number>(
      (sum, item) => sum + (item instanceof Uint8Array ? item.length : 0),
      0,
    );
    if (size > 2_000_000) throw new Error('string or blob too big: SQLITE_TOOBIG');
    run(query, ...bindings);
  };
  const grants = [grantOf('r', 1_300, 'a'), grantOf('r', 1_300, 'b'), grantOf('r', 600, 'b')];
  expect(grants.map((item) => applyUnderOlderRules(machine, item))).toEqual(['ok', full, 'ok']);
  expect(machine.machine.auth.role('r')?.permissions).toHaveLength(2);
});
