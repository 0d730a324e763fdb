/** Decides on which nodes a tenant's voters should be. It changes nothing. */

import type { TenantId } from '../../../src/common/protocol/member.ts';
import { isFailing, isWiped } from '../../../src/control/placement.ts';
import type { Members } from '../../../src/control/rows/size.ts';
import type { GroupEnv } from '../../../src/group/env.ts';
import type { GroupStatus } from '../../../src/group/status.ts';
import {
  isDeparting,
  isInherited,
  newSlotAt,
  nodeList,
  nodeOf,
  onePerNode,
} from '../../common/node-list.ts';
import { type SizeSource, votingNodes, wantedVoters } from './wanted-voters.ts';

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
