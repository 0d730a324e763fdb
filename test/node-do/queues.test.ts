/** A member's queues: proposals, reads, messages to peers and rows to delete. */
import { describe, expect, it } from 'vitest';
import { memoryBudget } from '../../src/common/memory/budget.ts';
import { noValues } from '../../src/kv/commands/kept-values.ts';
import type { StateMachine } from '../../src/kv/state-machine.ts';
import { newCounters } from '../../src/node-do/counters.ts';
import { memberId } from '../../src/node-do/ids.ts';
import type { LocalMember } from '../../src/node-do/local-member.ts';
import { Peers } from '../../src/node-do/peers/peers.ts';
import type { Platform } from '../../src/node-do/platform.ts';
import { type Proposal, Proposals } from '../../src/node-do/queues/proposals.ts';
import { ReadQueue } from '../../src/node-do/queues/reads.ts';
import { Compactor } from '../../src/node-do/upkeep/compactor.ts';
import type { Message } from '../../src/raft/types.ts';

function proposal(bytes = 1): Proposal & { outcomes: unknown[] } {
  const outcomes: unknown[] = [];
  const settle = (outcome: unknown) => outcomes.push(outcome);
  return {
    command: new Uint8Array(bytes),
    versions: 0,
    kept: noValues,
    queuedAt: 0,
    proposed: false,
    settle,
    outcomes,
  };
}

describe('proposals', () => {
  it('wait in a queue that is bounded in number', () => {
    const many = new Proposals();
    for (let n = 0; n < 4_096; n += 1) expect(many.enqueue(proposal())).toBe(true);
    expect(many.enqueue(proposal())).toBe(false);
  });

  it('share a part of the memory budget with the queues of other members', () => {
    const queues = Array.from({ length: 4 }, () => new Proposals());
    const item = proposal(15_000);
    for (let n = 0; n < 4_096; n += 1) for (const queue of queues) queue.enqueue(item);
    const bytes = queues.reduce((sum, { size }) => sum + size * item.command.length, 0);
    const budget = memoryBudget();
    expect(bytes).toBeLessThan(budget.bytes / 4 + 4 * item.command.length);
    expect(budget.heldBytes).toBe(bytes);
    expect(new Proposals().enqueue(proposal(1024 * 1024))).toBe(true);
    for (const queue of queues) queue.failQueue();
    expect(budget.heldBytes).toBe(1024 * 1024);
  });

  it.each([
    ['withdrawn', (proposals: Proposals, item: Proposal) => proposals.withdraw(item)],
    ['failed', (proposals: Proposals) => proposals.failQueue()],
  ])('that are %s free their room', (_, end) => {
    const proposals = new Proposals();
    for (let n = 0; n < 40; n += 1) {
      const item = proposal(1024 * 1024);
      proposals.enqueue(item);
      end(proposals, item);
    }
    expect([proposals.enqueue(proposal()), proposals.enqueue(proposal())]).toEqual([true, true]);
  });

  it('are sent alone if they are large, because only then can they be applied in parts', () => {
    const proposals = new Proposals();
    const heavy = (versions: number) => ({ ...proposal(), versions });
    const queue = [3_000, 2_000, 1, 100_000].map(heavy);
    for (const item of queue) proposals.enqueue(item);
    expect(proposals.takeForFlush()).toEqual(queue.slice(0, 2));
    expect(proposals.takeForFlush()).toEqual(queue.slice(2, 3));
    expect(proposals.takeForFlush()).toEqual(queue.slice(3));
  });

  it('rewrite no more stored values than one entry may, even if those were just put', () => {
    const proposals = new Proposals();
    const MiB = 1024 * 1024;
    const keeping = (count: number, bytes: number) => ({ ...proposal(), kept: { count, bytes } });
    expect(proposals.enqueue(keeping(60, 60 * MiB))).toBe(true);
    expect(proposals.enqueue(keeping(60, 60 * MiB))).toBe(false);
    expect(proposals.enqueue(keeping(60, 60))).toBe(true);
    expect(proposals.enqueue(proposal(MiB))).toBe(true);
    expect(proposals.enqueue(keeping(60, 60))).toBe(false);
    expect(proposals.enqueue(keeping(1, 1))).toBe(true);
    proposals.track(1, 1, proposals.takeForFlush(), 0);
    expect(proposals.enqueue(keeping(60, 60 * MiB))).toBe(false);
    proposals.failQueue();
    expect(proposals.enqueue(keeping(60, 60 * MiB))).toBe(true);
  });

  it('that the core rejected return to the front of the queue, and count against its bound', () => {
    const proposals = new Proposals();
    const [first, second] = [proposal(400_000), proposal(400_000)];
    for (const item of [first, second]) proposals.enqueue(item);
    const batch = proposals.takeForFlush();
    expect(batch).toEqual([first]);
    proposals.putBack(batch, 1);
    expect(proposals.takeForFlush()).toEqual([first]);
  });

  it('that the core had no room for are not offered again before something is committed', () => {
    const proposals = new Proposals();
    const item = proposal();
    proposals.enqueue(item);
    proposals.putBack(proposals.takeForFlush(), 2);
    const longAfter = item.queuedAt + 60_000;
    expect(proposals.flushAt(2, longAfter)).toBe(null);
    expect(proposals.flushAt(1, longAfter)).not.toBe(null);
  });

  it('in one entry each get their own result, and their timings', () => {
    const proposals = new Proposals();
    const batch = [proposal(), proposal()];
    const { queuedAt } = batch[0] as Proposal;
    proposals.track(3, 1, batch, queuedAt + 2);
    const entry = { index: 3, term: 1, payload: { type: 'noop' } } as const;
    proposals.leftCommitted(entry, queuedAt + 5);
    proposals.leftCommitted(entry, queuedAt + 7);
    proposals.settle(3, 1, ['first', 'second'], queuedAt + 9);
    const times = { queueMs: 2, applyMs: 4 };
    expect(batch.map(({ outcomes }) => outcomes)).toEqual(
      [0, 1].map((at) => [{ type: 'applied', at, results: ['first', 'second'], ...times }]),
    );
  });

  it('that a snapshot has skipped have an unknown outcome, while later ones keep waiting', () => {
    const proposals = new Proposals();
    const [skipped, behind] = [proposal(), proposal()];
    proposals.track(3, 1, [skipped], 0);
    proposals.track(4, 1, [behind], 0);
    proposals.abandon(3);
    expect([skipped.outcomes, behind.outcomes]).toEqual([[{ type: 'unknown' }], []]);
  });

  it('that an entry of a later term has replaced have an unknown outcome', () => {
    const proposals = new Proposals();
    const [early, late] = [proposal(), proposal()];
    proposals.track(7, 1, [early], 0);
    proposals.appended([{ index: 7, term: 1, payload: { type: 'noop' } }]);
    proposals.track(7, 3, [late], 0);
    proposals.settle(7, 3, [], 0);
    expect(early.outcomes).toEqual([{ type: 'unknown' }]);
    expect(late.outcomes).toMatchObject([{ type: 'applied' }]);
  });

  it('that never reached the core were not proposed', () => {
    const proposals = new Proposals();
    const item = proposal();
    proposals.enqueue(item);
    proposals.failQueue();
    expect(item.outcomes).toEqual([{ type: 'notProposed' }]);
  });
});

describe('reads', () => {
  function queueWithOneRead() {
    const reads = new ReadQueue();
    const outcomes: string[] = [];
    const enqueue = () =>
      reads.enqueue({ queuedAt: 0, settle: (outcome) => outcomes.push(outcome) });
    enqueue();
    return { reads, outcomes, enqueue };
  }

  it('that are confirmed wait until their index is applied', () => {
    const { reads, outcomes } = queueWithOneRead();
    reads.confirm(reads.takeForFlush(0, 0), 5, 1);
    reads.settleUpTo(4);
    expect(outcomes).toEqual([]);
    reads.settleUpTo(5);
    expect(outcomes).toEqual(['ready']);
  });

  it('that are confirmed but withdrawn are not kept', () => {
    const reads = new ReadQueue();
    const waiting = () => (reads as unknown as { confirmed: unknown[] }).confirmed.length;
    for (let n = 0; n < 100; n += 1) {
      const read = { queuedAt: n, settle: () => {} };
      reads.enqueue(read);
      reads.confirm(reads.takeForFlush(n, n), 5, n);
      // The read's index is never applied here, and its client times out.
      reads.settleUpTo(4);
      expect(waiting()).toBe(1);
      reads.withdraw(read);
      reads.settleUpTo(4);
      expect(waiting()).toBe(0);
    }
  });

  it('are settled exactly once, whatever happens to them', () => {
    const { reads, outcomes, enqueue } = queueWithOneRead();
    reads.drop(reads.takeForFlush(0, 0));
    enqueue();
    reads.failQueue();
    enqueue();
    reads.confirm(reads.takeForFlush(0, 0), 5, 1);
    enqueue();
    reads.abandon();
    expect(outcomes).toEqual(Array(4).fill('notLeader'));
  });
});

describe('calls to peers', () => {
  /**
   * Sets up peers at slots 2 to 9, whose calls the test completes. Those from `learnersFrom` on are
   * learners.
   */
  function setUpPeers(learnersFrom = 10) {
    const calls: { place: number; count: number; end: (hasReply: boolean) => void }[] = [];
    const unresponsive: number[] = [];
    const platform = {
      now: () => 0,
      depth: () => 0,
      sharedLink: () => null,
      call: (slot: number, _: string, body: Uint8Array) =>
        new Promise<Uint8Array>((resolve, reject) => {
          const end = (hasReply: boolean) =>
            hasReply ? resolve(body) : reject(new Error('silence'));
          calls.push({ place: slot, count: body.length, end });
        }),
    } as unknown as Platform;
    const peers = new Peers(platform, newCounters(), {
      encode: (_, messages) => new Uint8Array(messages.length),
      onResponse: () => {},
      onUnreachable: (peer) => unresponsive.push(Number(peer[0])),
      group: () => ({
        others: 4,
        otherVoters: Math.min(4, learnersFrom - 2),
        repliesNeeded: 2,
        isVoter: (id) => Number(id[0]) < learnersFrom,
      }),
    });
    const send = (...slots: number[]) =>
      peers.send(slots.map((slot) => ({ to: memberId(slot, 'x') }) as Message));
    return { calls, silent: unresponsive, send };
  }

  it('are six at a time at most, however many peers there are', async () => {
    const { calls, send } = setUpPeers();
    send(2, 3, 4, 5, 6, 7, 8, 9);
    expect(calls.map(({ place: slot }) => slot)).toEqual([2, 3, 4, 5, 6, 7]);
    calls[0]?.end(true);
    await new Promise(setImmediate);
    expect(calls.at(-1)?.place).toBe(8);
    expect(calls.length).toBe(7);
  });

  it('that complete make room for queued messages, which are sent together', async () => {
    const { calls, send } = setUpPeers();
    for (let n = 0; n < 5; n += 1) send(2);
    calls[0]?.end(true);
    await new Promise(setImmediate);
    expect(calls.map(({ count }) => count)).toEqual([1, 1, 3]);
  });

  it('that fail are reported, and are retried one at a time', async () => {
    const { calls, silent: unresponsive, send } = setUpPeers();
    send(2);
    calls[0]?.end(false);
    await new Promise(setImmediate);
    expect(unresponsive).toEqual([2]);
    send(2);
    send(2);
    expect(calls.length).toBe(2);
  });

  it('that did not reply are made three at a time, in rotation', async () => {
    const { calls, send } = setUpPeers();
    const end = async (from: number) => {
      for (const call of calls.slice(from)) call.end(false);
      await new Promise(setImmediate);
    };
    send(2, 3, 4, 5, 6, 7);
    await end(0);
    send(2, 3, 4, 5, 6, 7);
    expect(calls.slice(6).map(({ place: slot }) => slot)).toEqual([2, 3, 4]);
    send(2, 3, 4, 5, 6, 7);
    await end(6);
    expect(calls.slice(9).map(({ place: slot }) => slot)).toEqual([5, 6, 7]);
    // A responsive peer still gets a call.
    send(8);
    expect(calls.at(-1)?.place).toBe(8);
  });

  it('that are learners leave calls to the voters', () => {
    const { calls, send } = setUpPeers(4);
    send(4, 5, 6, 7, 8, 9);
    expect(calls.length).toBe(4);
    send(2, 3);
    expect(calls.slice(4).map(({ place: slot }) => slot)).toEqual([2, 3]);
  });

  it('that are unresponsive learners leave a call for responsive ones', async () => {
    const { calls, send } = setUpPeers(6);
    send(6, 7, 8);
    for (const call of calls) call.end(false);
    await new Promise(setImmediate);
    send(6, 7, 8);
    expect(calls.slice(3).map(({ place: slot }) => slot)).toEqual([6, 7]);
    send(9);
    expect(calls.at(-1)?.place).toBe(9);
  });
});

describe('rows to delete', () => {
  it('are no longer deleted once the member has stopped, even midway', async () => {
    let steps = 0;
    const machine = {
      compactionPending: () => steps < 5,
      clearPending: () => false,
      isPacked: true,
      compactStep: () => {
        steps += 1;
      },
      saveProgress: () => {},
    } as unknown as StateMachine;
    const platform = {
      yieldTurn: () => Promise.resolve(),
      transaction: (work: () => void) => work(),
      databaseBytes: () => 0,
    } as unknown as Platform;
    const group = {
      machine,
      counters: newCounters(),
      get isStopped() {
        return steps >= 2;
      },
      runEmptyTurn: () => {},
    } as unknown as LocalMember;
    new Compactor(platform, group).afterTurn();
    await new Promise(setImmediate);
    expect(steps).toBe(2);
  });

  it('notify the member when they are gone, because it may then need its alarm', async () => {
    let left = 3;
    const machine = {
      compactionPending: () => left > 0,
      clearPending: () => false,
      isPacked: true,
      compactStep: () => {
        left -= 1;
      },
      saveProgress: () => {},
    } as unknown as StateMachine;
    const platform = {
      yieldTurn: () => Promise.resolve(),
      transaction: (work: () => void) => work(),
      databaseBytes: () => 0,
    } as unknown as Platform;
    const notifications: boolean[] = [];
    const runEmptyTurn = () => notifications.push(compactor.isBusy);
    const group = {
      machine,
      counters: newCounters(),
      isStopped: false,
      runEmptyTurn,
    } as unknown as LocalMember;
    const compactor = new Compactor(platform, group);
    compactor.afterTurn();
    await new Promise(setImmediate);
    expect(notifications).toEqual([false]);
  });
});
