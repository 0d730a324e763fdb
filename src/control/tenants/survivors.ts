/**
 * A recovery starts a new group from one member, and the other members of the old group stop. This file erases
 * those whose data is not needed (src/node-do/slot/README.md#recovering-from-a-lost-quorum).
 */
import {
  type MemberStatus,
  memberPaths,
  type RecoverRequest,
  type TenantId,
} from '../../common/protocol/member.ts';
import { withTimeout } from '../../group/deadline.ts';
import { memberStub } from '../../group/post.ts';
import { type GroupStatus, isInitialized, memberStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';

const leaveTimeoutMs = 8_000;

interface Remaining {
  readonly place: number;
  readonly detail: string;
}

/** Returns the members that may still have the old group's data. The status is from before the recovery, with metrics. */
export async function dismissSurvivors(
  env: ControlEnv,
  { tenant, members }: GroupStatus,
  request: RecoverRequest & { readonly successor: number },
): Promise<Remaining[]> {
  const chosen = members.filter(isInitialized).find(({ place }) => place === request.successor);
  const reasonToRemain = async (member: GroupStatus['members'][number]) => {
    if (!('born' in member)) return member.error;
    if (!member.born || member.groupId !== request.group) return null;
    // A member stays if its data may be needed, because leaving erases it.
    if (!chosen || !hasAllWritesOf(chosen, member))
      return 'it may have writes that the recovered member lacks';
    if (chosen.metrics?.alarms?.includes('CORRUPT')) return 'it may have the only correct data';
    const init = { method: 'POST', body: JSON.stringify(request) };
    const hasLeft = await withTimeout(leaveTimeoutMs, async () => {
      const reply = await memberStub(env, tenant, member.place).fetch(memberPaths.yield, init);
      await reply.text();
      return reply.ok || (await groupLeftFor(env, tenant, member.place, request)) !== null;
    }).catch(() => false);
    return hasLeft ? null : 'it did not confirm that it has left the old group';
  };
  const others = members.filter(({ place }) => place !== request.successor);
  const reasons = await Promise.all(others.map(reasonToRemain));
  return others.flatMap(({ place }, at) => {
    const detail = reasons[at];
    return detail ? [{ place, detail }] : [];
  });
}

/**
 * Whether `chosen` has every write that `other` may have committed. A longer log proves nothing by itself, because
 * a former leader's log may end with entries that were never committed.
 */
function hasAllWritesOf(chosen: MemberStatus, other: MemberStatus): boolean {
  if (other.lastIndex <= chosen.commitIndex) return true;
  const isAsRecent = (chosen.metrics?.lastTerm ?? 0) >= (other.metrics?.lastTerm ?? Infinity);
  return isAsRecent && chosen.lastIndex >= other.lastIndex;
}

/** Returns the successor's group if the slot belongs to no other group, and otherwise null. */
export async function groupLeftFor(
  env: ControlEnv,
  tenant: TenantId,
  slot: number,
  { group, successor }: RecoverRequest,
): Promise<string | null> {
  if (successor === null || successor === slot) return null;
  const [own, next] = await Promise.all([
    memberStatus(env, tenant, slot, {}),
    memberStatus(env, tenant, successor, {}),
  ]);
  if (!('born' in own) || !isInitialized(next) || next.groupId === group) return null;
  return !own.born || own.groupId === next.groupId ? next.groupId : null;
}
