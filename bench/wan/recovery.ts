/**
 * Measures the time from the loss of the leader's object to the next acknowledged write, as the
 * router's clients see it, and computes its expected components.
 */

import { type Region, regions } from '../../cli/commands/drill/assumed.ts';
import { unresponsiveAfterMs } from '../../src/group/group.ts';
import { defaultSettings } from '../../src/raft/settings.ts';
import { commitMs } from '../support/cloudflare.ts';
import { commitsBoundMs, quorumRoundTripMs } from './bounds.ts';
import { callMs } from './delays.ts';
import { Group } from './group.ts';
import type { Placement } from './placements.ts';

/** Callers of the lost object get either an error after a round trip, or no response. */
export type Loss = 'error' | 'silence';

export interface Recovery {
  readonly placement: Placement;
  readonly loss: Loss;
  /**
   * With 1, the group is idle until a client in the leader's region writes. More clients are a load
   * from all regions.
   */
  readonly clients: number;
  /** The time from the loss until the response arrives, for each seed. */
  readonly measuredMs: readonly number[];
  /** Terms that the group went through. */
  readonly terms: readonly number[];
}

const lostSlot = 1;
/** The slot after the lost one. The router calls it next, and it campaigns. */
const nextSlot = 2;
const loadedForMs = 2_000;

export async function measureRecovery(
  placement: Placement,
  loss: Loss,
  clients: number,
  seeds: number,
): Promise<Recovery> {
  const measuredMs: number[] = [];
  const terms: number[] = [];
  for (let seed = 1; seed <= seeds; seed += 1) {
    const run = await recoverOnce(placement, loss, clients, seed);
    measuredMs.push(run.measuredMs);
    terms.push(run.terms);
  }
  return { placement, loss, clients, measuredMs, terms };
}

async function recoverOnce(placement: Placement, loss: Loss, clients: number, seed: number) {
  const group = new Group(placement, { seed });
  await group.begin();
  const { world } = group.cluster;
  const { term } = group.cluster.status(lostSlot);
  const recovered = Promise.withResolvers<number>();
  const write = async (region: Region): Promise<void> => {
    for (;;) {
      const result = await group.write(region);
      const resultTerm = Number(result.servedBy?.term ?? 0);
      if (result.ok && resultTerm > term) return recovered.resolve(resultTerm);
    }
  };
  if (clients === 1) {
    loseLeader(group, loss);
    const lostAt = world.now;
    void write(placement.members[lostSlot - 1] ?? 'weur');
    const newTerm = await world.settle(recovered.promise);
    return { measuredMs: world.now - lostAt, terms: newTerm - term };
  }
  for (let client = 0; client < clients; client += 1)
    void write(regions[client % regions.length] ?? 'weur');
  // Each seed loses the leader at a different point in the load.
  await world.pass(loadedForMs + world.random() * 500);
  loseLeader(group, loss);
  const lostAt = world.now;
  const newTerm = await world.settle(recovered.promise);
  return { measuredMs: world.now - lostAt, terms: newTerm - term };
}

function loseLeader({ cluster }: Group, loss: Loss): void {
  if (loss === 'error') {
    cluster.stop(lostSlot, 'lost');
    cluster.refuse = ({ to }) => to === lostSlot;
    return;
  }
  // The member is partitioned from all others, and they are not notified.
  cluster.drop = ({ from, to }) => from === lostSlot || to === lostSlot;
  cluster.dropResponse = cluster.drop;
}

/** The components of an idle group's recovery time, in milliseconds. */
export interface RecoveryBreakdown {
  /** The time until the router abandons the lost leader and reaches the next member. */
  readonly detectionMs: number;
  /** The time until that member abandons the leader and its election delay has passed. */
  readonly checkMs: number;
  /** The pre-vote, the vote and the write's append, each to the nearest remaining quorum. The last two wait for commits. */
  readonly roundTripsMs: number;
}

export function recoveryBreakdown({ members }: Placement, loss: Loss): RecoveryBreakdown {
  const [lost, next, ...others] = members;
  if (lost === undefined || next === undefined) throw new Error('two members at least');
  const { checkTimeoutMs, staggerMs } = defaultSettings;
  const toNextMs = callMs(lost, next);
  const failsAfterMs = loss === 'error' ? callMs(lost, lost) : unresponsiveAfterMs;
  // An unreachable member is tried once more, because it may just have restarted.
  const checkedMs = loss === 'error' ? 2 * toNextMs : checkTimeoutMs;
  const quorumMs = quorumRoundTripMs<Region | null>(next, [null, ...others], (_, other) =>
    other === null ? Number.POSITIVE_INFINITY : callMs(next, other),
  );
  return {
    detectionMs: failsAfterMs + toNextMs,
    checkMs: checkedMs + (nextSlot - 1) * staggerMs,
    roundTripsMs: 3 * quorumMs + 2 * commitsBoundMs(commitMs),
  };
}
