/**
 * Stops a member whose group a recovery has given up (consensus rule 23). It may have writes that the
 * new group lacks, so it keeps its data like a damaged member.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import {
  BirthQuestionSchema,
  type Succession,
  SuccessionSchema,
} from '../../common/gen/peer_pb.js';
import { pingTimeoutMs } from '../../common/protocol/limits.ts';
import { allMembers } from '../../raft/configuration.ts';
import { fromWireConfiguration } from '../codec.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import { querySlot } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';
import { knownGroup } from './birth.ts';
import type { SlotState } from './state.ts';

export function stopIfGivenUp(state: SlotState, succession: Succession): void {
  const { platform, member } = state;
  const { groupId, members } = succession;
  if (!member || !members || !succession.givenUp.includes(member.birth.groupId)) return;
  const givenUp = member.birth.groupId;
  const reason = `a recovery has replaced its group ${givenUp}`;
  const successor = { groupId, members: fromWireConfiguration(members) };
  const mark = state.markOf({ reason, isCertain: true });
  state.stopAsDamaged({ ...mark, ...successor, givenUp, offered: '' });
  platform.log(`member ${platform.slot} has stopped and keeps its data, because ${reason}`);
  // The new group may not know of these members, or may not reach them.
  for (const slot of peersOf(member)) void lookAt(platform, slot, succession);
}

/**
 * Queries the peers, and the members of any other group that they name. Returns whether all have responded.
 * Nodes that are known to be silent are queried too, but not waited for, or each idle tenant would wait in turn.
 */
export async function lookForSuccessor(state: SlotState, member: LocalMember): Promise<boolean> {
  const { returnCheck } = state.platform;
  let isComplete = true;
  const queried = new Set([state.platform.slot]);
  const query = async (slot: number): Promise<void> => {
    if (queried.has(slot)) return;
    queried.add(slot);
    if (!returnCheck?.isSilent(slot)) return inspect(slot);
    isComplete = false;
    inspect(slot).catch(() => {});
  };
  const inspect = async (slot: number): Promise<void> => {
    const response = await lookAt(state.platform, slot);
    returnCheck?.recordQuery(slot, response !== null);
    if (!response) isComplete = false;
    const { groupId, members } = knownGroup([response]) ?? {};
    if (!groupId || !members || groupId === member.birth.groupId) return;
    if (response?.state.case === 'record') {
      const { givenUp } = response.state.value;
      stopIfGivenUp(state, create(SuccessionSchema, { groupId, members, givenUp }));
    } else await Promise.all(members.voters.map(({ place }) => query(place)));
  };
  await Promise.all(peersOf(member).map(query));
  return isComplete;
}

/**
 * Queries a slot's state. `succession` proves to that slot that a recovery has replaced its group (peer.proto).
 * Clients may be waiting, so the timeout is short.
 */
export function lookAt(platform: Platform, slot: number, succession?: Succession) {
  const query = create(BirthQuestionSchema, { isLook: true, succession });
  return querySlot(platform, slot, toBinary(BirthQuestionSchema, query), null, pingTimeoutMs);
}

export function peersOf({ core, self }: LocalMember): number[] {
  return allMembers(core.configuration).flatMap((id) => (id === self ? [] : slotOf(id)));
}
