/** Decides which members a tenant should have. It changes nothing: members/loop.ts acts on the decision. */

import {
  isDeparting,
  isInherited,
  newSlotAt,
  nodeList,
  nodeOf,
  onePerNode,
} from '../common/cluster/node-list.ts';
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
import type { TenantId } from '../common/protocol/member.ts';
import { configOf } from '../common/settings/config.ts';
import { isSameRegions } from '../common/settings/tenant-settings.ts';
import type { GroupEnv } from '../group/env.ts';
import { type GroupStatus, isInitialized, newestOf } from '../group/status.ts';
import type { ControlEnv } from './env.ts';
import { Unfinished } from './jobs/job.ts';
import { type Members, type SizeSource, votingNodes, wantedVoters } from './rows/wanted-voters.ts';

/** These facts only rank the choices. Apart from `presumedLost`, none of them makes a voter move. */
export interface Health {
  /** Voters that count as lost, because they are damaged or have been unreachable for too long. */
  readonly presumedLost?: readonly number[];
  /** The nodes that do not respond, or whose disks are full. */
  readonly downNodes?: readonly number[];
  /** The learners that this move has added and is still waiting for. */
  readonly copying?: readonly number[];
}

/**
 * Returns the desired slots of the tenant's voters. On a cluster of nodes, each voter should be on
 * a node of its own: a voter whose node is leaving, has lost its data or is shared is replaced by one
 * on a free node. Healthy nodes are added first and dropped last. Apart from that, a group grows
 * into the lowest free slots and shrinks from the highest.
 */
export function desiredVoters(
  env: GroupEnv,
  tenant: TenantId,
  group: Members,
  status: Pick<GroupStatus, 'members'>,
  source: SizeSource,
  { presumedLost = [], downNodes = [], copying = [] }: Health = {},
): number[] {
  const size = wantedVoters(env, tenant, source, group);
  const nodeAt = (slot: number) => nodeOf(env, tenant, slot) ?? 0;
  const isShrunk = typeof source.target === 'number' && size < group.voters.length;
  const rank = (slot: number) => (slot === group.leaderPlace && !isShrunk ? 0 : slot);
  const failing = (slot: number) => Number(isFailing(status, slot));
  const lost = (slot: number) => presumedLost.includes(slot) || isLost(env, tenant, status, slot);
  const voters = group.voters
    .filter((slot) => !isDeparting(env, tenant, slot))
    .sort((a, b) => failing(a) - failing(b) || rank(a) - rank(b));
  const sound = voters.filter((slot) => !lost(slot));
  const kept = onePerNode(env, tenant, sound);
  // A lost voter is rebuilt on its own node rather than on one that is down.
  const stranded = voters.filter((slot) => lost(slot) && !isWiped(status, slot));
  const taken = onePerNode(env, tenant, [...kept, ...stranded]);
  const free = votingNodes(env, tenant, group).filter((node) => !taken.map(nodeAt).includes(node));
  const start = free.length > 0 ? nodeAt(1) % free.length : 0;
  const delay = (slot: number) =>
    copying.map(nodeAt).includes(nodeAt(slot)) ? -1 : Number(downNodes.includes(nodeAt(slot)));
  const added = [...free.slice(start), ...free.slice(0, start)]
    .map((node) => newSlotAt(env, tenant, node))
    .concat(taken.slice(kept.length))
    .sort((a, b) => delay(a) - delay(b))
    .slice(0, free.length);
  // Members that cannot be replaced stay, the live ones first.
  const loss = (slot: number) =>
    Number(lost(slot)) + Number(hasLostNode(env, tenant, status, slot));
  const spare = voters.toSorted((a, b) => loss(a) - loss(b) || delay(a) - delay(b));
  const unused = free.map((node) => newSlotAt(env, tenant, node));
  const slots = new Set([...kept, ...added, ...spare, ...unused]);
  for (let slot = 1; slots.size < size; slot += 1) slots.add(slot);
  return [...slots].slice(0, size).sort((a, b) => a - b);
}

/** Whether the member is unreachable, damaged, wiped or out of disk space. */
export function isFailing({ members }: Pick<GroupStatus, 'members'>, slot: number): boolean {
  const reported = members.find((member) => member.place === slot);
  return reported !== undefined && (!isInitialized(reported) || reported.isDiskFull === true);
}

/**
 * Whether the member's node is departing, or reports no member in that slot. An unreachable node may
 * come back.
 */
function isLost(
  env: GroupEnv,
  tenant: TenantId,
  status: Pick<GroupStatus, 'members'>,
  slot: number,
): boolean {
  return nodeList(env) !== null && (isDeparting(env, tenant, slot) || isWiped(status, slot));
}

/** Whether the member's node is departing, or has left and passed its founding slot to another node. */
export function hasLostNode(
  env: GroupEnv,
  tenant: TenantId,
  status: Pick<GroupStatus, 'members'>,
  slot: number,
): boolean {
  const isPassedOn = isInherited(env, tenant, slot) && isWiped(status, slot);
  return isPassedOn || isDeparting(env, tenant, slot);
}

/** Whether the slot responds, but has no member. */
export function isWiped({ members }: Pick<GroupStatus, 'members'>, slot: number): boolean {
  const reported = members.find((member) => member.place === slot);
  return reported !== undefined && 'born' in reported && !reported.born;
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
