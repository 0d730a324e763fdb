/**
 * Interprets the responses of the founding slots: where the tenant's group is, or which members may
 * create one (src/node-do/slot/README.md, consensus rule 2).
 */
import { create } from '@bufbuild/protobuf';
import { type MemberReply, Redirect_Reason } from '../../common/gen/member_pb.js';
import {
  type BirthAnswer,
  type Configuration,
  type Member,
  type Tombstone,
  Tombstone_Kind,
  TombstoneSchema,
} from '../../common/gen/peer_pb.js';
import { lostGroup } from '../../common/protocol/member.ts';
import { isMember, sameMembers } from '../../raft/configuration.ts';
import type { MemberId } from '../../raft/types.ts';
import { fromWireConfiguration } from '../codec.ts';
import { memberId } from '../ids.ts';
import { failure, redirect } from '../service/replies.ts';

/**
 * Returns where the group is, if any slot knows. A member's response takes precedence over a
 * tombstone. A replaced group is ignored, because its members may not know of the replacement
 * (src/node-do/slot/README.md).
 */
export function knownGroup(responses: readonly (BirthAnswer | null)[]): Tombstone | null {
  const records = responses.flatMap((response) =>
    response?.state.case === 'record'
      ? [{ ...response.state.value, members: response.members }]
      : [],
  );
  const givenUp = new Set(records.flatMap((record) => record.givenUp));
  const record = records.find(({ groupId }) => !givenUp.has(groupId));
  if (record) return elsewhereTombstone(record.groupId, record.members ?? record.founding);
  for (const response of responses)
    if (response?.state.case === 'tombstone') return response.state.value;
  return null;
}

/** Returns the group that each slot names, omitting slots that know of none. */
function groupsNamed(responses: readonly (BirthAnswer | null)[]): Tombstone[] {
  return responses.map((response) => knownGroup([response])).filter((known) => known !== null);
}

/**
 * If the slots name several groups, returns the slots of their voters, because only those know
 * which group continues.
 */
export function slotsOfRivalGroups(responses: readonly (BirthAnswer | null)[]): number[] {
  const groups = groupsNamed(responses);
  if (new Set(groups.map(({ groupId }) => groupId)).size < 2) return [];
  return groups.flatMap(({ members }) => (members?.voters ?? []).map(({ place: slot }) => slot));
}

/** Returns the groups that these slots name and that this member does not belong to. */
export function groupsWithout(
  responses: readonly (BirthAnswer | null)[],
  groupId: string,
  self: MemberId,
): Tombstone[] {
  const groups = groupsNamed(responses);
  const isOwn = ({ members }: Tombstone) =>
    members === undefined || isMember(fromWireConfiguration(members), self);
  return groups.filter((known) => known.groupId !== groupId || !isOwn(known));
}

/**
 * Whether a majority of some configuration responds with that same configuration. Other slots may
 * name members that have left. If a configuration is outdated, a majority of its members knows the
 * next one.
 */
export function hasLiveMajority(
  responses: ReadonlyMap<number, BirthAnswer | null>,
  groupId: string,
): boolean {
  const members = [...responses].flatMap(([slot, response]) => {
    if (response?.state.case !== 'record' || response.state.value.groupId !== groupId) return [];
    const reported = response.members ?? response.state.value.founding;
    const { voters } = fromWireConfiguration(reported as Configuration);
    return [{ id: memberId(slot, response.fresh), voters }];
  });
  return members.some(({ voters }) => {
    const agreeing = members.filter(
      (member) => voters.includes(member.id) && sameMembers(member.voters, voters),
    );
    return 2 * agreeing.length > voters.length;
  });
}

/** The tombstone with which a slot outside the group remembers where the group is. */
export function elsewhereTombstone(groupId: string, members: Tombstone['members']): Tombstone {
  const kind = Tombstone_Kind.ELSEWHERE;
  return create(TombstoneSchema, { kind, groupId, ...(members && { members }) });
}

/**
 * Returns the members that may create a group, or null if a slot is unresponsive or knows of a
 * group.
 */
export function foundersOf(
  responses: ReadonlyMap<number, BirthAnswer | null>,
  slots: readonly number[],
): { readonly members: Pick<Member, 'place' | 'incarnation'>[]; readonly rules: number } | null {
  const members: Pick<Member, 'place' | 'incarnation'>[] = [];
  let rules = Number.MAX_SAFE_INTEGER;
  for (const [slot, response] of responses) {
    if (response?.state.case !== 'incarnation') return null;
    if (!slots.includes(slot)) continue;
    members.push({ place: slot, incarnation: response.state.value });
    rules = Math.min(rules, response.rulesVersion);
  }
  return { members, rules };
}

/** Redirects the router to the members of the group that the tombstone names. */
export function redirectToGroup({ groupId, members, kind }: Tombstone): MemberReply {
  if (groupId === lostGroup.id && kind !== Tombstone_Kind.DELETED)
    return failure('NoLeader', false, lostGroup.advice);
  const slots = [...(members?.voters ?? []), ...(members?.learners ?? [])].map(
    ({ place: slot }) => slot,
  );
  return redirect({ reason: Redirect_Reason.NOT_BORN, places: slots });
}
