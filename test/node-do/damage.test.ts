/** A damaged member stops (consensus rule 18). test/control/damage.test.ts covers its replacement. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { BackupOpenSchema } from '../../src/common/gen/backup_pb.js';
import { ChangeMembershipSchema, type MemberRequest } from '../../src/common/gen/member_pb.js';
import { DamagedRow } from '../../src/kv/storage/bytes.ts';
import { Salvage, type SlotContext } from '../../src/node-do/damage/salvage.ts';
import type { Platform } from '../../src/node-do/platform.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  busyTables,
  changeValue,
  isKnownAsDamaged,
  makeUnreadable,
  restartProcess,
  revisionsPerHashCheck,
  damageTuning as tuning,
} from '../sim/damage.ts';
import {
  get,
  getOp,
  hashAt,
  put,
  putOp,
  sendUntilServed,
  startCluster,
  valueIn,
} from '../sim/support.ts';
import { SimSocket } from '../sim/watch/sim-socket.ts';

const backup = { case: 'backupOpen', value: create(BackupOpenSchema) } as const;

const damagedSlots = (cluster: Cluster) =>
  cluster.slots.filter((slot) => isKnownAsDamaged(cluster, slot));

/** The name of the failure, or else the kind of the reply. */
async function outcomeOf(
  cluster: Cluster,
  slot: number,
  op: MemberRequest['op'],
  options: Partial<MemberRequest> = {},
): Promise<string | undefined> {
  const reply = await cluster.world.settle(cluster.request(slot, op, options)).catch(() => null);
  return reply?.outcome.case === 'failure' ? reply.outcome.value.error : reply?.outcome.case;
}

async function passHashCheck(cluster: Cluster): Promise<void> {
  for (let n = 0; n < revisionsPerHashCheck; n += 1)
    await sendUntilServed(cluster, putOp(`k${n}`, 'v'));
  await cluster.world.pass(5_000);
}

function membersOp(voters: number[], learners: number[] = []): MemberRequest['op'] {
  const value = create(ChangeMembershipSchema, { voters, learners, stepwise: true });
  return { case: 'changeMembership', value };
}

async function expectServesNothing(cluster: Cluster, slot: number): Promise<void> {
  for (const options of [{}, { serializable: true }, { readHere: true }, { suspectTerm: 0n }])
    expect(await outcomeOf(cluster, slot, getOp('a'), options)).toBe('redirect');
  expect(await outcomeOf(cluster, slot, backup)).toBe('redirect');
  expect(
    cluster.openWatch(
      slot,
      new SimSocket(
        () => {},
        () => {},
      ),
    ),
  ).toBe(false);
}

describe('rule 18: with a healthy majority', () => {
  it.each(busyTables.flatMap((table) => [1, 2].map((slot) => ({ table, slot }))))(
    'member $slot stops if $table is unreadable, and the others serve',
    async ({ table, slot }) => {
      const cluster = await startCluster({ tuning });
      makeUnreadable(cluster, slot, table);
      for (const key of ['b', 'c']) await sendUntilServed(cluster, putOp(key, '2'));
      await cluster.world.pass(1_000);
      expect(damagedSlots(cluster)).toEqual([slot]);
      expect(valueIn(await sendUntilServed(cluster, getOp('a')))).toBe('1');
      await expectServesNothing(cluster, slot);
      expect(cluster.log.filter((line) => line.includes('damaged'))).toEqual([
        `${slot}: member ${slot} is damaged and has stopped serving: its database is unreadable (database disk image is malformed)`,
      ]);
    },
  );

  it.each([1, 2])('member %i stays stopped after a restart if its hash differs', async (slot) => {
    const cluster = await startCluster({ tuning });
    changeValue(cluster, slot);
    await passHashCheck(cluster);
    restartProcess(cluster, slot);
    await expectServesNothing(cluster, slot);
    await sendUntilServed(cluster, putOp('b', '2'));
    expect(cluster.status(slot).damage?.reason).toMatch(/revision 20 differs/);
    expect(damagedSlots(cluster)).toEqual([slot]);
  });

  it('a leader stops if it cannot read the snapshot that it sends', async () => {
    const storage = { ...tuning.storage, keptEntries: 2, entriesPerCheck: 1 };
    const cluster = await startCluster({ tuning: { storage } });
    for (let n = 0; n < 10; n += 1) await put(cluster, 1, `k${n}`, 'v');
    cluster.sql(1).unreadable = /SELECT.*kv_history/s;
    await outcomeOf(cluster, 1, membersOp([1, 2, 3], [4]));
    await cluster.world.pass(2_000);
    expect(damagedSlots(cluster)).toEqual([1]);
    await sendUntilServed(cluster, putOp('b', '2'));
    await cluster.world.pass(5_000);
    expect(hashAt(cluster, 4)).toBe(hashAt(cluster, 2));
  });

  it.each([0, 4_000])(
    'a leader sends no zeroed log entry, with rows of %i bytes',
    async (packedRowBytes) => {
      const cluster = await startCluster({
        tuning: { storage: { ...tuning.storage, packedRowBytes } },
      });
      cluster.drop = ({ to }) => to === 3;
      for (const key of ['b', 'c']) await put(cluster, 1, key, '2');
      await cluster.world.pass(1_000);
      restartProcess(cluster, 1);
      cluster
        .sql(1)
        .run('UPDATE raft_log SET data = zeroblob(length(data)) WHERE data IS NOT NULL');
      cluster.drop = () => false;
      await sendUntilServed(cluster, putOp('d', '3'));
      await cluster.world.pass(5_000);
      await sendUntilServed(cluster, putOp('e', '4'));
      await cluster.world.pass(5_000);
      expect(damagedSlots(cluster)).toEqual([1]);
      expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 2));
    },
  );

  it('a damaged member never votes, and is erased only to join with a new incarnation', async () => {
    const cluster = await startCluster({ tuning });
    const { incarnation } = cluster.status(2);
    changeValue(cluster, 2);
    await passHashCheck(cluster);
    // A new instance of the leader sends the group's birth record again.
    cluster.stop(1);
    await sendUntilServed(cluster, putOp('b', '1'));
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    await expect(sendUntilServed(cluster, putOp('b', '2'), [1, 2])).rejects.toThrow(
      'no member served',
    );
    expect(cluster.sql(2).all('SELECT 1 FROM kv_history')).not.toEqual([]);
    cluster.drop = () => false;
    await sendUntilServed(cluster, membersOp([1, 3]));
    await sendUntilServed(cluster, membersOp([1, 2, 3]));
    await cluster.world.pass(2_000);
    expect(cluster.status(2)).toMatchObject({ born: true, role: 'follower' });
    expect(cluster.status(2).incarnation).not.toBe(incarnation);
    expect(hashAt(cluster, 2)).toBe(hashAt(cluster, 1));
  });

  it('refuses to be recovered', async () => {
    const cluster = await startCluster({ tuning });
    const groupId = cluster.status(2).groupId ?? '';
    changeValue(cluster, 2);
    await passHashCheck(cluster);
    expect(
      await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId)),
    ).toBeNull();
  });
});

describe('rule 18: an error that is not damage', () => {
  const failReads = (cluster: Cluster, slot: number, error: Error) => {
    restartProcess(cluster, slot);
    const { machine } = Reflect.get(cluster.instance(slot).member, 'state').member;
    machine.range = machine.newest = () => {
      throw error;
    };
  };

  it.each(['database or disk is full', 'disk I/O error: SQLITE_IOERR', 'out of memory', 'a bug'])(
    '"%s" stops no member',
    async (message) => {
      const cluster = await startCluster({ tuning });
      const sql = cluster.sql(1);
      const { run } = sql;
      sql.run = () => {
        throw new Error(message);
      };
      expect(await outcomeOf(cluster, 1, putOp('b', '2'))).not.toBe('response');
      sql.run = run;
      await sendUntilServed(cluster, putOp('b', '2'));
      expect(damagedSlots(cluster)).toEqual([]);
    },
  );

  it('an invalid row on every member stops only one of them', async () => {
    const cluster = await startCluster({ tuning });
    for (const slot of [1, 2, 3]) {
      failReads(cluster, slot, new DamagedRow('kv: a packed row is cut short'));
      await outcomeOf(cluster, slot, getOp('a'), { serializable: true });
      await cluster.world.pass(1_000);
    }
    expect(damagedSlots(cluster)).toEqual([1]);
    await sendUntilServed(cluster, putOp('b', '2'));
  });

  it('a leader with an invalid row hands over if it may not stop', async () => {
    const cluster = await startCluster({ tuning });
    makeUnreadable(cluster, 3, 'raft_log');
    failReads(cluster, 1, new DamagedRow('kv: a packed row is cut short'));
    await outcomeOf(cluster, 1, getOp('a'));
    await cluster.world.pass(1_000);
    expect([damagedSlots(cluster), cluster.leader()]).toEqual([[3], 2]);
  });
});

describe('without a healthy majority', () => {
  async function damagedAlone(unreadable: RegExp): Promise<Cluster> {
    const cluster = await startCluster({ size: 1 });
    await put(cluster, 1, 'b', '2');
    cluster.sql(1).unreadable = unreadable;
    await outcomeOf(cluster, 1, putOp('c', '3'));
    expect(await outcomeOf(cluster, 1, putOp('c', '3'))).toBe('Corrupt');
    return cluster;
  }

  it('the only member refuses writes, and still serves what it can read', async () => {
    const cluster = await damagedAlone(/(INSERT|UPDATE).*raft_log/s);
    restartProcess(cluster, 1);
    expect([await get(cluster, 1, 'a'), await get(cluster, 1, 'b')]).toEqual(['1', '2']);
    const { outcome } = await cluster.world.settle(cluster.request(1, putOp('c', '3')));
    expect(outcome.value).toMatchObject({
      error: 'Corrupt',
      outcomeUnknown: false,
      detail: expect.stringMatching(/\/v1\/recover.*backup/),
    });
    expect(await outcomeOf(cluster, 1, backup)).toBe('response');
  });

  it('an operator can recover the only member', async () => {
    const cluster = await damagedAlone(/(INSERT|UPDATE).*raft_log/s);
    cluster.sql(1).unreadable = null;
    const recovery = cluster.instance(1).member.recovery.recover(cluster.status(1).groupId ?? '');
    expect(await cluster.world.settle(recovery)).not.toBeNull();
    restartProcess(cluster, 1);
    await put(cluster, 1, 'c', '3');
    expect(await get(cluster, 1, 'b')).toBe('2');
  });

  it('the saved keys of the only member can be read if its log is unreadable', async () => {
    const cluster = await startCluster({ size: 1, tuning });
    makeUnreadable(cluster, 1, 'raft_log');
    expect(await outcomeOf(cluster, 1, getOp('a'))).toBe('Corrupt');
    expect(await get(cluster, 1, 'a', { serializable: true })).toBe('1');
    const recovery = cluster.instance(1).member.recovery.recover(cluster.status(1).groupId ?? '');
    expect(await cluster.world.settle(recovery)).toBeNull();
  });

  it('slot 1 founds no new group if nothing at all is readable', async () => {
    const cluster = await startCluster({ size: 1 });
    makeUnreadable(cluster, 1, '.');
    for (const op of [getOp('a'), putOp('b', '2')])
      expect(await outcomeOf(cluster, 1, op)).toBe('Corrupt');
  });

  it('two damaged members of three keep their data, and serve only serializable reads', async () => {
    const cluster = await startCluster({ tuning });
    for (const slot of [1, 2]) cluster.sql(slot).unreadable = /(INSERT|UPDATE).*raft_log/s;
    await expect(sendUntilServed(cluster, putOp('b', '2'))).rejects.toThrow('no member served');
    await cluster.world.pass(3_600_000);
    expect(damagedSlots(cluster)).toEqual([1, 2]);
    for (const op of [getOp('a'), putOp('b', '2')])
      expect(await outcomeOf(cluster, 1, op, { suspectTerm: 0n })).toBe('Corrupt');
    expect(await get(cluster, 1, 'a', { serializable: true })).toBe('1');
  });

  it('a damaged member serves nothing while the others may only be unreachable', async () => {
    const cluster = await startCluster({ tuning });
    changeValue(cluster, 2);
    await passHashCheck(cluster);
    cluster.refuse = ({ from }) => from === 2;
    await cluster.world.pass(2_000);
    expect(await outcomeOf(cluster, 2, getOp('a'), { serializable: true })).toBe('Stopped');
  });
});

it('a salvaged replica counts as read-only, and waits for no alarm', async () => {
  const cluster = await startCluster();
  const { platform, counters, code } = cluster.instance(1).member as unknown as SlotContext;
  const deep = { ...platform, depth: () => 9 };
  const salvaged = Salvage.open({ platform: deep, counters, code, tuning })?.member;
  expect(salvaged?.isWritable).toBe(false);
  expect((salvaged as unknown as { platform: Platform }).platform.depth()).toBe(0);
});
