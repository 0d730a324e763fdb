/**
 * Catching up by snapshot (src/node-do/peers/README.md, consensus-rules.md 5).
 */
import { describe, expect, it } from 'vitest';
import { RaftCore } from '../../src/raft/core.ts';
import { defaultSettings } from '../../src/raft/settings.ts';
import type { Chunk, Effects, MemberId, Message, SnapshotMeta } from '../../src/raft/types.ts';
import { Random } from '../support/random.ts';
import { stateOf } from './support/checks.ts';
import { FarGroup } from './support/far.ts';
import { Group, type GroupOptions, groupLedBy, members } from './support/group.ts';
import { append, entries, suspicion } from './support/messages.ts';
import { Storage } from './support/storage.ts';

const { retransmitMs } = defaultSettings;

/** A group in which `lagging` has missed entries 2 to 6, which all other members have compacted. */
function groupWithout(lagging: string, options: GroupOptions = {}): Group {
  const group = groupLedBy('A', options);
  group.isolate(lagging);
  for (let at = 2; at <= 6; at += 1) group.propose('A', `${at}`);
  group.pass(60_000);
  for (const id of group.ids) if (id !== lagging) expect(group.compact(id, 6)).toBe(true);
  group.heal();
  group.sent = [];
  return group;
}

/**
 * Like `groupWithout`, but the first chunk is in flight. This is the turn after the one that opened
 * the snapshot.
 */
function groupSending(lagging: string): Group {
  const group = groupWithout(lagging);
  group.propose('A', 'after');
  group.settle();
  expect(group.core('A').nextDeadline()).toBe(group.now);
  group.tick('A');
  expect(group.pool.map(({ type }) => type)).toEqual(['snapshot']);
  return group;
}

function sentTo(group: Group, to: string): string[] {
  return group.sent.flatMap((message) =>
    message.to === to && message.from === 'A' ? [message.type] : [],
  );
}

function logOf(group: Group, name: string) {
  const { firstIndex, lastIndex, commitIndex } = group.core(name);
  return { first: firstIndex, last: lastIndex, commit: commitIndex };
}

function progressOf(group: Group, peer: string) {
  const { role } = stateOf(group.core('A'));
  const progress = role.type === 'leader' ? role.progress.get(peer as MemberId) : undefined;
  if (!progress) throw new Error(`A keeps no progress of ${peer}`);
  return progress;
}

const meta: SnapshotMeta = {
  id: 's1',
  index: 5,
  term: 2,
  configuration: { voters: members('ABC'), outgoing: [], learners: [] },
};

/** The only chunk of a snapshot, unless the options override that. */
function snapshotMessage(
  fields: Partial<SnapshotMeta> = {},
  { term = 2, cursor = '', next = null as string | null, from = 'B' } = {},
): Message {
  const chunk: Chunk = { data: new Uint8Array(), next };
  return {
    from: from as MemberId,
    to: 'A' as MemberId,
    boot: 9,
    term,
    type: 'snapshot' as const,
    commit: meta.index,
    readPosition: 0,
    barrier: 0,
    knownBoot: 0,
    knownMatch: 0,
    snapshot: { ...meta, ...fields },
    cursor,
    chunk,
  };
}

describe('a snapshot that the quorum waits for', () => {
  /** Without B, every commit needs C, which needs the snapshot. */
  function neededByC(): Group {
    const group = groupSending('C');
    group.isolate('B');
    group.propose('A', 'waits');
    return group;
  }

  it('is resumed by a leader that is deposed during the transfer and elected again', () => {
    const group = neededByC();
    const { snapshot } = group.storage('A');
    group.loses = () => true;
    group.pass(2_000);
    expect(group.core('A').role).not.toBe('leader');
    group.loses = () => false;
    group.suspect('A');
    expect(group.pass(10_000, () => group.core('A').role === 'leader')).toBe(true);
    expect(group.storage('A').snapshot).toEqual(snapshot);
    expect(group.pass(10_000, () => group.storage('C').start.index === snapshot?.index)).toBe(true);
    group.heal();
    group.pass(60_000);
    expect(group.storage('A').snapshot).toBe(null);
  });

  it('completes in the first new term, however far away the follower is', () => {
    const group = neededByC();
    group.loses = () => true;
    group.pass(2_000);
    group.loses = () => false;
    expect(group.core('A')).toMatchObject({ role: 'preCandidate', term: 1 });
    const isCaughtUp = () => group.core('C').commitIndex === group.core('A').lastIndex;
    expect(new FarGroup(group, 320).pass(10_000, isCaughtUp)).toBe(true);
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 2 });
  });

  it('does not duplicate later chunks because one chunk was duplicated', () => {
    const group = groupSending('C');
    const [first] = group.withhold();
    progressOf(group, 'C').roundTripMs = 400;
    if (first) group.step(first);
    if (first) group.step(first);
    group.settle(({ type }) => type === 'snapshotReply');
    group.withhold();
    group.now += 400;
    group.tick('A');
    expect(group.sent.filter(({ type }) => type === 'snapshot')).toMatchObject([
      { cursor: '' },
      { cursor: '1' },
    ]);
  });

  it('keeps its leader from stepping down while the follower makes room for it', () => {
    const group = neededByC();
    const isChunk = ({ type }: Message) => type === 'snapshot';
    for (let time = 0; time < 100; time += 1) {
      group.pass(1_000, () => group.pool.some(isChunk));
      const refused = group.withhold(isChunk);
      group.step(...refused.map((message) => ({ ...message, chunk: null }) as Message));
    }
    expect(group.core('A')).toMatchObject({ role: 'leader', term: 1 });
  });
});

describe('a follower that lacks compacted entries', () => {
  it('gets a snapshot at once when it forwards a suspicion, even from the repair list', () => {
    const group = groupLedBy('A', { voters: 'A', learners: 'B' });
    group.isolate('B');
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.pass(60_000);
    expect(group.compact('A', 6)).toBe(true);
    group.heal();
    group.step(suspicion({ from: 'B', to: 'A', term: 1 }, 0));
    group.pass(5_000);
    expect(group.core('B').commitIndex).toBe(group.core('A').commitIndex);
  });

  it.each([
    ['voter', 'C', {}],
    ['learner', 'D', { learners: 'D' }],
  ])('gets a snapshot, then the log, as a %s', (_, lagging, options) => {
    const group = groupWithout(lagging, options);
    group.propose('A', 'after');
    // No step of it waits for a timeout.
    expect(group.pass(retransmitMs - 1, () => group.core(lagging).commitIndex === 7)).toBe(true);
    group.pass(10_000);
    // The snapshot is taken when it is requested, so it covers the new entry too.
    expect(logOf(group, lagging)).toEqual({ first: 8, last: 7, commit: 7 });
    expect(group.storage(lagging).applied).toBe(7);
    expect(progressOf(group, lagging)).toMatchObject({ state: 'replicate', match: 7, next: 8 });
    expect(group.isIdle).toBe(true);
    // Nobody needs it any more.
    expect(group.storage('A').snapshot).toBe(null);
    group.propose('A', 'later');
    group.pass(1_000);
    expect(group.logOf(lagging)).toBe('1:later');
  });

  it('gets one chunk at a time and nothing else, whatever is written meanwhile', () => {
    const group = groupSending('C');
    group.sent = [];
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.read('A');
    group.settle(({ to }) => to !== 'C');
    expect(progressOf(group, 'C').state).toBe('snapshot');
    expect(sentTo(group, 'C')).toEqual([]);
    group.settle(({ type, to }) => type === 'snapshot' || to === 'A');
    expect(sentTo(group, 'C').filter((type) => type === 'snapshot').length).toBe(2);
  });

  it('gets a new snapshot from a leader that restarted between compacting the log and closing the old one', () => {
    const group = groupSending('C');
    group.isolate('C');
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.pass(100);
    const { snapshot } = group.storage('A');
    group.core('A').snapshotOutgrown(group.now);
    expect(group.compact('A', group.core('A').lastIndex)).toBe(true);
    group.restart('A');
    expect(group.storage('A').snapshot).toEqual(snapshot);
    group.heal();
    group.propose('A', 'after');
    const { lastIndex } = group.core('A');
    expect(group.pass(10_000, () => group.core('C').commitIndex === lastIndex)).toBe(true);
  });

  it('is replicated to normally if it completes a snapshot that was reported as outgrown', () => {
    const group = groupSending('C');
    const isComplete = () =>
      group.pool.some(({ from, type }) => from === 'C' && type === 'appendReply');
    group.pass(10_000, () => isComplete() && progressOf(group, 'C').state === 'snapshot');
    group.core('A').snapshotOutgrown(group.now);
    group.pass(2_000);
    expect(progressOf(group, 'C')).toMatchObject({ state: 'replicate', match: 7 });
    // One message is lost, and the host compacts the log before the next.
    group.unreachable('A', 'C');
    group.isolate('C');
    group.propose('A');
    group.pass(400);
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.pass(100);
    group.compact('A', group.core('A').lastIndex);
    group.heal();
    for (let time = 0; time < 5; time += 1) {
      group.propose('A');
      group.pass(1_000);
    }
    expect(group.core('C').commitIndex).toBe(group.core('A').lastIndex);
  });

  it('is only probed while it is unresponsive, and gets no snapshot', () => {
    const group = groupWithout('C');
    group.isolate('C');
    group.propose('A', 'after');
    group.pass(60_000);
    expect(sentTo(group, 'C')).not.toContain('snapshot');
    expect(group.storage('A').snapshot).toBe(null);
  });

  it('gets a lost chunk again after a retransmission time', () => {
    const group = groupSending('C');
    expect(group.withhold().length).toBe(1);
    group.sent = [];
    // C was unreachable for so long that the leader treats it as possibly distant.
    group.pass(2 * retransmitMs - 1);
    expect(sentTo(group, 'C')).toEqual([]);
    group.pass(1);
    expect(sentTo(group, 'C')[0]).toBe('snapshot');
    expect(group.pass(1_000, () => group.core('C').commitIndex === 7)).toBe(true);
  });

  it('gets a lost chunk again even if it acknowledges an old append meanwhile', () => {
    const group = groupSending('C');
    const refusal = group.sent.find(({ type, from }) => type === 'appendReply' && from === 'C');
    group.loses = ({ type }) => type === 'snapshot';
    group.withhold();
    group.pass(4 * retransmitMs);
    group.loses = () => false;
    group.step({ ...refusal, ok: true, index: 1 } as Message);
    expect(group.pass(2_000, () => group.core('C').commitIndex === 7)).toBe(true);
  });

  it('gets a snapshot if its leader compacted the log right after a long freeze', () => {
    const group = groupLedBy('A');
    for (let at = 2; at <= 6; at += 1) group.propose('A', `${at}`);
    group.withhold(({ to }) => to === 'C');
    group.settle();
    group.now += defaultSettings.repairAfterMs;
    group.read('A');
    group.withhold();
    group.compact('A', 6);
    expect(group.core('A').firstIndex).toBe(7);
    group.now += defaultSettings.readSpacingMs;
    group.read('A');
    expect(group.pass(1_000, () => group.core('C').commitIndex === 6)).toBe(true);
    expect(sentTo(group, 'C')).toContain('snapshot');
  });

  it('does not make the leader spin while the host has yet to open the snapshot', () => {
    const group = groupWithout('C');
    group.propose('A', 'after');
    group.settle(({ from }) => from === 'A');
    const core = group.core('A');
    for (const message of group.withhold()) core.step(message, group.now);
    expect(core.take().openSnapshot).toBe(true);
    expect(core.nextDeadline()).toBeGreaterThan(group.now);
  });

  it('continues with the log right after the snapshot', () => {
    const group = groupSending('C');
    for (let time = 0; time < 2; time += 1) group.propose('A');
    group.settle();
    const appends = group.sent.filter(({ type, to }) => type === 'append' && to === 'C');
    const first = appends.findIndex((message) => 'prevIndex' in message && message.prevIndex === 7);
    expect(appends[first + 1]).toMatchObject({ prevIndex: 7, prevTerm: 1 });
    group.pass(1_000);
    expect(group.core('C').commitIndex).toBe(9);
  });

  it('continues with the log without the snapshot if appends have caught it up', () => {
    const group = groupSending('C');
    group.withhold();
    const full = entries(2, 1, 1, 1, 1, 1).map((entry, at) => ({
      ...entry,
      payload: { type: 'data' as const, data: new TextEncoder().encode(`${at + 2}`) },
    }));
    group.step(
      append({ from: 'A', to: 'C', term: 1 }, { prevIndex: 1, prevTerm: 1, entries: full }),
    );
    group.settle(({ type }) => type === 'appendReply');
    expect(progressOf(group, 'C').state).toBe('replicate');
    group.pass(1_000);
    expect(group.core('C').commitIndex).toBe(7);
  });

  it('leaves the entries after its snapshot in the log of the leader', () => {
    const group = groupSending('C');
    group.propose('A', 'more');
    group.settle(({ to }) => to !== 'C');
    expect(group.storage('A').snapshot?.index).toBe(7);
    group.compact('A', 99);
    expect(group.core('A').firstIndex).toBe(8);
  });

  it('receives leadership only with the snapshot and the log', () => {
    const group = groupWithout('C');
    expect(group.transfer('A', 'C')).toBe('ok');
    group.settle();
    group.tick('A');
    expect(sentTo(group, 'C').at(-1)).toBe('snapshot');
    expect(sentTo(group, 'C')).not.toContain('timeoutNow');
    group.settle();
    expect(group.core('C').role).toBe('leader');
  });

  it('catches up despite message loss, restarts and leader changes', { tags: 'long' }, () => {
    for (let seed = 1; seed <= 40; seed += 1) {
      const group = groupWithout('C', { seed, latencyMs: 1 });
      const random = new Random(seed);
      group.loses = () => random.next() < 0.3;
      for (let time = 0; time < 12; time += 1) {
        const leader = group.ids.find((id) => group.core(id).role === 'leader') ?? 'A';
        group.propose(leader, `${time}`);
        group.pass(random.integer(1, 400));
        const dice = random.integer(1, 6);
        const id = random.pick(group.ids);
        if (dice === 1) group.restart(id);
        if (dice === 2) group.compact(id, group.storage(id).applied);
        if (dice === 3) group.suspect(id);
        if (dice === 4) group.transfer(leader, id);
        if (dice === 5) group.supersede(id);
      }
      group.loses = () => false;
      const written = () => group.ids.every((id) => group.logOf(id).endsWith(':end'));
      for (let time = 0; time < 10 && !written(); time += 1) {
        for (const id of group.ids) if (group.propose(id, 'end').ok) break;
        group.suspect('C');
        group.pass(3_000, written);
      }
      expect(written(), `seed ${seed}`).toBe(true);
    }
  });
});

describe('a follower whose snapshot the log has outgrown', () => {
  const { snapshotPauseMs, snapshotPauseMaxMs } = defaultSettings;

  function outgrow(group: Group): void {
    group.turn(group.instance('A'), (core) => core.snapshotOutgrown(group.now));
  }

  /** C is responsive, but too slow to receive its snapshot in time. */
  function groupOutgrown(): Group {
    const group = groupSending('C');
    group.withhold();
    outgrow(group);
    return group;
  }

  it('gets the next one after a pause, which doubles up to its maximum', { tags: 'long' }, () => {
    const group = groupOutgrown();
    group.loses = ({ type }) => type === 'snapshot';
    for (let pauseMs = snapshotPauseMs; pauseMs < 3 * snapshotPauseMaxMs; pauseMs *= 2) {
      const begunAt = group.now;
      const isSent = () => progressOf(group, 'C').chunk !== null;
      while (!isSent()) {
        group.propose('A');
        group.pass(5_000, isSent);
      }
      const expected = Math.min(pauseMs, snapshotPauseMaxMs);
      expect(group.now - begunAt).toBeGreaterThanOrEqual(expected);
      expect(group.now - begunAt).toBeLessThan(expected + 10_000);
      outgrow(group);
    }
  });

  it('gets it no earlier because it confirms reads meanwhile', () => {
    const group = groupOutgrown();
    group.isolate('B');
    group.sent = [];
    for (let time = 0; time < 10; time += 1) {
      group.read('A');
      group.pass(100);
    }
    expect(group.granted.length).toBe(10);
    expect(sentTo(group, 'C')).not.toContain('snapshot');
    expect(group.storage('A').snapshot).toBe(null);
  });

  it('has its pause reset once it has received a snapshot', () => {
    const group = groupOutgrown();
    group.pass(snapshotPauseMs);
    group.propose('A');
    expect(group.pass(1_000, () => group.core('C').commitIndex === 8)).toBe(true);
    group.pass(1_000);
    expect(progressOf(group, 'C').pauseMs).toBe(0);
  });

  it('keeps nobody awake, and is brought up to date by the repair alarm', () => {
    const group = groupOutgrown();
    group.pass(5_000);
    expect(group.isIdle).toBe(true);
    expect(group.storage('A').snapshot).toBe(null);
    expect(group.core('A').needsRepair).toBe(true);
    group.repair('A');
    group.pass(5_000);
    expect(group.core('C').commitIndex).toBe(group.core('A').commitIndex);
    expect(group.core('A').needsRepair).toBe(false);
  });

  it('keeps waiting if the alarm fires while the leader is busy', () => {
    const group = groupOutgrown();
    group.repair('A', false);
    group.pass(5_000);
    expect(group.core('C').commitIndex).toBe(1);
  });

  it('does not hold up another one', () => {
    const group = groupLedBy('A', { learners: 'D' });
    group.isolate('C');
    group.isolate('D');
    for (let time = 0; time < 5; time += 1) group.propose('A');
    group.pass(60_000);
    expect(group.compact('A', 6)).toBe(true);
    group.heal();
    group.isolate('D');
    group.propose('A');
    expect(group.pass(1_000, () => group.pool.some(({ type }) => type === 'snapshot'))).toBe(true);
    group.withhold();
    outgrow(group);
    group.heal();
    group.propose('A');
    group.pass(5_000);
    expect(group.core('D').commitIndex).toBe(8);
    expect(group.core('C').commitIndex).toBe(1);
    expect(group.storage('A').snapshot).toBe(null);
  });

  it('gets it at once when the quorum needs it', () => {
    const group = groupOutgrown();
    group.isolate('B');
    group.propose('A', 'needed');
    group.pass(2_000);
    group.suspect('A');
    const isWritten = () => group.core('C').commitIndex > 7;
    expect(group.pass(10_000, isWritten)).toBe(true);
  });

  it('gets it when the quorum needs it, even while its replies keep confirming reads', () => {
    const group = groupOutgrown();
    group.isolate('B');
    group.propose('A', 'needed');
    const isWritten = () => group.core('C').commitIndex > 7;
    for (let time = 0; time < 200 && !isWritten(); time += 1) {
      if (group.core('A').role === 'leader') group.read('A');
      else group.suspect('A');
      group.pass(50, isWritten);
    }
    expect(isWritten()).toBe(true);
  });
});

describe('a snapshot', () => {
  it('sets the log’s start and end, the applied index, the configuration and the leader', () => {
    const group = new Group({ start: { A: { terms: [1, 1], term: 2 } } });
    const configuration = { voters: members('ABD'), outgoing: [], learners: members('C') };
    group.step(snapshotMessage({ configuration }));
    expect(group.sent).toMatchObject([{ type: 'appendReply', ok: true, index: 5, lastTerm: 2 }]);
    expect(group.core('A')).toMatchObject({
      role: 'follower',
      leader: 'B',
      lastIndex: 5,
      firstIndex: 6,
      commitIndex: 5,
      appliedIndex: 5,
      configuration,
    });
    // No campaign follows, now or later.
    group.pass(60_000);
    expect(group.sent.length).toBe(1);
    expect(group.isIdle).toBe(true);
  });

  it.each([
    ['with learners', { voters: members('ABC'), outgoing: [], learners: members('DE') }],
    [
      'in a joint configuration',
      { voters: members('ABD'), outgoing: members('ABC'), learners: [] },
    ],
  ])('brings its configuration, which survives a restart: %s', (_, configuration) => {
    const group = new Group();
    group.step(snapshotMessage({ configuration }));
    expect(group.core('A').configuration).toEqual(configuration);
    expect(group.storage('A').configurations.at(-1)).toEqual({ index: 5, configuration });
    group.restart('A');
    expect(group.core('A').configuration).toEqual(configuration);
  });

  it('whose configuration omits the receiver removes it', () => {
    const storage = new Storage(meta.configuration);
    const self = 'A' as MemberId;
    const core = new RaftCore(
      { self, bootState: storage.bootState(), log: storage },
      1,
      () => 0,
      0,
    );
    const configuration = { voters: members('BC'), outgoing: [], learners: [] };
    core.step(snapshotMessage({ configuration }), 0);
    expect(core.take().removed).toBe(true);
  });

  it('may promote a learner to a voter', () => {
    const group = new Group({ voters: 'BC', learners: 'A' });
    group.step(snapshotMessage());
    group.now += 60_000;
    group.suspect('A');
    group.pass(10_000, () => group.core('A').role === 'leader');
    expect(group.core('A').role).toBe('leader');
  });

  it('at or below the commit index is acknowledged like an append, and changes nothing', () => {
    const group = new Group({ start: { A: { terms: [1, 1, 2, 2, 2, 2], term: 2, applied: 5 } } });
    for (const index of [4, 5]) group.step(snapshotMessage({ index }));
    for (const reply of group.sent)
      expect(reply).toMatchObject({ type: 'appendReply', ok: true, index: 5 });
    expect(logOf(group, 'A')).toEqual({ first: 1, last: 6, commit: 5 });
  });

  it('whose last entry is in the log advances the commit index, and keeps later entries', () => {
    const group = new Group({ start: { A: { terms: [1, 1, 2, 2, 2, 2], term: 2 } } });
    group.step(snapshotMessage());
    expect(group.sent).toMatchObject([{ type: 'appendReply', ok: true, index: 5 }]);
    expect(logOf(group, 'A')).toEqual({ first: 1, last: 6, commit: 5 });
    expect(group.storage('A').applied).toBe(5);
  });

  it('that conflicts with the log replaces it', () => {
    const group = new Group({ start: { A: { terms: [1, 1, 1, 1, 1, 1, 1], term: 2 } } });
    group.step(snapshotMessage());
    expect(logOf(group, 'A')).toEqual({ first: 6, last: 5, commit: 5 });
    expect(group.logOf('A')).toBe('');
  });

  it('is installed once, even if its last chunk is duplicated', () => {
    const group = new Group();
    group.step(snapshotMessage());
    group.step(
      append(
        { from: 'B', to: 'A', term: 2, boot: 9 },
        { prevIndex: 5, prevTerm: 2, entries: entries(6, 2) },
      ),
    );
    group.step(snapshotMessage());
    expect(logOf(group, 'A')).toEqual({ first: 6, last: 6, commit: 5 });
  });

  it('does not undo entries that were acknowledged during the transfer (consensus-rules.md 5)', () => {
    const group = new Group();
    group.step(snapshotMessage({}, { next: '1' }));
    const sent = { entries: entries(1, 2, 2, 2, 2, 2, 3, 3), commit: 7 };
    group.step(append({ from: 'C', to: 'A', term: 3, boot: 9 }, sent));
    group.step(snapshotMessage({}, { term: 3, from: 'C', cursor: '1' }));
    expect(logOf(group, 'A')).toEqual({ first: 1, last: 7, commit: 7 });
  });

  it('that appends have overtaken is abandoned, and its chunks are discarded', () => {
    const group = new Group();
    const abandons: boolean[] = [];
    group.onTurn = (_, effects) => abandons.push(effects.abandonReception);
    group.step(snapshotMessage({}, { next: '1' }));
    const sent = { entries: entries(1, 2, 2, 2, 2, 2, 3), commit: 6 };
    group.step(append({ from: 'C', to: 'A', term: 3, boot: 9 }, sent));
    expect(abandons).toEqual([false, true]);
    expect(stateOf(group.core('A')).receiving).toBeNull();
  });

  it('is abandoned in the turn in which another one begins', () => {
    for (const isRoom of [false, true]) {
      const group = new Group();
      const turns: Effects[] = [];
      group.onTurn = (_, effects) => turns.push(effects);
      group.step(snapshotMessage({}, { next: '1' }));
      const begin = snapshotMessage({ id: 's2' }, { next: '1' });
      group.step(
        snapshotMessage({}, { cursor: '1', next: '2' }),
        isRoom ? begin : ({ ...begin, chunk: null } as Message),
      );
      expect(turns[1]?.abandonReception).toBe(true);
      expect(turns[1]?.chunks.map(({ id }) => id)).toEqual(isRoom ? ['s2'] : []);
      // A late chunk of the first snapshot has nothing to continue.
      group.step(snapshotMessage({}, { cursor: '1', next: '2' }));
      expect(turns[2]?.chunks).toEqual([]);
      expect(group.sent.at(-1)).toMatchObject({ type: 'snapshotReply', id: 's1', cursor: '' });
    }
  });

  it('is not abandoned in the turn that completes it', () => {
    const group = new Group();
    group.step(snapshotMessage({}, { next: '1' }));
    group.step(
      snapshotMessage({}, { cursor: '1' }),
      snapshotMessage({ id: 's2', index: 7 }, { next: '1' }),
      append(
        { from: 'B', to: 'A', term: 2, boot: 9 },
        { prevIndex: 5, prevTerm: 2, entries: entries(6, 2) },
      ),
    );
    expect(logOf(group, 'A')).toEqual({ first: 6, last: 6, commit: 5 });
    expect(stateOf(group.core('A')).receiving).toBeNull();
  });

  it('is requested again if it begins in the turn that completes another one', () => {
    const group = new Group();
    const turns: Effects[] = [];
    group.onTurn = (_, effects) => turns.push(effects);
    group.step(snapshotMessage(), snapshotMessage({ id: 's2', index: 7 }));
    expect(turns[0]?.chunks.map(({ id }) => id)).toEqual(['s1']);
    expect(group.sent.at(-1)).toMatchObject({ type: 'snapshotReply', id: 's2', cursor: '' });
    group.step(snapshotMessage({ id: 's2', index: 7 }));
    expect(logOf(group, 'A')).toEqual({ first: 8, last: 7, commit: 7 });
  });

  it('is received in order, and any other chunk gets a reply that names the expected one', () => {
    const group = new Group();
    group.step(snapshotMessage({}, { cursor: '1', next: '2' }));
    group.step(snapshotMessage({}, { next: '1' }));
    group.step(snapshotMessage({}, { cursor: '2' }));
    group.step(snapshotMessage({ id: 's2' }, { cursor: '1' }));
    expect(group.sent).toMatchObject([
      { type: 'snapshotReply', id: 's1', cursor: '' },
      { type: 'snapshotReply', id: 's1', cursor: '1' },
      { type: 'snapshotReply', id: 's1', cursor: '1' },
      { type: 'snapshotReply', id: 's2', cursor: '' },
    ]);
    expect(group.core('A').lastIndex).toBe(0);
  });

  it('that is partly received is abandoned when the member becomes leader', () => {
    const group = new Group();
    group.step(snapshotMessage({}, { next: 'middle' }));
    const abandoned: string[] = [];
    group.onTurn = ({ id }, { abandonReception }) => {
      if (abandonReception) abandoned.push(id);
    };
    group.pass(1_000);
    group.suspect('A');
    expect(group.pass(5_000, () => group.core('A').role === 'leader')).toBe(true);
    expect(abandoned).toEqual(['A']);
  });

  it('is not disturbed by late chunks of an earlier one', () => {
    const group = new Group();
    group.step(snapshotMessage({ id: 's2' }, { next: 'middle' }));
    group.step(snapshotMessage({ id: 's1' }, { cursor: 'middle', next: 'end' }));
    group.step(snapshotMessage({ id: 's2' }, { cursor: 'middle' }));
    expect(group.core('A').commitIndex).toBe(meta.index);
  });

  it('resumes after its receiver restarts', () => {
    const group = new Group();
    group.step(snapshotMessage({}, { next: '1' }));
    group.restart('A');
    group.step(snapshotMessage({}, { cursor: '1' }));
    expect(logOf(group, 'A')).toEqual({ first: 6, last: 5, commit: 5 });
  });

  it('from a leader that lost its newest entries is rejected with leaderLostEntries (consensus-rules.md 13)', () => {
    const group = new Group({ start: { A: { terms: [2, 2], term: 2, termLeader: 'B' } } });
    group.step(snapshotMessage());
    expect(group.sent).toMatchObject([{ ok: false, leaderLostEntries: true }]);
    expect(group.core('A').lastIndex).toBe(2);
  });

  it('from an older term is rejected, with the newer term in the reply', () => {
    const group = new Group({ start: { A: { terms: [1], term: 4 } } });
    group.step(snapshotMessage({}, { term: 3 }));
    expect(group.sent).toMatchObject([{ type: 'appendReply', ok: false, term: 4 }]);
    expect(group.core('A')).toMatchObject({ lastIndex: 1, leader: null });
  });

  it('and entries after it in one turn are persisted as one', () => {
    const group = new Group({ start: { A: { terms: [1, 1, 1], term: 1 } } });
    group.turn(group.instance('A'), (core) => {
      const route = { from: 'B', to: 'A', term: 2, boot: 9 };
      // An entry of this very turn that the snapshot drops.
      core.step(append(route, { prevIndex: 1, prevTerm: 1, entries: entries(2, 2) }), group.now);
      core.step(snapshotMessage(), group.now);
      core.step(
        append(route, { prevIndex: 5, prevTerm: 2, entries: entries(6, 2), commit: 6 }),
        group.now,
      );
    });
    expect(group.storage('A')).toMatchObject({ start: { index: 5, term: 2 }, applied: 6 });
    expect(group.logOf('A')).toBe('2:6');
    group.restart('A');
    expect(logOf(group, 'A')).toEqual({ first: 6, last: 6, commit: 6 });
  });
});

describe('an instance that starts with a snapshot and a log tail', () => {
  it('applies the entries after the snapshot once', () => {
    const group = groupWithout('C');
    group.propose('A', 'after');
    group.pass(10_000);
    for (const id of group.ids) group.restart(id);
    for (const id of group.ids) {
      expect(logOf(group, id)).toEqual({ first: id === 'C' ? 8 : 7, last: 7, commit: 7 });
      for (const effect of Object.values(group.core(id).take()))
        expect(Array.isArray(effect) ? effect.length : (effect ?? false)).toBeFalsy();
    }
    expect(group.storage('C').applied).toBe(7);
    group.propose('A', 'next');
    group.pass(1_000);
    expect(group.storage('C').applied).toBe(8);
  });
});
