/**
 * Situations in which a group could get stuck (docs/decisions/core.md). Each ends within a bound of
 * virtual time, without an unnecessary election. The one-way latency is 1 ms.
 */
import { describe, expect, it } from 'vitest';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import { defaultSettings } from '../../src/raft/settings.ts';
import { Cluster } from '../sim/cluster.ts';
import { get, getOp, put, putOp, sendUntilServed, valueIn } from '../sim/support.ts';

const { checkTimeoutMs, electionTimeoutMs, staggerMs } = defaultSettings;
/** A few round trips, and the host's turns between them. */
const roundsMs = 50;
/**
 * The time until even the last-ranked member has abandoned an unresponsive leader, and another is
 * elected.
 */
const replacedMs = checkTimeoutMs + 2 * staggerMs + roundsMs;

async function startCluster(): Promise<Cluster> {
  const cluster = new Cluster({ size: 3 });
  await put(cluster, 1, 'a', '1');
  await cluster.world.pass(1_000);
  return cluster;
}

const suspicion: Partial<MemberRequest> = { suspectTerm: 1n };

function isolate(cluster: Cluster, slot: number): void {
  cluster.drop = ({ from, to }) => from === slot || to === slot;
}

const terms = (cluster: Cluster, ...slots: number[]) =>
  slots.map((slot) => cluster.status(slot).term);

/** Returns how many milliseconds a write through `slot` takes, whether served there or relayed. */
async function servedWithin(cluster: Cluster, slot: number): Promise<number> {
  const sentAt = cluster.world.now;
  const reply = await cluster.world.settle(cluster.request(slot, putOp('a', 'next'), suspicion));
  expect(reply.outcome.case).toBe('response');
  return cluster.world.now - sentAt;
}

const conditions = ['awake', 'asleep', 'dead', 'silent'] as const;
type Condition = (typeof conditions)[number];

/** Every combination of conditions for members 1 to 3 in which a majority is alive. */
const groupsWithMajority = conditions
  .flatMap((first) =>
    conditions.flatMap((second) => conditions.map((third) => [first, second, third])),
  )
  .filter((group) => group.filter(isAlive).length >= 2);

function isAlive(condition: Condition): boolean {
  return condition === 'awake' || condition === 'asleep';
}

/** `asleep` is a member that the platform has evicted: the next call wakes it. */
function applyConditions(cluster: Cluster, group: readonly Condition[]): void {
  const at = (condition: Condition) => (slot: number) => group[slot - 1] === condition;
  group.forEach((condition, n) => {
    if (condition === 'asleep' || condition === 'dead') cluster.stop(n + 1);
  });
  cluster.refuse = ({ to }) => at('dead')(to);
  cluster.drop = ({ from, to }) => [from, to].some(at('silent'));
}

describe('a group with a live majority', () => {
  it('serves a write at each live member, whichever others are awake, evicted, dead or unresponsive', {
    tags: 'long',
  }, async () => {
    for (const group of groupsWithMajority)
      for (const slot of [1, 2, 3].filter((at) => isAlive(group[at - 1] ?? 'dead')))
        for (const isIdle of [true, false]) {
          const cluster = await startCluster();
          if (!isIdle) await put(cluster, 1, 'a', '2');
          applyConditions(cluster, group);
          const label = `${group} at ${slot}${isIdle ? '' : ', right after a write'}`;
          expect(await servedWithin(cluster, slot), label).toBeLessThanOrEqual(2 * replacedMs);
        }
  });
});

describe('a group whose leader is lost', () => {
  it('accepts writes again even if the suspicion reaches the member with the shorter log', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ to }) => to === 3;
    await put(cluster, 1, 'a', '2');
    await cluster.world.pass(1_000);
    isolate(cluster, 1);
    // Member 3's campaign is refused, and member 2 then runs its own check.
    expect(await servedWithin(cluster, 3)).toBeLessThanOrEqual(2 * replacedMs);
    expect(cluster.leader() === 2 || cluster.status(2).role === 'leader').toBe(true);
    expect(cluster.status(3).term).toBe(2);
  });

  it('keeps an acknowledged write that its followers did not know to be committed', async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    cluster.stop(1, 'lost');
    cluster.refuse = ({ to }) => to === 1;
    expect(cluster.status(2).revision).toBe(2);
    const sentAt = cluster.world.now;
    const read = await cluster.world.settle(cluster.request(2, getOp('a'), suspicion));
    expect(valueIn(read)).toBe('2');
    expect(cluster.world.now - sentAt).toBeLessThanOrEqual(2 * replacedMs);
    expect(await servedWithin(cluster, 2)).toBeLessThanOrEqual(roundsMs);
  });

  it("elects another if the leader's storage was wiped, whether its slot is down or back and empty", async () => {
    for (const isBack of [false, true])
      for (const slot of [2, 3]) {
        const cluster = await startCluster();
        cluster.wipe(1);
        if (!isBack) cluster.refuse = ({ to }) => to === 1;
        expect(await servedWithin(cluster, slot)).toBeLessThanOrEqual(2 * replacedMs);
        expect(terms(cluster, 2, 3)).toEqual([2, 2]);
      }
  });

  it('elects one leader if two members suspect at once', async () => {
    const cluster = await startCluster();
    isolate(cluster, 1);
    const sentAt = cluster.world.now;
    const pending = [2, 3].map((slot) => cluster.request(slot, putOp('a', `${slot}`), suspicion));
    const replies = await cluster.world.settle(Promise.all(pending));
    expect(replies.map(({ outcome }) => outcome.case)).toEqual(['response', 'response']);
    expect(cluster.world.now - sentAt).toBeLessThanOrEqual(replacedMs);
    expect(terms(cluster, 2, 3)).toEqual([2, 2]);
  });
});

describe('a member whose group is lost', () => {
  it('becomes idle despite an uncommitted tail, because its keep-alive alarm finds no new work', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    await put(cluster, 1, 'a', '2');
    for (const slot of [1, 3]) cluster.stop(slot, 'lost');
    cluster.refuse = ({ to }) => to !== 2;
    const { lastIndex, commitIndex } = cluster.status(2);
    expect(lastIndex).toBeGreaterThan(commitIndex);
    await cluster.world.pass(20 * 60_000);
    cluster.traffic.length = 0;
    await cluster.world.pass(10 * 60_000);
    // One repair alarm raises six suspicions of ten seconds each, with two rounds to two peers per
    // second.
    expect(cluster.traffic.length).toBeLessThan(6 * 10 * 2 * 2);
  });
});

describe('a group whose leader is alive', () => {
  it('serves a router that is cut off from it, by a relay and without an election', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from, to }) => from === 0 && to === 1;
    expect(await servedWithin(cluster, 2)).toBeLessThanOrEqual(roundsMs);
    expect(cluster.status(1)).toMatchObject({ role: 'leader', term: 1, revision: 3 });
  });

  it('replaces the leader if its own calls are lost, although it still replies', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    const sentAt = cluster.world.now;
    const reply = await cluster.world.settle(
      cluster.request(1, putOp('a', '2'), { timeoutMs: 2 * electionTimeoutMs }),
    );
    expect(reply.outcome.case).not.toBe('response');
    await cluster.world.settle(cluster.request(2, putOp('a', '3'), suspicion));
    expect(cluster.world.now - sentAt).toBeLessThanOrEqual(2 * electionTimeoutMs + replacedMs);
    cluster.drop = () => false;
    expect(valueIn(await sendUntilServed(cluster, getOp('a')))).toBe('3');
  });

  it('wakes after a deploy in one round, at whatever member the first write arrives', async () => {
    for (const slot of [1, 2, 3]) {
      const cluster = await startCluster();
      cluster.stopAll();
      expect(await servedWithin(cluster, slot)).toBeLessThanOrEqual(roundsMs);
      expect(terms(cluster, 1, 2, 3)).toEqual([1, 1, 1]);
    }
  });

  it('resends the final commit index, or has followers request it, if the notice is lost', async () => {
    for (const isEvicted of [false, true]) {
      const cluster = await startCluster();
      await put(cluster, 1, 'a', '2');
      cluster.drop = ({ from }) => from === 1;
      await cluster.world.pass(defaultSettings.commitNoticeMs + 10);
      if (isEvicted) cluster.stop(1);
      cluster.drop = () => false;
      await cluster.world.pass(2 * electionTimeoutMs + roundsMs);
      for (const slot of [2, 3]) expect(cluster.status(slot).revision).toBe(3);
      expect(await servedWithin(cluster, 1)).toBeLessThanOrEqual(roundsMs);
      expect(terms(cluster, 1, 2, 3)).toEqual([1, 1, 1]);
      expect(await get(cluster, 1, 'a')).toBe('next');
    }
  });
});
