/**
 * Permanent faults: links that are cut in one or both directions, and members that can no longer
 * apply. Whatever happened before, a group that gets no more requests goes idle
 * (docs/decisions/core.md). random.test.ts heals a quorum first; here nothing is ever healed, and a
 * suspicion that is renewed by another one would last forever.
 *
 * By hand: RAFT_SEEDS=100000 RAFT_FIRST=1 npx vitest run --project unit
 * test/raft/lasting-faults.test.ts
 */
import { describe, expect, it } from 'vitest';
import type { MemberId } from '../../src/raft/types.ts';
import { Random } from '../support/random.ts';
import { testSeed } from '../support/seed.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';
import { Group } from './support/group.ts';

const first = numberFromEnvironment('RAFT_FIRST', testSeed);
const count = numberFromEnvironment('RAFT_SEEDS', scaled(1_000));

const steps = 25;
/** Members that lag make six attempts each, at doubling intervals, and some begin when others end. */
const idleWithinMs = 600_000;

class FaultInjector {
  readonly group: Group;
  private readonly random: Random;

  constructor(seed: number) {
    this.random = new Random(seed);
    const { random } = this;
    this.group = new Group({
      voters: random.pick(['ABC', 'ABC', 'ABCD', 'ABCDE']),
      learners: random.next() < 0.3 ? 'L' : '',
      settings: random.next() < 0.5 ? { appendEntriesMax: 2, committedEntriesMax: 3 } : {},
      latencyMs: random.pick([1, 20, 80, 150]),
      seed,
    });
  }

  step(): void {
    const { group, random } = this;
    const alive = group.ids.filter((id) => !group.instance(id).ended);
    const [id, other] = [random.pick(alive), random.pick(alive)];
    const leader = alive.find((name) => group.core(name).role === 'leader') ?? id;
    const dice = random.integer(1, 100);
    if (dice <= 25) group.suspect(id);
    else if (dice <= 55) group.propose(leader);
    else if (dice <= 65) group.read(id);
    else if (dice <= 75) group.restart(id);
    else if (dice <= 85) this.cut(id, other);
    else if (dice <= 89) group.heal();
    else if (dice <= 92) group.compact(id, group.core(id).appliedIndex);
    else if (dice <= 95) this.change(leader);
    else if (dice <= 97) group.transfer(leader, other);
    else group.standDown(id);
    group.pass(random.pick([0, 1, 5, 50, 300, 1_000, 5_000]));
  }

  private cut(id: MemberId, other: MemberId): void {
    this.group.cutLink(id, other);
    if (this.random.next() < 0.6) this.group.cutLink(other, id);
  }

  private change(leader: MemberId): void {
    const { voters } = this.group.configuration;
    const wanted = voters.filter(() => this.random.next() < 0.7);
    this.group.change(leader, wanted.join(''));
  }
}

describe('permanent faults', () => {
  it('do not keep a group awake that gets no requests', { tags: ['long', 'scaled'] }, () => {
    for (let seed = first; seed < first + count; seed += 1) {
      const injector = new FaultInjector(seed);
      for (let at = 0; at < steps; at += 1) injector.step();
      const { group } = injector;
      const goesIdle = group.pass(idleWithinMs, () => group.isIdle);
      expect(goesIdle, `replay with RAFT_FIRST=${seed} RAFT_SEEDS=1`).toBe(true);
    }
  });

  /**
   * Each lagging member makes six attempts and wakes the others, for which these count as attempts
   * too.
   */
  it('make the survivors of a lost quorum search for a leader together, not one after another', () => {
    let sent = 0;
    for (let seed = 1; seed <= 10; seed += 1) {
      const group = new Group({ voters: 'ABCDE', seed, latencyMs: 100 });
      group.suspect('A');
      group.pass(20_000, () => group.core('A').role === 'leader');
      group.propose('A');
      group.pass(30_000);
      for (const id of 'CDE') group.instance(id).ended = true;
      group.isolate(...'CDE');
      group.sent = [];
      group.propose('A');
      expect(group.pass(idleWithinMs, () => group.isIdle)).toBe(true);
      sent = Math.max(sent, group.sent.length);
    }
    // Separate searches would send 2,558 messages.
    expect(sent).toBeLessThan(2_000);
  });
});
