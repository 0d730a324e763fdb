/**
 * A member's turn (src/node-do/member/running-member.ts): its atomicity, and the outcomes that callers
 * receive.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import { BirthRecordSchema, EnvelopeSchema } from '../../src/common/gen/peer_pb.js';
import { thisCode } from '../../src/node-do/platform.ts';
import { loadIdentity } from '../../src/node-do/storage/identity.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  birthQuestion,
  carriesEntries,
  crashAtWrite,
  get,
  getOp,
  hashAt,
  put,
  putOp,
  sendUntilServed,
  startCluster,
  valueIn,
} from '../sim/support.ts';

async function change(cluster: Cluster, voters: number[], learners: number[] = []) {
  const value = create(ChangeMembershipSchema, { voters, learners });
  const op = { case: 'changeMembership', value } as const;
  const { outcome } = await cluster.world.settle(cluster.request(1, op, { timeoutMs: 5_000 }));
  await cluster.world.pass(1_000);
  return outcome;
}

describe('a turn', () => {
  it.each([1, 2])(
    'that crashes at any of its writes at slot %i is rolled back entirely',
    async (slot) => {
      for (let n = 1; n <= 12; n += 1) {
        const cluster = await startCluster();
        crashAtWrite(cluster, slot, n);
        const acknowledged = valueIn(
          await cluster.world
            .settle(cluster.request(1, putOp('b', `${n}`)))
            .then(() => sendUntilServed(cluster, getOp('b')))
            .catch(() => sendUntilServed(cluster, getOp('b'))),
        );
        expect([`${n}`, null]).toContain(acknowledged);
        await sendUntilServed(cluster, putOp('c', 'after'));
        await cluster.world.pass(60_000);
        // A member that crashed as it became idle has to ask whether its last entry is committed.
        expect(await get(cluster, slot, 'c', { serializable: true })).toBe('after');
        expect(new Set([1, 2, 3].map((at) => hashAt(cluster, at))).size).toBe(1);
        expect(cluster.aborts.length).toBeLessThanOrEqual(1);
      }
    },
  );

  it.each([1, 2])(
    'of a membership change is atomic too, at slot %i',
    { tags: 'long' },
    async (slot) => {
      const newest = (cluster: Cluster, at: number) =>
        cluster.sql(at).first('SELECT data FROM raft_configuration ORDER BY idx DESC LIMIT 1');
      for (let n = 1; n <= 16; n += 1) {
        const cluster = await startCluster();
        crashAtWrite(cluster, slot, n);
        await change(cluster, [1, 2, 3], [4]).catch(() => null);
        await sendUntilServed(cluster, putOp('b', '1'));
        await cluster.world.pass(60_000);
        // Whether or not the change happened, all members have the same configuration, also after a
        // restart.
        cluster.stopAll();
        await sendUntilServed(cluster, putOp('c', '1'));
        await cluster.world.pass(10_000);
        expect(newest(cluster, 2)).toEqual(newest(cluster, 1));
        expect(newest(cluster, 3)).toEqual(newest(cluster, 1));
        expect(cluster.aborts.length).toBeLessThanOrEqual(1);
      }
    },
  );

  it('that throws stops the instance, because the core may be ahead of the disk', async () => {
    const cluster = await startCluster();
    crashAtWrite(cluster, 1, 1);
    void cluster.request(1, putOp('a', '2')).catch(() => {});
    await cluster.world.pass(100);
    expect(cluster.aborts).toEqual(['1: turn: Error: crash']);
  });
});

describe('a write', () => {
  it('that is still queued when leadership is lost is redirected at once', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    const pending = [];
    for (let n = 0; n < 8; n += 1) {
      pending.push(cluster.request(1, putOp(`k${n}`, 'x'), { timeoutMs: 4_000 }));
      await cluster.world.pass(30);
    }
    const startedAt = cluster.world.now;
    const last = await cluster.world.settle(pending.at(-1) ?? Promise.reject());
    expect(last.outcome.case).toBe('redirect');
    expect(cluster.world.now - startedAt).toBeLessThan(2_000);
    const first = await cluster.world.settle(pending[0] ?? Promise.reject());
    expect(first.outcome).toMatchObject({ value: { outcomeUnknown: true } });
  });

  it('that woke its leader has an unknown outcome if the leader is deposed after sending it', async () => {
    const cluster = await startCluster();
    cluster.stopAll();
    let isSent = false;
    cluster.dropResponse = (call) => {
      isSent ||= call.from === 1 && carriesEntries(call);
      return isSent && call.path === 'peer';
    };
    cluster.drop = ({ from, to }) => isSent && from !== 0 && to === 1;
    const pending = cluster.request(1, putOp('a', '2'), { timeoutMs: 20_000 });
    const { outcome } = await cluster.world.settle(pending);
    expect(isSent).toBe(true);
    expect(outcome).toMatchObject({ value: { outcomeUnknown: true } });
  });

  it('that a snapshot has skipped has an unknown outcome as soon as the snapshot is installed', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from !== 0 && (from === 1 || to === 1);
    const pending = cluster.request(1, putOp('a', 'skipped'), { timeoutMs: 60_000 });
    const startedAt = cluster.world.now;
    await cluster.world.pass(2_000);
    await sendUntilServed(cluster, putOp('a', '2'), [2, 3]);
    const leader = [2, 3].find((slot) => cluster.status(slot).role === 'leader') ?? 0;
    const value = 'x'.repeat(1_000_000);
    for (let n = 0; n < 24; n += 1) await put(cluster, leader, `k${n}`, value);
    // The log is compacted once the leader stops waiting for the unresponsive member.
    await cluster.world.pass(12_000);
    for (let n = 0; n < 16; n += 1) await put(cluster, leader, `l${n}`, 'x');
    expect(cluster.status(leader).firstIndex).toBeGreaterThan(10);
    cluster.drop = () => false;
    await put(cluster, leader, 'a', '3');
    const { outcome } = await cluster.world.settle(pending);
    expect(outcome).toMatchObject({ case: 'failure', value: { outcomeUnknown: true } });
    expect(cluster.world.now - startedAt).toBeLessThan(30_000);
    await cluster.world.pass(1_000);
    // The log starts at the snapshot, also after a restart.
    cluster.stop(1);
    expect(cluster.status(1).firstIndex).toBeGreaterThan(10);
  });
});

describe('an envelope', () => {
  const newer = {
    ...thisCode,
    protocol: thisCode.protocol + 1,
    minProtocol: thisCode.protocol + 1,
  };

  it('with a reply in an unknown protocol does not count as a reply', async () => {
    const code = new Map<number, typeof thisCode>();
    const cluster = await startCluster({ codeOf: (slot) => code.get(slot) ?? thisCode });
    code.set(2, newer);
    cluster.stop(2);
    cluster.drop = ({ to }) => to === 3;
    const alone = await cluster.world.settle(
      cluster.request(1, putOp('a', '2'), { timeoutMs: 2_000 }),
    );
    expect(alone.outcome.case).not.toBe('response');
    // Once member 1 runs the same code, the two are a quorum.
    code.set(1, newer);
    cluster.stop(1);
    await sendUntilServed(cluster, putOp('a', '3'), [1, 2]);
    expect(await get(cluster, 1, 'a')).toBe('3');
  });

  it('in an unknown protocol is ignored', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 2;
    await put(cluster, 1, 'a', '2');
    const sent = cluster.traffic.find(({ to, envelope }) => to === 2 && envelope)?.envelope;
    if (!sent) throw new Error('an envelope was sent to member 2');
    const last = cluster.status(2).lastIndex;
    const deliver = (fields: object) =>
      cluster.instance(2).member.onPeer(toBinary(EnvelopeSchema, Object.assign(sent, fields)));
    const reply = deliver({ protocol: newer.protocol, minProtocol: newer.minProtocol });
    expect(fromBinary(EnvelopeSchema, reply).from).toBeUndefined();
    expect(cluster.status(2).lastIndex).toBe(last);
    // A newer protocol that is compatible with this code is accepted.
    deliver({ minProtocol: thisCode.protocol });
    expect(cluster.status(2).lastIndex).toBe(last + 1);
  });
});

describe('a slot', () => {
  it('of another group is not added', async () => {
    const cluster = await startCluster();
    cluster.instance(4).member.onBirth(birthQuestion);
    const incarnation = cluster.status(4).incarnation ?? '';
    const from = { place: 9, incarnation: '1' };
    const founding = { voters: [from], outgoing: [], learners: [] };
    const groupId = 'a0a0';
    const birth = create(BirthRecordSchema, { groupId, size: 1, founding });
    const to = { place: 4, incarnation };
    const { protocol, minProtocol } = thisCode;
    const envelope = { protocol, minProtocol, groupId, from, to, boot: 1n, birth };
    cluster.instance(4).member.onPeer(toBinary(EnvelopeSchema, create(EnvelopeSchema, envelope)));
    expect(cluster.status(4).groupId).toBe(groupId);
    expect(await change(cluster, [1, 2, 3], [4])).toMatchObject({
      value: { error: 'MemberUnreachable' },
    });
  });

  it('that is added again has a birth record and no tombstone', async () => {
    const cluster = await startCluster();
    expect((await change(cluster, [1, 2])).case).toBe('response');
    expect(loadIdentity(cluster.sql(3))).toMatchObject({ birth: null });
    expect(loadIdentity(cluster.sql(3))?.tombstone).not.toBeNull();
    expect((await change(cluster, [1, 2], [3])).case).toBe('response');
    expect(loadIdentity(cluster.sql(3))?.birth).not.toBeNull();
    expect(loadIdentity(cluster.sql(3))?.tombstone).toBeNull();
  });
});

describe('a busy member', () => {
  it('sets a periodic keep-alive alarm, and none once it is idle', { tags: 'long' }, async () => {
    const cluster = await startCluster({
      latencyMs: (from, to) => (from === 0 || to === 0 ? 1 : 200),
    });
    const delays: number[] = [];
    const { setAlarm } = cluster;
    cluster.setAlarm = (slot, at) => {
      if (slot === 1 && at !== null) delays.push(at - cluster.world.now);
      setAlarm.call(cluster, slot, at);
    };
    // Each write arrives while the previous one is in flight.
    for (let n = 0; n < 300; n += 1) {
      void cluster.request(1, putOp('a', `${n}`));
      await cluster.world.pass(100);
    }
    expect(new Set(delays)).toEqual(new Set([25_000]));
    await cluster.world.pass(60_000);
    expect(cluster.hasAlarm(1)).toBe(false);
    expect(await get(cluster, 1, 'a')).toBe('299');
  });
});
