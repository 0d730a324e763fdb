import { expect, it } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { lookUp, refusedByAlarm, refusedBySettings } from '../../src/kv/commands/table.ts';
import { asOperator, decode, samples } from './command-samples.ts';
import { CORRUPT, NOSPACE, raise } from './maintenance.ts';
import { Machine } from './support.ts';

function machineAfter(...commands: Uint8Array[]): Machine {
  const machine = new Machine();
  for (const command of commands) expect(machine.error(asOperator(command))).toBe('ok');
  return machine;
}

it('has a sample of every command', () => {
  const cases = Object.values(samples).flatMap((data) => decode(data).op.case ?? []);
  expect(new Set(cases)).toEqual(
    new Set(CommandSchema.oneofs[0]?.fields.map((field) => field.localName)),
  );
});

it('keeps the released decisions', () => {
  const states = Object.entries({
    suspended: machineAfter(samples.suspend),
    deleted: machineAfter(samples['delete tenant']),
    migrating: machineAfter(samples['begin migration']),
    NOSPACE: machineAfter(raise(NOSPACE)),
    CORRUPT: machineAfter(raise(CORRUPT)),
  });
  const rows = Object.entries(samples).map(([name, data]) => {
    const command = decode(data);
    const { spec, request } = lookUp(command);
    const needs = spec
      .needs(request)
      .map((need) => ('access' in need ? `${need.access} ${need.kind}` : need.kind));
    const blockers = states
      .filter(
        ([, { machine }]) =>
          refusedBySettings(machine, command) ?? refusedByAlarm(machine, command),
      )
      .map(([state]) => state);
    const audit = spec.auditEvent?.(request);
    return [
      `${name}: rules ${spec.rulesVersion(request)}`,
      spec.sender(request),
      `needs [${needs}]`,
      `${spec.bytesAdded(request)} bytes`,
      `refused if [${blockers}]`,
      ...(spec.allowsIdempotencyKey ? ['idempotent'] : []),
      ...(audit ? [`audits ${audit[0]}`] : []),
    ].join(', ');
  });
  expect(rows.join('\n')).toMatchInlineSnapshot(`
    "put: rules 1, client, needs [write keys,read keys], 257 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    delete: rules 1, client, needs [write keys], 0 bytes, refused if [suspended,deleted,migrating,CORRUPT], idempotent
    txn: rules 1, client, needs [write keys], 258 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    txn without puts: rules 1, client, needs [read keys], 0 bytes, refused if [suspended,deleted,migrating,CORRUPT], idempotent
    empty txn: rules 1, client, needs [], 0 bytes, refused if [suspended,deleted,CORRUPT], idempotent
    increment: rules 16, client, needs [write keys,read keys], 257 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    increment in txn: rules 16, client, needs [write keys,read keys,write keys], 258 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    update: rules 17, client, needs [write keys], 258 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    commit: rules 20, client, needs [write keys], 258 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    schedule: rules 21, client, needs [root,write keys], 515 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    guarded: rules 22, client, needs [everyKey,write keys], 258 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    runs: rules 21, leader, needs [root], 0 bytes, refused if [CORRUPT]
    revert: rules 13, client, needs [write keys,read keys], 256 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent, audits revert
    compact: rules 1, client, needs [root], 0 bytes, refused if [migrating,CORRUPT]
    bump: rules 6, leader, needs [root], 0 bytes, refused if []
    grant: rules 2, client, needs [change], 64 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT], idempotent
    revoke: rules 2, client, needs [change,write lease], 0 bytes, refused if [suspended,deleted,migrating,CORRUPT]
    expire: rules 2, leader, needs [root], 0 bytes, refused if [suspended,deleted,migrating]
    put with a TTL: rules 17, client, needs [write keys,read keys], 257 bytes, refused if [suspended,deleted,migrating,NOSPACE,CORRUPT]
    sweep: rules 17, leader, needs [root], 0 bytes, refused if [suspended,deleted,migrating]
    convert lease: rules 17, leader, needs [root], 0 bytes, refused if [suspended,deleted,migrating]
    evict responses: rules 18, leader, needs [root], 0 bytes, refused if [CORRUPT]
    trim responses: rules 21, leader, needs [root], 0 bytes, refused if [CORRUPT]
    auth: rules 3, client, needs [root], 0 bytes, refused if [deleted,migrating], audits user-add
    alarm: rules 4, client, needs [root], 0 bytes, refused if []
    downgrade: rules 4, client, needs [group], 0 bytes, refused if []
    member: rules 4, client, needs [group], 0 bytes, refused if []
    create token: rules 7, client, needs [root], 0 bytes, refused if [deleted], audits token-create
    revoke token: rules 7, client, needs [root], 0 bytes, refused if [deleted], audits token-revoke
    note: rules 8, client, needs [root], 0 bytes, refused if [deleted], audits note
    suspend: rules 9, operator, needs [root], 0 bytes, refused if [], audits settings-apply
    delete tenant: rules 10, operator, needs [root], 0 bytes, refused if [], audits settings-apply
    fence: rules 16, operator, needs [root], 0 bytes, refused if []
    raise revision: rules 16, operator, needs [root], 0 bytes, refused if []
    begin migration: rules 15, client, needs [root], 0 bytes, refused if [suspended,deleted], audits migration-copy
    migrate events: rules 15, client, needs [root], 1 bytes, refused if [suspended,deleted,NOSPACE,CORRUPT]
    abort migration: rules 15, client, needs [root], 0 bytes, refused if [suspended,deleted]
    unknown change: rules 7, client, needs [root], 0 bytes, refused if [deleted]
    once: rules 2, client, needs [write keys], 257 bytes, refused if []
    empty once: rules 2, client, needs [root], 0 bytes, refused if []
    as: rules 3, client, needs [root], 257 bytes, refused if [NOSPACE]
    by token: rules 7, client, needs [root], 257 bytes, refused if [NOSPACE]
    by identity: rules 14, client, needs [root], 0 bytes, refused if []
    unknown: rules 1, client, needs [root], 0 bytes, refused if []"
  `);
});
