/**
 * Describes which self-hosted node has each slot of one tenant. Both the group client (group/routing.ts) and a
 * member (node-do/platform.ts) use this description. Cloudflare has no nodes, so it has no topology.
 *
 * A slot is a numbered position that can hold a member, and slots 1 to 5 are the founding slots, where a
 * group normally starts (src/node-do/slot/README.md#creating-a-group).
 */
export interface Topology {
  /** The name of the slot's node. Undefined on a standalone server, and if the slot has no node. */
  nodeNameOf(slot: number): string | undefined;
  /** The number of the slot's node, 0 if it has none at present, or null on a standalone server. */
  nodeOf(slot: number): number | null;
  /** The first of these slots on each node that stays. */
  onePerNode(slots: readonly number[]): number[];
  isOnThisNode(slot: number): boolean;
  /** Whether the slot's node has left the cluster. */
  isOnRemovedNode(slot: number): boolean;
  /** Whether the slot has passed from a removed node to another one. */
  isInherited(slot: number): boolean;
  /** Whether this node is being removed, or has left. */
  isLeaving(): boolean;
  /** The slots where the group may be although no founding slot knows of it, because nodes have changed. */
  furtherSlots(): number[];
  /** The slots from which a new group takes its voters. They lack slot 1 while its node is being removed. */
  founderSlots(): readonly number[];
  /** The slots on other nodes that must remember an attempt to create the group. */
  witnessSlots(): number[];
  /** Moves slots to the end if another slot on their node did not respond. */
  reachableFirst(slots: readonly number[], unresponsive: ReadonlySet<number>): readonly number[];
}
