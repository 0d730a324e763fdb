/**
 * Where a group's members are, and whether reads should use the nearest one. The router learns this from
 * the members' replies and from the tenant's record. Like all of a Group, it is only a hint.
 */
import type { Server } from '../common/gen/member_pb.js';
import { isReplicaSlot } from '../common/placement/location-hints.ts';
import { perTick } from '../common/util/per-tick.ts';
import type { Group, Layout, NearMember } from './group.ts';

export function layoutOf(group: Group): Layout {
  group.layout ??= {
    hasReplicas: false,
    hasLocalReads: false,
    slots: [],
    members: new Map(),
    reads: 0,
    race: { startedMs: Number.NEGATIVE_INFINITY, slots: [], readsLeft: 0, shareInTick: perTick() },
  };
  return group.layout;
}

export const knownSlots = (group: Group) =>
  group.hint?.slots.length ? group.hint.slots : layoutOf(group).slots;

export function nearMember({ members }: Layout, slot: number): NearMember {
  const known = members.get(slot);
  if (known !== undefined) return known;
  const member = {
    region: null,
    measured: null,
    slowReads: 0,
    avoidedUntilMs: null,
    waitedMs: 0,
    revision: 0,
  };
  members.set(slot, member);
  return member;
}

/**
 * Members of a group with replicas or local reads list all members in every reply. Others do so on
 * request.
 */
export function learnFromReply(group: Group, server: Server | undefined): void {
  if (server === undefined || (group.layout === null && server.places.length === 0)) return;
  const { place: slot, term, places: slots, regions, leaderPlace } = server;
  const layout = layoutOf(group);
  layout.hasReplicas = slots.some(isReplicaSlot);
  layout.hasLocalReads = server.localReads;
  for (const [at, region] of regions.entries()) {
    const member = nearMember(layout, slots[at] ?? 0);
    // Only a member itself knows where its object was created.
    if (region !== '' && (member.region === null || slots[at] === slot)) member.region = region;
  }
  const { hint } = group;
  if (slots.length === 0 || slots.join() === hint?.slots.join()) return;
  // A leader that is already known stays the same.
  group.hint = { slot: leaderPlace || slot, term, suspect: false, ...hint, slots };
}

/** Gives a new router instance a starting point. Whatever members have reported is newer. */
export function learnFromRecord(
  group: Group,
  members: readonly { readonly slot: number; readonly region: string | null }[],
  hasLocalReads: boolean,
): void {
  if (members.length === 0 || group.hint !== null) return;
  const layout = layoutOf(group);
  layout.slots = members.map(({ slot }) => slot);
  layout.hasReplicas = layout.slots.some(isReplicaSlot);
  layout.hasLocalReads = hasLocalReads;
  for (const { slot, region } of members) nearMember(layout, slot).region ??= region;
}
