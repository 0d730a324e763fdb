/**
 * Tests the simulator itself: it is deterministic, reaches its stated coverage and finds a planted
 * bug.
 */
import { afterAll, describe, expect, it } from 'vitest';
import { RaftCore } from '../../src/raft/core.ts';
import type { MemberId } from '../../src/raft/types.ts';
import { restoreClock } from '../support/real-clock.ts';
import { firstHarshSeed } from './simulator/odds.ts';
import { Oracle } from './simulator/oracle.ts';
import { type Decision, makePlan, type Plan } from './simulator/plan.ts';
import { inMacrotask, type Outcome, runPlan, runSeed } from './simulator/run.ts';
import { shrink } from './simulator/shrink.ts';
import { Simulation } from './simulator/simulation.ts';
import { isSteady } from './slowdowns.ts';

afterAll(restoreClock);

async function inVirtualTime<T>(run: () => T): Promise<T> {
  return inMacrotask(() => {
    try {
      return run();
    } finally {
      restoreClock();
    }
  });
}

const plans = Array.from({ length: 400 }, (_, at) => makePlan(at + 1));
const share = (predicate: (name: string[]) => boolean) =>
  plans.filter(({ decisions }) => predicate(decisions.map((item) => item.do))).length /
  plans.length;

describe('a slow group', () => {
  it.each([
    [0, 0, 0, true],
    [2, 1, 1, true],
    [0, 0, 1, false],
    [2, 1, 2, false],
    [2, 2, 0, false],
    [2, 0, 0, false],
    [3, 1, 0, false],
  ])(
    'with %i new terms, %i new leaders and %i failures is steady: %s',
    (terms, leaders, failures, expected) => {
      expect(isSteady(terms, leaders, failures)).toBe(expected);
    },
  );
});

describe('a seed', () => {
  it('produces the same trace and fingerprint in every run', { tags: 'long' }, async () => {
    const [firstRun, secondRun] = await inVirtualTime(() =>
      [1, 2].map(() => runPlan(makePlan(11), true)),
    );
    expect(firstRun?.trace.length).toBeGreaterThan(500);
    expect(secondRun?.trace).toEqual(firstRun?.trace);
    expect(secondRun?.fingerprint).toBe(firstRun?.fingerprint);
  });

  it('combines rare faults far more often if its number is in the harsh range', {
    tags: 'long',
  }, () => {
    const rare = ['loseQuorum', 'wipe', 'dropAlarm', 'change'];
    const isRare = ({ decisions }: Plan) =>
      rare.every((name) => decisions.some((item) => item.do === name));
    const harsh = plans.map((_, at) => makePlan(firstHarshSeed + at));
    expect(harsh.filter(isRare).length).toBeGreaterThan(10 * plans.filter(isRare).length);
  });

  it('has a different fingerprint if its plan changes', { tags: 'long' }, async () => {
    const plan = makePlan(11);
    const [whole, part] = await inVirtualTime(() =>
      [plan, { ...plan, decisions: plan.decisions.slice(1) }].map((item) => runPlan(item)),
    );
    expect(part?.fingerprint).not.toBe(whole?.fingerprint);
  });

  // An interrupted seed leaves its requests pending, as a failing seed does.
  it('does not depend on earlier seeds, even if they were interrupted', {
    tags: 'long',
  }, async () => {
    const run = () => [1, 6].map((seed) => runSeed(seed).fingerprint);
    const alone = await inVirtualTime(run);
    const after = await inVirtualTime(() => {
      for (const seed of [21, 22, 23]) cutOff(seed, 25_000);
      return run();
    });
    expect(after).toEqual(alone);
  });

  // In seeds 5 and 14, the faults hold up half of the clients' operations. In seed 56, six faults
  // hit no member.
  it.each([5, 14, 56])(
    'carries out at least 300 operations and 30 faults: %i',
    { tags: 'long' },
    async (seed) => {
      const { counts, violation } = await inVirtualTime(() => runSeed(seed));
      expect(violation).toBeNull();
      expect(counts.get('operations')).toBeGreaterThanOrEqual(300);
      expect(counts.get('faults')).toBeGreaterThanOrEqual(30);
    },
  );

  it('changes the membership in more than a quarter of all seeds', () => {
    expect(share((all) => all.includes('change'))).toBeGreaterThan(0.25);
  });
});

describe('concurrent snapshots, membership changes, crashes and partitions', () => {
  it('leave a history that is consistent with every client response', {
    tags: 'long',
  }, async () => {
    const outcomes = await inVirtualTime(() =>
      [1, 2, 3, 4].map((seed) => runPlan(planWithOverlappingFaults(seed))),
    );
    expect(outcomes.map(({ violation }) => violation)).toEqual([null, null, null, null]);
    const countOf = (name: string) =>
      outcomes.reduce((sum, { counts }) => sum + (counts.get(name) ?? 0), 0);
    for (const name of ['snapshots installed', 'members removed', 'fault: crash', 'fault: isolate'])
      expect(countOf(name), name).toBeGreaterThan(2);
  });
});

describe('the newest committed configuration', () => {
  it("needs its quorum even if it is in no member's log", () => {
    const oracle = new Oracle(() => null);
    const voters = ['1.a', '2.b', '3.c'] as MemberId[];
    oracle.newestCommitted = { index: 194, configuration: { voters, outgoing: [], learners: [] } };
    const hasQuorumOf = (left: number) =>
      oracle.hasQuorumWithout((id) => voters.indexOf(id) >= left);
    expect([hasQuorumOf(2), hasQuorumOf(1)]).toEqual([true, false]);
  });
});

describe('a planted bug', () => {
  it('that grants reads without a quorum is found, and its plan is shrunk', {
    tags: 'long',
  }, async () => {
    const { readIndex } = RaftCore.prototype;
    const granted = function (this: RaftCore, id: number, now: number): boolean {
      const done = readIndex.call(this, id, now);
      const { state } = this as unknown as { state: { reads: unknown[]; commit: number } };
      if (done && this.role === 'leader') state.reads.push({ id, index: state.commit });
      return done;
    };
    RaftCore.prototype.readIndex = granted;
    try {
      const { plan, failed } = await inVirtualTime(() => firstFailure(60));
      expect(failed?.violation).toMatch(/granted (at|in term)/);
      const shrunk = await inVirtualTime(() => shrink(plan, failed as Outcome, 60));
      expect(shrunk.plan.decisions.length).toBeLessThan(plan.decisions.length / 2);
      expect(shrunk.outcome.trace.length).toBeGreaterThan(0);
    } finally {
      RaftCore.prototype.readIndex = readIndex;
    }
  });
});

function cutOff(seed: number, afterMs: number): void {
  const simulation = new Simulation(makePlan(seed), null);
  simulation.world.schedule(afterMs, () => simulation.fail('cut off'));
  simulation.runFaultPhase();
  simulation.close();
}

function firstFailure(seedsMax: number): {
  plan: ReturnType<typeof makePlan>;
  failed: Outcome | null;
} {
  for (let seed = 1; seed <= seedsMax; seed += 1) {
    const outcome = runSeed(seed);
    if (outcome.violation) return { plan: makePlan(seed), failed: outcome };
  }
  return { plan: makePlan(1), failed: null };
}

/**
 * Combines a seed's clients with scripted faults: a new member needs a snapshot, and during the
 * transfer the leader is partitioned and a member crashes.
 */
function planWithOverlappingFaults(seed: number): Plan {
  const { shape, decisions } = makePlan(seed);
  const storage = { chunkBytesMax: 60, keptEntries: 2, entriesPerCheck: 1, entriesPerCut: 16 };
  const rounds = Array.from({ length: 6 }, (_, round): Decision[] => {
    const at = 2_500 * (round + 1);
    const kind = round % 2 === 0 ? 'add' : 'replace';
    const isolated = { do: 'isolate', place: 'leader', fromClients: false, forMs: 2_000 } as const;
    const killed = { do: 'crash', moment: 'now', keeps: false, forMs: 300 } as const;
    return [
      { at, do: 'change', kind, dice: round },
      { at: at + 30, ...isolated },
      { at: at + 60, ...killed, place: 1 + (round % 4) },
    ];
  });
  const calls = decisions.filter((item) => item.do === 'op');
  return {
    shape: { ...shape, size: 3, latencyMs: 2, tuning: { storage } },
    decisions: [...calls, ...rounds.flat()].sort((item, other) => item.at - other.at),
  };
}
