/**
 * The nodes of a self-hosted cluster, and which node hosts each slot. Nodes join and leave while
 * the cluster serves, so each node keeps the newest list that it has received. The registry decides
 * which list comes next (self-hosted/worker/control/change.ts).
 *
 * Slots below 1000 are assigned round-robin to the ring, which has one position for each founding
 * node. A node that joins later has one further slot in each tenant: 1000 plus its number. The
 * successor of a damaged member may take that slot too, or 2000 plus the number, and so on.
 */

import { foundingSlots } from '../../src/common/protocol/limits.ts';
import {
  isDefaultId,
  type MemberName,
  type TenantId,
  tenantPattern,
} from '../../src/common/protocol/member.ts';
import { configOf, type ServerVariables } from '../../src/common/settings/config.ts';

export interface ListedNode {
  /** Numbers start at 1, and are never reused. */
  readonly number: number;
  /** Empty if the node was added but has not joined yet. Such a node gets no calls. */
  readonly name: string;
  /** The node's peer URL. */
  readonly url: string;
  /** Set while the node is being removed: the member ID that `member remove` was called with. */
  readonly leaving?: string;
  /** When the removal began, the node had all voters of an implicit tenant. No other node may know of that tenant. */
  readonly hasOnlyCopy?: true;
}

export interface RingPosition {
  /** The node's number. It is 0 while the position is vacant (worker/control/legacy.ts). */
  readonly node: number;
  /** The version of the list in which the node got this position. */
  readonly since: number;
}

export interface NodeList {
  /** Versions start at 1. A node replaces its list with any that has a higher version. */
  readonly version: number;
  /** The number of the next node that is added. */
  readonly next: number;
  readonly ring: readonly RingPosition[];
  readonly nodes: readonly ListedNode[];
  /** The node that is rebuilding the cluster, until it has finished (self-hosted/worker/endpoints/rebuild/cluster.ts). */
  readonly rebuiltBy?: number | undefined;
}

export interface ListEnv extends ServerVariables {
  /**
   * A subdirectory of this node's data directory, in which the Worker stores state for the next
   * start.
   */
  readonly NOTES?: Pick<Fetcher, 'fetch'>;
  /** `quorate serve`, for requests about the data directory (slot-notes.ts, disk.ts). */
  readonly DATA_FILES?: Pick<Fetcher, 'fetch'>;
  /** A binding to the `quorate serve` process. It does not exist on Cloudflare. */
  readonly SERVING_TIME?: Pick<Fetcher, 'fetch'>;
  /** Where a process runs several nodes, as a simulation does, each env says where its list is kept. */
  readonly listCache?: ListCache;
}

export interface ListCache {
  /** `started` is the value of NODES that the list descends from. */
  newest?: { readonly started: string; readonly list: NodeList; header?: string };
}

export const firstSlotOfJoined = 1_000;
export const firstVersion = 1;

const processCache: ListCache = {};

function newestOf(env: ListEnv): ListCache['newest'] {
  const { nodes } = configOf(env);
  if (nodes === undefined) return undefined;
  const cache = env.listCache ?? processCache;
  if (cache.newest?.started !== nodes) cache.newest = { started: nodes, list: JSON.parse(nodes) };
  return cache.newest;
}

/** Returns null unless this is a node of a cluster. */
export const nodeList = (env: ListEnv): NodeList | null => newestOf(env)?.list ?? null;

export const ownNodeName = (env: ListEnv) =>
  nodeList(env)?.nodes.find(({ number }) => number === configOf(env).node)?.name;

/** Ignores the list if this node already has a newer one. */
export function adoptList(env: ListEnv, list: NodeList): void {
  const known = newestOf(env);
  if (!known || known.list.version >= list.version) return;
  (env.listCache ?? processCache).newest = { started: known.started, list };
  const body = JSON.stringify(list);
  // If this write fails, the node starts with an older list, and the other nodes send it this one
  // again.
  env.NOTES?.fetch('http://notes/nodes.json', { method: 'PUT', body }).catch(() => {});
}

/** Whether nodes have joined or left since the cluster was created. */
export function haveNodesChanged(env: ListEnv): boolean {
  return (nodeList(env)?.version ?? firstVersion) !== firstVersion;
}

/** Encodes the list for a header. */
export function encodeList(env: ListEnv): string {
  const known = newestOf(env);
  if (!known) return '';
  known.header ??= encodeURIComponent(JSON.stringify(known.list));
  return known.header;
}

export function decodeList(text: string): NodeList {
  return JSON.parse(decodeURIComponent(text)) as NodeList;
}

/** Whether the node has left the cluster permanently. */
export function isRemoved({ next, nodes }: NodeList, number: number): boolean {
  return number < next && !nodes.some((node) => node.number === number);
}

/** `from` is a caller's node number, or empty if it sent none. */
export function hasLeft(env: ListEnv, from: string): boolean {
  return from !== '' && isRemoved(nodeList(env) as NodeList, Number(from));
}

/** Such a slot never responds again. A founding slot without a node passes to the next one that joins. */
export function isOnRemovedNode(env: ListEnv, id: TenantId, slot: number): boolean {
  const [list, node] = [nodeList(env), nodeOf(env, id, slot)];
  return list !== null && node !== null && node !== 0 && isRemoved(list, node);
}

/** Returns the active nodes, without those that were added but have not joined yet. */
export function joinedNodes({ nodes }: NodeList): ListedNode[] {
  return nodes.filter(({ name }) => name !== '');
}

/** Returns the nodes that may get new members. */
export function stayingNodes(list: NodeList): ListedNode[] {
  return joinedNodes(list).filter(({ leaving }) => !leaving);
}

/** Whether this node is being removed or has left. */
export function isLeaving(env: ListEnv): boolean {
  const list = nodeList(env);
  return list !== null && !stayingNodes(list).some(({ number }) => number === configOf(env).node);
}

/** Whether the slot's node is being removed or has left. */
export function isDeparting(env: ListEnv, tenant: TenantId, slot: number): boolean {
  const [list, node] = [nodeList(env), nodeOf(env, tenant, slot)];
  return list !== null && !list.nodes.some(({ number, leaving }) => number === node && !leaving);
}

/**
 * From a cluster's first removal on, a group has at most one voter for each node, whether or not that node
 * is reachable. Until then, a group whose size exceeds the number of nodes has several voters on a node.
 */
export function votersMax(env: ListEnv): number {
  const list = nodeList(env);
  if (list === null) return Infinity;
  const isComplete = list.nodes.filter(({ leaving }) => !leaving).length === list.next - 1;
  return isComplete ? Infinity : stayingNodes(list).length;
}

/** Whether a node has ever been removed from the cluster, or is being removed. */
export const hasShrunk = (env: ListEnv): boolean => votersMax(env) !== Infinity;

/**
 * The slots from which a new group takes its voters, in order. After a removal, one node may have several
 * founding slots, so the other nodes' further slots take their place.
 */
export function founderSlots(env: ListEnv, tenant: TenantId): readonly number[] {
  if (!hasShrunk(env)) return foundingSlots;
  // This node may have left while its slot 1 was querying the other slots.
  if (isRemoved(nodeList(env) as NodeList, configOf(env).node)) return [];
  return onePerNode(env, tenant, [...foundingSlots, ...furtherSlots(env)]);
}

/** The first of these slots on each node that stays. */
export function onePerNode(env: ListEnv, tenant: TenantId, slots: readonly number[]): number[] {
  const nodes = slots.map((slot) => nodeOf(env, tenant, slot));
  return slots.filter(
    (slot, at) => nodes.indexOf(nodes[at] ?? 0) === at && !isDeparting(env, tenant, slot),
  );
}

/** Returns the node that hosts a slot, 0 if none does at present, or null outside a cluster. */
export function nodeOf(env: ListEnv, tenant: TenantId, slot: number): number | null {
  const list = nodeList(env);
  if (list === null) return null;
  if (slot >= firstSlotOfJoined) return slot % firstSlotOfJoined;
  return ringPositionOf(list, tenant, slot).node;
}

/** Undefined in a single process, and for a slot that has no node. */
export function nodeNameOf(env: ListEnv, tenant: TenantId, slot: number): string | undefined {
  const node = nodeOf(env, tenant, slot);
  return nodeList(env)?.nodes.find(({ number }) => number === node)?.name || undefined;
}

/** Slot 1 is the first leader, so each tenant starts at a different position of the ring. */
export function ringPositionOf({ ring }: NodeList, tenant: TenantId, slot: number): RingPosition {
  return ring[(slot - 1 + ringOffset(tenant)) % ring.length] as RingPosition;
}

/**
 * Distinguishes the objects of a slot that has been on several nodes. A node's data directory may
 * have an old copy of another node's databases, which must not be opened (self-hosted/node/serving/handover.ts).
 */
export function suffixOf(env: ListEnv, tenant: TenantId, slot: number): string {
  const list = nodeList(env);
  if (list === null || slot >= firstSlotOfJoined) return '';
  const { since } = ringPositionOf(list, tenant, slot);
  return since === firstVersion ? '' : `@${since}`;
}

/** Whether calls to the slot reach the object of this name on this node. */
export function isHostedHere(env: ListEnv, { tenant, place, suffix }: MemberName): boolean {
  const node = nodeOf(env, tenant, place);
  return (node === null || node === configOf(env).node) && suffixOf(env, tenant, place) === suffix;
}

/** Whether the slot has passed to another node. It started empty there, so it may not know of the tenant's group. */
export function isInherited(env: ListEnv, tenant: TenantId, slot: number): boolean {
  return suffixOf(env, tenant, slot) !== '';
}

/** Whether slot 1 of some tenant needs a response from this node to create a group (consensus rule 2). */
export function isNeededToFound({ ring }: NodeList, number: number): boolean {
  return ring.some(({ node, since }) => node === number || since !== firstVersion);
}

/** The slot that each tenant has for a member on a node that joined later. */
export function slotOfJoined(node: number): number {
  return firstSlotOfJoined + node;
}

/** The slot for a new member of the tenant on this node. */
export function newSlotAt(env: ListEnv, tenant: TenantId, node: number): number {
  // Once nodes have changed, another node may have had the founding slot.
  const first = haveNodesChanged(env) ? undefined : foundingSlotAt(env, tenant, node);
  return first ?? slotOfJoined(node);
}

/** The slots on this node for the successor of a damaged member, in the order of their use. */
export function spareSlotsAt(node: number): number[] {
  return Array.from({ length: 9 }, (_, at) => (at + 1) * firstSlotOfJoined + node);
}

function foundingSlotAt(env: ListEnv, tenant: TenantId, node: number): number | undefined {
  const slots = nodeList(env)?.ring.map((_, at) => at + 1);
  return slots?.find((slot) => nodeOf(env, tenant, slot) === node);
}

/**
 * Returns the slots in which the tenant may have its member on this node. `members` lists the slots
 * of all members, if they are known.
 */
export function slotsHere(env: ListEnv, tenant: TenantId, members: readonly number[]): number[] {
  const list = nodeList(env);
  if (list === null) return [];
  const own = configOf(env).node;
  const isHere = (slot: number) => nodeOf(env, tenant, slot) === own;
  const known = members.filter(isHere);
  if (known.length > 0) return known.slice(0, 1);
  const first = foundingSlotAt(env, tenant, own);
  return [first, haveNodesChanged(env) ? slotOfJoined(own) : undefined].filter(
    (slot) => slot !== undefined,
  );
}

/**
 * Returns the slots beyond the founding ones in which the tenant may have members, because all
 * founding slots may have been on a node that is gone. This node's slot comes first. The list is
 * empty if no node has joined or left.
 */
export function furtherSlots(env: ListEnv): number[] {
  const list = nodeList(env);
  if (list === null || !haveNodesChanged(env)) return [];
  const numbers = joinedNodes(list).map(({ number }) => number);
  const own = configOf(env).node;
  return [own, ...numbers.filter((number) => number !== own)].map(slotOfJoined);
}

/**
 * Slots on other nodes that store an incarnation before slot 1 creates a group whose ID is a name. The group may
 * start on one node, and while that node is down, only these slots show that the name may be in use.
 */
export function witnessSlots(env: ListEnv, tenant: TenantId): number[] {
  const list = nodeList(env);
  if (list === null || isDefaultId(tenant) || !tenantPattern.test(tenant)) return [];
  const nodes = new Set([1, 2, 3].map((slot) => nodeOf(env, tenant, slot)));
  const slots = nodes.size < 3 ? furtherSlots(env) : [2, 3];
  return slots.filter((slot) => nodeOf(env, tenant, slot) !== nodeOf(env, tenant, 1));
}

/** Moves slots to the end if another slot on their node did not respond. */
export function reachableFirst(
  env: ListEnv,
  tenant: TenantId,
  slots: readonly number[],
  unresponsive: ReadonlySet<number>,
): readonly number[] {
  if (unresponsive.size === 0 || !haveNodesChanged(env)) return slots;
  const downNodes = new Set([...unresponsive].map((slot) => nodeOf(env, tenant, slot)));
  const isOnDownNode = (slot: number) => downNodes.has(nodeOf(env, tenant, slot));
  return [...slots.filter((slot) => !isOnDownNode(slot)), ...slots.filter(isOnDownNode)];
}

/** Stored data depends on this hash, so it must never change. */
function ringOffset(tenant: TenantId): number {
  if (isDefaultId(tenant)) return 0;
  let shift = 0;
  for (const character of tenant) shift = (31 * shift + character.charCodeAt(0)) % 1_000_003;
  return shift;
}
