/** Watches are authorized when they are created, and again whenever users or roles change. */
import { setImmediate } from 'node:timers/promises';
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { type AuthCaller, AuthCallerSchema } from '../../../src/common/gen/member_pb.js';
import {
  addUser,
  allow,
  as,
  changePassword,
  deleteUser,
  disable,
  enabled,
  forbid,
  grantRole,
  revokeRole,
} from '../../kv/auth/support.ts';
import { Machine, set } from '../../kv/support.ts';
import { received, TestHub } from '../../sim/watch/hub-client.ts';

function hubWithAuth(): TestHub {
  const machine = new Machine();
  enabled(machine, 'u');
  machine.apply(as(machine, 'root', allow('u', Type.READ, 'a', 'c')));
  return new TestHub(machine);
}

function callerOf({ machine }: TestHub, name: string): AuthCaller {
  const version = machine.machine.auth.user(name)?.version ?? 0n;
  return create(AuthCallerSchema, { caller: { case: 'user', value: { name, version } } });
}

const operator = create(AuthCallerSchema, { caller: { case: 'operator', value: true } });

describe('a watch', () => {
  it.each([
    ['a', '', 'created 0 at 1'],
    ['a', 'c', 'created 0 at 1'],
    ['a', 'd', 'canceled 0 PermissionDenied'],
    // etcd checks only the key in this case.
    ['a', '\0', 'canceled 0 PermissionDenied'],
    ['', '\0', 'canceled 0 PermissionDenied'],
    ['z', '', 'canceled 0 PermissionDenied'],
  ])('of %j to %j: %s', async (key, end, expected) => {
    const fixture = hubWithAuth();
    const socket = fixture.open();
    fixture.watch(socket, 0, key, { end, caller: callerOf(fixture, 'u') });
    // A refusal waits until the member has caught up.
    if (expected.startsWith('canceled')) await setImmediate();
    expect(received(socket)).toEqual(['hello', expected]);
    expect(fixture.hub.sizes.watches).toBe(expected.startsWith('created') ? 1 : 0);
  });

  it('that is refused beside a running one does not interrupt it', async () => {
    const fixture = hubWithAuth();
    const socket = fixture.open();
    for (const [slot, key] of ['a', 'z'].entries())
      fixture.watch(socket, slot, key, { caller: callerOf(fixture, 'u') });
    await setImmediate();
    expect(received(socket)).toEqual(['hello', 'created 0 at 1', 'canceled 1 PermissionDenied']);
  });

  it('needs a caller whose password has not changed', async () => {
    const fixture = hubWithAuth();
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a');
    const old = callerOf(fixture, 'u');
    fixture.apply(as(fixture.machine, 'root', changePassword('u', 'x')));
    fixture.watch(socket, 1, 'a', { caller: old });
    for (const [slot, caller] of [callerOf(fixture, 'root'), operator].entries())
      fixture.watch(socket, slot + 2, '', { end: '\0', caller });
    await setImmediate();
    expect(received(socket)).toEqual([
      'hello',
      'canceled 0 UserEmpty',
      'canceled 1 InvalidAuthToken',
      'created 2 at 1',
      'created 3 at 1',
    ]);
  });

  it.each<[string, (fixture: TestHub) => Uint8Array, string | null]>([
    ['its permission is taken away', () => forbid('u', 'a', 'c'), 'PermissionDenied'],
    ['its role is taken away', () => revokeRole('u', 'u'), 'PermissionDenied'],
    ['its user is deleted', () => deleteUser('u'), 'InvalidAuthToken'],
    ['its password changes', () => changePassword('u', 'x'), 'InvalidAuthToken'],
    ['somebody else gets a role', () => grantRole('root', 'u'), null],
    ['auth is disabled', () => disable, null],
  ])('is authorized again when %s', (_, change, error) => {
    const fixture = hubWithAuth();
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a', { end: 'b', caller: callerOf(fixture, 'u') });
    socket.take();
    // The change shares a turn with a write that a canceled watch must not see.
    const { machine } = fixture;
    fixture.apply(as(machine, 'root', change(fixture)), as(machine, 'root', set('a', 'x')));
    expect(received(socket)).toEqual([error ? `canceled 0 ${error}` : 'live 0: +a=x@2']);
    expect(fixture.hub.sizes.watches).toBe(error ? 0 : 1);
  });

  it('that is canceled no longer delays the progress of other watches', () => {
    const fixture = hubWithAuth();
    const large = set('a', 'x'.repeat(200_000));
    fixture.apply(...Array.from({ length: 3 }, () => as(fixture.machine, 'root', large)));
    const socket = fixture.open();
    // This watch waits for its client to request the next page.
    fixture.watch(socket, 0, 'a', { from: 2n, caller: callerOf(fixture, 'u') });
    fixture.watch(socket, 1, 'a', { caller: callerOf(fixture, 'root') });
    fixture.request(socket, { case: 'progress', value: true });
    socket.take();
    fixture.apply(as(fixture.machine, 'root', deleteUser('u')));
    expect(received(socket)).toEqual(['canceled 0 InvalidAuthToken', 'progress 4']);
  });

  it('without a caller is canceled when auth is enabled', () => {
    const machine = new Machine();
    const fixture = new TestHub(machine);
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a');
    socket.take();
    enabled(machine);
    fixture.hub.afterTurn();
    expect(received(socket)).toEqual(['canceled 0 UserEmpty']);
  });

  it('whose permission was revoked just before hibernation is canceled by the next instance', () => {
    const fixture = hubWithAuth();
    const socket = fixture.open();
    fixture.watch(socket, 0, 'a', { caller: callerOf(fixture, 'u') });
    fixture.watch(socket, 1, 'a', { caller: callerOf(fixture, 'root') });
    socket.take();
    fixture.machine.apply(as(fixture.machine, 'root', deleteUser('u')));
    fixture.machine.apply(as(fixture.machine, 'root', addUser('u')));
    fixture.hibernate();
    expect(received(socket)).toEqual(['canceled 0 InvalidAuthToken']);
    fixture.hibernate();
    expect(received(socket)).toEqual([]);
    fixture.apply(as(fixture.machine, 'root', set('a', 'x')));
    expect(received(socket)).toEqual(['live 1: +a=x@2']);
  });
});
