/**
 * A single link between two members stays broken. Requests from behind it must be served, and then
 * all members must become idle. Otherwise the group would stay awake, and be billed, for as long as
 * the fault lasts.
 */

import { get } from '../../../cli/linearizability/history.ts';
import { slowRoundTripMs } from '../../../src/common/protocol/limits.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { isMember } from '../../../src/raft/configuration.ts';
import { defaultSettings } from '../../../src/raft/settings.ts';
import { Random } from '../../support/random.ts';
import type { Client } from './clients.ts';
import { latencyFactorMax } from './network.ts';
import { oddsOf } from './odds.ts';
import { becomesIdle, writeSomething, writeWithinMs } from './requirements.ts';
import type { Simulation } from './simulation.ts';

/** Runs in a third of the seeds, when every member is healthy and has the whole log. */
export function idlesWithBrokenLink(simulation: Simulation, client: Client): boolean {
  const { leaderSlot, network, oracle, plan } = simulation;
  const { seed } = plan.shape;
  const random = new Random(seed * 29);
  // Only members that the leader does not need for a quorum are candidates.
  const { newestCommitted } = oracle;
  const others = oracle.living
    .filter((member) => newestCommitted && isMember(newestCommitted.configuration, member))
    .filter((member) => slotOf(member) !== leaderSlot)
    .filter((member) => simulation.hasQuorumWithout((id) => id === member))
    .map(slotOf);
  if (random.next() >= oddsOf(seed).brokenLink || leaderSlot === null || others.length === 0)
    return true;
  const other = random.pick(others);
  const links = random.pick([
    [[leaderSlot, other]],
    [[other, leaderSlot]],
    [
      [leaderSlot, other],
      [other, leaderSlot],
    ],
  ] as const);
  simulation.trace(() => `*** broken for good: ${links.join(' and ')}`);
  for (const [from, to] of links) network.cut(from, to);
  // The cut-off member lacks this write, and a client then reads from that member only.
  if (!writeSomething(simulation, client)) return false;
  client.cacheSlots([other]);
  let isOver = false;
  void client.record(get('a'), 'router', other).then(() => {
    isOver = true;
  });
  simulation.pass(2 * writeWithinMs, () => isOver);
  const isDone = becomesIdle(simulation, 'a group with one broken link', searchSlackMs(simulation));
  for (const [from, to] of links) network.heal(from, to);
  simulation.count('rest with a broken link');
  return isDone;
}

/**
 * How much longer distant members may search for a leader that cannot reach them. The first search waits up to two
 * election timeouts, and each later one twice as long. Every election timeout includes the slack, which is two round
 * trips if those are slow (consensus-rules.md 25).
 */
function searchSlackMs({ plan }: Simulation): number {
  const timeouts = 2 * (2 ** defaultSettings.searchAttemptsMax - 1);
  const roundTripMs = 2 * latencyFactorMax * plan.shape.latencyMs;
  return roundTripMs < slowRoundTripMs ? 0 : timeouts * 2 * roundTripMs;
}
