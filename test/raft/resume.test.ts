/**
 * A leader that was evicted leads its term again (src/raft/README.md), and a leader whose
 * storage was rolled back does not (consensus-rules.md 13).
 */
import { describe, expect, it } from 'vitest';
import { defaultSettings } from '../../src/raft/settings.ts';
import { Group, groupLedBy } from './support/group.ts';
import { preVote, readRequest, vote } from './support/messages.ts';
import type { Start } from './support/storage.ts';

describe('resuming a term', () => {
  const ledTerm: Start = { terms: [1, 2], term: 2, vote: 'A', termLeader: 'A' };
  it.each<[string, Start, string]>([
    ['all hold', ledTerm, 'leader'],
    ['the mark names another', { ...ledTerm, termLeader: 'B' }, 'follower'],
    ['there is no mark', { terms: [1, 2], term: 2, vote: 'A' }, 'follower'],
    ['the vote is for another', { ...ledTerm, vote: 'B' }, 'follower'],
    ['the term has moved on', { ...ledTerm, term: 3 }, 'follower'],
    ['the log has lost its last term', { ...ledTerm, terms: [1] }, 'follower'],
  ])('requires the recorded leader, the vote and the log to agree: %s', (_, start, role) => {
    expect(new Group({ start: { A: start } }).core('A').role).toBe(role);
  });

  it('needs the newest configuration to have this member as a voter', () => {
    const group = new Group({ voters: 'BCD', learners: 'A', start: { A: ledTerm } });
    expect(group.core('A').role).toBe('follower');
  });

  it('sends nothing until the leader is needed', () => {
    const group = groupLedBy('A');
    group.restart('A');
    group.pass(60_000);
    expect(group.core('A').role).toBe('leader');
    expect(group.sent).toEqual([]);
  });

  it('wakes a sleeping replica that replies, instead of keeping its heartbeat due', () => {
    const group = groupLedBy('A', { voters: 'ABC', learners: 'D' });
    group.restart('A');
    group.core('A').leaveAsleep(() => true);
    group.loses = ({ to }) => to === 'B' || to === 'C';
    const sentToReplica = () => group.sent.filter(({ to }) => to === 'D').length;
    group.read('A');
    expect(sentToReplica()).toBe(0);
    group.core('A').contactMembers(group.now);
    group.pass(10);
    const before = sentToReplica();
    // This throws if a deadline stays due.
    group.pass(defaultSettings.electionTimeoutMs);
    expect(sentToReplica()).toBeGreaterThan(before);
  });

  it('sends an uncommitted tail at once, without waiting for a timeout', () => {
    const group = groupLedBy('A');
    group.propose('A');
    group.withhold();
    group.restart('A');
    group.pass(1_000);
    expect(group.core('A').role).toBe('leader');
    expect(group.core('A').term).toBe(1);
    expect(group.core('B').commitIndex).toBe(2);
  });

  it('allows longer for the first reply, because the round-trip times are unknown', () => {
    const group = groupLedBy('A');
    group.restart('A');
    group.propose('A');
    const first = group.withhold();
    group.loses = () => true;
    group.pass(1.5 * defaultSettings.electionTimeoutMs);
    group.loses = () => false;
    group.step(...first);
    group.pass(1_000);
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1, commitIndex: 2 });
  });

  it('grants no read until everything that the old instance may have committed is committed', () => {
    const group = groupLedBy('A');
    group.propose('A', 'acknowledged');
    group.propose('A', 'not yet');
    // A quorum holds both entries, so they are committed. The new instance does not know that.
    group.settle();
    group.storage('A').applied = 1;
    group.restart('A');
    group.read('A');
    expect(group.core('A').commitIndex).toBe(1);
    group.settle(({ from, to }) => from === 'B' || to === 'B');
    expect(group.granted).toMatchObject([{ index: 3 }]);
  });

  it('makes the followers ignore messages from the old instance', () => {
    const group = groupLedBy('A');
    group.read('A');
    const [old] = group.withhold();
    group.restart('A');
    group.read('A');
    group.settle();
    group.sent = [];
    if (old) group.step(old);
    // The reply is addressed to the old instance, which no longer runs.
    expect(group.sent).toMatchObject([{ ok: false, toBoot: old?.boot, readPosition: 0 }]);
    group.settle();
    expect(group.storage('A').removalReason).toBe(null);
    expect(group.core('A').role).toBe('leader');
  });

  it('stops the old instance when it tries to persist, and replies to it do not reach the new one', () => {
    const group = groupLedBy('A');
    group.propose('A', 'by the old life');
    group.settle(({ type }) => type === 'append');
    const old = group.supersede('A');
    group.read('A');
    // The acknowledgements go to the old instance, which commits in memory and stops when it writes
    // to storage.
    group.settle(({ type }) => type === 'appendReply');
    expect(old.ended).toBe(true);
    group.pass(1_000);
    expect(group.granted).toMatchObject([{ index: 2 }]);
  });

  it('lets the old instance finish a read that began before it was superseded', () => {
    const group = groupLedBy('A');
    group.read('A');
    const old = group.supersede('A');
    group.settle();
    expect(group.granted).toMatchObject([{ by: 'A', id: 1 }]);
    expect(old.ended).toBe(false);
  });

  it('lasts through many evictions without an election', () => {
    const group = groupLedBy('A');
    for (let time = 0; time < 10; time += 1) {
      group.propose('A');
      group.pass(1_000);
      group.restart('A', 'B', 'C');
    }
    group.read('A');
    group.settle();
    expect(group.core('A').term).toBe(1);
    expect(group.granted).toMatchObject([{ index: 11 }]);
  });
});

describe('a superseded instance', () => {
  it.each([
    ['its vote request', vote({ from: 'B', to: 'A', term: 1, boot: 1 })],
    ['its pre-vote', preVote({ from: 'B', to: 'A', term: 0, boot: 1 })],
    ['its check of the leader', readRequest({ from: 'B', to: 'A', term: 0, boot: 1 })],
  ])('is ignored: %s', (_, message) => {
    const group = new Group();
    group.step({ ...message, boot: 2 });
    expect(group.sent.length).toBe(1);
    group.step(message);
    expect(group.sent.length).toBe(1);
  });
});

describe('a leader whose storage was rolled back', () => {
  it('stops at the first reply, and writes no second entry under an index', () => {
    const group = groupLedBy('A');
    const backup = group.storage('A').copy();
    group.propose('A', 'lost by the restored storage');
    group.pass(1_000);
    const boot = group.storage('A').boot;
    group.storage('A').restore(backup);
    // Even with a higher boot than all before: the log is what was lost.
    group.storage('A').boot = boot + 1;
    group.restart('A');
    group.read('A');
    group.settle();
    expect(group.storage('A').removalReason).toBe('lost');
    expect(group.logOf('B')).toBe('1: 1:lost by the restored storage');
  });

  it('stops even if it has proposed more new entries than it lost before the first reply', () => {
    const group = groupLedBy('A');
    const backup = group.storage('A').copy();
    group.propose('A', 'lost');
    group.pass(1_000);
    const { boot } = group.storage('A');
    group.storage('A').restore(backup);
    group.storage('A').boot = boot + 1;
    group.restart('A');
    group.isChecked = false;
    // Its log is longer than the followers' by now, so the last index alone shows nothing.
    group.turn(group.instance('A'), (core) => {
      for (let at = 0; at < 3; at += 1) core.propose(new Uint8Array(1), group.now);
    });
    group.settle();
    expect(group.storage('A').removalReason).toBe('lost');
    expect(group.logOf('B')).toBe('1: 1:lost');
  });
});

describe('a follower whose storage was rolled back', () => {
  it('acknowledges nothing, even if only its boot number reveals the rollback', () => {
    const group = groupLedBy('A');
    group.restart('B');
    group.propose('A');
    group.pass(1_000);
    const storage = group.storage('B');
    // B holds the whole log, but it may have lost a vote.
    Object.assign(storage, { boot: 0, wasRolledBack: true });
    group.restart('B');
    group.sent = [];
    group.propose('A');
    group.pass(5_000);
    expect(storage.removalReason).toBe('lost');
    expect(
      group.sent.filter((one) => one.from === 'B' && one.type === 'appendReply' && one.ok),
    ).toEqual([]);
  });
});
