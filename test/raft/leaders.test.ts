/**
 * Whole elections among several members: who wins, and how long it leads (thesis 3.4, 3.6, 6.2).
 */
import { describe, expect, it } from 'vitest';
import type { RaftCore } from '../../src/raft/core.ts';
import { defaultSettings } from '../../src/raft/settings.ts';
import { Chaos } from './support/chaos.ts';
import { Group, groupLedBy } from './support/group.ts';

const { electionTimeoutMs } = defaultSettings;

/** Changes of role that no single input makes in a group of several voters. */
const neverSeen = [
  'follower leader',
  'preCandidate leader',
  'leader preCandidate',
  'leader candidate',
];

/** A sole voter is elected in the turn in which it campaigns. */
function isAlone({ configuration: { voters, outgoing } }: RaftCore): boolean {
  return new Set([...voters, ...outgoing]).size === 1;
}

describe('an election', () => {
  it.each([
    ['ABC', '', 'leader'],
    ['ABC', 'C', 'leader'],
    ['ABC', 'BC', 'preCandidate'],
    ['ABCD', 'BC', 'preCandidate'],
    ['ABCDE', 'DE', 'leader'],
    ['ABCDE', 'CDE', 'preCandidate'],
  ])(
    'among %s without [%s] makes A a %s, and raises the term only on a win',
    (voters, dead, role) => {
      const group = new Group({ voters });
      for (const name of dead) group.isolate(name);
      group.suspect('A');
      group.settle();
      expect(group.core('A')).toMatchObject({ role, term: role === 'leader' ? 1 : 0 });
    },
  );

  it.each([
    ['a longer log', 'leader', { B: { terms: [1, 1] }, C: { terms: [1] } }],
    ['two longer logs', 'follower', { B: { terms: [1, 1] }, C: { terms: [1, 1] } }],
    ['two logs of a later term', 'follower', { B: { terms: [2] }, C: { terms: [2] } }],
    ['a log of a later term, and none', 'leader', { B: { terms: [] }, C: { terms: [2] } }],
  ])('among others with %s makes A a %s', (_, role, others) => {
    const group = new Group({ start: { A: { terms: [1], term: 2 }, ...others } });
    group.suspect('A');
    group.settle();
    expect(group.core('A').role).toBe(role);
  });

  it('may be won by each member in turn, always in a later term', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    let { term } = group.core('A');
    for (const next of 'BCDEABCDE') {
      const isNext = () => group.core(next).role === 'leader';
      group.isolate(...group.ids.filter((id) => group.core(id).role === 'leader'));
      group.suspect(next);
      expect(group.pass(5_000, isNext), `${next} leads`).toBe(true);
      expect(group.core(next).term).toBeGreaterThan(term);
      term = group.core(next).term;
      group.heal();
      group.propose(next, next);
      group.pass(20_000);
      for (const id of group.ids) expect(group.core(id)).toMatchObject({ leader: next, term });
    }
  });

  it('overwrites what a minority wrote in a newer term', () => {
    // C led term 2 and wrote to itself only; D and E had voted for it.
    const group = new Group({
      voters: 'ABCDE',
      start: {
        A: { terms: [1] },
        B: { terms: [1] },
        C: { terms: [2], vote: 'C' },
        D: { term: 2, vote: 'C' },
        E: { term: 2, vote: 'C' },
      },
    });
    group.isolate('C');
    group.suspect('A');
    group.settle();
    // The refusal of D and E shows A the newer term.
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 2 });
    group.pass(5_000, () => group.core('A').role === 'leader');
    group.heal();
    group.pass(5_000);
    expect(group.core('A').term).toBe(3);
    for (const id of group.ids) expect(group.logOf(id)).toBe('1:1 3:');
  });

  it('between members with different logs makes all logs match the winner’s', () => {
    const group = groupLedBy('A');
    group.isolate('A');
    group.propose('A', 'lost');
    group.suspect('B');
    group.pass(5_000, () => group.core('B').role === 'leader');
    group.propose('B', 'kept');
    group.pass(5_000);
    group.heal();
    group.suspect('A');
    group.suspect('C');
    group.pass(20_000);
    for (const id of group.ids) expect(group.logOf(id)).toBe('1: 2: 2:kept');
    expect(group.core('A')).toMatchObject({ leader: 'B', term: 2 });
  });
});

describe('a leader', () => {
  it('keeps leading while a quorum replies, even if the other members do not', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.isolate('D');
    group.isolate('E');
    for (let time = 0; time < 20; time += 1) {
      group.propose('A');
      group.pass(electionTimeoutMs);
    }
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1, commitIndex: 21 });
  });

  it.each([60, 100, 130, 163, 260])(
    'keeps leading when a message is lost between members with %i ms of one-way latency',
    (latencyMs) => {
      // The short timeout that the host uses when a member is known to be unreachable.
      const group = groupLedBy('A', { latencyMs, settings: { repairAfterMs: 1_000 } });
      // The leader first measures the round trip to B, which every commit needs.
      group.isolate('C');
      for (let time = 0; time < 4; time += 1) {
        group.propose('A');
        group.pass(2_000);
      }
      let lost = 0;
      group.loses = ({ type, to, from }) => {
        if (from === 'C' || to === 'C') return true;
        return type === 'append' && to === 'B' && lost++ === 0;
      };
      group.propose('A');
      group.pass(5_000);
      expect(lost).toBeGreaterThan(1);
      expect(group.core('A')).toMatchObject({ role: 'leader', term: 1, commitIndex: 6 });
    },
  );

  it('has probed its followers once each has reported the end of its log or is on the repair list', () => {
    const group = new Group({ start: { A: { terms: [1, 1] }, B: { terms: [1] } } });
    group.isolate('C');
    group.suspect('A');
    group.pass(1_000, () => group.core('A').role === 'leader');
    expect(group.core('A').hasProbedFollowers).toBe(false);
    group.pass(1_000);
    expect(group.core('A').hasProbedFollowers).toBe(false);
    group.pass(defaultSettings.repairAfterMs * 2);
    expect(group.core('A')).toMatchObject({ role: 'leader', hasProbedFollowers: true });
  });

  it('is up to date only when it has applied the entries that earlier leaders committed', () => {
    const start = { terms: [1, 1, 1], applied: 0 };
    const group = new Group({ start: { A: start, B: start, C: start } });
    group.suspect('A');
    group.pass(1_000, () => group.core('A').role === 'leader');
    expect(group.core('A').isUpToDateLeader).toBe(false);
    group.pass(1_000);
    expect(group.core('A')).toMatchObject({ role: 'leader', isUpToDateLeader: true });
  });

  it('that is partitioned with one follower steps down in the same term, and later follows the new leader', () => {
    const group = groupLedBy('A', { voters: 'ABCDE' });
    group.isolate('A', 'B');
    group.propose('A');
    group.pass(electionTimeoutMs);
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 1, leader: null });
    group.suspect('C');
    group.pass(5_000, () => group.core('C').role === 'leader');
    group.heal();
    group.propose('C', 'next');
    group.pass(5_000);
    expect(group.core('A')).toMatchObject({ role: 'follower', term: 2, leader: 'C' });
  });
});

describe('a member that has just voted for another', () => {
  it('waits an election timeout before it campaigns, even if its suspicion starts after the vote', () => {
    const group = groupLedBy('A', { voters: 'ABCDE', latencyMs: 100 });
    group.transfer('A', 'B');
    expect(group.pass(5_000, () => group.core('A').term === 2)).toBe(true);
    group.suspect('A');
    group.pass(10_000);
    expect(group.core('B')).toMatchObject({ role: 'leader', term: 2 });
  });
});

describe('role transitions', () => {
  it('never skip an election, and a leader never campaigns', { tags: 'long' }, () => {
    const seen = new Set<string>();
    for (let seed = 1; seed <= 60; seed += 1) {
      const chaos = new Chaos(seed);
      const { group } = chaos;
      const turn = group.turn.bind(group);
      group.turn = (instance, input) => {
        const { core } = instance;
        // One turn may hold several messages; only what a single input does is a transition.
        const note = (from: string) => isAlone(core) || seen.add(`${from} ${core.role}`);
        const step = core.step.bind(core);
        core.step = (message, now) => {
          const from = core.role;
          step(message, now);
          note(from);
        };
        const before = core.role;
        turn(instance, input);
        core.step = step;
        if (core.role !== before) note(before);
      };
      chaos.disturb(200);
    }
    for (const change of neverSeen) expect(seen).not.toContain(change);
    expect(seen).toContain('candidate leader');
    expect(seen).toContain('leader follower');
  });
});
