/** The audit log in the tenant's state records each change once, in log order. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { expect, test } from 'vitest';
import { Permission_Type as Type } from '../../../src/common/gen/auth_pb.js';
import { type Command, CommandSchema, OriginSchema } from '../../../src/common/gen/command_pb.js';
import { Compare_CompareTarget, TxnRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { AuditEntrySchema, ReadAuditSchema } from '../../../src/common/gen/tenant_pb.js';
import { auditEntriesMax } from '../../../src/kv/commands/audit.ts';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { auditRulesVersion, operatorRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import {
  addRole,
  addUser,
  allow,
  as,
  changePassword,
  deleteUser,
  disable,
  enabled,
  wrapped,
} from '../auth/support.ts';
import { bytes, Machine, set } from '../support.ts';
import { ADMIN, byToken, createToken, idOf, READ, revokeToken } from './support.ts';

/** Adds the origin that the leader records: the client's address and the time. */
function from(client: string, timeMs: bigint, command: Uint8Array): Uint8Array {
  const origin = create(OriginSchema, { client, timeMs });
  const read = fromBinary(CommandSchema, command);
  return toBinary(CommandSchema, create(CommandSchema, { ...read, origin }));
}

const read = ({ machine }: Machine, before = 0, limit = 0) =>
  machine.auditPage(create(ReadAuditSchema, { before: BigInt(before), limit }));
const auditLines = (machine: Machine) =>
  read(machine)
    .entries.toReversed()
    .map(({ who, action, subject }) => `${who} ${action} ${subject}`.trim());

test('the audit log records who changed what, when and from where, but no secrets', () => {
  const machine = enabled(new Machine());
  const before = read(machine).entries.length;
  const admin = wrapped({ operator: true }, createToken(1, ADMIN));
  for (const command of [
    from('192.0.2.1', 5_000n, admin),
    byToken(1, createToken(2, READ, ['a'])),
    as(machine, 'root', addUser('u', 'a-password-hash')),
    as(machine, 'root', allow('root', Type.READ, 'k', 'l')),
    as(machine, 'root', set('k', 'v')),
    byToken(1, revokeToken(2)),
    as(machine, 'root', deleteUser('u')),
    as(machine, 'root', disable),
  ])
    expect(machine.error(command)).toBe('ok');
  expect(auditLines(machine).slice(before)).toEqual([
    `operator token-create ${idOf(1)}`,
    `token:${idOf(1)} token-create ${idOf(2)}`,
    'user:root user-add u',
    'user:root role-grant-permission root',
    `token:${idOf(1)} token-revoke ${idOf(2)}`,
    'user:root user-delete u',
    'user:root auth-disable',
  ]);
  const { entries } = read(machine);
  expect(entries.at(-before - 1)).toMatchObject({ client: '192.0.2.1', timeMs: 5_000n });
  const details = entries.map(({ detail }) => detail).join();
  expect(details).toContain('{"permission":"READ","key":"k","range_end":"l"}');
  expect(details).not.toContain('a-password-hash');
});

test("a transaction's audit entry is recorded once, and only if its compares hold", () => {
  const machine = new Machine();
  const audit = create(AuditEntrySchema, { who: 'operator:1', action: 'tenant-create' });
  const write = (version: bigint) => {
    const target = { case: 'version', value: version } as const;
    const compare = [
      { key: bytes('k'), target: Compare_CompareTarget.VERSION, targetUnion: target },
    ];
    const put = { key: bytes('k'), value: bytes('v') };
    const success = [{ request: { case: 'requestPut', value: put } }] as const;
    const value = create(TxnRequestSchema, { compare, success: [...success] });
    return create(CommandSchema, { op: { case: 'txn', value }, audit });
  };
  const once = (mark: number, command: Command) => {
    const hash = new Uint8Array(16).fill(mark);
    const value = { keyHash: hash, requestHash: hash, timeMs: 1n, command };
    return toBinary(CommandSchema, create(CommandSchema, { op: { case: 'once', value } }));
  };
  machine.apply(once(1, write(7n)));
  expect(auditLines(machine)).toEqual([]);
  for (let copy = 0; copy < 2; copy += 1) machine.apply(once(2, write(0n)));
  expect(auditLines(machine)).toEqual(['operator:1 tenant-create']);
  machine.applyEntry(encodeBatch([once(3, write(1n))], operatorRulesVersion - 1));
  expect(auditLines(machine)).toHaveLength(1);
});

test('refused commands are not audited', () => {
  const machine = enabled(new Machine(), 'u');
  const before = auditLines(machine);
  expect(machine.error(as(machine, 'u', addUser('x')))).toBe('PermissionDenied');
  expect(machine.error(as(machine, 'root', addUser('u')))).toBe('UserAlreadyExist');
  expect(auditLines(machine)).toEqual(before);
});

test('the audit log keeps the newest entries, and is read in pages', { tags: 'long' }, () => {
  const machine = new Machine();
  machine.apply(addUser('u'));
  for (let at = 0; at < auditEntriesMax; at += 100)
    machine.apply(...Array.from({ length: 100 }, (_, more) => changePassword('u', `${at + more}`)));
  const numbers: number[] = [];
  for (let before = 0; ;) {
    const page = read(machine, before, 150);
    numbers.push(...page.entries.map(({ number }) => Number(number)));
    before = Number(page.before);
    if (before === 0) break;
  }
  expect(numbers).toEqual(Array.from({ length: auditEntriesMax }, (_, at) => 1_001 - at));
});

test('nothing is audited under older rules', () => {
  const machine = new Machine();
  machine.applyEntry(encodeBatch([addRole('r')], auditRulesVersion - 1));
  expect(auditLines(machine)).toEqual([]);
});
