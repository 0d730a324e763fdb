/**
 * Some storages refuse writes for hours, as under a spending limit, and no client sends a request.
 * The group has to stay quiet meanwhile, whatever it has left unfinished, and has to accept writes
 * afterward.
 */
import { put } from '../../../cli/linearizability/history.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import type { Client } from './clients.ts';
import { oddsOf } from './odds.ts';
import { becomesIdle, writeSomething } from './requirements.ts';
import type { Simulation } from './simulation.ts';

const hourMs = 3_600_000;
/** After this time the repair alarm has reached its longest interval. */
const settlesWithinMs = hourMs + 600_000;
/** The longest pause of a member before it tries to write again (member/write-guard.ts). */
const writesAgainWithinMs = 300_000;
/**
 * Calls per member in an idle hour. Each repair alarm costs more if checks of a distant leader time
 * out and are repeated, or if members look for a leader that nobody can elect.
 */
const callsMax = { near: 300, farOrLeaderless: 3_000 };
const nearMs = 10;

/** Returns false if it found a violation. */
export function isQuietWhileRefusing(
  simulation: Simulation,
  client: Client,
  members: readonly MemberId[],
): boolean {
  const { seed, latencyMs } = simulation.plan.shape;
  const random = new Random(seed * 47);
  if (members.length < 2 || random.next() >= oddsOf(seed).longRefusal) return true;
  if (!writeSomething(simulation, client) || !becomesIdle(simulation, 'everybody')) return false;
  const slots = members.map(slotOf);
  const leader = simulation.leaderSlot ?? random.pick(slots);
  const followers = slots.filter((slot) => slot !== leader);
  const follower = random.pick(followers);
  const refusing = random.pick([[follower], [follower], followers, slots]);
  // Each storage stops at its own moment, so some hold the entry and others do not.
  for (const slot of refusing)
    simulation.world.schedule(random.next() * 6 * latencyMs, () => {
      simulation.slot(slot).refusals = 1;
    });
  const isChange = random.next() < 0.5;
  simulation.trace(() => `*** ${refusing.join()} refuse writes`);
  if (isChange) {
    const learners = followers.filter((slot) => slot !== follower);
    simulation.admin.cacheSlots([leader, ...followers]);
    void simulation.admin.change('demote', { voters: [leader, follower], learners });
  } else void client.record(put('z', 'refused'), 'router', leader);
  if (!simulation.pass(settlesWithinMs)) return false;
  // Former members may still look for their old group, whether or not any storage refuses writes.
  const sent = () => slots.reduce((sum, slot) => sum + simulation.slot(slot).callsSent, 0);
  const before = sent();
  if (!simulation.pass(hourMs)) return false;
  const calls = sent() - before;
  const isNear = latencyMs <= nearMs && simulation.leaderSlot === leader;
  if (calls > slots.length * (isNear ? callsMax.near : callsMax.farOrLeaderless))
    simulation.fail(`${calls} calls in an idle hour while ${refusing.join()} refuse writes`);
  simulation.count('quiet while storages refuse writes');
  for (const slot of refusing) simulation.slot(slot).refusals = 0;
  return simulation.pass(writesAgainWithinMs) && writeSomething(simulation, client);
}
