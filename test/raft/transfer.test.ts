/** Leadership transfer (thesis 3.10, src/control/members/README.md). */
import { describe, expect, it } from 'vitest';
import { defaultSettings } from '../../src/raft/settings.ts';
import type { MemberId, Message } from '../../src/raft/types.ts';
import { Group, groupLedBy } from './support/group.ts';
import { vote, voteReply } from './support/messages.ts';
import { groupWith } from './support/roles.ts';

const { electionTimeoutMs, offerAfterMs } = defaultSettings;

function leaders(group: Group): string {
  return group.ids.filter((id) => group.core(id).role === 'leader').join('');
}

function timeoutNow(to: string, term: number, from = 'A'): Message {
  const route = { from: from as MemberId, to: to as MemberId };
  return { ...route, boot: 9, term, type: 'timeoutNow' };
}

/** A group whose leader has written, so that it knows that every member can apply the log. */
function activeGroup(voters = 'ABC', learners = ''): Group {
  const group = groupLedBy('A', { voters, learners });
  group.propose('A', 'before');
  group.pass(1_000);
  group.sent = [];
  return group;
}

describe('a leadership transfer', () => {
  it('to an up-to-date voter takes one election without a pre-vote, and can be reversed', () => {
    const group = activeGroup();
    expect(group.transfer('A', 'B')).toBe('ok');
    group.settle();
    expect([leaders(group), group.core('B').term]).toEqual(['B', 2]);
    expect(group.sent.some(({ type }) => type === 'preVote')).toBe(false);
    group.pass(1_000);
    expect(group.transfer('B', 'A')).toBe('ok');
    group.settle();
    expect([leaders(group), group.core('A').term]).toEqual(['A', 3]);
    group.propose('A', 'after');
    group.pass(1_000);
    for (const id of group.ids) expect(group.logOf(id)).toBe('1: 1:before 2: 3: 3:after');
    expect(group.isIdle).toBe(true);
  });

  it('is not blocked by voters in recent contact with the old leader (canonical/raft 203)', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.propose('A');
    group.settle();
    group.transfer('A', 'B');
    group.settle();
    expect(leaders(group)).toBe('B');
  });

  it.each([
    ['B', 'C', 'notLeader'],
    ['A', 'D', 'notVoter'],
    ['A', 'X', 'notVoter'],
  ])('at %s to %s is refused: %s', (at, to, reason) => {
    const group = activeGroup('ABC', 'D');
    expect(group.transfer(at, to)).toBe(reason);
    group.settle();
    expect(leaders(group)).toBe('A');
    expect(group.sent).toEqual([]);
  });

  it('to one that cannot apply is refused', () => {
    const group = activeGroup();
    group.standDown('B');
    group.propose('A');
    group.settle();
    expect(group.transfer('A', 'B')).toBe('cannotApply');
  });

  it('to one that lags waits until it holds everything', () => {
    const group = groupLedBy('A');
    group.isolate('B');
    group.propose('A', 'missed');
    group.pass(60_000);
    group.heal();
    group.sent = [];
    group.transfer('A', 'B');
    expect(group.sent.some(({ type }) => type === 'timeoutNow')).toBe(false);
    group.settle();
    expect(leaders(group)).toBe('B');
    expect(group.logOf('B')).toBe('1: 1:missed 2:');
  });

  it('by a resumed leader waits for its withheld proposals', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.pass(60_000);
    group.restart('A');
    group.propose('A', 'withheld');
    group.transfer('A', 'B');
    // B holds all of the log, but there is no quorum yet that would let the leader add to it.
    group.settle(({ from, to }) => from === 'B' || to === 'B');
    group.settle();
    expect(leaders(group)).toBe('B');
    expect(group.logOf('B')).toBe('1: 1:withheld 2:');
  });

  it('rejects proposals until it ends', () => {
    const group = activeGroup();
    group.isolate('B');
    group.transfer('A', 'B');
    expect(group.propose('A')).toEqual({ ok: false, reason: 'transferring' });
    expect(group.core('A').isTransferring).toBe(true);
    group.pass(electionTimeoutMs);
    expect(group.core('A').isTransferring).toBe(false);
    expect(group.propose('A').ok).toBe(true);
  });

  it('is aborted after an election timeout, and the leader continues', () => {
    const group = activeGroup();
    group.loses = ({ type }) => type === 'timeoutNow';
    group.transfer('A', 'B');
    group.pass(electionTimeoutMs - 1);
    expect(group.core('A').isTransferring).toBe(true);
    group.pass(1);
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1, isTransferring: false });
    group.pass(10_000);
    expect(leaders(group)).toBe('A');
    expect(group.isIdle).toBe(true);
  });

  it('to the leader itself changes nothing', () => {
    const group = activeGroup();
    expect(group.transfer('A', 'A')).toBe('ok');
    expect(group.core('A')).toMatchObject({ role: 'leader', isTransferring: false });
    expect(group.sent).toEqual([]);
  });

  it('to the leader itself cancels the one in progress', () => {
    const group = activeGroup();
    group.isolate('B');
    group.transfer('A', 'B');
    group.transfer('A', 'A');
    expect(group.propose('A').ok).toBe(true);
  });

  it('to another voter replaces the first, with a new deadline', () => {
    const group = activeGroup();
    group.isolate('B');
    group.transfer('A', 'B');
    group.pass(electionTimeoutMs - 1);
    expect(group.transfer('A', 'C')).toBe('ok');
    group.pass(1);
    expect(group.core('A').isTransferring || leaders(group) === 'C').toBe(true);
    group.pass(1_000);
    expect(leaders(group)).toBe('C');
  });

  it('to the same voter again does not extend the deadline', () => {
    const group = activeGroup();
    group.isolate('B');
    group.transfer('A', 'B');
    group.pass(electionTimeoutMs - 1);
    group.transfer('A', 'B');
    group.pass(1);
    expect(group.core('A').isTransferring).toBe(false);
  });

  it('ends with a newer term that the leader learns of', () => {
    const group = activeGroup();
    group.isolate('B');
    group.transfer('A', 'B');
    const transferVote = { lastIndex: 9, lastTerm: 6, transfer: true };
    group.step(vote({ from: 'C', to: 'A', term: 7, boot: 9 }, transferVote));
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 7, isTransferring: false });
    expect(group.storage('A').hardState.vote).toBe('C');
  });

  it('and a membership change exclude each other', () => {
    const group = activeGroup('ABC', 'D');
    group.isolate('B');
    group.transfer('A', 'B');
    expect(group.change('A', 'AC', 'B')).toEqual({ ok: false, reason: 'transferUnderWay' });
    group.transfer('A', 'A');
    expect(group.change('A', 'AC', 'B').ok).toBe(true);
    expect(group.transfer('A', 'B')).toBe('notVoter');
  });

  it('whose target loses its election leaves a group that can elect', () => {
    const group = activeGroup();
    group.transfer('A', 'B');
    group.settle(({ type }) => type === 'timeoutNow' || type === 'vote');
    group.withhold();
    group.isolate('B');
    group.suspect('C');
    expect(group.pass(10_000, () => /[AC]/.test(leaders(group)))).toBe(true);
    group.heal();
    group.propose(leaders(group)[0] ?? '');
    group.pass(10_000);
    expect(leaders(group)).toMatch(/^[AC]$/);
    for (const id of group.ids) expect(group.logOf(id)).toBe(group.logOf('A'));
  });
});

describe('a member that receives TimeoutNow', () => {
  it('does not campaign if it is not a voter', () => {
    const group = activeGroup('ABC', 'D');
    group.step(timeoutNow('D', 1));
    expect(group.core('D')).toMatchObject({ role: 'follower', term: 1 });
    const removed = new Group();
    const configuration = { voters: ['B', 'C'] as MemberId[], outgoing: [], learners: [] };
    removed.storage('A').configurations = [{ index: 0, configuration }];
    removed.restart('A');
    removed.step(timeoutNow('A', 1, 'B'));
    expect(removed.core('A').role).toBe('follower');
    expect(removed.sent).toEqual([]);
  });

  it('does not campaign if it cannot apply', () => {
    const group = activeGroup();
    group.standDown('B');
    group.step(timeoutNow('B', 1));
    expect(group.core('B')).toMatchObject({ role: 'follower', term: 1 });
  });

  it('campaigns only if the sender is the leader of its term', () => {
    const group = activeGroup();
    group.step(timeoutNow('B', 1, 'C'));
    group.step(timeoutNow('B', 0));
    expect(group.core('B')).toMatchObject({ role: 'follower', term: 1 });
    group.step(timeoutNow('B', 1));
    expect(group.core('B')).toMatchObject({ role: 'candidate', term: 2 });
  });

  it('waits for votes as long as any candidate, and then becomes a follower', () => {
    const group = activeGroup();
    group.step(timeoutNow('B', 1));
    group.withhold();
    const deadline = group.core('B').nextDeadline() ?? 0;
    expect(deadline).toBeGreaterThanOrEqual(group.now + electionTimeoutMs);
    expect(deadline).toBeLessThan(group.now + 2 * electionTimeoutMs);
    group.now = deadline - 1;
    group.tick('B');
    expect(group.core('B').role).toBe('candidate');
    group.now = deadline;
    group.tick('B');
    expect(group.core('B').role).toBe('follower');
    expect(group.isIdle).toBe(true);
  });

  it('follows the leader of its new term as soon as a refusal names it', () => {
    const group = activeGroup();
    group.step(timeoutNow('B', 1));
    const refusal = { granted: false, leader: 'C' as MemberId, toBoot: group.instance('B').boot };
    group.step(voteReply({ from: 'A', to: 'B', term: 2, boot: 9 }, refusal));
    expect(group.core('B')).toMatchObject({ role: 'follower', term: 2, leader: 'C' });
  });
});

describe('a vote for a leadership transfer', () => {
  const transferVote = { lastIndex: 1, lastTerm: 1, transfer: true };

  it('is granted by the leader too, which then steps down', () => {
    const group = groupWith('leader');
    group.step(vote({ from: 'B', to: 'A', term: 2, boot: 9 }, transferVote));
    expect(group.sent).toMatchObject([{ type: 'voteReply', granted: true, requestTerm: 2 }]);
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 2 });
  });

  it('still requires an up-to-date log', () => {
    const group = activeGroup();
    group.step(vote({ from: 'B', to: 'C', term: 2, boot: 9 }, transferVote));
    expect(group.sent).toMatchObject([{ type: 'voteReply', granted: false, requestTerm: 2 }]);
  });
});

describe('a preferred leader', () => {
  it('gets leadership once from a leader that is about to go idle', () => {
    const group = groupLedBy('A', { voters: 'ABC' });
    for (const id of group.ids) group.core(id).preferLeaders(['C', 'A', 'B'] as MemberId[]);
    group.propose('A');
    group.pass(10_000);
    expect(leaders(group)).toBe('C');
    group.propose('C');
    group.pass(10_000);
    expect([leaders(group), group.core('C').term]).toEqual(['C', 2]);
    expect(group.isIdle).toBe(true);
  });

  it('is offered leadership only once per instance of the leader, even if the transfer fails', () => {
    const group = groupLedBy('A');
    for (const id of group.ids) group.core(id).preferLeaders(['C', 'A', 'B'] as MemberId[]);
    group.loses = ({ type }) => type === 'timeoutNow';
    for (let time = 0; time < 5; time += 1) {
      group.propose('A');
      group.pass(10_000);
    }
    expect(group.sent.filter(({ type }) => type === 'timeoutNow').length).toBe(1);
    expect(leaders(group)).toBe('A');
  });

  it('is offered leadership only after the leader has been idle for a while', () => {
    const group = groupLedBy('A');
    group.core('A').preferLeaders(['C', 'A', 'B'] as MemberId[]);
    group.propose('A');
    group.pass(offerAfterMs / 2);
    group.tick('A');
    expect(group.core('A').isTransferring).toBe(false);
    expect(group.pass(offerAfterMs, () => group.core('C').role === 'leader')).toBe(true);
  });

  it('is not offered leadership during a transfer to another voter', () => {
    const group = groupLedBy('A', { latencyMs: 160 });
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.pass(10_000);
    group.core('A').preferLeaders(['C', 'A', 'B'] as MemberId[]);
    group.loses = ({ to }) => to === 'B';
    group.sent = [];
    group.transfer('A', 'B');
    group.pass(offerAfterMs + 10);
    expect(group.core('A').isTransferring).toBe(true);
    expect(group.sent.map(({ to, type }) => [to, type])).toEqual([['B', 'timeoutNow']]);
  });

  it('campaigns first', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.isolate('A');
    for (const id of group.ids) group.core(id).preferLeaders(['E', 'D'] as MemberId[]);
    for (const id of 'BCDE') group.suspect(id);
    expect(group.pass(5_000, () => leaders(group) !== 'A')).toBe(true);
    expect(leaders(group)).toBe('AE');
  });
});
