/** Checks that the host's preferred leader takes over (src/control/members/README.md#leadership). */
import { slotOf } from '../../../src/node-do/ids.ts';
import type { Client } from './clients.ts';
import { becomesIdle, writeSomething, writeWithinMs } from './requirements.ts';
import type { Simulation } from './simulation.ts';

/**
 * A leader that is about to become idle offers its leadership, and the target may have to catch up
 * first.
 */
const offerWithinMs = 30_000;

/**
 * A leader hands over to a better-ranked voter once per instance (src/control/members/README.md).
 * After a restart with all members healthy, the best-ranked voter therefore leads soon.
 */
export function preferredLeads(simulation: Simulation, client: Client): boolean {
  const wanted = preferredVoter(simulation);
  if (wanted === null) return true;
  evictAll(simulation);
  if (!writeSomething(simulation, client)) return false;
  if (!takesOver(simulation, wanted)) return false;
  // An instance that has led briefly has already offered its leadership, and will not do so again.
  evictAll(simulation);
  const other = voterSlots(simulation).find((slot) => slot !== wanted);
  if (other === undefined) return true;
  const moved = moveLeader(simulation, client, other, wanted);
  if (moved === 'unknown') return true;
  // A repeated request moves the leadership once more, to an instance that has already offered it.
  if (moved === 'and back') return becomesIdle(simulation, 'the leader that was moved twice');
  return takesOver(simulation, wanted);
}

function evictAll({ slots }: Simulation): void {
  for (const slot of slots.values()) slot.evict();
}

function takesOver(simulation: Simulation, wanted: number): boolean {
  const leads = () => simulation.leaderSlot === wanted;
  const { leaderSlot } = simulation;
  simulation.pass(offerWithinMs, leads);
  if (!leads())
    simulation.fail(
      `liveness: ${wanted} is preferred and well, and ${simulation.leaderSlot} leads`,
    );
  simulation.count(`preferred leader: ${leaderSlot === wanted ? 'led already' : 'took over'}`);
  return becomesIdle(simulation, 'the preferred leader');
}

/**
 * Returns `once` if `to` has led at least briefly, and `and back` if `wanted` then took over before
 * the client had a response.
 */
function moveLeader(
  simulation: Simulation,
  client: Client,
  to: number,
  wanted: number,
): 'unknown' | 'once' | 'and back' {
  let done: boolean | null = null;
  void client.send('write', { case: 'transferLeader', value: to }, 5_000).then((outcome) => {
    done = typeof outcome !== 'string';
  });
  let hasLed = false;
  let isBack = false;
  simulation.pass(2 * writeWithinMs, () => {
    hasLed ||= simulation.leaderSlot === to;
    isBack ||= hasLed && simulation.leaderSlot === wanted;
    return done !== null;
  });
  if (!done) return 'unknown';
  return isBack ? 'and back' : 'once';
}

function voterSlots({ oracle }: Simulation): number[] {
  const voters = oracle.newestCommitted?.configuration.voters ?? [];
  return voters.filter((id) => !oracle.isGone(id)).map(slotOf);
}

/** Returns the first preferred slot that has a voter. */
function preferredVoter({ oracle, plan }: Simulation): number | null {
  const voters = oracle.newestCommitted?.configuration.voters ?? [];
  for (const slot of plan.shape.preferredPlaces) {
    const voter = voters.find((id) => slotOf(id) === slot);
    // A voter whose storage was rolled back may or may not detect that.
    if (voter) return oracle.isGone(voter) ? null : slot;
  }
  return null;
}
