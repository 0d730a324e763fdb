/**
 * Slows down one member, a region or all members. Among the other faults, slowdowns go far beyond the
 * bounds and test safety. Afterwards, one within the bounds tests progress, and a single stall
 * tests failover.
 */
import { get, put } from '../../../cli/linearizability/history.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import { regressions } from '../regressions.ts';
import { describeSlowdown, drawSlowdown, isSteady, slowScopes } from '../slowdowns.ts';
import type { Client } from './clients.ts';
import { firstClient } from './network.ts';
import { oddsOf } from './odds.ts';
import { groupOf } from './oracle.ts';
import { slotsMax } from './plan.ts';
import { becomesIdle, writeSomething } from './requirements.ts';
import type { Simulation } from './simulation.ts';

/** The members have this long to measure the slowdown, and to move the leadership. */
const adaptsWithinMs = 30_000;
const checkedMs = 40_000;
const timeoutMs = 10_000;
const pauseMs = 500;
/** A sync of this length causes the maximum slack of 10 s. */
const stallMs = 3_000;
/** Members have forgotten any earlier slowness after this time. */
const forgottenAfterMs = 20_000;
/** Below the maximum slack, but enough for the 4 s that a stall may count and for split votes between continents. */
const electsWithinMs = 9_000;

/** A region is every third slot. */
function scopeOf(scope: (typeof slowScopes)[number], slot: number): (other: number) => boolean {
  if (scope === 'all') return () => true;
  return (other) => (scope === 'region' ? other % 3 === slot % 3 : other === slot);
}

export function planSlowdowns(simulation: Simulation): void {
  const { slowdowns, world } = simulation;
  const { seed, chaosMs } = simulation.plan.shape;
  const random = new Random(seed * 67 + 1);
  // The regression seeds keep the schedules with which they failed.
  const regression = regressions.find((item) => item.seed === seed);
  if (regression && !regression.hasSlowdowns) return;
  if (random.next() >= oddsOf(seed).slowdowns) return;
  for (let count = random.integer(1, 3); count > 0; count -= 1) {
    const slowdown = drawSlowdown(random, 4);
    const [scope, slot] = [random.pick(slowScopes), random.integer(0, slotsMax - 2)];
    const at = random.next() * chaosMs;
    const forMs = Math.min(chaosMs - at, random.pick([2_000, 10_000, 30_000]));
    world.schedule(at, () => {
      simulation.count(`slow among other faults: ${slowdown.kind}`);
      simulation.trace(() => `*** ${describeSlowdown(slowdown)} (${scope})`);
      const affects = scopeOf(scope, slot || (simulation.leaderSlot ?? 1));
      world.schedule(forMs, slowdowns.add(slowdown, affects));
    });
  }
}

/** Once the members have adapted, every request succeeds and the term stops rising. */
export function progressesWhileSlow(
  simulation: Simulation,
  client: Client,
  members: readonly MemberId[],
): boolean {
  const { plan, world } = simulation;
  const random = new Random(plan.shape.seed * 71 + 1);
  if (random.next() >= oddsOf(plan.shape.seed).slowProgress) return true;
  if (!writeSomething(simulation, client) || !becomesIdle(simulation, 'everybody')) return false;
  const slowdown = drawSlowdown(random);
  const scope = random.pick(slowScopes);
  const slot = random.pick([simulation.leaderSlot, null]) ?? slotOf(random.pick(members));
  const title = `${describeSlowdown(slowdown)} (${scope})`;
  simulation.trace(() => `*** ${title}, slot ${slot}`);
  const isSlow = scopeOf(scope, slot);
  const end = simulation.slowdowns.add(slowdown, isSlow);
  if (slowdown.kind === 'start' || random.next() < 0.3)
    for (const each of simulation.slots.values()) each.evict();

  let failures = 0;
  let state = 'running';
  const sendRequests = async () => {
    for (let count = 0; state === 'running'; count += 1) {
      const call = count % 2 === 0 ? put('z', `slow ${count}`) : get('z');
      const isChecked = world.now >= checkedFrom;
      const outcome = await client.record(call, 'router', 0, undefined, timeoutMs);
      if (isChecked && typeof outcome === 'string') failures += 1;
      await new Promise<void>((resolve) => world.schedule(pauseMs, resolve));
    }
    state = 'stopped';
  };
  const checkedFrom = world.now + adaptsWithinMs;
  void sendRequests();
  if (!simulation.pass(adaptsWithinMs)) return false;
  const termBefore = highestTerm(simulation);
  const leaderBefore = simulation.leaderSlot;
  if (!simulation.pass(checkedMs)) return false;
  const terms = highestTerm(simulation) - termBefore;
  const leaders = simulation.oracle.leadersAfter(termBefore);
  // A leader behind a slow link, or whose commits are slow in bursts, is deposed instead of choosing its successor. The
  // winner may then have to hand over to a better-ranked voter.
  const { kind, burstMs } = slowdown;
  const deposesLeader =
    kind === 'roundTrip' ||
    (kind === 'commit' && burstMs > 0 && !simulation.handOverTerms.has(termBefore));
  const wasDeposed = deposesLeader && leaderBefore !== null && isSlow(leaderBefore);
  const handOvers = leaders === 2 && wasDeposed && bestFastVoterLeads(simulation, isSlow) ? 1 : 0;
  state = 'stopping';
  if (!simulation.pass(2 * timeoutMs, () => state === 'stopped')) return false;
  end();
  if (!isSteady(terms - handOvers, leaders - handOvers, failures))
    simulation.fail(
      `liveness: ${failures} failed requests, ${terms} new terms and ${leaders} new leaders while ${title}`,
    );
  simulation.count(`progress while slow: ${slowdown.kind}`);
  simulation.count(`progress while slow: ${scope}`);
  return becomesIdle(simulation, 'a group that was slow');
}

/** One sync of a follower stalls. The leader then becomes unreachable, with or without a write in between. */
export function failsOverAfterStall(
  simulation: Simulation,
  client: Client,
  members: readonly MemberId[],
): boolean {
  const { network, plan, slowdowns, world } = simulation;
  const random = new Random(plan.shape.seed * 73 + 1);
  if (random.next() >= oddsOf(plan.shape.seed).stalledSync) return true;
  if (!simulation.pass(forgottenAfterMs)) return false;
  if (!writeSomething(simulation, client) || !becomesIdle(simulation, 'everybody')) return false;
  const leader = simulation.leaderSlot;
  if (leader === null || !simulation.hasQuorumWithout((id) => slotOf(id) === leader)) return true;
  const others = members.map(slotOf).filter((slot) => slot !== leader);
  const stalled = random.pick(others);
  simulation.trace(() => `*** one sync of ${stalled} stalls`);
  let endsAt = Number.POSITIVE_INFINITY;
  const end = slowdowns.add({ kind: 'commit', ms: stallMs, burstMs: 0 }, (slot) => {
    if (slot !== stalled) return false;
    endsAt = world.now + stallMs;
    end();
    return true;
  });
  if (!writeSomething(simulation, client)) return false;
  simulation.pass(stallMs, () => Number.isFinite(endsAt));
  end();
  // A sleeping learner gets no entry.
  if (!Number.isFinite(endsAt)) return simulation.violation === null;
  if (!simulation.pass(Math.max(0, endsAt - world.now) + pauseMs)) return false;
  if (random.next() < 0.5 && !writeSomething(simulation, client)) return false;
  if (simulation.leaderSlot !== leader) return true;

  simulation.trace(() => `*** the leader is cut off: ${leader}`);
  for (const other of [...others, firstClient + client.number]) {
    network.cut(leader, other);
    network.cut(other, leader);
  }
  const term = highestTerm(simulation);
  const isElected = () => simulation.oracle.leadersAfter(term) > 0;
  client.cacheSlots(others);
  let isRead = false;
  void client.record(get('z'), 'router', 0, undefined, timeoutMs).then(() => {
    isRead = true;
  });
  simulation.pass(electsWithinMs, isElected);
  if (!isElected())
    simulation.fail(`liveness: failover takes over ${electsWithinMs} ms after one stalled sync`);
  simulation.count('failover after a stalled sync');
  network.healAll();
  return simulation.pass(2 * timeoutMs, () => isRead) && writeSomething(simulation, client);
}

/** False if no voter is preferred, because leaders then ignore the ranks. */
function bestFastVoterLeads(
  { slots, leaderSlot }: Simulation,
  isSlow: (slot: number) => boolean,
): boolean {
  const instance = slots.get(leaderSlot ?? 0)?.instance;
  const order = (instance && groupOf(instance)?.core.preferredOrder) ?? [];
  return order.map(slotOf).find((slot) => !isSlow(slot)) === leaderSlot;
}

function highestTerm({ slots }: Simulation): number {
  const terms = [...slots.values()].map(({ instance }) => instance && groupOf(instance)?.core.term);
  return Math.max(...terms.map((term) => term ?? 0));
}
