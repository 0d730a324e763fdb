/** How clients see members being added, promoted, removed, wiped, lost and recovered. */
import { create, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import type { MemberReply } from '../../src/common/gen/member_pb.js';
import { ChangeMembershipSchema } from '../../src/common/gen/member_pb.js';
import { BirthQuestionSchema } from '../../src/common/gen/peer_pb.js';
import { skippedRevisions } from '../../src/common/protocol/limits.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import type { RunningMember } from '../../src/node-do/member/running-member.ts';
import { Cluster } from '../sim/cluster.ts';
import {
  get,
  getOp,
  hashAt,
  messageKinds,
  put,
  putOp,
  sendUntilServed,
  startCluster,
  valueIn,
} from '../sim/support.ts';

async function change(
  cluster: Cluster,
  slot: number,
  voters: number[],
  learners: number[] = [],
): Promise<MemberReply['outcome']> {
  const value = create(ChangeMembershipSchema, { voters, learners });
  const reply = await cluster.world.settle(
    cluster.request(slot, { case: 'changeMembership', value }, { timeoutMs: 10_000 }),
  );
  await cluster.world.pass(1_000);
  return reply.outcome;
}

/** Adds new slots as learners, and then makes `voters` the voters. */
async function changeVoters(cluster: Cluster, leader: number, voters: number[]): Promise<void> {
  const present = cluster.status(leader).voters;
  const fresh = voters.filter((slot) => !present.includes(slot));
  if (fresh.length > 0)
    expect(await change(cluster, leader, [...present], fresh)).toMatchObject({ case: 'response' });
  expect(await change(cluster, leader, voters)).toMatchObject({ case: 'response' });
}

/** Counts a slot's rows, except for its identity row. */
function rowsAt(cluster: Cluster, slot: number): number {
  const tables = cluster
    .sql(slot)
    .all("SELECT name FROM sqlite_master WHERE type = 'table' AND name != 'raft_identity'");
  return tables.reduce((sum, [name]) => {
    const row = cluster.sql(slot).first(`SELECT count(*) FROM ${name}`);
    return sum + Number(row?.[0] ?? 0);
  }, 0);
}

describe('a group', () => {
  it('grows from one to five and shrinks to one, and every member holds what was written', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster({ size: 1 });
    await changeVoters(cluster, 1, [1, 2, 3]);
    await put(cluster, 1, 'a', '2');
    await changeVoters(cluster, 1, [1, 2, 3, 4, 5]);
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(1_000);
    const hashes = [1, 2, 3, 4, 5].map((slot) => hashAt(cluster, slot));
    expect(new Set(hashes).size).toBe(1);
    await changeVoters(cluster, 1, [1]);
    await put(cluster, 1, 'a', '4');
    expect(await get(cluster, 1, 'a')).toBe('4');
    expect(cluster.status(1)).toMatchObject({ voters: [1], learners: [], term: 1 });
    expect([2, 3, 4, 5].map((slot) => cluster.status(slot).born)).toEqual(Array(4).fill(false));
    await cluster.world.pass(60_000);
    expect(cluster.world.isQuiet).toBe(true);
  });

  it('replaces all of its members at once, including the leader', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    expect(await change(cluster, 1, [1, 2, 3], [4, 5, 6])).toMatchObject({ case: 'response' });
    expect(await change(cluster, 1, [4, 5, 6])).toMatchObject({ case: 'response' });
    const leader = cluster.leader() ?? 0;
    expect([4, 5, 6]).toContain(leader);
    await put(cluster, leader, 'a', '2');
    expect(cluster.status(1).born).toBe(false);
    // A router that knows only the old slots finds the new ones.
    const reply = await cluster.world.settle(cluster.request(1, putOp('a', '3')));
    expect(reply.outcome).toMatchObject({ case: 'redirect', value: { places: [4, 5, 6] } });
  });

  it('refuses a change while another is in progress', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ path, to }) => path === 'peer' && to === 3;
    cluster.drop = ({ path, from }) => path === 'peer' && from === 1;
    const first = cluster.request(
      1,
      { case: 'changeMembership', value: create(ChangeMembershipSchema, { voters: [1, 2] }) },
      { timeoutMs: 400 },
    );
    await cluster.world.pass(50);
    expect(await change(cluster, 1, [1, 3])).toMatchObject({
      case: 'failure',
      value: { error: 'Unhealthy' },
    });
    expect((await cluster.world.settle(first)).outcome).toMatchObject({
      case: 'failure',
      value: { outcomeUnknown: true },
    });
  });

  it("does not re-add a member that another change removed while a slot's incarnation was queried", async () => {
    // Slot 4 is far away, so resolving the new members takes a while.
    const cluster = await startCluster({
      latencyMs: (from, to) => (from === 4 || to === 4 ? 200 : 1),
    });
    const value = create(ChangeMembershipSchema, { voters: [1, 2], learners: [3, 4] });
    const op = { case: 'changeMembership', value } as const;
    const demotion = cluster.request(1, op, { timeoutMs: 2_000 });
    await cluster.world.pass(10);
    expect(cluster.status(1).voters).toEqual([1, 2, 3]);
    const removal = create(ChangeMembershipSchema, { voters: [1, 2] });
    const removed = cluster.request(1, { case: 'changeMembership', value: removal });
    expect((await cluster.world.settle(removed)).outcome).toMatchObject({ case: 'response' });
    expect((await cluster.world.settle(demotion)).outcome).toMatchObject({
      case: 'failure',
      value: { error: 'Unhealthy', outcomeUnknown: false },
    });
    expect(cluster.status(1)).toMatchObject({ voters: [1, 2], learners: [] });
  });

  it('promotes no learner that lacks the log, and adds none that is unreachable', async () => {
    const cluster = await startCluster();
    expect(await change(cluster, 1, [1, 2, 3, 4])).toMatchObject({
      case: 'failure',
      value: { error: 'LearnerNotReady' },
    });
    cluster.drop = ({ to }) => to === 4;
    expect(await change(cluster, 1, [1, 2, 3], [4])).toMatchObject({
      case: 'failure',
      value: { error: 'MemberUnreachable' },
    });
    expect(cluster.status(1).learners).toEqual([]);
  });
});

describe('a change that would leave no responsive quorum', () => {
  it('is refused, whether a slot is wiped or unreachable', async () => {
    for (const lose of ['wipe', 'cut'] as const) {
      const cluster = await startCluster();
      if (lose === 'wipe') cluster.wipe(3);
      else cluster.drop = ({ from, to }) => from === 3 || to === 3;
      for (const [voters, learners] of [
        [[1, 3], []],
        [[1, 3], [2]],
      ] as const)
        expect(await change(cluster, 1, [...voters], [...learners])).toMatchObject({
          case: 'failure',
          value: { error: 'Unhealthy', outcomeUnknown: false },
        });
      expect(cluster.status(1)).toMatchObject({ voters: [1, 2, 3], learners: [] });
      await put(cluster, 1, 'a', '2');
      // The unresponsive member itself may be removed.
      expect(await change(cluster, 1, [1, 2])).toMatchObject({ case: 'response' });
    }
  });
});

describe('a leader that others have replaced', () => {
  async function startWithDeposedLeader(): Promise<Cluster> {
    const cluster = await startCluster();
    // The founding slots still confirm to member 1 that they know of the group.
    cluster.drop = ({ from, to, path }) =>
      from !== 0 && path === 'peer' && (from === 1 || to === 1);
    await sendUntilServed(cluster, putOp('a', '2'), [2, 3]);
    const leader = [2, 3].find((slot) => cluster.status(slot).role === 'leader') ?? 0;
    expect(await change(cluster, leader, [1, 2, 3], [4])).toMatchObject({ case: 'response' });
    expect(cluster.status(1)).toMatchObject({ role: 'leader', learners: [] });
    return cluster;
  }

  it('does not report a change as already done', async () => {
    const cluster = await startWithDeposedLeader();
    expect(await change(cluster, 1, [1, 2, 3])).not.toMatchObject({ case: 'response' });
  });

  it('does not acknowledge a leadership transfer to itself', async () => {
    const cluster = await startWithDeposedLeader();
    const pending = cluster.request(1, { case: 'transferLeader', value: 1 }, { timeoutMs: 10_000 });
    expect((await cluster.world.settle(pending)).outcome.case).not.toBe('response');
  });
});

describe('a removed slot', () => {
  it('keeps only a tombstone, prevents a second group, and can be added again', async () => {
    const cluster = await startCluster();
    const { incarnation } = cluster.status(3);
    await changeVoters(cluster, 1, [1, 2]);
    await cluster.world.pass(1_000);
    expect(cluster.status(3)).toMatchObject({ born: false, role: 'unborn' });
    expect(rowsAt(cluster, 3)).toBe(0);
    cluster.wipe(1);
    const reply = await cluster.world.settle(cluster.request(1, putOp('a', '2'), { groupSize: 1 }));
    expect(reply.outcome.case).toBe('redirect');
    // The tombstone yields only to the incarnation that it hands out.
    await sendUntilServed(cluster, putOp('a', '3'), [2]).catch(() => null);
    expect(cluster.status(3).incarnation).not.toBe(incarnation);
  });

  it('deletes its rows even if it restarts right after its removal', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to, path }) => to === 3 && path === 'client';
    await changeVoters(cluster, 1, [1, 2]);
    // Simulates an instance that stopped early, and left a member's rows beside the tombstone.
    StateMachine.create(cluster.sql(3));
    cluster.stop(3);
    cluster.status(3);
    await cluster.world.pass(1_000);
    expect(rowsAt(cluster, 3)).toBe(0);
  });

  it('that is added again gets the whole state, as a new member', async () => {
    const cluster = await startCluster();
    await changeVoters(cluster, 1, [1, 2]);
    await put(cluster, 1, 'a', '2');
    await changeVoters(cluster, 1, [1, 2, 3]);
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(1_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
    expect(cluster.status(3)).toMatchObject({ born: true, role: 'follower' });
  });

  it("is notified of the group's later moves, because the first targets may be gone", async () => {
    const cluster = await startCluster({ size: 1 });
    await changeVoters(cluster, 1, [2]);
    await changeVoters(cluster, 2, [6]);
    cluster.wipe(2);
    const reply = await cluster.world.settle(cluster.request(1, getOp('a')));
    expect(reply.outcome).toMatchObject({ case: 'redirect', value: { places: [2, 6] } });
    expect(rowsAt(cluster, 1)).toBe(0);
  });

  it('that missed its removal learns of it with the next request', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await changeVoters(cluster, 1, [1, 2]);
    await cluster.world.pass(60_000);
    cluster.drop = () => false;
    const pending = cluster.request(3, putOp('a', '2'), { suspectTerm: 0n, timeoutMs: 3_000 });
    await cluster.world.settle(pending).catch(() => null);
    await cluster.world.pass(5_000);
    expect(cluster.status(3).born).toBe(false);
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term: 1 });
  });
});

describe('a slot that missed its removal', () => {
  it('can be added again, because the query for its incarnation makes it discover the removal', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await changeVoters(cluster, 1, [1, 2]);
    await cluster.world.pass(60_000);
    const { incarnation } = cluster.status(3);
    cluster.drop = () => false;
    await changeVoters(cluster, 1, [1, 2, 3]);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
    expect(cluster.status(3).incarnation).not.toBe(incarnation);
    expect(cluster.status(1).term).toBe(1);
  });
});

describe('the first slot of a group that was created with one member', () => {
  it('redirects to the current members after it is wiped', async () => {
    const cluster = await startCluster({ size: 1 });
    await changeVoters(cluster, 1, [1, 2, 3]);
    cluster.wipe(1);
    const reply = await cluster.world.settle(cluster.request(1, putOp('a', '2'), { groupSize: 1 }));
    expect(reply.outcome).toMatchObject({ case: 'redirect', value: { places: [1, 2, 3] } });
  });
});

describe('a snapshot transfer whose sender is evicted', () => {
  it('is restarted by the alarm that was set before the first chunk', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 4;
    const value = create(ChangeMembershipSchema, { voters: [1, 2, 3], learners: [4] });
    cluster.drop = ({ to, path }) => to === 4 && path === 'peer';
    const pending = cluster.request(1, { case: 'changeMembership', value });
    await cluster.world.settle(pending).catch(() => null);
    cluster.stopAll();
    cluster.drop = () => false;
    await cluster.world.pass(600_000);
    expect(hashAt(cluster, 4)).toBe(hashAt(cluster, 1));
  });
});

describe('a wiped slot', () => {
  it('does not vote, and becomes a member again after it is removed and added', async () => {
    const cluster = await startCluster();
    cluster.wipe(3);
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(30_000);
    expect(cluster.status(3).born).toBe(false);
    await changeVoters(cluster, 1, [1, 2]);
    await changeVoters(cluster, 1, [1, 2, 3]);
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(1_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
  });
});

describe('leadership', () => {
  it('moves to the requested slot, and no write is lost or refused for long', async () => {
    const cluster = await startCluster();
    const transfer = cluster.request(1, { case: 'transferLeader', value: 2 });
    const write = cluster.request(1, putOp('a', '2'));
    expect((await cluster.world.settle(transfer)).outcome.case).toBe('response');
    const outcome = (await cluster.world.settle(write)).outcome;
    expect(['response', 'redirect']).toContain(outcome.case);
    expect(cluster.leader()).toBe(2);
    await put(cluster, 2, 'a', '3');
    expect(cluster.status(2).term).toBe(2);
  });

  it('moves to the preferred slot when the group is quiet', async () => {
    const cluster = new Cluster({ preferredPlaces: [3, 2, 1] });
    await put(cluster, 1, 'a', '1');
    await cluster.world.pass(5_000);
    expect(cluster.leader()).toBe(3);
    await put(cluster, 3, 'a', '2');
    expect(cluster.status(3).term).toBe(2);
  });

  it('does not move to a learner or a non-member', async () => {
    const cluster = await startCluster();
    await change(cluster, 1, [1, 2, 3], [4]);
    for (const slot of [4, 7]) {
      const reply = await cluster.world.settle(
        cluster.request(1, { case: 'transferLeader', value: slot }),
      );
      expect(reply.outcome).toMatchObject({
        case: 'failure',
        value: { error: 'BadLeaderTransferee' },
      });
    }
  });
});

describe('a read at a member that does not lead', () => {
  it('is one request to the leader and its reply, in a group of three', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    cluster.traffic.length = 0;
    cluster.responses.length = 0;
    expect(await get(cluster, 2, 'a', { readHere: true })).toBe('2');
    expect(messageKinds(cluster.traffic)).toEqual(['2>1 readRequest']);
    expect(cluster.responses).toEqual(['1>2 readReply']);
  });

  it('sees every write that was acknowledged before, at learners too', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    await change(cluster, 1, [1, 2, 3], [4]);
    for (let n = 0; n < 20; n += 1) {
      await put(cluster, 1, 'a', `${n}`);
      for (const slot of [2, 3, 4])
        expect(await get(cluster, slot, 'a', { readHere: true })).toBe(`${n}`);
    }
  });

  it('shares its request to the leader with concurrent reads', async () => {
    const cluster = await startCluster();
    const reads = Array.from({ length: 50 }, () => get(cluster, 2, 'a', { readHere: true }));
    expect(new Set(await Promise.all(reads))).toEqual(new Set(['1']));
    expect(messageKinds(cluster.traffic).length).toBeLessThan(10);
  });

  it('is not served if the member cannot reach the leader', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from === 2 && to === 1;
    const reply = await cluster.world.settle(
      cluster.request(
        2,
        { case: 'ping', value: {} as never },
        { readHere: true, timeoutMs: 3_000 },
      ),
    );
    expect(reply.outcome.case).not.toBe('response');
  });
});

describe('a follower that lacks more than the log holds', () => {
  const value = 'x'.repeat(1_000_000);

  /** Slot 3 is unreachable while more is written than the log keeps. */
  async function groupWithout3(): Promise<Cluster> {
    const cluster = await startCluster();
    cluster.drop = ({ to, from }) => to === 3 || from === 3;
    for (let n = 0; n < 24; n += 1) await put(cluster, 1, `k${n}`, value);
    await cluster.world.pass(60_000);
    // After a few more entries, the log is compacted without waiting for the unresponsive member.
    for (let n = 0; n < 16; n += 1) await put(cluster, 1, `l${n}`, 'x');
    expect(cluster.status(1).firstIndex).toBeGreaterThan(1);
    await cluster.world.pass(60_000);
    cluster.drop = () => false;
    cluster.traffic.length = 0;
    return cluster;
  }

  it('gets a snapshot in chunks while writes continue, and then the log', {
    tags: 'long',
  }, async () => {
    const cluster = await groupWithout3();
    for (let n = 0; n < 30; n += 1) {
      await put(cluster, 1, `m${n}`, `${n}`);
      await cluster.world.pass(20);
    }
    await cluster.world.pass(5_000);
    expect(messageKinds(cluster.traffic)).toContain('1>3 snapshot');
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
    expect(cluster.status(3).appliedIndex).toBe(cluster.status(1).appliedIndex);
    await cluster.world.pass(60_000);
    expect(cluster.world.isQuiet).toBe(true);
  });

  it('resumes the snapshot if sender and receiver are evicted during the transfer', {
    tags: 'long',
  }, async () => {
    const cluster = await groupWithout3();
    await put(cluster, 1, 'b', '1');
    await cluster.world.pass(20);
    const chunks = () =>
      messageKinds(cluster.traffic).filter((kind) => kind === '1>3 snapshot').length;
    const before = chunks();
    expect(before).toBeGreaterThan(2);
    cluster.stop(3);
    await cluster.world.pass(5);
    cluster.stop(1);
    await put(cluster, 1, 'b', '2');
    await cluster.world.pass(10_000);
    expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 1));
    // There are 24 values of 1 MB, at most one in each chunk, and a few chunks are requested again.
    expect(chunks()).toBeLessThan(50);
  });

  it('discards a partial snapshot when it is recovered as the only survivor', {
    tags: 'long',
  }, async () => {
    const cluster = await groupWithout3();
    await put(cluster, 1, 'b', '1');
    await cluster.world.pass(20);
    const reception = () => StateMachine.open(cluster.sql(3)).receiving;
    expect(reception()).not.toBeNull();
    cluster.drop = ({ from }) => from !== 0;
    const { member } = cluster.instance(3);
    const { groupId } = cluster.status(3);
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).not.toBeNull();
    await put(cluster, 3, 'b', '2');
    await cluster.world.pass(10_000);
    expect(reception()).toBeNull();
    expect(StateMachine.open(cluster.sql(3)).clearPending()).toBe(false);
  });
});

describe('recovery from a lost quorum', () => {
  it("starts a new group from one survivor's whole state", async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    const { groupId } = cluster.status(2);
    cluster.wipe(1);
    cluster.wipe(3);
    const recovered = cluster.instance(2).member.recovery.recover(groupId ?? '');
    expect(await cluster.world.settle(recovered)).toBe(cluster.status(2).groupId);
    expect(cluster.status(2)).toMatchObject({ role: 'leader', voters: [2] });
    expect(cluster.status(2).groupId).not.toBe(groupId);
    cluster.stop(2);
    expect(await get(cluster, 2, 'a')).toBe('2');
    await changeVoters(cluster, 2, [1, 2, 3]);
    await put(cluster, 2, 'a', '3');
    await cluster.world.pass(1_000);
    expect(hashAt(cluster, 1)).toBe(hashAt(cluster, 2));
  });

  it('reuses no revision, even if clients have seen newer ones than the survivor', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from === 2 || to === 2;
    let seen = 0;
    for (const value of ['2', '3', '4']) seen = await put(cluster, 1, 'a', value);
    cluster.wipe(1);
    cluster.wipe(3);
    cluster.drop = () => false;
    const { groupId } = cluster.status(2);
    await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? ''));
    expect(await get(cluster, 2, 'a')).toBe('1');
    expect(StateMachine.open(cluster.sql(2)).compactRevision).toBeGreaterThan(seen);
    expect(await put(cluster, 2, 'b', '1')).toBeGreaterThan(seen);
  });

  it('happens once if it is requested twice at the same time', async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(2);
    cluster.wipe(1);
    cluster.wipe(3);
    const { member } = cluster.instance(2);
    const pending = [
      member.recovery.recover(groupId ?? ''),
      member.recovery.recover(groupId ?? ''),
    ];
    const results = await cluster.world.settle(Promise.all(pending));
    expect(results.filter((result) => result !== null)).toEqual([cluster.status(2).groupId]);
  });

  it.each([1, 100, 250])(
    'is refused if the group only needs time to find its leader, at a latency of %i ms',
    async (ms) => {
      const cluster = await startCluster({ size: 5, latencyMs: (from) => (from === 0 ? 1 : ms) });
      await cluster.world.pass(10_000);
      // Member 5 lacks the last acknowledged write. Then the leader and one other member hang,
      // which leaves a quorum of three.
      cluster.drop = ({ from, to }) => from === 5 || to === 5;
      await put(cluster, 1, 'a', '2');
      await cluster.world.pass(20_000);
      cluster.drop = ({ from, to }) => [1, 2].includes(from) || [1, 2].includes(to);
      const { groupId } = cluster.status(5);
      expect(
        await cluster.world.settle(cluster.instance(5).member.recovery.recover(groupId ?? '')),
      ).toBe(null);
      expect(valueIn(await sendUntilServed(cluster, getOp('a'), [3, 4, 5]))).toBe('2');
    },
  );

  it('is refused if the leader is only overloaded', { tags: 'long' }, async () => {
    const cluster = await startCluster({ latencyMs: (from) => (from === 0 ? 1 : 100) });
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(3_000);
    const { groupId } = cluster.status(1);
    // These exceed the limit of pending reads within one round trip.
    const pending = Array.from({ length: 10_100 }, () => cluster.request(1, getOp('a')));
    await cluster.world.pass(10);
    const { member } = cluster.instance(1);
    // A recovery checks for a quorum several times, and one success is enough.
    const { member: group } = (member as unknown as { state: { member: RunningMember } }).state;
    const hasQuorum = group.hasQuorum(cluster.world.now + 1_000);
    expect(await cluster.world.settle(hasQuorum)).toBe(true);
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).toBe(null);
    await cluster.world.settle(Promise.allSettled(pending));
  });

  it('is refused if the group has moved on without the member', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(3);
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    await changeVoters(cluster, 1, [1, 2, 4, 5]);
    await cluster.world.settle(cluster.request(1, { case: 'transferLeader', value: 4 }));
    await changeVoters(cluster, 4, [4, 5]);
    await cluster.world.pass(70_000);
    cluster.drop = () => false;
    const { member } = cluster.instance(3);
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).toBe(null);
    // Stale data is better than none.
    for (const slot of [4, 5]) cluster.wipe(slot);
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).not.toBe(null);
  });

  it('lets no other survivor start a second group, but lets it yield to the first', async () => {
    const cluster = await startCluster({ size: 5 });
    await put(cluster, 1, 'a', '2');
    const { groupId } = cluster.status(1);
    for (const slot of [3, 4, 5]) cluster.wipe(slot);
    const { member } = cluster.instance(2);
    const yieldTo = (slot: number) =>
      cluster.world.settle(member.recovery.yieldTo(slot, groupId ?? ''));
    expect(await yieldTo(1)).toBe(null);
    const successor = await cluster.world.settle(
      cluster.instance(1).member.recovery.recover(groupId ?? ''),
    );
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).toBe(null);
    expect(await change(cluster, 1, [1], [2])).toMatchObject({
      value: { error: 'MemberUnreachable' },
    });
    expect([await yieldTo(1), await yieldTo(1)]).toEqual([successor, null]);
    await changeVoters(cluster, 1, [1, 2]);
    expect(hashAt(cluster, 2)).toBe(hashAt(cluster, 1));
  });

  it.each([
    ['founding places', 1],
    ['others', 6],
  ])(
    'creates one group if two survivors get the request at the same time: %s',
    async (_, first) => {
      const cluster = await startCluster({ size: 5 });
      const members = [0, 1, 2, 3, 4].map((at) => first + at);
      if (first > 1) await changeVoters(cluster, 1, members);
      await cluster.world.pass(70_000);
      const { groupId } = cluster.status(first);
      const dead = members.slice(2);
      cluster.drop = ({ to, from }) => dead.includes(to) || dead.includes(from);
      const recover = (slot: number) =>
        cluster.instance(slot).member.recovery.recover(groupId ?? '');
      const results = await cluster.world.settle(Promise.all([first, first + 1].map(recover)));
      expect(results).toContain(null);
      if (!results[0] && !results[1])
        expect(await cluster.world.settle(recover(first))).not.toBe(null);
      expect(await cluster.world.settle(recover(first + 1))).toBe(null);
    },
  );

  it('creates one group even if the old one had left all founding slots', async () => {
    const cluster = await startCluster();
    await changeVoters(cluster, 1, [1, 2, 3, 6, 7, 8]);
    await changeVoters(cluster, cluster.leader() ?? 1, [6, 7, 8]);
    await cluster.world.pass(70_000);
    const { groupId } = cluster.status(7);
    cluster.drop = ({ to, from }) => [6, 8].includes(to) || [6, 8].includes(from);
    const recover = (slot: number) =>
      cluster.world.settle(cluster.instance(slot).member.recovery.recover(groupId ?? ''));
    expect(await recover(7)).not.toBe(null);
    await cluster.world.pass(60_000);
    cluster.drop = ({ to, from }) => to === 6 || from === 6;
    expect(await recover(8)).toBe(null);
  });

  it('makes a wiped first slot redirect to the new group, even if old members remain', {
    tags: 'long',
  }, async () => {
    for (const others of [
      [4, 5],
      [6, 7],
    ]) {
      const cluster = await startCluster();
      const { groupId } = cluster.status(1);
      cluster.drop = ({ from, to }) => [2, 3].includes(from) || [2, 3].includes(to);
      await cluster.world.settle(cluster.instance(1).member.recovery.recover(groupId ?? ''));
      await changeVoters(cluster, 1, [1, ...others]);
      // The old members do not know that their group was abandoned.
      cluster.drop = () => false;
      cluster.wipe(1);
      const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', '2')));
      expect(outcome).toMatchObject({ case: 'redirect', value: { places: [1, ...others] } });
    }
  });

  it('does not let the new group move while too few founding slots know of it', async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(2);
    const unreachable = new Set([1, 3, 4, 5]);
    cluster.drop = ({ from, to }) => unreachable.has(from) || unreachable.has(to);
    await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? ''));
    const value = { error: 'MemberUnreachable' };
    expect(await change(cluster, 2, [2], [6, 7, 8])).toMatchObject({ case: 'failure', value });
    // The old group's member stops, and stores the new group's location.
    unreachable.delete(1);
    expect(await change(cluster, 2, [2], [6, 7, 8])).toMatchObject({ case: 'response' });
  });

  it('reuses no revision if the new group is lost too and another survivor is recovered', async () => {
    const cluster = await startCluster();
    for (const slot of [1, 2, 3]) cluster.skew(slot, Date.UTC(2026, 11, 20));
    const { groupId } = cluster.status(2);
    cluster.drop = ({ from, to }) => [1, 3].includes(from) || [1, 3].includes(to);
    await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? ''));
    await cluster.world.pass(10_000);
    // The recovered member loses its quorum once more.
    await changeVoters(cluster, 2, [2, 4, 5]);
    const others = [1, 3, 4, 5];
    cluster.drop = ({ from, to }) => others.includes(from) || others.includes(to);
    const { recovery: survivor } = cluster.instance(2).member;
    const second = await cluster.world.settle(survivor.recover(cluster.status(2).groupId ?? ''));
    expect(second).not.toBe(null);
    const seen = await put(cluster, 2, 'a', '2');
    await cluster.world.pass(2 * skippedRevisions);
    cluster.wipe(2);
    const gone = [1, 4, 5];
    cluster.drop = ({ from, to }) => gone.includes(from) || gone.includes(to);
    const again = await cluster.world.settle(
      cluster.instance(3).member.recovery.recover(groupId ?? ''),
    );
    expect(again).not.toBe(null);
    expect(await put(cluster, 3, 'a', '2')).toBeGreaterThan(seen);
  });

  it('does not yield to an old member, or to a slot that has only heard of another group', async () => {
    const cluster = await startCluster();
    expect(await change(cluster, 1, [1, 2, 3], [6])).toMatchObject({ case: 'response' });
    const { groupId } = cluster.status(2);
    const others = [1, 3, 4];
    cluster.drop = ({ from, to }) => others.includes(from) || others.includes(to);
    const { member } = cluster.instance(2);
    const next = await cluster.world.settle(member.recovery.recover(groupId ?? ''));
    cluster.drop = () => false;
    const otherGroup = { groupId: '0b0b', members: { voters: [{ place: 3, incarnation: '0c' }] } };
    const query = create(BirthQuestionSchema, otherGroup);
    cluster.instance(4).member.onBirth(toBinary(BirthQuestionSchema, query));
    for (const slot of [3, 4])
      expect(await cluster.world.settle(member.recovery.yieldTo(slot, next ?? ''))).toBe(null);
    expect(cluster.status(2)).toMatchObject({ groupId: next, role: 'leader' });
  });

  it('is refused if the quorum returns while other survivors are being queried', async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(2);
    const unreachable = new Set([1, 3]);
    cluster.drop = ({ from, to }) => unreachable.has(from) || unreachable.has(to);
    cluster.traffic.length = 0;
    const recovered = cluster.instance(2).member.recovery.recover(groupId ?? '');
    while (!cluster.traffic.some(({ from, path }) => from === 2 && path === 'birth'))
      await cluster.world.pass(10);
    unreachable.clear();
    await sendUntilServed(cluster, putOp('a', 'new'), [3, 1]);
    expect(await cluster.world.settle(recovered)).toBe(null);
    expect(cluster.status(2).groupId).toBe(groupId);
  });

  it('is refused at a member that missed two moves of its group', { tags: 'long' }, async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(3);
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    await changeVoters(cluster, 1, [6, 7, 8]);
    await changeVoters(cluster, cluster.leader() ?? 6, [9, 10, 11]);
    await cluster.world.pass(70_000);
    cluster.drop = () => false;
    const { recovery: survivor } = cluster.instance(3).member;
    expect(await cluster.world.settle(survivor.recover(groupId ?? ''))).toBe(null);
  });

  it('succeeds even if two former members that missed their removal respond', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    const unreachable = new Set([3]);
    cluster.drop = ({ from, to }) => unreachable.has(from) || unreachable.has(to);
    expect(await change(cluster, 1, [1, 2, 3], [4, 5, 6])).toMatchObject({ case: 'response' });
    const moving = change(cluster, 1, [4, 5, 6]);
    // Member 2 has the joint configuration, and receives no later entries.
    while (!cluster.status(2).voters.includes(4)) await cluster.world.pass(1);
    unreachable.add(2);
    expect(await moving).toMatchObject({ case: 'response' });
    await put(cluster, cluster.leader() ?? 4, 'a', 'new');
    await cluster.world.pass(90_000);
    for (const slot of [5, 6]) unreachable.add(slot);
    for (const slot of [2, 3]) unreachable.delete(slot);
    await cluster.world.pass(60_000);
    const { groupId } = cluster.status(4);
    const { recovery: survivor } = cluster.instance(4).member;
    expect(await cluster.world.settle(survivor.recover(groupId ?? ''))).not.toBe(null);
  });

  it('keeps one of two groups that are asked to yield to each other', async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(1);
    const survivorAt = (slot: number) => cluster.instance(slot).member.recovery;
    cluster.drop = ({ from, to }) => from !== 0 && to !== 0;
    const groups: string[] = [];
    for (const slot of [1, 2])
      groups.push((await cluster.world.settle(survivorAt(slot).recover(groupId ?? ''))) ?? '');
    cluster.drop = () => false;
    const yields = [
      survivorAt(1).yieldTo(2, groups[0] ?? ''),
      survivorAt(2).yieldTo(1, groups[1] ?? ''),
    ];
    await cluster.world.settle(Promise.all(yields));
    expect([cluster.status(1).groupId, cluster.status(2).groupId]).not.toEqual([null, null]);
  });

  it.each([
    ['while the first one is about to go on', 6_000],
    ['when it has gone on for long', 600_000],
  ])('creates one group even if a message to the first survivor is lost %s', async (_, ms) => {
    const cluster = await startCluster({ size: 5 });
    await cluster.world.pass(70_000);
    const { groupId } = cluster.status(1);
    const dead = [3, 4, 5];
    let losses = 0;
    cluster.drop = ({ to, from, path }) => {
      if (losses > 0 && path === 'birth' && from === 2 && to === 1) {
        losses -= 1;
        return true;
      }
      return dead.includes(to) || dead.includes(from);
    };
    const recover = (slot: number) => cluster.instance(slot).member.recovery.recover(groupId ?? '');
    const first = recover(1);
    await cluster.world.pass(ms);
    losses = 1;
    expect(await cluster.world.settle(recover(2))).toBe(null);
    expect([losses, await cluster.world.settle(first)]).toEqual([0, cluster.status(1).groupId]);
  });

  it("creates one group even if a message to the new group's new slot is lost", async () => {
    const cluster = await startCluster({ size: 5 });
    const { groupId } = cluster.status(1);
    const dead = [3, 4, 5];
    let losses = 0;
    cluster.drop = ({ to, from, path }) => {
      if (losses > 0 && path === 'birth' && from === 2 && to === 6) {
        losses -= 1;
        return true;
      }
      return dead.includes(to) || dead.includes(from);
    };
    const recover = (slot: number) =>
      cluster.world.settle(cluster.instance(slot).member.recovery.recover(groupId ?? ''));
    expect(await recover(1)).not.toBe(null);
    // Two founding slots have to know of the new group.
    cluster.wipe(3);
    dead.shift();
    await changeVoters(cluster, 1, [6]);
    await cluster.world.pass(10_000);
    losses = 1;
    expect([await recover(2), losses]).toEqual([null, 0]);
  });

  it('succeeds even if an earlier abandoned group has come back', async () => {
    const cluster = await startCluster();
    const unreachable = new Set([1, 3]);
    cluster.drop = ({ from, to }) => unreachable.has(from) || unreachable.has(to);
    const recover = () => {
      const { groupId } = cluster.status(2);
      return cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? ''));
    };
    expect(await recover()).not.toBe(null);
    await changeVoters(cluster, 2, [2, 4, 5]);
    unreachable.clear();
    for (const slot of [4, 5]) unreachable.add(slot);
    await cluster.world.pass(60_000);
    expect(await recover()).not.toBe(null);
  });

  it('is refused if the leader was only briefly partitioned', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from !== 0 && (from === 1 || to === 1);
    const { groupId } = cluster.status(1);
    const pending = cluster.instance(1).member.recovery.recover(groupId ?? '');
    await cluster.world.pass(3_000);
    cluster.drop = () => false;
    expect(await cluster.world.settle(pending)).toBe(null);
  });

  it("makes the new group ignore the old group's remaining members", async () => {
    const cluster = await startCluster();
    const { groupId } = cluster.status(1);
    // A recovery is refused while a quorum responds.
    expect(
      await cluster.world.settle(cluster.instance(2).member.recovery.recover(groupId ?? '')),
    ).toBe(null);
    cluster.drop = ({ from, to }) => from === 2 || (to === 2 && from !== 0);
    const { member } = cluster.instance(2);
    expect(await cluster.world.settle(member.recovery.recover('another'))).toBe(null);
    expect(await cluster.world.settle(member.recovery.recover(groupId ?? ''))).not.toBe(null);
    cluster.drop = ({ from }) => from === 2;
    await put(cluster, 2, 'a', 'new');
    // Members 1 and 3 are still a quorum of the old group, but none of its writes reach member 2.
    await sendUntilServed(cluster, putOp('a', 'old'), [1, 3]);
    await cluster.world.pass(30_000);
    expect(await get(cluster, 2, 'a')).toBe('new');
    expect(cluster.status(3).groupId).toBe(groupId);
  });
});

describe('a request to a removed member', () => {
  it('is settled without a timer, whether it was pending or arrives later', async () => {
    const cluster = await startCluster();
    const { member: group } = (
      cluster.instance(3).member as unknown as { state: { member: RunningMember } }
    ).state;
    const sendRequests = () => {
      const deadline = cluster.world.now + 3_600_000;
      return Promise.all([
        group.propose(new Uint8Array(), deadline).then(({ type }) => type),
        group.readPoint(deadline),
        group.leases.keepAlives.request([7n], deadline, cluster.world.now),
        group.waitUntil(() => false, deadline),
        group.withCore((core) => core.role),
      ]);
    };
    const early = group.waitUntil(() => false, cluster.world.now + 3_600_000);
    await changeVoters(cluster, 1, [1, 2]);
    await cluster.world.pass(10_000);
    expect([group.isStopped, await cluster.world.settle(early)]).toEqual([true, false]);
    const late = await cluster.world.settle(sendRequests());
    expect(late).toEqual(['notProposed', 'notLeader', expect.anything(), false, null]);
    // The other members have seen that it knows of its removal.
    await cluster.world.pass(60_000);
    expect(cluster.world.isQuiet).toBe(true);
  });
});
