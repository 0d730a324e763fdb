/** The hash check finds members whose state has diverged, and reports no others as corrupt. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { AlarmType } from '../../src/common/gen/maintenance_pb.js';
import { HistoryHashSchema, MemberReplySchema } from '../../src/common/gen/member_pb.js';
import { BirthQuestionSchema } from '../../src/common/gen/peer_pb.js';
import type { SqlValue } from '../../src/kv/common/sql.ts';
import { StateMachine } from '../../src/kv/state-machine.ts';
import type { Version } from '../../src/kv/storage/version.ts';
import { memberId } from '../../src/node-do/ids.ts';
import type { Platform } from '../../src/node-do/platform.ts';
import { trustedDigest } from '../../src/node-do/upkeep/hash-check.ts';
import { Hashing } from '../../src/node-do/upkeep/hashing.ts';
import type { Cluster } from '../sim/cluster.ts';
import {
  changeValue,
  isKnownAsDamaged,
  revisionsPerHashCheck,
  snapshotTuning,
  damageTuning as tuning,
} from '../sim/damage.ts';
import {
  birthQuestion,
  compactOp,
  put,
  putOp,
  sendUntilServed,
  startCluster,
} from '../sim/support.ts';
import { Random } from '../support/random.ts';
import { scaled } from '../support/settings.ts';
import { falsify } from '../support/stored-versions.ts';

const corrupt = (cluster: Cluster, slot: number, rev = 2, byte = 0) =>
  falsify(cluster.sql(slot), rev, { value: Uint8Array.of(byte) });

/**
 * Lists `CORRUPT slot` for each alarm in the state of `at`, and `stopped slot` for each damaged
 * member.
 */
function alarms(cluster: Cluster, at: number): string[] {
  const slots = new Map([1, 2, 3].map((slot) => [cluster.status(slot).memberId, slot]));
  const { raised } = StateMachine.open(cluster.sql(at)).alarms;
  const stopped = [1, 2, 3].filter((slot) => isKnownAsDamaged(cluster, slot));
  const named = raised.map(
    ({ alarm, memberID }) => `${AlarmType[alarm]} ${slots.get(String(memberID)) ?? '?'}`,
  );
  return [...named, ...stopped.map((slot) => `stopped ${slot}`)];
}

/** Writes past the next multiple of the interval, and waits until the group is idle. */
async function passHashCheck(cluster: Cluster): Promise<void> {
  for (let n = 0; n < revisionsPerHashCheck; n += 1) await put(cluster, 1, `k${n}`, 'v');
  await cluster.world.pass(5_000);
}

const hashRequests = ({ traffic }: Cluster): number =>
  traffic.filter(({ from, path }) => from > 0 && path === 'client').length;

/** Rewrites a reply as if its member used another hash algorithm. */
function withOtherAlgorithm(replyBytes: Uint8Array): Uint8Array {
  const reply = fromBinary(MemberReplySchema, replyBytes);
  if (reply.outcome.case !== 'response') return replyBytes;
  const hash = fromBinary(HistoryHashSchema, reply.outcome.value);
  hash.algorithm += 1;
  reply.outcome.value = toBinary(HistoryHashSchema, hash);
  return toBinary(MemberReplySchema, reply);
}

describe('the periodic hash check', () => {
  it('blocks writes if a diverged member ignores the request to stop', async () => {
    const cluster = await startCluster({ tuning });
    corrupt(cluster, 2);
    const deliver = cluster.deliver.bind(cluster);
    // Version 0.2.0 ignores the field.
    cluster.deliver = (from, to, path, body, ...rest) =>
      deliver(from, to, path, path === 'birth' ? birthQuestion : body, ...rest);
    await passHashCheck(cluster);
    for (const at of [1, 2, 3]) expect(alarms(cluster, at)).toEqual(['CORRUPT 2']);
    const { outcome } = await cluster.world.settle(cluster.request(1, putOp('a', '2')));
    expect(outcome.case === 'failure' && outcome.value.error).toBe('Corrupt');
  });

  it.each<Partial<Version> | null>([
    { value: Uint8Array.of(0) },
    { key: Uint8Array.of(0) },
    { created: 1 },
    { version: 99 },
    { lease: '7' },
    { isReplaced: true },
    null,
  ])('finds a version that a member has stored differently: %j', async (change) => {
    const cluster = await startCluster({ tuning });
    await passHashCheck(cluster);
    await passHashCheck(cluster);
    await put(cluster, 1, 'late', 'v');
    await cluster.world.pass(5_000);
    expect(alarms(cluster, 1)).toEqual([]);
    falsify(cluster.sql(2), cluster.status(1).revision, change);
    cluster.stop(2);
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual(['stopped 2']);
  });

  it('finds a packed row that a member writes differently', async () => {
    const cluster = await startCluster({ tuning: { revisionsPerHashCheck: 300 } });
    const sql = cluster.sql(2);
    const { run } = sql;
    const falsified = (data: SqlValue) =>
      data instanceof Uint8Array ? data.map((byte) => (byte === 0x76 ? 0x77 : byte)) : data;
    sql.run = (query, ...data) =>
      run.call(sql, query, ...(query.includes('kv_history') ? data.map(falsified) : data));
    const puts = Array.from({ length: 300 }, (_, n) => cluster.request(1, putOp(`k${n}`, 'v')));
    await cluster.world.settle(Promise.all(puts));
    await cluster.world.pass(5_000);
    expect(alarms(cluster, 1)).toEqual(['stopped 2']);
  });

  it('does not reread a row within the same instance', async () => {
    const cluster = await startCluster({ tuning });
    await passHashCheck(cluster);
    await put(cluster, 1, 'late', 'v');
    await cluster.world.pass(5_000);
    const { revision } = cluster.status(1);
    corrupt(cluster, 2, revision);
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual([]);
  });

  it('reports every follower as corrupt if all hashes differ', async () => {
    const cluster = await startCluster({ tuning });
    corrupt(cluster, 2);
    corrupt(cluster, 3, 2, 0x11);
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual(['CORRUPT 2', 'CORRUPT 3']);
  });

  it('queries each follower once per interval, and never while idle', async () => {
    const cluster = await startCluster({ tuning });
    await passHashCheck(cluster);
    const before = hashRequests(cluster);
    expect(before).toBeGreaterThanOrEqual(2);
    // One request starts the hashing, and the next one gets the result.
    expect(before).toBeLessThanOrEqual(6);
    await cluster.world.pass(600_000);
    expect(hashRequests(cluster)).toBe(before);
    for (const slot of [1, 2, 3]) expect(cluster.status(slot).atRest).toBe(true);
    await put(cluster, 1, 'k', 'v');
    await cluster.world.pass(5_000);
    expect(hashRequests(cluster)).toBe(before);
    expect(alarms(cluster, 1)).toEqual([]);
  });

  it('does not compare members that use different hash algorithms', async () => {
    const cluster = await startCluster({ tuning });
    corrupt(cluster, 2);
    const deliver = cluster.deliver.bind(cluster);
    cluster.deliver = async (...call) => {
      const [from, to, path] = call;
      const replyBytes = await deliver(...call);
      return from === 1 && to === 2 && path === 'client'
        ? withOtherAlgorithm(replyBytes)
        : replyBytes;
    };
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual([]);
  });

  it('proceeds while a member is unreachable, and the group becomes idle', async () => {
    const cluster = await startCluster({ tuning });
    corrupt(cluster, 2);
    cluster.drop = ({ from, to }) => from === 3 || to === 3;
    await passHashCheck(cluster);
    await cluster.world.pass(120_000);
    expect(cluster.status(1).atRest).toBe(true);
    // The two reachable members have no majority, so the leader's hash wins.
    expect(alarms(cluster, 1)).toEqual(['CORRUPT 2']);
  });

  it('does not run merely because an instance starts', async () => {
    const cluster = await startCluster({ tuning });
    for (let n = 0; n < revisionsPerHashCheck; n += 1) await put(cluster, 1, 'k', 'v');
    await cluster.world.pass(5_000);
    const before = hashRequests(cluster);
    cluster.evictIdle();
    await put(cluster, 1, 'k', 'v');
    await cluster.world.pass(5_000);
    expect(hashRequests(cluster)).toBe(before);
  });
});

describe('rule 18: a founding member that installs a snapshot', () => {
  async function sendSnapshotToThird(cluster: Cluster): Promise<void> {
    cluster.refuse = ({ from, to }) => from === 3 || to === 3;
    for (let n = 0; n < 10; n += 1) {
      await put(cluster, 1, `s${n}`, 'v');
      await cluster.world.pass(20_000);
    }
    cluster.refuse = () => false;
    await put(cluster, 1, 'last', 'v');
    await cluster.world.pass(20_000);
    cluster.stop(3);
  }

  it('does not help its source to outvote the sound member', { tags: 'long' }, async () => {
    const cluster = await startCluster({ tuning: snapshotTuning });
    changeValue(cluster, 1);
    await sendSnapshotToThird(cluster);
    // The verdict of a check from before the snapshot arrives late.
    const agreement = { incarnation: cluster.status(3).incarnation ?? '', revision: 2n };
    const query = create(BirthQuestionSchema, { agreement });
    cluster.instance(3).member.onBirth(toBinary(BirthQuestionSchema, query));
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual(['CORRUPT 2']);
  });

  it('does not become a witness in a check that misses a voter', { tags: 'long' }, async () => {
    const cluster = await startCluster({ tuning: snapshotTuning });
    changeValue(cluster, 1);
    await sendSnapshotToThird(cluster);
    cluster.refuse = ({ to, path }) => to === 2 && path === 'client';
    await passHashCheck(cluster);
    cluster.refuse = () => false;
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual(['CORRUPT 2']);
  });

  it('is a witness again after a check that finds all voters equal', { tags: 'long' }, async () => {
    const cluster = await startCluster({ tuning: snapshotTuning });
    await sendSnapshotToThird(cluster);
    await passHashCheck(cluster);
    cluster.stop(3);
    changeValue(cluster, 2);
    await passHashCheck(cluster);
    expect(alarms(cluster, 1)).toEqual(['stopped 2']);
  });
});

it('any number of hashes can be computed one after another', async () => {
  const hashing = new Hashing({ yieldTurn: async () => {} } as unknown as Platform);
  function* begin() {
    yield;
    return 1;
  }
  for (let n = 0; n < 20; n += 1)
    expect(await hashing.run(begin, () => true)).toEqual({ type: 'done', value: 1 });
});

it('no member is reported as corrupt during restarts, leader changes and compactions', {
  tags: ['long', 'scaled'],
}, async () => {
  for (let seed = 1; seed <= scaled(8); seed += 1) {
    const random = new Random(seed);
    const cluster = await startCluster({ tuning, seed });
    let checks = 0;
    for (let n = 0; n < 150; n += 1) {
      await sendUntilServed(cluster, putOp(`k${random.integer(1, 9)}`, String(n)));
      const { revision, compactRevision } = cluster.status(cluster.leader() ?? 1);
      if (random.next() < 0.1 && revision - 5 > compactRevision)
        await sendUntilServed(cluster, compactOp(revision - random.integer(1, 4), false));
      if (random.next() < 0.08) cluster.stop(random.integer(1, 3));
      if (random.next() < 0.2) await cluster.world.pass(random.integer(1, 400));
      checks = hashRequests(cluster);
    }
    await cluster.world.pass(70_000);
    expect(checks).toBeGreaterThan(0);
    for (const at of [1, 2, 3]) expect(alarms(cluster, at)).toEqual([]);
  }
});

describe('rule 18: the digest that outvotes the others', () => {
  const ids = (count: number, first = 1) =>
    Array.from({ length: count }, (_, at) => memberId(first + at, 'a'));
  // Each letter is a member's digest, in upper case for a witness. Learners follow the voters.
  it.each([
    ['ABA', 3, 'a'],
    ['ABB', 3, 'b'],
    ['aBB', 3, 'b'],
    ['ABa', 3, null],
    ['Aba', 3, null],
    ['AB', 3, null],
    ['ABC', 3, null],
    ['AB', 2, null],
    ['ABB', 5, null],
    ['ABBb', 5, 'b'],
    ['AABBb', 5, null],
    ['AaaBB', 5, null],
    ['Abb', 1, null],
    ['AAb', 1, null],
    ['ABBAA', 3, 'b'],
  ])('of %s with %i voters is %s', (letters, count, expected) => {
    const found = new Map(
      [...letters].map((letter, at) => {
        const digest = letter.toLowerCase();
        return [memberId(at + 1, 'a'), { digest, isWitness: letter !== digest }];
      }),
    );
    const learners = ids(Math.max(0, letters.length - count), count + 1);
    expect(trustedDigest(found, { voters: ids(count), outgoing: [], learners })).toBe(expected);
  });
});
