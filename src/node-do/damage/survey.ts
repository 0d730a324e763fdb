/**
 * Queries the other voters to find out whether the group can continue without the member in this
 * slot.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { type BirthAnswer, BirthQuestionSchema, Tombstone_Kind } from '../../common/gen/peer_pb.js';
import { foundingSlots } from '../../common/protocol/limits.ts';
import { allMembers, hasQuorum } from '../../raft/configuration.ts';
import type { Configuration, MemberId } from '../../raft/types.ts';
import { fromWireConfiguration } from '../codec.ts';
import { slotOf } from '../ids.ts';
import { querySlot } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';

/**
 * - `all-sound`: all other voters respond, and are a majority.
 * - `majority`: a majority responds.
 * - `unknown`: no majority responds, but one may exist.
 * - `lost`: so many voters are damaged or empty that no majority exists.
 */
export type QuorumState = 'all-sound' | 'majority' | 'unknown' | 'lost';

export interface Survey {
  readonly quorum: QuorumState;
  /** The configuration that the others report, or else the one that this slot knows. */
  readonly members: Configuration | null;
  /** The other voters that respond. */
  readonly sound: readonly MemberId[];
}

/**
 * `known` is this slot's configuration, if it could be read. `isDamaged` makes the others compare
 * their hashes now, because a replacement is about to copy their data.
 */
export async function survey(
  platform: Platform,
  known: Configuration | null,
  isDamaged = false,
): Promise<Survey> {
  const query = create(BirthQuestionSchema, { isLook: true, isDamaged });
  const body = toBinary(BirthQuestionSchema, query);
  const candidates = known ? allMembers(known).map(slotOf) : foundingSlots;
  const others = candidates.filter((slot) => slot !== platform.slot);
  const responses = await Promise.all(others.map((slot) => querySlot(platform, slot, body)));
  const responseBySlot = new Map(others.map((slot, at) => [slot, responses[at] ?? null]));
  const reported = responses.flatMap((item) =>
    item?.members ? fromWireConfiguration(item.members) : [],
  );
  // A lagging member may not know yet that this member has joined, so a configuration that includes
  // it is preferred.
  const best = (all: Configuration[]) => all.find((item) => hasSlot(item, platform.slot)) ?? all[0];
  const members = best(reported) ?? known;
  if (members === null) {
    const named = best(responses.flatMap((item) => membersInTombstone(item) ?? [])) ?? null;
    return {
      quorum: named || responses.includes(null) ? 'unknown' : 'lost',
      members: named,
      sound: [],
    };
  }
  const isOwn = (id: MemberId) => slotOf(id) === platform.slot;
  const isSound = (id: MemberId) => responseBySlot.get(slotOf(id))?.state.case === 'record';
  const mayBeSound = (id: MemberId) => !isOwn(id) && !isBroken(responseBySlot.get(slotOf(id)), id);
  const sound = members.voters.filter(isSound);
  if (!hasQuorum(members, isSound))
    return { quorum: hasQuorum(members, mayBeSound) ? 'unknown' : 'lost', members, sound };
  const areAllSound = members.voters.every((id) => isOwn(id) || isSound(id));
  return { quorum: areAllSound ? 'all-sound' : 'majority', members, sound };
}

export function hasSlot(members: Configuration, slot: number): boolean {
  return allMembers(members).some((id) => slotOf(id) === slot);
}

/**
 * Whether the slot has lost its member and, as far as it knows, the member has not been removed.
 */
function isBroken(response: BirthAnswer | null | undefined, id: MemberId): boolean {
  if (response?.state.case !== 'tombstone') return response?.state.case === 'incarnation';
  const members = membersInTombstone(response);
  const isRemoved = response.state.value.kind === Tombstone_Kind.REMOVED;
  return !isRemoved && (members === null || hasSlot(members, slotOf(id)));
}

function membersInTombstone(response: BirthAnswer | null): Configuration | null {
  const members = response?.state.case === 'tombstone' ? response.state.value.members : undefined;
  return members ? fromWireConfiguration(members) : null;
}
