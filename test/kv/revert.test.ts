/** A revert restores the old state of keys in one revision (src/kv/commands/revert.ts). */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { Permission_Type as Type } from '../../src/common/gen/auth_pb.js';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { type Revert, RevertSchema } from '../../src/common/gen/history_pb.js';
import { ReadAuditSchema } from '../../src/common/gen/tenant_pb.js';
import { encodeBatch } from '../../src/kv/common/batch.ts';
import { revertRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { drain } from '../../src/kv/reads/range.ts';
import type { StateMachine } from '../../src/kv/state-machine.ts';
import { scaled } from '../support/settings.ts';
import { allow, as, enabled } from './auth/support.ts';
import { anyDelete, anyPut, anyRevoke } from './generate.ts';
import { bytes, compact, del, expire, grant, Machine, put, revoke, set, zero } from './support.ts';

type RevertOptions = Omit<MessageInitShape<typeof RevertSchema>, '$typeName'>;

const requestOf = (revision: number, options: RevertOptions = {}): Revert =>
  create(RevertSchema, { key: zero, rangeEnd: zero, revision: BigInt(revision), ...options });
const revert = (revision: number, options: RevertOptions = {}): Uint8Array => {
  const value = requestOf(revision, options);
  return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'revert', value } }));
};

/** Runs a revert, checks its counts against the preview, and returns them. */
function changed(machine: Machine, revision: number, options: RevertOptions = {}): number[] {
  const preview = drain(machine.machine.previewRevert(requestOf(revision, options)));
  const { restored, deleted, leased } = machine.ok('revert', revert(revision, options));
  expect(preview).toMatchObject({ response: { reverted: { restored, deleted, leased } } });
  return [restored, deleted, leased].map(Number);
}

test('a revert restores a range, leaves other keys unchanged, and can itself be reverted', () => {
  const machine = new Machine();
  machine.apply(set('a', '1'), set('b', '1'), set('x', '1'));
  machine.apply(del({ key: bytes('a') }), set('b', '2'), set('c', '2'), set('x', '2'));
  expect(machine.machine.revision).toBe(8);
  const range = { key: bytes('a'), rangeEnd: bytes('d') };
  expect(changed(machine, 4, range)).toEqual([2, 1, 0]);
  expect(machine.machine.revision).toBe(9);
  expect(machine.contents()).toEqual(['a=1', 'b=1', 'x=2']);
  expect(changed(machine, 4, range)).toEqual([0, 0, 0]);
  expect(machine.machine.revision).toBe(9);
  expect(changed(machine, 8)).toEqual([2, 1, 0]);
  expect(machine.contents()).toEqual(['b=2', 'c=2', 'x=2']);
});

test('any revision can be restored, with any page size', { tags: 'scaled' }, async () => {
  const writes = fc.array(fc.oneof(anyPut, anyDelete), { minLength: 1, maxLength: 20 });
  const at = fc.nat(1_000);
  const rows = fc.constantFrom(1, 2, 3, 1000);
  await fc.assert(
    fc.property(writes, at, at, rows, (steps, first, second, rowsMax) => {
      const machine = new Machine({ pages: { rowsMax, bytesMax: 64 } });
      for (const step of steps)
        machine.apply('value' in step ? put({ ...step, lease: 0n }) : del(step));
      for (const number of [first, second]) {
        const revision = 1 + (number % machine.machine.revision);
        const expected = machine.contents(revision);
        machine.ok('revert', revert(revision));
        expect(machine.contents()).toEqual(expected);
      }
    }),
    { numRuns: scaled(100) },
  );
});

test('members agree on a revert, however far each has compacted', {
  tags: ['long', 'scaled'],
}, async () => {
  const always = (command: Uint8Array) => () => command;
  /** Reverts a range, or all keys, by a random number of revisions. */
  const anyBack = fc.tuple(fc.option(anyDelete), fc.nat(8)).map(([range, ago]) => {
    const { key, rangeEnd } = range ?? { key: zero, rangeEnd: zero };
    return ({ revision, compactRevision }: StateMachine) =>
      revert(Math.max(1, compactRevision, revision - ago), { key, rangeEnd });
  });
  const anyCommand = fc.oneof(
    { weight: 6, arbitrary: anyPut.map(put).map(always) },
    { weight: 2, arbitrary: anyDelete.map(del).map(always) },
    { weight: 4, arbitrary: anyBack },
    { weight: 1, arbitrary: anyRevoke.map(({ ID }) => always(revoke(ID))) },
    { weight: 1, arbitrary: fc.constantFrom(1n, 12n, -9n).map((id) => always(grant(id))) },
    fc.nat(5).map((ago) => (now: StateMachine) => compact(Math.max(1, now.revision - ago))),
  );
  const steps = fc.array(anyCommand, { minLength: 3, maxLength: 25 });
  await fc.assert(
    fc.property(steps, (all) => {
      const pages = { rowsMax: 2, bytesMax: 64 };
      const [quick, slow] = [new Machine(), new Machine({ pages })];
      quick.apply(grant(1n), grant(12n));
      slow.apply(grant(1n), grant(12n));
      for (const commandAt of all) {
        const command = commandAt(quick.machine);
        expect(slow.apply(command)).toEqual(quick.apply(command));
        quick.compactAll();
      }
      expect(slow.hash()).toBe(quick.hash());
    }),
    { numRuns: scaled(200) },
  );
});

test('a key is restored with its lease, or not at all if the lease has expired', () => {
  const machine = new Machine();
  const put7 = (key: string, value: string, lease = 7n) =>
    put({ key: bytes(key), value: bytes(value), lease });
  machine.apply(grant(7n));
  machine.apply(grant(8n));
  machine.apply(put7('ended', '1'), put7('alive', '1', 8n), set('plain', '1'));
  const { revision } = machine.machine;
  machine.apply(expire(7n, 1));
  machine.apply(del({ key: bytes('alive') }));
  // A current client holds a lock, and has overwritten a key that had no lease.
  machine.apply(put7('lock', '2', 8n), put7('plain', '2', 8n));
  expect(changed(machine, revision)).toEqual([2, 0, 2]);
  expect(machine.contents()).toEqual(['alive=1', 'lock=2', 'plain=1']);
  machine.apply(expire(8n, 2));
  expect(machine.contents()).toEqual(['plain=1']);
});

test('a revert with unchangedSince fails if a key has changed since that revision', () => {
  const machine = new Machine();
  machine.apply(set('a', '1'), set('b', '1'));
  machine.apply(set('a', '2'), del({ key: bytes('b') }));
  const seen = { unchangedSince: 4n };
  expect(machine.error(revert(3, seen))).toBe('ChangedSince');
  expect(machine.error(revert(3, { ...seen, key: bytes('a'), rangeEnd: new Uint8Array() }))).toBe(
    'ok',
  );
  expect(machine.contents()).toEqual(['a=1']);
});

test('a revert that is refused changes nothing', () => {
  const machine = new Machine({ changes: 2 });
  for (const key of ['a', 'b', 'c']) machine.apply(set(key, '1'));
  const { revision } = machine.machine;
  for (const key of ['a', 'b', 'c']) machine.apply(set(key, '2'));
  expect(drain(machine.machine.previewRevert(requestOf(revision)))).toMatchObject({
    error: 'TooMuchToRevert',
  });
  expect(machine.error(revert(revision))).toBe('TooMuchToRevert');
  expect(machine.contents()).toEqual(['a=2', 'b=2', 'c=2']);
  expect(machine.error(revert(99))).toBe('FutureRev');
  machine.apply(compact(revision + 1));
  expect(machine.error(revert(revision))).toBe('Compacted');
  expect(machine.error(revert(revision + 1))).toBe('ok');
  expect(machine.contents()).toEqual(['a=2', 'b=1', 'c=1']);
});

test('a revert is refused under older rules', () => {
  const machine = new Machine();
  const [result] = machine.applyEntry(encodeBatch([revert(1)], revertRulesVersion - 1));
  expect(result).toMatchObject({ error: 'NotCapable' });
});

test('a revert needs read and write access to the range, and is recorded in the audit log', () => {
  const machine = enabled(new Machine(), 'ann');
  machine.apply(as(machine, 'root', set('a', '1')), as(machine, 'root', set('b', '1')));
  const whole = as(machine, 'ann', revert(1));
  const range = { key: bytes('a'), rangeEnd: bytes('b') };
  const part = as(machine, 'ann', revert(1, range));
  machine.apply(as(machine, 'root', allow('ann', Type.WRITE, 'a', 'b')));
  expect(machine.error(part)).toBe('PermissionDenied');
  machine.apply(as(machine, 'root', allow('ann', Type.READWRITE, 'a', 'b')));
  expect([machine.error(whole), machine.error(part)]).toEqual(['PermissionDenied', 'ok']);
  expect(machine.contents()).toEqual(['b=1']);
  const { entries } = machine.machine.auditPage(create(ReadAuditSchema, { limit: 1 }));
  const detail = JSON.stringify({ key: 'a', range_end: 'b', revision: 1 });
  expect(entries).toMatchObject([{ who: 'user:ann', action: 'revert', detail }]);
});
