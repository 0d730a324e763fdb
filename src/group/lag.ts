/**
 * Measures in bytes how far the members of a group are behind. A few entries can hold more than a
 * slow link carries in a minute, and only the leader has the entries that a member lacks.
 */
import { lagHeader, type MemberLag } from '../common/protocol/member.ts';
import type { GroupEnv } from './env.ts';
import { type GroupStatus, isInitialized, memberStatus } from './status.ts';

/**
 * Returns the lag of each member that lacks committed entries, which costs one more call. The list
 * is empty if there is no leader.
 */
export async function lagsOf(env: GroupEnv, status: GroupStatus): Promise<readonly MemberLag[]> {
  const initialized = status.members.filter(isInitialized);
  const leader = initialized.find(({ place: slot }) => slot === status.leader);
  if (leader === undefined) return [];
  const upTo = leader.commitIndex;
  const held = initialized.flatMap(({ place: slot, lastIndex }) =>
    lastIndex < upTo ? [[slot, lastIndex]] : [],
  );
  if (held.length === 0) return [];
  const headers = { [lagHeader]: JSON.stringify({ upTo, held }) };
  const reply = await memberStatus(env, status.tenant, leader.place, headers);
  return (isInitialized(reply) && reply.lags) || [];
}

/** Reports members that are far behind as unavailable, because a quorum that needs them stalls. */
export async function withoutLagging(env: GroupEnv, status: GroupStatus): Promise<GroupStatus> {
  const lags = (await lagsOf(env, status)).filter(({ isBehind }) => isBehind);
  if (lags.length === 0) return status;
  const members = status.members.map((member) =>
    lags.some(({ place: slot }) => slot === member.place)
      ? { place: member.place, error: 'it is catching up' }
      : member,
  );
  return { ...status, members };
}
