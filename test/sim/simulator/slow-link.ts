/**
 * One follower returns behind a link with little bandwidth, after it has missed large writes. The tenant has
 * to accept writes, and the follower has to catch up while the link stays slow.
 */
import { put } from '../../../cli/linearizability/history.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import { regressions } from '../regressions.ts';
import type { Client } from './clients.ts';
import { oddsOf } from './odds.ts';
import { groupOf } from './oracle.ts';
import { slotsMax } from './plan.ts';
import { becomesIdle, writeSomething, writeWithinMs } from './requirements.ts';
import type { Simulation } from './simulation.ts';

/** In bytes per millisecond: from 64 kbit/s to 3 Mbit/s. */
const rates = [8, 32, 375];
/** A follower that is still down at the last write waits for the repair alarm, which may be an hour away. */
const catchUpWithinMs = 4 * 3_600_000;

/** Limits the bandwidth to some slots for a while, among the plan's other faults. */
export function planSlowLinks(simulation: Simulation): void {
  const { network, world } = simulation;
  const { seed, chaosMs } = simulation.plan.shape;
  const random = new Random(seed * 59);
  // The regression seeds keep the schedules with which they failed.
  if (regressions.some((item) => item.seed === seed && !item.hasSlowLinks)) return;
  if (random.next() >= oddsOf(seed).slowLink) return;
  for (let count = 0; count < 3; count += 1) {
    const [slot, rate] = [random.integer(1, slotsMax), random.pick([2, 8, 32])];
    const at = random.next() * chaosMs;
    world.schedule(at, () => {
      simulation.count('slow links among other faults');
      network.limit(slot, rate);
    });
    world.schedule(Math.min(chaosMs, at + random.next() * 10_000), () => network.limit(slot, null));
  }
}

/** Returns false if it found a violation. */
export function catchesUpOverSlowLink(
  simulation: Simulation,
  client: Client,
  members: readonly MemberId[],
): boolean {
  const { network, oracle, plan } = simulation;
  const random = new Random(plan.shape.seed * 61);
  if (random.next() >= oddsOf(plan.shape.seed).slowLink) return true;
  if (!writeSomething(simulation, client) || !becomesIdle(simulation, 'everybody')) return false;
  const leader = simulation.leaderSlot;
  const spare = members.filter(
    (item) => slotOf(item) !== leader && simulation.hasQuorumWithout((id) => id === item),
  );
  if (leader === null || spare.length === 0) return true;
  const slow = simulation.slot(slotOf(random.pick(spare)));
  const rate = random.pick(rates);
  const sizes = Array.from({ length: 4 }, () => random.pick([2_000, 10_000, 40_000]));
  simulation.trace(() => `*** ${slow.number} returns behind ${rate} bytes per millisecond`);
  slow.crash('stays down', { keeps: true, downMs: Number.POSITIVE_INFINITY });
  for (const [at, size] of sizes.entries()) {
    let isDone = false;
    void client.record(put('y', `${at} `.padEnd(size, 'x')), 'router', leader).then(() => {
      isDone = true;
    });
    if (!simulation.pass(writeWithinMs, () => isDone)) return false;
  }
  network.limit(slow.number, rate);
  slow.downUntil = 0;
  if (!writeSomething(simulation, client)) return false;
  const { committedIndex } = oracle;
  const hasCaughtUp = () =>
    ((slow.instance && groupOf(slow.instance))?.machine.appliedIndex ?? 0) >= committedIndex;
  if (!simulation.pass(catchUpWithinMs, hasCaughtUp)) return false;
  if (!hasCaughtUp())
    simulation.fail(`liveness: ${slow.number} does not catch up over a slow link`);
  network.limit(slow.number, null);
  simulation.count('caught up over a slow link');
  return becomesIdle(simulation, 'a group with a slow link');
}
