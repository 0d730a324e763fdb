/** Places members by region. This is the placer everywhere except on a self-hosted cluster. */

import type { GroupEnv } from '../../group/env.ts';
import { chooseReachable } from '../membership.ts';
import {
  isDamaged,
  isFailing,
  regionsByMember,
  slotRegions,
  votersInRegions,
} from '../placement.ts';
import { voterCount } from '../rows/size.ts';
import type { Choice, Placer, PlacingRouting, Round } from './placer.ts';
import { surplusVoters, unique } from './plan.ts';
import { regionsToGrow, votersAfterShrink } from './resize.ts';

const regionPlacer: Placer = {
  imposedSize: () => undefined,
  isOutgrown: () => false,
  votersFor: (_env, _id, size) => size,
  sizeToRecord: (_context, _id, voters) => voters,
  firstVoters: (_env, _id, size) => Array.from({ length: size }, (_, at) => at + 1),
  isAbandoned: () => false,
  chooseVoters: chooseRegionVoters,
  chooseSuccessors({ env, id, placement, view: { leader, status } }, damaged, voters) {
    const regionOf = slotRegions(placement.foundingRegions, status);
    const taken = [...leader.voters, ...leader.learners, ...voters];
    return chooseReachable(env, id, leader, (unreachable, copies) =>
      votersInRegions(damaged.map(regionOf), regionOf, {
        preferred: [],
        others: [],
        damaged: copies,
        unavailable: [...taken, ...unreachable],
      }),
    );
  },
};

export function placerOf(env: GroupEnv): Placer {
  const routing: PlacingRouting = env.routing;
  return routing.placer?.(env) ?? regionPlacer;
}

export const hasImposedSize = (env: GroupEnv, name: string): boolean =>
  placerOf(env).imposedSize(env, name) !== undefined;

async function chooseRegionVoters(round: Round): Promise<Choice> {
  const { target, move, placement, view, size, own, others, stuck } = round;
  const { leader, status } = view;
  const damaged = (slots: readonly number[]) => slots.filter((slot) => isDamaged(status, slot));
  const lost = unique([...(placement.lost ?? []), ...stuck, ...damaged(own)]);
  if (target.onlySlot !== undefined) return { voters: [target.onlySlot], lost, renewing: [] };
  // A shrink drops damaged voters first, because none of them could take over, and then unreachable ones.
  // Once new members vote, the surplus consists of those that they replace.
  const ranksHealth = !move.joining.some((slot) => leader.voters.includes(slot));
  const failing = leader.voters.filter((slot) => ranksHealth && isFailing(status, slot));
  const avoided = [...lost, ...surplusVoters(view, size, [...damaged(leader.voters), ...failing])];
  const candidates = [...leader.voters, ...own].filter((slot) => !avoided.includes(slot));
  const unavailable = [...(placement.borrowed ? [] : others), ...avoided];
  return { voters: await chooseInRegions(round, candidates, unavailable), lost, renewing: [] };
}

/** `candidates` are the members that may stay. */
async function chooseInRegions(
  { env, id, target: { regions }, move, placement, view: { leader, status }, size }: Round,
  candidates: readonly number[],
  unavailable: readonly number[],
): Promise<number[]> {
  const count = typeof size === 'number' ? size : voterCount(leader);
  const regionOfMember = slotRegions(placement.foundingRegions, status);
  // A new target prefers the members from before the move. After that, the plan stays as it is.
  const lastChoice = [...(move.phase === 'starting' ? move.joining : move.leaving)];
  // A lost voter's successor must not displace one of the voters that stay.
  if (placement.wanted?.some((region) => region !== null)) lastChoice.push(...move.joining);
  const preferred = candidates.filter((slot) => !lastChoice.includes(slot));
  const others = candidates.filter((slot) => lastChoice.includes(slot));

  const voters = unique(preferred.filter((slot) => leader.voters.includes(slot)));
  const spreads = leader.hasRegions && !placement.wanted && regions.length === 0;
  if (spreads && voters.length > count)
    return unique(votersAfterShrink(voters, count, regionOfMember));
  const grows = spreads && candidates.filter((slot) => leader.voters.includes(slot)).length < count;
  const kept = grows ? voters : [];
  const { wanted, regionOf } = grows
    ? await regionsToGrow(env, id, kept, count, regionOfMember)
    : { wanted: placement.wanted ?? regionsByMember(regions, count), regionOf: regionOfMember };
  const chosen = await chooseReachable(env, id, leader, (unreachable, damaged) =>
    votersInRegions(wanted, regionOf, {
      preferred,
      others,
      damaged,
      unavailable: [...kept, ...unavailable, ...unreachable],
    }),
  );
  return unique([...kept, ...chosen]);
}
