/**
 * Some disks fill up during a write. Until a node notices that, a commit restarts its member, as on workerd.
 * A majority with room has to keep serving, the group has to stay quiet, and every member has to catch up
 * without a request once there is room again.
 */
import { put } from '../../../cli/linearizability/history.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { Random } from '../../support/random.ts';
import type { Client } from './clients.ts';
import { oddsOf } from './odds.ts';
import { writeSomething } from './requirements.ts';
import type { Simulation } from './simulation.ts';
import type { SimSlot } from './slot.ts';

const hourMs = 3_600_000;
/** How often `quorate serve` measures the free space. */
const noticedWithinMs = 250;
/** After this time the repair alarm has reached its longest interval. */
const settlesWithinMs = hourMs + 600_000;
/** Calls per member in an idle hour, including the searches of members that cannot elect a leader. */
const callsMax = 3_000;
const catchesUpWithinMs = 3 * hourMs;

/** Returns false if it found a violation. */
export function survivesFullDisks(
  simulation: Simulation,
  client: Client,
  haveCaughtUp: () => boolean,
): boolean {
  const { seed, latencyMs } = simulation.plan.shape;
  const random = new Random(seed * 59);
  if (random.next() >= oddsOf(seed).fullDisks) return true;
  if (!simulation.pass(hourMs, () => simulation.isIdle)) return false;
  const { voters = [], outgoing = [] } = simulation.oracle.newestCommitted?.configuration ?? {};
  // During a change of members, or with a voter gone for good, a minority may be needed for a quorum.
  if (outgoing.length > 0 || voters.some((id) => simulation.oracle.isGone(id))) return true;
  const slots = voters.map((id) => simulation.slot(slotOf(id)));
  const first = simulation.slot(
    random.pick([simulation.leaderSlot, null]) ?? random.pick(slots).number,
  );
  const count = random.pick([1, 1, Math.max(1, Math.floor((slots.length - 1) / 2)), slots.length]);
  const full = [first, ...slots.filter((slot) => slot !== first)].slice(0, count);
  const names = full.map(({ number }) => number).join();
  simulation.trace(() => `*** the disks of ${names} fill up`);
  for (const slot of full)
    simulation.world.schedule(random.next() * 6 * latencyMs, () => fill(simulation, slot, random));
  let hasOutcome = false;
  void client.record(put('z', 'filling'), 'router', first.number).then(() => {
    hasOutcome = true;
  });
  if (!simulation.pass(6 * latencyMs + noticedWithinMs + 1)) return false;
  if (!simulation.pass(hourMs, () => hasOutcome)) return false;
  const isMinority = 2 * count < slots.length;
  if (isMinority && !writeSomething(simulation, client)) return false;
  if (!simulation.pass(settlesWithinMs)) return false;
  const total = (of: (slot: SimSlot) => number) =>
    slots.reduce((sum, member) => sum + of(member), 0);
  const before = total(({ callsSent }) => callsSent);
  // Work that had begun may still try one write, which only restarts its member.
  for (const slot of full) slot.writesWhileFull = 0;
  if (!simulation.pass(hourMs)) return false;
  const calls = total(({ callsSent }) => callsSent) - before;
  if (calls > slots.length * callsMax)
    simulation.fail(`${calls} calls in an idle hour while the disks of ${names} are full`);
  if (total(({ writesWhileFull }) => writesWhileFull) > 0)
    simulation.fail(`an idle member keeps writing to its full disk (${names})`);
  simulation.count(isMinority ? 'full disks: a minority' : 'full disks: a majority');
  simulation.trace(() => `*** the disks of ${names} have room again`);
  for (const slot of full) slot.space = 'enough';
  for (const slot of full)
    simulation.runIn(slot.wake(), (instance) => {
      instance.begin(1);
      instance.member.resume();
    });
  // Only a request starts an election, and a majority that was full may need one.
  if (!isMinority && !writeSomething(simulation, client)) return false;
  simulation.pass(catchesUpWithinMs, haveCaughtUp);
  if (!haveCaughtUp()) simulation.fail(`liveness: ${names} did not catch up after full disks`);
  return simulation.violation === null;
}

function fill(simulation: Simulation, slot: SimSlot, random: Random): void {
  // The node may notice it while the reserve lasts.
  slot.space = random.pick(['full', 'unnoticed'] as const);
  simulation.world.schedule(random.next() * noticedWithinMs, () => {
    slot.space = 'full';
  });
}
