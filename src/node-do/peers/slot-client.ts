/**
 * The leader's queries to other slots during a membership change. They find out which incarnation a
 * new slot offers and whether members respond, and they tell the founding slots where the group is.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type BirthAnswer,
  BirthAnswerSchema,
  BirthQuestionSchema,
  type Succession,
  SuccessionSchema,
  Tombstone_Kind,
} from '../../common/gen/peer_pb.js';
import {
  assignedRegion,
  hintsIn,
  type LocationHint,
} from '../../common/placement/location-hints.ts';
import { hintsOfSlot } from '../../common/placement/spread.ts';
import { foundingSlots, informedSlotsMin } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { allMembers } from '../../raft/configuration.ts';
import type { MembershipTarget } from '../../raft/membership.ts';
import type { MemberId } from '../../raft/types.ts';
import { toWireConfiguration, toWireMember } from '../codec.ts';
import { anyIncarnation, incarnationOf, memberId, slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';

const queryTimeoutMs = 2_000;
/** Retries cover a slot that does not know yet that it was removed. */
const queryAttempts = 8;
export const retryDelayMs = 250;

export class SlotClient {
  private readonly platform: Platform;
  private readonly member: LocalMember;

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  /**
   * Announces the current and future members to the founding slots. A group may leave all founding
   * slots, which then have no other way to find it (src/node-do/slot/README.md). Returns false if
   * too few of them confirm.
   */
  async announceMembers({ voters, learners }: MembershipTarget): Promise<boolean> {
    const { core, birth, self } = this.member;
    const present = core.configuration;
    const succession = successionOf(this.member);
    const [allVoters, allLearners] = [
      new Set([...present.voters, ...voters]),
      new Set([...present.learners, ...learners]),
    ];
    const members = toWireConfiguration({
      voters: [...allVoters],
      outgoing: [],
      learners: [...allLearners].filter((id) => !allVoters.has(id)),
    });
    const query = create(BirthQuestionSchema, { groupId: birth.groupId, members, succession });
    const body = toBinary(BirthQuestionSchema, query);
    const others = foundingSlots.filter((slot) => slot !== slotOf(self));
    const responses = await Promise.all(others.map((slot) => querySlot(this.platform, slot, body)));
    const known = responses.filter(
      (response) => response && knowsGroup(response, birth.groupId),
    ).length;
    return known + foundingSlots.length - others.length >= informedSlotsMin;
  }

  /** Instructs a voter to keep the leadership that it is about to get (upkeep/home-region.ts). */
  async pinNextTerm(id: MemberId): Promise<void> {
    const { core, birth } = this.member;
    const query = { groupId: birth.groupId, pinnedTerm: BigInt(core.term + 1) };
    const body = toBinary(BirthQuestionSchema, create(BirthQuestionSchema, query));
    await querySlot(this.platform, slotOf(id), body);
  }

  /** Notifies a member that its data is wrong. Returns whether it has stopped. */
  async stopDissenter(id: MemberId, revision: number): Promise<boolean> {
    const { groupId } = this.member.birth;
    const dissent = { incarnation: incarnationOf(id), revision: BigInt(revision) };
    const body = toBinary(BirthQuestionSchema, create(BirthQuestionSchema, { groupId, dissent }));
    for (let attempt = 0; attempt < queryAttempts; attempt += 1) {
      const response = await querySlot(this.platform, slotOf(id), body);
      if (response) return !isResponseFrom(response, groupId, id);
      await this.member.waitUntil(() => false, this.platform.now() + retryDelayMs);
    }
    return false;
  }

  /** Notifies a voter that all voters agree. If the call is lost, the next check repeats it. */
  async reportAgreement(id: MemberId, revision: number): Promise<void> {
    const agreement = { incarnation: incarnationOf(id), revision: BigInt(revision) };
    const query = create(BirthQuestionSchema, { isLook: true, agreement });
    await querySlot(this.platform, slotOf(id), toBinary(BirthQuestionSchema, query));
  }

  /** Returns the member ID for each slot, or null if one of the slots cannot be a member. */
  async resolve(slots: readonly number[]): Promise<MemberId[] | null> {
    const ids = await Promise.all(slots.map((slot) => this.resolveOne(slot, null)));
    const known = ids.filter((id) => id !== null);
    return known.length === ids.length ? known : null;
  }

  /** `hint` is where to create the slot's object, if it does not exist yet. */
  async resolveOne(slot: number, hint: LocationHint | null): Promise<MemberId | null> {
    const { core, birth, self } = this.member;
    const member = allMembers(core.configuration).find((id) => slotOf(id) === slot);
    if (member) return member;
    const query = { groupId: birth.groupId, leader: toWireMember(self) };
    const body = toBinary(BirthQuestionSchema, create(BirthQuestionSchema, query));
    for (let attempt = 0; attempt < queryAttempts; attempt += 1) {
      const response = await this.offeredBy(slot, body, hint ?? this.hintAmongVoters(slot));
      if (response === 'other') return null;
      if (response !== 'former') return memberId(slot, response);
      // The slot missed its removal, and is now verifying its membership with this leader. A
      // removed incarnation is never added again, because it would find its own removal in the log.
      await this.member.waitUntil(() => false, this.platform.now() + retryDelayMs);
    }
    return null;
  }

  /** A member that is added by hand stays within the tenant's regions. Returns null if it has none. */
  private hintAmongVoters(slot: number): LocationHint | null {
    const { core, machine } = this.member;
    const { regions: founding = [], leaderRegion = founding[0] } = machine.settings.current ?? {};
    const regions = core.configuration.voters.flatMap(
      (id) => assignedRegion(founding, slotOf(id)) ?? [],
    );
    if (!this.platform.hasRegions || !leaderRegion || regions.length === 0) return null;
    return hintsOfSlot(hintsIn(regions), this.platform.tenant as TenantId, slot).hint;
  }

  /**
   * Returns the incarnation that the slot offers, 'former' if the slot still considers itself a
   * member of this group, or 'other' if it cannot be a member.
   */
  private async offeredBy(
    slot: number,
    body: Uint8Array,
    hint: LocationHint | null,
  ): Promise<string> {
    const response = await querySlot(this.platform, slot, body, hint);
    if (!response) return 'other';
    const { state, fresh } = response;
    if (state.case === 'record')
      return state.value.groupId === this.member.birth.groupId ? 'former' : 'other';
    const isDeleted = state.case === 'tombstone' && state.value.kind === Tombstone_Kind.DELETED;
    return isDeleted || fresh === '' ? 'other' : fresh;
  }

  /**
   * Returns those of the members that respond, which always includes this one. Stops waiting once
   * `isEnough` returns true.
   */
  async responsiveMembers(
    members: readonly MemberId[],
    isEnough: (responsive: readonly MemberId[]) => boolean = () => false,
  ): Promise<MemberId[]> {
    const { birth, self } = this.member;
    const body = toBinary(BirthQuestionSchema, create(BirthQuestionSchema));
    const responsive: MemberId[] = [];
    await new Promise<void>((resolve) => {
      const queries = members.map(async (id) => {
        if (
          id === self ||
          isResponseFrom(await querySlot(this.platform, slotOf(id), body), birth.groupId, id)
        )
          responsive.push(id);
        if (isEnough(responsive)) resolve();
      });
      void Promise.all(queries).then(() => resolve());
    });
    return members.filter((id) => responsive.includes(id));
  }

  /**
   * Whether a removed member knows of its removal, or no longer exists. If it still considers
   * itself a member, this query makes it contact the leader, whose reply reports the removal.
   * A member of a group that this one has replaced stops instead.
   */
  async knowsItWasRemoved(id: MemberId): Promise<boolean> {
    const { core, birth, self } = this.member;
    if (this.platform.topology?.isOnRemovedNode(slotOf(id))) return true;
    const leader = toWireMember(core.leaderHint ?? self);
    const succession = successionOf(this.member);
    const query = create(BirthQuestionSchema, { groupId: birth.groupId, leader, succession });
    const response = await querySlot(
      this.platform,
      slotOf(id),
      toBinary(BirthQuestionSchema, query),
    );
    // A member that still reports a group that was given up has not stopped yet.
    if (response?.state.case === 'record' && birth.givenUp.includes(response.state.value.groupId))
      return false;
    return response !== null && !isResponseFrom(response, birth.groupId, id);
  }
}

/** Undefined unless the member's group began with a recovery. */
export function successionOf({ birth, core }: LocalMember): Succession | undefined {
  const { groupId, givenUp } = birth;
  if (givenUp.length === 0) return undefined;
  const members = toWireConfiguration(core.configuration);
  return create(SuccessionSchema, { groupId, givenUp, members });
}

/** Sends an encoded BirthQuestion. Returns null if the slot does not respond in time. */
export async function querySlot(
  platform: Platform,
  slot: number,
  body: Uint8Array,
  hint: LocationHint | null = null,
  timeoutMs = queryTimeoutMs,
): Promise<BirthAnswer | null> {
  try {
    return fromBinary(BirthAnswerSchema, await platform.call(slot, 'birth', body, timeoutMs, hint));
  } catch {
    return null;
  }
}

/** Whether the response shows that this member still occupies its slot. */
function isResponseFrom(response: BirthAnswer | null, groupId: string, id: MemberId): boolean {
  if (response?.state.case !== 'record') return false;
  return (
    response.state.value.groupId === groupId &&
    [response.fresh, anyIncarnation].includes(incarnationOf(id))
  );
}

/**
 * Returns false for a member of a group that this one has replaced: it has a birth record too, but
 * ignores announcements.
 */
function knowsGroup({ state }: BirthAnswer, groupId: string): boolean {
  return state.case !== 'incarnation' && state.value?.groupId === groupId;
}
