/**
 * Manual recovery of a group that has permanently lost its quorum (src/node-do/slot/README.md).
 * One member continues alone, and the others abandon the old group for the new one. A tenant must
 * have only one group, so each member first queries the other slots.
 */

import { create } from '@bufbuild/protobuf';
import { type BirthAnswer, BirthRecordSchema } from '../../common/gen/peer_pb.js';
import { foundingSlots } from '../../common/protocol/limits.ts';
import { allMembers, withReadLease } from '../../raft/configuration.ts';
import { dropMark } from '../damage/mark.ts';
import { memberId, slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { RunningMember } from '../member/running-member.ts';
import { SlotClient } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';
import { noPlan, saveBirth, saveIncarnation } from '../storage/identity.ts';
import { takeOver } from '../storage/log-store.ts';
import { firstCommands } from '../storage/recovery.ts';
import { readRemovedMembers } from '../upkeep/removed-members.ts';
import { groupsWithout, hasLiveMajority, knownGroup } from './birth.ts';
import { birthTimeoutMs } from './founder.ts';
import { peersOf } from './given-up.ts';
import type { SlotState } from './state.ts';

/**
 * The lifetime of a suspicion. In that time every member that can lead has campaigned several
 * times, however distant it is.
 */
const quorumWaitMs = 12_000;
/**
 * The number of rounds of queries. Later rounds also reach the members that earlier responses
 * named.
 */
const attempts = 3;

export class Recovery {
  private readonly platform: Platform;
  private readonly state: SlotState;
  private pendingChecks = 0;

  constructor(state: SlotState) {
    this.platform = state.platform;
    this.state = state;
  }

  /**
   * Whether this member is about to leave its group. If two members do so at once, at least one
   * notices the other and stays.
   */
  get isLeaving(): boolean {
    return this.pendingChecks > 0;
  }

  /**
   * Returns the new group's ID. Returns null if this member does not belong to the group to be
   * abandoned, or if the tenant has a working group.
   */
  async recover(givenUp: string, isQuorumLost = false): Promise<string | null> {
    const member = recoverable(this.state);
    if (member?.birth.groupId !== givenUp) return null;
    return this.whileLeaving(async () => {
      if (await this.isReplaced(member)) return null;
      // This comes last, so that a quorum that has come back is noticed.
      const deadline = this.platform.now() + quorumWaitMs;
      const hasQuorum = () => this.state.damaged?.hasSoundMajority() ?? member.hasQuorum(deadline);
      if (!isQuorumLost && (await hasQuorum())) return null;
      // Meanwhile this member may have been removed, or recovered by another request.
      return recoverable(this.state) === member ? recoverAlone(this.state, member) : null;
    });
  }

  /**
   * Abandons the group for that of the member in the slot `successor`, which may add this slot
   * afterwards. Returns the new group's ID. Returns null if this member does not belong to the
   * group to be abandoned, or if that group has not been replaced.
   */
  async yieldTo(successor: number, givenUp: string): Promise<string | null> {
    const member = recoverable(this.state);
    if (member?.birth.groupId !== givenUp) return null;
    const responses = await this.whileLeaving(() => this.state.querySlots([successor]));
    const response = responses.get(successor);
    if (response?.state.case !== 'record' || response.isRecovering) return null;
    const successorGroup = knownGroup([response]);
    if (
      !successorGroup?.members ||
      successorGroup.groupId === givenUp ||
      recoverable(this.state)?.birth.groupId !== givenUp
    )
      return null;
    // It is the other way around: this group has replaced that one.
    if (member.birth.givenUp.includes(successorGroup.groupId)) return null;
    const { damaged } = this.state;
    if (damaged?.mark.givenUp) this.state.erase(this.platform.randomId(), damaged.tombstone);
    this.state.member?.leaveGroup('lost');
    this.state.remember(successorGroup.groupId, successorGroup.members);
    return successorGroup.groupId;
  }

  private async whileLeaving<T>(check: () => Promise<T>): Promise<T> {
    this.pendingChecks += 1;
    return check().finally(() => {
      this.pendingChecks -= 1;
    });
  }

  /**
   * This member may have missed its removal, or another survivor may already have recovered the
   * tenant.
   */
  private async isReplaced({ birth, self, core }: LocalMember): Promise<boolean> {
    // The members are queried too, because the group may have left the founding slots.
    const members = allMembers(core.configuration).map(slotOf);
    const near = [...foundingSlots, ...members, ...successorOf(this.state).slots];
    const responses = new Map<number, BirthAnswer | null>();
    // Groups that this one has replaced may have come back. They are no reason to abandon this one.
    const others = () =>
      groupsWithout([...responses.values()], birth.groupId, self).filter(
        ({ groupId }) => !birth.givenUp.includes(groupId),
      );
    // Each round retries unresponsive slots and adds the members that others name, because one lost
    // message must not cause two groups.
    for (let attempt = 0; attempt < attempts; attempt += 1) {
      const named = others().flatMap(({ members }) => members?.voters ?? []);
      const missing = [...near, ...named.map(({ place: slot }) => slot)].filter(
        (slot) => !responses.get(slot),
      );
      for (const [slot, response] of await this.state.querySlots(missing))
        responses.set(slot, response);
    }
    if ([...responses.values()].some((response) => response?.isRecovering)) return true;
    return others().some(({ groupId }) => hasLiveMajority(responses, groupId));
  }
}

/** An operator may recover a tenant from a damaged member too. */
export function recoverable(state: SlotState): RunningMember | null {
  const salvage = state.damaged?.salvage;
  return salvage?.hasLog ? salvage.member : state.member;
}

/** The group that has replaced this stopped member's, if any. That group may be lost too. */
function successorOf({ damaged }: SlotState) {
  const { givenUp, groupId = '', members } = damaged?.mark ?? {};
  if (!givenUp || !members) return { groups: [], slots: [] };
  return { groups: [groupId], slots: allMembers(members).map(slotOf) };
}

/**
 * Creates a new group with this member alone. Its whole log counts as committed, and entries that
 * it lacks are lost.
 */
async function recoverAlone(state: SlotState, member: RunningMember): Promise<string> {
  const { sql, slot } = state.platform;
  const incarnation = state.platform.randomId();
  const founding = { voters: [{ place: slot, incarnation }], outgoing: [], learners: [] };
  const successor = successorOf(state);
  const removed = readRemovedMembers(sql).map(({ id }) => slotOf(id));
  const former = [...peersOf(member), ...removed, ...successor.slots];
  const birth = create(BirthRecordSchema, {
    groupId: state.platform.randomId(),
    size: 1,
    founding,
    givenUp: [...member.birth.givenUp, member.birth.groupId, ...successor.groups],
    givenUpSlots: [...new Set([...member.birth.givenUpSlots, ...former])],
    fitsByDefault: member.birth.fitsByDefault,
    successorMs: member.birth.successorMs,
  });
  state.platform.transaction(() => {
    if (state.damaged) dropMark(sql);
    saveBirth(sql, birth);
    saveIncarnation(sql, incarnation);
    const alone = { voters: [memberId(slot, incarnation)], outgoing: [], learners: [] };
    const now = state.platform.wallTime();
    const commands = firstCommands(member.rules, member.machine.revision, state.platform);
    takeOver(sql, withReadLease(alone, member.core.configuration.readLeaseMs), commands, now);
  });
  member.stop();
  state.clearDamage();
  const identity = state.updateIdentity({ incarnation, birth, boot: member.boot, plan: noPlan });
  const alone = state.startMember(identity, birth);
  alone.trackRemovedSlots(birth.givenUpSlots);
  await alone.findLeader(0, state.platform.now() + birthTimeoutMs);
  // The remaining members of the old group may know only the founding slots, and learn of the new
  // group from them.
  await new SlotClient(state.platform, alone).announceMembers(alone.core.configuration);
  return birth.groupId;
}
