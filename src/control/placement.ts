/** Decides which members a tenant should have. It changes nothing: members/loop.ts acts on the decision. */

import {
  assignedRegion,
  hintOf,
  isLocationHint,
  isReplicaSlot,
  regionOfSlot,
  voterSlots,
} from '../common/placement/location-hints.ts';
import { spreadVoters, withRoomForMore } from '../common/placement/spread.ts';
import { foundingSlots } from '../common/protocol/limits.ts';
import { configOf } from '../common/settings/config.ts';
import { isSameRegions } from '../common/settings/tenant-settings.ts';
import type { GroupEnv } from '../group/env.ts';
import { type GroupStatus, isInitialized, newestOf } from '../group/status.ts';
import type { ControlEnv } from './env.ts';
import { Unfinished } from './jobs/job.ts';

/** Whether the member is unreachable, damaged, wiped or out of disk space. */
export function isFailing({ members }: Pick<GroupStatus, 'members'>, slot: number): boolean {
  const reported = members.find((member) => member.place === slot);
  return reported !== undefined && (!isInitialized(reported) || reported.isDiskFull === true);
}

/** Whether the slot responds, but has no member. */
export function isWiped({ members }: Pick<GroupStatus, 'members'>, slot: number): boolean {
  const reported = members.find((member) => member.place === slot);
  return reported !== undefined && 'born' in reported && !reported.born;
}

/** Whether the slot itself reports that its member will never serve again. */
export function isDamaged({ members }: Pick<GroupStatus, 'members'>, slot: number): boolean {
  const report = members.find(({ place }) => place === slot);
  return report !== undefined && (report.damage !== undefined || 'isLost' in report);
}

export function damagedMembers(status: GroupStatus): number[] {
  const { voters = [], learners = [] } = newestOf(status) ?? {};
  return [...voters, ...learners].filter((slot) => isDamaged(status, slot));
}

/** The region of a slot, or null if it is unknown. */
export type RegionOf = (slot: number) => string | null;

/** The region that each voter should be in. Null stands for any region. */
export type WantedRegions = readonly (string | null)[];

export function slotRegions(
  foundingRegions: readonly string[],
  { members }: Pick<GroupStatus, 'members'>,
): RegionOf {
  return (slot) => {
    const member = members.find(({ place }) => place === slot);
    const reported = member && 'born' in member && member.born ? member.region : null;
    // On a cluster of nodes, members report the name of their node.
    const own = reported && isLocationHint(reported) ? reported : null;
    return assignedRegion(foundingRegions, slot) ?? own;
  };
}

/** If a tenant has more members than regions, its regions repeat. */
export function regionsByMember(regions: readonly string[], size: number): WantedRegions {
  return Array.from({ length: size }, (_, at) => regions[at % regions.length] ?? null);
}

/** The other voters stay wherever they are, and each lost one gets a successor in its own region. */
export function regionsAfterLoss(
  env: GroupEnv,
  status: GroupStatus,
  voters: readonly number[],
  lost: readonly number[],
  regionOf: RegionOf,
): WantedRegions {
  const staying = voters.filter((slot) => !lost.includes(slot)).sort((a, b) => a - b);
  const taken = staying.map(regionOf);
  const hasRegions = taken.some(Boolean) || newestOf(status)?.hasRegions;
  const hints = configOf(env).hasDefaultHints ? '' : configOf(env).locationHints;
  const successors = voters
    .filter((slot) => lost.includes(slot))
    .map((slot) => regionOf(slot) ?? hintOf(hints, slot));
  // Only the lost member knew its region if the tenant was created near its first request.
  const spare = hasRegions
    ? spreadVoters(
        status.tenant,
        withRoomForMore(taken),
        [...taken, ...successors],
        successors.length,
      )
    : [];
  return [
    ...staying.map(() => null),
    ...successors.map((region) => region ?? spare.shift() ?? null),
  ];
}

interface Slots {
  /** The present members that are kept if possible. */
  readonly preferred: readonly number[];
  /** The other present members. They are chosen before a free slot is. */
  readonly others: readonly number[];
  /** Slots that hold damaged copies. They are reused in this order if no other slot is left. */
  readonly damaged?: readonly number[];
  readonly unavailable: readonly number[];
}

/** The candidate slots for a voter whose region does not matter. */
const slotsAnywhere = Array.from({ length: 32 }, (_, at) => at + 1);

/**
 * One slot for each wanted region. An object never leaves the region that it was created in, so a member
 * in another region is replaced. Members that are in a wanted region stay. Other voters go to the region's
 * lowest free slot, which may have been used before, so slots never run out. Throws Unfinished.
 */
export function votersInRegions(
  wanted: WantedRegions,
  regionOf: RegionOf,
  { preferred, others, damaged = [], unavailable }: Slots,
): number[] {
  const members = [preferred, others].flatMap((slots) => slots.toSorted((a, b) => a - b));
  const voters: number[] = [];
  for (const region of wanted) {
    const free = region === null ? slotsAnywhere : [...foundingSlots, ...voterSlots(region)];
    const empty = free.filter((slot) => !damaged.includes(slot));
    const slot = [...members, ...empty, ...damaged].find(
      (candidate) =>
        !voters.includes(candidate) &&
        !unavailable.includes(candidate) &&
        (region === null || regionOf(candidate) === region),
    );
    if (slot === undefined)
      throw new Unfinished(`no slot is available in ${region ?? 'any region'}`);
    voters.push(slot);
  }
  return voters.sort((a, b) => a - b);
}

/** Whether these members include exactly one read replica in each of the regions, and no other. */
export function hasReplicasIn(regions: readonly string[], members: readonly number[]): boolean {
  const actual = members.filter(isReplicaSlot).flatMap((slot) => regionOfSlot(slot) ?? []);
  return isSameRegions(actual, regions);
}

/** Returns the voter that should lead, or undefined if there are no voters. */
export function desiredLeader(
  env: ControlEnv,
  voters: readonly number[],
  leader: number,
  regions: readonly string[],
  regionOf: RegionOf,
): number | undefined {
  const candidates = [leader, ...voters];
  const inFirstRegion = candidates.filter((slot) => regionOf(slot) === regions[0]);
  return [...configOf(env).preferredSlots, ...inFirstRegion, ...candidates].find((slot) =>
    voters.includes(slot),
  );
}

export function isSameSlots(a: readonly number[], b: readonly number[]): boolean {
  return a.length === b.length && a.every((slot) => b.includes(slot));
}
