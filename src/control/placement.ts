/** Decides which members a tenant should have. It changes nothing: members/loop.ts acts on the decision. */

import {
  hasShrunk,
  haveNodesChanged,
  isDeparting,
  isInherited,
  newSlotAt,
  nodeList,
  nodeOf,
  stayingNodes,
  votersMax,
} from '../api/cluster/node-list.ts';
import { configOf } from '../api/config.ts';
import { foundingSlots } from '../api/limits.ts';
import {
  assignedRegion,
  hintOf,
  isLocationHint,
  isReplicaSlot,
  regionOfSlot,
  voterSlots,
} from '../api/location-hints.ts';
import { isDefaultId, type MemberStatus, type TenantId } from '../api/member.ts';
import { spreadVoters, withRoomForMore } from '../api/spread.ts';
import { isSameRegions } from '../api/tenant-settings.ts';
import { type GroupEnv, groupSize } from '../group/env.ts';
import { type GroupStatus, newestOf } from '../group/status.ts';
import type { ControlEnv } from './env.ts';
import { Unfinished } from './jobs/job.ts';

/**
 * A number of voters, `keep` for the current number, or `automatic`, which lets a group without
 * a chosen size grow with the nodes.
 */
export type SizeRule = number | 'keep' | 'automatic';

/**
 * Returns the desired slots of the tenant's voters. On a cluster of nodes, each voter should be on
 * a node of its own: a voter whose node is leaving, has lost its data or is shared is replaced by one
 * on a free node. Without one, the group shrinks to `votersMax`. Apart from that, a group
 * grows into the lowest free slots and shrinks from the
 * highest. `presumedLost` lists voters that count as lost together with their nodes, because they
 * have been unreachable for too long.
 */
export function desiredVoters(
  env: GroupEnv,
  tenant: TenantId,
  { voters, leaderPlace: leaderSlot }: Pick<MemberStatus, 'voters'> & Partial<MemberStatus>,
  status: Pick<GroupStatus, 'members'>,
  rule: SizeRule,
  presumedLost: readonly number[] = [],
): number[] {
  const list = nodeList(env);
  const nodes = list === null ? [] : stayingNodes(list).map(({ number }) => number);
  const size = Math.min(votersMax(env), sizeBy(rule, env, tenant, voters.length, nodes.length));
  const isShrunk = typeof rule === 'number' && size < voters.length;
  const rank = (slot: number) => (slot === leaderSlot && !isShrunk ? 0 : slot);
  const lost = (slot: number) => presumedLost.includes(slot) || isLost(env, tenant, status, slot);
  const downNodes = presumedLost
    .filter((slot) => voters.includes(slot) && !isLost(env, tenant, status, slot))
    .map((slot) => nodeOf(env, tenant, slot));

  const slotByNode = new Map<number, number>();
  const spare: number[] = [];
  for (const slot of voters.toSorted((a, b) => rank(a) - rank(b))) {
    if (isDeparting(env, tenant, slot)) continue;
    const node = nodeOf(env, tenant, slot) ?? 0;
    if (lost(slot) || slotByNode.has(node)) spare.push(slot);
    else slotByNode.set(node, slot);
  }
  const free = nodes.filter((node) => !slotByNode.has(node) && !downNodes.includes(node));
  const start = free.length > 0 ? (nodeOf(env, tenant, 1) ?? 0) % free.length : 0;
  const added = [...free.slice(start), ...free.slice(0, start)].map((node) =>
    newSlotAt(env, tenant, node),
  );
  // Members that cannot be replaced stay, the live ones first.
  const loss = (slot: number) =>
    Number(lost(slot)) + Number(hasLostNode(env, tenant, status, slot));
  spare.sort((a, b) => loss(a) - loss(b));
  const slots = new Set([...slotByNode.values(), ...added, ...spare]);
  for (let slot = 1; slots.size < size; slot += 1) slots.add(slot);
  return [...slots].slice(0, size).sort((a, b) => a - b);
}

function sizeBy(
  rule: SizeRule,
  env: GroupEnv,
  tenant: TenantId,
  voters: number,
  nodes: number,
): number {
  // On a cluster, the members of the default tenant represent the nodes.
  const isDefault = isDefaultId(tenant);
  if (typeof rule === 'number') return isDefault && nodes > 0 ? nodes : rule;
  // `member add` gives the default tenant a member on each new node.
  const grows = voters === 1 && (isDefault ? !haveNodesChanged(env) : rule === 'automatic');
  if (grows) return Math.max(1, Math.min(groupSize(env), nodes));
  // Members of the default tenant that share a node then leave.
  if (isDefault) return Math.min(voters, Math.max(3, nodes));
  // After a removal, an even number of voters shows that the group was short of a node.
  const isShort = rule === 'automatic' && voters % 2 === 0 && hasShrunk(env);
  return isShort ? voters + 1 : voters;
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
