/**
 * Suspicion: the request is the failure detector (docs/decisions/core.md, consensus-rules.md 12).
 */
import { describe, expect, it } from 'vitest';
import { hintsMax } from '../../src/raft/campaign.ts';
import { defaultSettings } from '../../src/raft/settings.ts';
import type { MemberId, Message } from '../../src/raft/types.ts';
import { Group, groupLedBy } from './support/group.ts';
import { append, preVote, readReply, suspicion, vote, voteReply } from './support/messages.ts';
import type { Start } from './support/storage.ts';

const { checkTimeoutMs, electionTimeoutMs, staggerMs, suspicionTtlMs } = defaultSettings;

function sentBy(group: Group, from: string): string[] {
  return group.sent.filter((message) => message.from === from).map(({ type }) => type);
}

/** Whether the leader that this member follows really leads. */
function hasLeader(group: Group, name: string): boolean {
  const { leader, isSuspecting } = group.core(name);
  return leader !== null && !isSuspecting && group.core(leader).role === 'leader';
}

describe('a suspicion', () => {
  it('ends when a quorum confirms the leader, and costs no term', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.suspect('B');
    expect(group.core('B').isSuspecting).toBe(true);
    group.settle();
    expect(group.core('B').isSuspecting).toBe(false);
    expect([group.core('B').leader, group.core('B').term]).toEqual(['A', 1]);
    group.pass(1_000);
    expect(group.isIdle).toBe(true);
  });

  it('does not end on a message from the leader, because a quorum has to confirm it', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.isolate('A', 'B');
    group.suspect('B');
    group.settle();
    // A's read round reaches B, and nobody else.
    expect(sentBy(group, 'A')).toContain('append');
    expect(group.core('B').isSuspecting).toBe(true);
  });

  it.each(['A', 'B', 'C'])('of a dead leader makes %s’s group elect another', (entry) => {
    const group = groupLedBy('A', { voters: 'ABC' });
    const dead = entry === 'A' ? 'B' : 'A';
    if (dead === 'B') {
      group.suspect('B');
      group.pass(3_000);
    }
    group.isolate(dead);
    group.suspect(entry);
    expect(group.pass(5_000, () => hasLeader(group, entry))).toBe(true);
    group.propose(group.core(entry).leader ?? '', 'works');
    group.pass(5_000);
    expect(group.logOf(entry)).toContain('works');
  });

  it('with an unknown leader campaigns at once, in the order of rank', () => {
    const group = new Group({ voters: 'ABCDE' });
    group.isolate('C', 'D', 'E');
    group.suspect('C');
    const began = group.now;
    group.pass(10_000, () => group.sent.length > 0);
    expect(group.now - began).toBe(2 * staggerMs);
    expect(sentBy(group, 'C')).toContain('preVote');
  });

  it.each([
    [0, 0],
    [800, 800],
    [10_000, 2_000],
  ])('of a deposed leader with a slack of %i ms gives the others %i ms to win', (slack, waitMs) => {
    const group = groupLedBy('A');
    group.slackMs.set('A', slack);
    group.step(voteReply({ from: 'B', to: 'A', term: 2 }, { granted: false }));
    const began = group.now;
    group.suspect('A');
    expect(group.pass(5_000, () => group.core('A').role === 'leader')).toBe(true);
    expect(group.now - began).toBe(waitMs);
  });

  it('retries an unreachable leader once, then campaigns without waiting', () => {
    const group = groupLedBy('A');
    group.isolate('A');
    group.suspect('B');
    group.unreachable('B', 'A');
    expect(sentBy(group, 'B')).toEqual(['readRequest', 'readRequest']);
    const began = group.now;
    group.unreachable('B', 'A');
    group.pass(5_000, () => sentBy(group, 'B').includes('preVote'));
    expect(group.now - began).toBe(staggerMs);
    expect(group.now - began).toBeLessThan(checkTimeoutMs);
  });

  it('that gets no reply keeps the leader only as a hint, even at a member that cannot campaign', () => {
    const group = groupLedBy('A', { learners: 'D' });
    group.isolate('D');
    group.suspect('D');
    group.pass(2 * suspicionTtlMs);
    expect(group.core('D')).toMatchObject({ isSuspecting: false, leader: null, leaderHint: 'A' });
  });

  it('keeps checking the leader when another member is unreachable', () => {
    const group = groupLedBy('A');
    group.suspect('B');
    for (let time = 0; time < 3; time += 1) group.unreachable('B', 'C');
    expect(sentBy(group, 'B')).toEqual(['readRequest']);
  });

  it('expires unless it is renewed, and its member goes idle', () => {
    const group = groupLedBy('A');
    group.isolate('C');
    group.suspect('C');
    group.pass(suspicionTtlMs - 1);
    expect(group.core('C').isSuspecting).toBe(true);
    group.pass(2 * electionTimeoutMs);
    expect(group.core('C').isSuspecting).toBe(false);
    expect(group.core('C').nextDeadline()).toBe(null);
  });

  it('is ignored by the leader itself', () => {
    const group = groupLedBy('A');
    group.suspect('A');
    expect(group.core('A').isSuspecting).toBe(false);
    expect(group.sent).toEqual([]);
  });

  it.each([
    ['a client', (group: Group) => group.suspect('A')],
    ['a member', (group: Group) => group.step(preVote({ from: 'C', to: 'A', term: 1 }))],
  ])('is not remembered by a leader after it steps down: from %s', (_, reportSuspicion) => {
    const group = groupLedBy('A');
    reportSuspicion(group);
    const voteFields = { lastIndex: 1, lastTerm: 1, transfer: true };
    group.step(vote({ from: 'B', to: 'A', term: 2 }, voteFields));
    expect(group.core('A')).toMatchObject({ role: 'follower', isSuspecting: false });
  });

  it('from a non-member deposes no leader, whatever its term', () => {
    const group = groupLedBy('A');
    group.step(suspicion({ from: 'X', to: 'A', term: 9 }, 1_000));
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1 });
  });

  it('starts no second search during a campaign', () => {
    const group = groupLedBy('A');
    group.isolate('A');
    group.suspect('B');
    group.pass(checkTimeoutMs + electionTimeoutMs, () => group.core('B').role === 'preCandidate');
    group.sent = [];
    group.suspect('B');
    expect(group.core('B').role).toBe('preCandidate');
    expect(group.sent).toEqual([]);
  });

  it('of two members at once ends with one leader', () => {
    for (let seed = 1; seed <= 20; seed += 1) {
      const group = groupLedBy('A', { voters: 'ABCDE', seed, latencyMs: 3 });
      group.isolate('A');
      group.suspect('B');
      group.suspect('C');
      group.suspect('E');
      const isDone = () => ['B', 'C', 'D', 'E'].every((name) => hasLeader(group, name));
      expect(group.pass(5_000, isDone), `seed ${seed}`).toBe(true);
      expect(group.core('B').term, `seed ${seed}: the first campaign wins`).toBe(2);
    }
  });
});

describe('a refused pre-vote', () => {
  const long: Start = { terms: [1, 1, 1], term: 1 };
  const short: Start = { terms: [1], term: 1 };

  it('passes the suspicion to the voter with the longer log, which then leads', () => {
    const group = new Group({ start: { A: short, B: long, C: long } });
    group.isolate('C');
    group.suspect('A');
    expect(group.pass(5_000, () => hasLeader(group, 'A'))).toBe(true);
    expect(group.core('A').leader).toBe('B');
  });

  it('passes the suspicion on even if the shorter log has the newer term (consensus-rules.md 12)', () => {
    const group = new Group({ start: { A: { ...short, term: 7 }, B: { ...long, term: 5 } } });
    group.isolate('C');
    group.suspect('A');
    expect(group.pass(10_000, () => hasLeader(group, 'A'))).toBe(true);
    expect(group.core('A').leader).toBe('B');
    expect(group.core('B').term).toBeGreaterThan(7);
  });

  it('makes a voter that trusts the leader check it', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle();
    group.isolate('A');
    group.now += 1;
    group.suspect('B');
    // C has just had a message from A and refuses, so C now checks the leader.
    group.pass(2 * checkTimeoutMs, () => sentBy(group, 'C').includes('readRequest'));
    expect(sentBy(group, 'C')).toContain('readRequest');
    expect(group.pass(5_000, () => hasLeader(group, 'B'))).toBe(true);
  });

  it('makes a voter trust the leader only until its own check has failed', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle();
    group.isolate('A');
    group.now += 1;
    group.suspect('B');
    // A is not running, so callers fail at once and retry once.
    const failCheck = (name: string) => {
      for (let call = 0; call < 2; call += 1) group.unreachable(name, 'A');
      group.settle();
    };
    failCheck('B');
    group.pass(staggerMs);
    group.settle();
    expect(sentBy(group, 'C').at(-1)).toBe('readRequest');
    failCheck('C');
    failCheck('B');
    group.pass(staggerMs);
    group.settle();
    expect(group.core('B').role).toBe('leader');
  });

  it('does not delay the next campaign if the voter only trusted its leader, up to hintsMax times', () => {
    const group = groupLedBy('A');
    group.loses = () => true;
    group.suspect('B');
    const waits: number[] = [];
    for (let round = 0; round <= hintsMax + 1; round += 1) {
      const refusedAt = group.now;
      expect(group.pass(3_000, () => group.core('B').role === 'preCandidate')).toBe(true);
      waits.push(group.now - refusedAt);
      const { boot: toBoot } = group.instance('B');
      const refusal = { type: 'preVoteReply', granted: false, leader: 'A' as MemberId } as const;
      group.step(voteReply({ from: 'C', to: 'B', term: 1 }, { ...refusal, toBoot }));
    }
    const soon = checkTimeoutMs + staggerMs;
    expect(waits.slice(0, -1).every((ms) => ms <= soon)).toBe(true);
    expect(waits.at(-1)).toBeGreaterThanOrEqual(checkTimeoutMs + electionTimeoutMs);
  });

  it('follows at most hintsMax leader hints that go in a circle, then campaigns', () => {
    const group = groupLedBy('A');
    group.suspect('C');
    const isChecking = () => group.core('C').role === 'follower';
    for (let time = 0; isChecking() && time < 3 * hintsMax; time += 1) {
      const [request] = group.withhold();
      if (request?.type !== 'readRequest') break;
      const { id, from: to, to: from, boot: toBoot } = request;
      const leader = (from === 'A' ? 'B' : 'A') as MemberId;
      group.step(readReply({ from, to, term: 1 }, { id, toBoot, refused: true, leader }));
    }
    expect(sentBy(group, 'C')).toEqual(Array(hintsMax + 1).fill('readRequest'));
    expect(group.pass(staggerMs * 2, () => !isChecking())).toBe(true);
  });

  it('makes the candidate check the refusing voter at most hintsMax times', () => {
    const group = new Group();
    group.loses = () => true;
    for (let round = 0; round < 3 * hintsMax; round += 1) {
      group.suspect('A');
      expect(group.pass(3_000, () => group.core('A').role === 'preCandidate')).toBe(true);
      for (const from of ['B', 'C'])
        group.step(voteReply({ from, to: 'A', term: 0 }, { type: 'preVoteReply', granted: false }));
    }
    expect(sentBy(group, 'A').filter((type) => type === 'readRequest').length).toBe(hintsMax);
  });

  it('leads to a campaign if the checked leader names the requester itself as leader', () => {
    const group = groupLedBy('A');
    group.suspect('C');
    const [request] = group.withhold();
    const [{ boot }, { boot: toBoot }] = [group.instance('A'), group.instance('C')];
    expect(request).toMatchObject({ type: 'readRequest', id: 1 });
    const refusal = { toBoot, refused: true, leader: 'C' as MemberId };
    group.step(readReply({ from: 'A', to: 'C', boot, term: 1 }, refusal));
    const began = group.now;
    expect(group.pass(5_000, () => group.core('C').role === 'preCandidate')).toBe(true);
    expect(group.now - began).toBe(2 * staggerMs);
  });

  it('names the trusted leader, which the candidate checks next', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle();
    group.cutLink('B', 'A');
    group.loses = ({ type, to }) => type === 'append' && to === 'B';
    group.now += 1;
    group.suspect('B');
    group.pass(10_000, () => group.sent.some(({ type }) => type === 'preVoteReply'));
    group.settle(({ type }) => type === 'preVoteReply');
    expect([group.core('B').leader, group.core('B').isSuspecting]).toEqual(['A', true]);
    expect(sentBy(group, 'B').at(-1)).toBe('readRequest');
  });
});

describe('a suspicion of another member', () => {
  /**
   * B receives A's messages, but its own reach nobody. C got one suspicion, and keeps requesting a
   * pre-vote from B, with a log that ends at `lastIndex`.
   */
  function afterPreVotesFor(ms: number, lastIndex: number): Group {
    const group = groupLedBy('A');
    group.isolate('B');
    for (let time = 0; time < ms; time += 300) {
      group.step(append({ from: 'A', to: 'B', term: 1 }, { prevIndex: 1, prevTerm: 1 }));
      const echoMs = Math.max(0, suspicionTtlMs - time);
      const end = { lastIndex, lastTerm: lastIndex };
      group.step(preVote({ from: 'C', to: 'B', term: 1 }, { ...end, echoMs }));
      group.pass(300);
    }
    return group;
  }

  it('is joined only for a limited time if the voter trusts its leader, so two members cannot renew each other forever', () => {
    expect(afterPreVotesFor(suspicionTtlMs / 2, 1).core('B').isSuspecting).toBe(true);
    expect(afterPreVotesFor(3 * suspicionTtlMs, 1).core('B').isSuspecting).toBe(false);
  });

  it('with a shorter log is joined for as long as it sends pre-votes, because it cannot win itself', () => {
    expect(afterPreVotesFor(3 * suspicionTtlMs, 0).core('B').isSuspecting).toBe(true);
  });

  it('loses time with each hop, so it cannot circulate forever', () => {
    const forwarded = (echoMs: number) => {
      const group = new Group();
      group.standDown('B');
      group.step(preVote({ from: 'C', to: 'B', term: 1 }, { echoMs }));
      group.step({ ...preVote({ from: 'C', to: 'B', term: 1 }), type: 'suspicion', echoMs });
      return group.sent.flatMap((sent) => (sent.type === 'suspicion' ? sent.echoMs : []));
    };
    const left = suspicionTtlMs - checkTimeoutMs;
    expect(forwarded(suspicionTtlMs)).toEqual([left, left]);
    expect(forwarded(checkTimeoutMs)).toEqual([]);
  });
});

describe('a suspicion known only to a member that cannot lead', () => {
  /**
   * B has missed that D replaced C, so it contacts only A, whose code is too old to lead. D could
   * lead, but is unreachable for longer than a suspicion lasts.
   */
  function suspectedAtB(): Group {
    const group = groupLedBy('A', { learners: 'D' });
    group.isolate('B');
    group.change('A', 'ABD');
    group.pass(60_000);
    expect(group.core('D').configuration.voters).toEqual(['A', 'B', 'D']);
    group.restart('A', 'D');
    group.heal();
    group.isolate('C');
    group.isolate('D');
    group.standDown('A');
    reportSuspicion(group, 3 * suspicionTtlMs);
    group.heal();
    group.isolate('C');
    return group;
  }

  function reportSuspicion(group: Group, ms: number): boolean {
    const leads = () => group.core('D').role === 'leader';
    for (let time = 0; time < ms && !leads(); time += 1_000) {
      group.suspect('B');
      group.pass(1_000, leads);
    }
    return leads();
  }

  it('reaches a member that returns late and can lead, as long as clients send requests', () => {
    expect(reportSuspicion(suspectedAtB(), 5_000)).toBe(true);
  });

  it('ends when clients stop sending requests', () => {
    const group = suspectedAtB();
    group.isolate('D');
    expect(group.pass(3 * suspicionTtlMs, () => group.isIdle)).toBe(true);
  });
});

describe('a suspicion of a candidate with votes but no quorum', () => {
  it('is forwarded to the voters that granted them, which may reach more members', () => {
    const group = new Group({ voters: 'ABCD' });
    group.isolate('C');
    group.cutLink('A', 'B');
    group.cutLink('B', 'A');
    group.suspect('B');
    expect(group.pass(5_000, () => group.core('D').role === 'leader')).toBe(true);
  });
});

describe('a suspicion is not lost (consensus-rules.md 12)', () => {
  it('by learning a newer term without its leader', () => {
    // C has the long log; A refuses it because of its newer term only.
    const start = { C: { terms: [1, 1, 1], term: 5 }, A: { terms: [1], term: 7 } };
    const group = new Group({ start });
    group.isolate('B');
    group.suspect('C');
    group.pass(1_000, () => group.core('C').term === 7);
    expect(group.core('C').isSuspecting).toBe(true);
    expect(group.pass(5_000, () => group.core('C').role === 'leader')).toBe(true);
  });

  it('by voting for a candidate that then dies', () => {
    const group = new Group();
    group.suspect('A');
    group.suspect('B');
    group.settle(({ type }) => type !== 'voteReply');
    expect(group.storage('B').hardState.vote).toBe('A');
    group.isolate('A');
    expect(group.pass(5_000, () => group.core('B').role === 'leader')).toBe(true);
  });

  it('by losing an election to a refusal', () => {
    // A has the shorter log, so both other voters refuse.
    const start = { A: { terms: [1] }, B: { terms: [1, 1] }, C: { terms: [1, 1] } };
    const group = new Group({ start });
    group.suspect('A');
    group.settle(({ from, to }) => from === 'A' || to === 'A');
    expect([group.core('A').role, group.core('A').isSuspecting]).toEqual(['follower', true]);
    expect(group.core('A').nextDeadline()).toBeLessThan(group.now + 2 * electionTimeoutMs);
  });

  it('by a lost vote: the next round goes to all voters again, instead of checking the one that refused', () => {
    const group = new Group();
    group.isolate('C');
    group.suspect('A');
    group.settle(({ type }) => type !== 'vote');
    group.withhold();
    expect(group.core('A')).toMatchObject({ role: 'candidate', term: 1 });
    group.step(voteReply({ from: 'B', to: 'A', term: 1, boot: 1 }, { granted: false }));
    group.sent = [];
    group.pass(2 * electionTimeoutMs, () => group.sent.length > 0);
    expect(sentBy(group, 'A')).toEqual(['preVote', 'preVote']);
  });

  it('by an election that gets no replies', () => {
    const group = new Group({ voters: 'ABC' });
    group.isolate('A');
    group.suspect('A');
    group.pass(3_000);
    group.heal();
    expect(group.pass(5_000, () => group.core('A').role === 'leader')).toBe(true);
  });
});

describe('a leader that is deposed by a term without a leader', () => {
  /**
   * A transfer to C has started a term that no other member knows, because C restarted before its
   * vote requests arrived.
   */
  function withNewerTermAtC(): Group {
    const group = groupLedBy('A');
    group.transfer('A', 'C');
    group.settle(({ type }) => type === 'timeoutNow');
    group.withhold();
    group.restart('C');
    group.pass(electionTimeoutMs);
    expect([group.core('A').role, group.core('C').term]).toEqual(['leader', 2]);
    return group;
  }

  it('makes sure that lagging members catch up, without any request', () => {
    const group = withNewerTermAtC();
    group.isolate('C');
    group.propose('A', 'acknowledged');
    group.pass(1_000);
    expect(group.core('B').commitIndex).toBe(2);
    group.heal();
    group.pass(60_000);
    expect(group.core('A').term).toBeGreaterThan(1);
    expect(group.logOf('C')).toBe(group.logOf('B'));
    expect(group.core('C').commitIndex).toBe(group.core('B').commitIndex);
    expect(group.isIdle).toBe(true);
  });

  it('leaves lagging members to the new leader, if one is elected', () => {
    const group = groupLedBy('A', { voters: 'ABCD' });
    group.isolate('D');
    group.propose('A', 'missed');
    group.pass(60_000);
    group.transfer('A', 'B');
    group.pass(1_000, () => group.core('B').role === 'leader');
    group.sent = [];
    group.heal();
    group.pass(60_000);
    expect(group.core('B')).toMatchObject({ role: 'leader', term: 2 });
    expect(group.logOf('D')).toBe(group.logOf('B'));
    expect(sentBy(group, 'A').filter((type) => !type.endsWith('Reply'))).toEqual([]);
    expect(group.core('A').needsRepair).toBe(false);
  });

  it('goes idle if no member lags', () => {
    const group = withNewerTermAtC();
    group.sent = [];
    group.read('A');
    group.settle();
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 2, isSuspecting: false });
    expect(group.isIdle).toBe(true);
  });
});

describe('an uncommitted tail', () => {
  /** An entry reaches only B, and then all messages are lost. */
  function withTailAtB(): Group {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle(({ type, to }) => type === 'append' && to === 'B');
    group.loses = () => true;
    group.withhold();
    return group;
  }

  it('is resolved by the member itself, which checks the leader', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle();
    expect(group.core('B').commitIndex).toBe(1);
    group.loses = ({ type }) => type === 'append';
    expect(group.pass(5_000, () => group.core('B').commitIndex === 2)).toBe(true);
  });

  it('is resolved by an election when the leader is gone', () => {
    const group = groupLedBy('A');
    group.propose('A', 'tail');
    group.settle(({ type }) => type === 'append');
    group.withhold();
    group.isolate('A');
    expect(group.pass(5_000, () => group.storage('B').applied >= 2)).toBe(true);
    expect(group.logOf('C')).toContain('1:tail');
  });

  it('is resolved after a restart too', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle();
    group.restart('A', 'B', 'C');
    expect(group.core('B').commitIndex).toBe(1);
    expect(group.pass(5_000, () => group.core('B').commitIndex === 2)).toBe(true);
  });

  it('that cannot be resolved is retried at growing intervals, and then abandoned', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle(({ type }) => type === 'append');
    for (const name of 'ABC') group.isolate(name);
    group.pass(10 * 60_000);
    expect(group.core('B').lastIndex).toBeGreaterThan(group.core('B').commitIndex);
    expect(group.isIdle).toBe(true);
    // A new suspicion restarts the search.
    group.heal();
    group.suspect('B');
    expect(group.pass(10_000, () => group.core('B').commitIndex >= 2)).toBe(true);
  });

  it('is retried by the repair alarm', () => {
    const group = withTailAtB();
    group.pass(10 * 60_000);
    group.loses = () => false;
    expect(group.isIdle).toBe(true);
    group.repair('C');
    expect(group.isIdle).toBe(true);
    group.repair('B');
    expect(group.pass(5_000, () => group.core('B').commitIndex >= 2)).toBe(true);
  });

  it('is not abandoned sooner because of repeated forwarded suspicions, which count as one attempt', () => {
    const group = withTailAtB();
    for (let time = 0; time < 10; time += 1)
      group.step(suspicion({ from: 'C', to: 'B', term: 1 }, 1_000));
    group.pass(2 * suspicionTtlMs);
    group.loses = ({ from, to }) => from === 'A' || to === 'A';
    expect(group.pass(60_000, () => group.core('B').commitIndex >= 2)).toBe(true);
  });

  it('is retried by a member that has led since, however many attempts it made before', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.settle(({ type }) => type === 'append');
    for (const name of 'ABC') group.isolate(name);
    group.pass(10 * 60_000);
    group.heal();
    group.isolate('A');
    group.suspect('B');
    expect(group.pass(10_000, () => group.core('B').role === 'leader')).toBe(true);
    group.pass(10_000);
    group.isolate('B');
    group.propose('B', 'tail');
    expect(group.pass(60_000, () => group.core('B').role === 'follower')).toBe(true);
    group.heal();
    group.isolate('A');
    expect(group.pass(10 * 60_000, () => group.core('B').commitIndex > 3)).toBe(true);
  });
});

describe('a partial partition', () => {
  it('does not let a member that reaches only a follower depose a busy leader', () => {
    const group = groupLedBy('A');
    group.cutLink('C', 'A');
    group.cutLink('A', 'C');
    for (let time = 0; time < 50; time += 1) {
      group.propose('A');
      if (time % 5 === 0) group.suspect('C');
      group.pass(100);
    }
    expect([group.core('A').role, group.core('A').term]).toEqual(['leader', 1]);
  });

  it('ends when an idle leader yields to a member with a newer term', () => {
    const group = groupLedBy('A');
    // C does not reach A, wins a pre-vote, and its votes are lost: it is in term 2, alone.
    group.cutLink('C', 'A');
    group.suspect('C');
    group.pass(10_000, () => group.core('C').role === 'candidate');
    group.isolate('C');
    group.pass(60_000);
    group.heal();
    // It cannot win without A, and A, which leads, would refuse it forever.
    group.isolate('B');
    expect([group.core('A').role, group.core('C').term]).toEqual(['leader', 2]);
    group.suspect('C');
    expect(group.pass(5_000, () => hasLeader(group, 'C'))).toBe(true);
  });

  it('with a higher term on one side ends once it heals, with one deposition at most', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    // A transfer to E starts, and E's votes are lost when it restarts. A pre-vote would have kept
    // it in its term.
    group.transfer('A', 'E');
    group.settle(({ type }) => type === 'timeoutNow');
    group.withhold();
    group.restart('E');
    group.isolate('D', 'E');
    group.pass(10_000);
    expect([group.core('A'), group.core('E')].map(({ term }) => term)).toEqual([1, 2]);
    group.heal();
    for (let n = 0; n < 3; n += 1) {
      group.propose('A');
      group.pass(10_000);
    }
    const terms = group.ids.map((id) => group.core(id).term);
    expect(new Set(terms).size).toBe(1);
    expect(terms[0]).toBeLessThanOrEqual(3);
    expect(group.logOf('E')).toBe(group.logOf('A'));
  });
});

describe('a leader whose round trip exceeds the check timeout', () => {
  /** Returns A's replies to B, whose check has timed out but which has not campaigned yet. */
  function lateReplies(group: Group): Message[] {
    group.suspect('B');
    group.settle(({ to }) => to === 'A');
    const replies = group.withhold();
    group.pass(checkTimeoutMs + staggerMs / 2);
    expect(group.core('B').isSuspecting).toBe(true);
    return replies;
  }

  it('is not deposed, because its late reply ends the suspicion before a campaign', () => {
    const group = groupLedBy('A');
    group.step(...lateReplies(group));
    group.pass(20_000);
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1 });
    expect(group.core('B').isSuspecting).toBe(false);
    expect(group.sent.filter(({ type }) => type === 'preVote')).toEqual([]);
  });

  it('stays suspected if the late reply is for an earlier check', () => {
    const group = groupLedBy('A');
    const [reply] = lateReplies(group);
    group.step({ ...reply, id: 0 } as Message);
    expect(group.core('B').isSuspecting).toBe(true);
    group.step(reply as Message);
    expect(group.core('B').isSuspecting).toBe(false);
  });

  it('stays suspected if its late reply is a refusal', () => {
    const group = groupLedBy('A');
    group.standDown('A');
    group.tick('A');
    const reply = lateReplies(group).filter(({ type }) => type === 'readReply');
    group.step(...reply);
    expect(reply).toMatchObject([{ type: 'readReply', refused: true }]);
    expect(group.core('B').isSuspecting).toBe(true);
  });
});

describe('a search for the leader of an uncommitted entry', () => {
  it.each([
    { request: 'never', continues: false },
    { request: 'before', continues: true },
    { request: 'during', continues: true },
  ])('outlasts the commit only for a request ($request)', ({ request, continues }) => {
    const group = groupLedBy('A');
    const { lastIndex } = group.core('A');
    group.propose('A');
    group.settle(({ from }) => from === 'A');
    group.withhold();
    group.isolate('B');
    const searchInMs = (group.nextDeadline(['B']) as number) - group.now;
    group.pass(searchInMs - 1);
    if (request === 'before') group.suspect('B');
    group.pass(2);
    if (request === 'during') group.suspect('B');
    expect(group.core('B')).toMatchObject({ isSuspecting: true, commitIndex: lastIndex });
    const notice = group.sent.findLast(({ type, to }) => type === 'append' && to === 'B');
    group.step(notice as Message);
    expect(group.core('B')).toMatchObject({ isSuspecting: continues, commitIndex: lastIndex + 1 });
  });
});
