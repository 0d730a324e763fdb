/** The state machine's side of a migration from etcd. test/etcd/migrate.test.ts runs whole migrations. */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  MigratedEventsSchema,
  type MigrationStepSchema,
} from '../../../src/common/gen/migration_pb.js';
import { anyUser, needsOfRead } from '../../../src/kv/access/needs.ts';
import { encodeBatch } from '../../../src/kv/common/batch.ts';
import { migrationRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { defaultPackedLimits } from '../../../src/kv/storage/limits.ts';
import { addUser } from '../auth/support.ts';
import { bytes, compact, del, expire, grant, Machine, revoke, set, txn, zero } from '../support.ts';
import { Transfer } from '../transfer.ts';
import { tenantChange } from './support.ts';

type StepInit = MessageInitShape<typeof MigrationStepSchema>;

const step = (
  payload: NonNullable<StepInit['step']>,
  more: Omit<StepInit, 'step' | '$typeName'> = {},
) => tenantChange({ case: 'migrate', value: { clusterId: 7n, ...more, step: payload } });
const begin = step({ case: 'begin', value: {} }, { copyId: 'c', after: 1n });
const finish = (after: bigint) => step({ case: 'finish', value: true }, { after });

/** A `version` of 0 is a delete. */
function event(key: string, rev: number, sub = 0, version = 1, created = rev, lease = 0n) {
  const numbers = {
    modRevision: BigInt(rev),
    createRevision: BigInt(created),
    version: BigInt(version),
  };
  return { kv: { key: bytes(key), value: bytes('v'), lease, ...numbers }, sub };
}
type Event = ReturnType<typeof event>;

const encoded = (events: Event[]) =>
  toBinary(MigratedEventsSchema, create(MigratedEventsSchema, { events }));
const events = (...list: Event[]) => step({ case: 'events', value: encoded(list) });

/** A tenant that follows its source from revision 100, which is compacted at 90. */
function following(rows = [event('a', 50, 3, 9, 20, 5n)], machine = new Machine()): Machine {
  // Every step may be sent again.
  for (const command of [
    begin,
    step({ case: 'events', value: encoded(rows) }, { copyId: 'c' }),
    step({ case: 'copied', value: { revision: 100n, compactRevision: 90n } }, { copyId: 'c' }),
    step({ case: 'leases', value: { leases: [{ id: 5n, ttl: 10n }] } }),
  ])
    expect([machine.error(command), machine.error(command)]).toEqual(['ok', 'ok']);
  return machine;
}

describe('a migration', () => {
  it('keeps the revisions and versions of its source', () => {
    const machine = following();
    const step = events(event('a', 101, 0, 10, 20, 5n), event('b', 102), event('b', 102, 1, 0));
    machine.apply(step, step);
    expect(machine.range({ key: zero, rangeEnd: zero })).toMatchObject({
      header: { revision: 102n },
      kvs: [{ createRevision: 20n, modRevision: 101n, version: 10n, lease: 5n }],
    });
    expect(machine.positions()).toEqual(['50.3', '101.0', '102.0', '-102.1']);
    expect(machine.rangeError({ key: zero, revision: 89n })).toBe('Compacted');
    expect(machine.leaseKeys(5n)).toEqual(['a']);
  });

  it('finds its last revision by time, even if that has no events', () => {
    const { machine } = new Machine();
    const commands = [
      begin,
      step({ case: 'events', value: encoded([event('a', 91)]) }, { copyId: 'c' }),
      step({ case: 'copied', value: { revision: 100n, compactRevision: 90n } }, { copyId: 'c' }),
    ];
    const origin = { timeMs: 500, isByOperator: () => true };
    for (const command of commands)
      machine.apply(
        machine.appliedIndex + 1,
        encodeBatch([command], migrationRulesVersion, origin),
      );
    expect(machine.revisionAt(600)).toEqual({ ok: true, response: 100 });
  });

  it('counts keys whose first version was compacted', () => {
    const rows = Array.from({ length: 3_000 }, (_, n) => event(`k${n}`, 50, n, 9, 20));
    const { count } = following(rows).range({ key: zero, rangeEnd: zero, countOnly: true });
    expect(count).toBe(3_000n);
  });

  it('refuses every other writer until it is finished', () => {
    const machine = following();
    const put = { request: { case: 'requestPut', value: { key: bytes('b') } } } as const;
    const writes = [set('b'), del({ key: bytes('b') }), txn({ success: [put] }), compact(95)];
    writes.push(grant(6n), addUser('ann'), expire(5n, 7), revoke(6n));
    machine.reopen();
    expect(writes.map((write) => machine.error(write))).toEqual(
      writes.map(() => 'TenantMigrating'),
    );
    expect(machine.error(finish(99n))).toBe('MigrationConflict');
    machine.machine.takeLeaseChanges();
    expect(machine.error(finish(100n))).toBe('ok');
    expect(machine.machine.takeLeaseChanges().reset).toBe(true);
    expect(writes.map((write) => machine.error(write))).toEqual(writes.map(() => 'ok'));
    expect(machine.error(events(event('c', 104)))).toBe('MigrationConflict');
  });

  it('accepts the empty transaction that uses up a ticket', () => {
    expect(following().error(txn({}))).toBe('ok');
  });

  it('refuses reads only while it loads a snapshot', () => {
    const read = needsOfRead({ key: zero, rangeEnd: zero });
    const machine = new Machine();
    machine.apply(begin);
    expect([read, anyUser].map((needs) => machine.machine.permit(null, needs))).toEqual([
      'TenantCopying',
      null,
    ]);
    expect(machine.error(step({ case: 'finish', value: true }, { copyId: 'c', after: 1n }))).toBe(
      'MigrationConflict',
    );
    expect(following().machine.permit(null, read)).toBe(null);
  });

  it.each([
    ['a key', set('a')],
    ['a lease', grant(1n)],
    ['a user', addUser('ann')],
  ])('does not begin in a tenant that has %s', (_, command) => {
    const machine = new Machine();
    machine.apply(command);
    const after = BigInt(machine.machine.revision);
    for (const isAbort of [false, true])
      expect(
        machine.error(step({ case: 'begin', value: {} }, { copyId: 'c', after, isAbort })),
      ).toBe('MigrationConflict');
  });

  it('needs rules 15', () => {
    const [result] = new Machine().applyEntry(encodeBatch([begin], migrationRulesVersion - 1));
    expect(result).toEqual({ ok: false, error: 'NotCapable' });
  });

  it.each([
    [
      'another cluster',
      step({ case: 'compact', value: 95n }, { clusterId: 8n }),
      'MigrationConflict',
    ],
    [
      'an earlier copy',
      step({ case: 'compact', value: 95n }, { copyId: 'c' }),
      'MigrationConflict',
    ],
    ['a missing revision', events(event('b', 102)), 'MigrationDiverged'],
    ['a missing version', events(event('b', 101), event('a', 101, 1, 11, 20)), 'MigrationDiverged'],
    ['a delete of a missing key', events(event('b', 101, 0, 0)), 'MigrationDiverged'],
    ['events out of order', events(event('b', 101, 1), event('c', 101, 1)), 'BadMigrationStep'],
    ['a position beyond the limit', events(event('b', 101, 2 ** 17)), 'BadMigrationStep'],
    ['other bytes', step({ case: 'events', value: bytes('\n\x02xy') }), 'BadMigrationStep'],
    [
      'a missing part',
      step({ case: 'part', value: { offset: 9n } }, { after: 100n }),
      'MigrationConflict',
    ],
  ])('refuses %s and changes nothing', (_, command, error) => {
    const machine = following();
    const hash = machine.hash();
    expect([machine.error(command), machine.hash()]).toEqual([error, hash]);
  });
});

it('a large revision survives restarts and snapshots, and becomes visible at once', {
  tags: 'long',
}, () => {
  const keys = Array.from({ length: 3_000 }, (_, n) => `key/${String(n).padStart(5, '0')}`);
  const limits = { packed: { ...defaultPackedLimits, freshVersionsMax: 500 } };
  const leader = following(
    keys.map((key, n) => event(key, 50, n)),
    new Machine(limits),
  );
  const data = encoded(keys.map((key, n) => event(key, 101, n, 0)));
  const part = (from: number, to: number) => {
    const value = {
      offset: BigInt(from),
      data: data.subarray(from, to),
      isLast: to === data.length,
    };
    return step({ case: 'part', value }, { after: 100n });
  };
  for (const command of [part(0, 20_001), part(0, 20_001), part(20_001, 60_000)])
    expect(leader.error(command)).toBe('ok');
  const follower = new Machine(limits);
  leader.machine.openSnapshot('s');
  new Transfer(leader, follower, 's', 1).run();
  expect(follower.error(set('a'))).toBe(leader.error(set('a')));

  const last = encodeBatch([part(60_000, data.length)]);
  const index = follower.machine.appliedIndex + 1;
  const count = () => follower.range({ key: zero, rangeEnd: zero, countOnly: true }).count;
  for (const crashes of [true, false]) {
    for (let turn = 0; turn < 2; turn += 1) {
      expect(follower.machine.applyPart(index, last, 1).ok).toBe('unfinished');
      follower.machine.saveProgress();
      expect(count()).toBe(3_000n);
    }
    if (crashes) follower.reopen();
  }
  for (const machine of [leader, follower]) {
    machine.applyEntry(last);
    expect(machine.error(part(60_000, data.length))).toBe('ok');
    expect(machine.machine.settings.migration?.pendingBytes).toBe(0n);
  }
  expect([count(), follower.machine.revision, follower.hash()]).toEqual([0n, 101, leader.hash()]);
});
