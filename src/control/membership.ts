/** Changes a group's members to those that placement.ts decides on. */
import { create } from '@bufbuild/protobuf';
import { ChangeMembershipSchema } from '../api/gen/member_pb.js';
import type { MemberStatus, TenantId } from '../api/member.ts';
import { askPlan } from '../group/ask-plan.ts';
import { operator } from '../group/credentials.ts';
import { remainingMs } from '../group/deadline.ts';
import { hasLeader } from '../group/leader.ts';
import type { Plan } from '../group/plan.ts';
import { type GroupStatus, groupStatus } from '../group/status.ts';
import { isBorn, isSame, pause } from './nodes/tenants.ts';
import { desiredVoters, isLost, type SizeRule } from './placement.ts';
import type { ControlContext } from './registry.ts';
import { Unfinished } from './tenants/errors.ts';

interface Placed {
  readonly isChanged: boolean;
  /** The status that the decision was based on. */
  readonly status: GroupStatus;
}

/** Throws Unfinished. */
export async function applyPlacement(
  context: ControlContext,
  tenant: TenantId,
  rule: SizeRule,
): Promise<Placed> {
  const { env } = context;
  // An idle group has to wake before one of its members reports that it leads.
  await requireLeader(context, tenant);
  let { status, leader } = await leaderStatus(context, tenant);
  if (leader.voters.some((place) => isLost(env, tenant, status, place))) {
    // A member that was founded just now has yet to hear of its group.
    await pause();
    ({ status, leader } = await leaderStatus(context, tenant));
  }
  const voters = desiredVoters(env, tenant, leader, status, rule);
  if (isSame(voters, leader.voters)) return { status, isChanged: false };
  const learners = leader.learners.filter((place) => !voters.includes(place));
  // A place cannot be replaced by itself, so a lost member whose place is needed again leaves first.
  const reused = voters.filter(
    (place) => leader.voters.includes(place) && isLost(env, tenant, status, place),
  );
  const remaining = leader.voters.filter((place) => !reused.includes(place));
  if (reused.length > 0) await changeMembers(context, tenant, remaining, learners);
  await changeMembers(context, tenant, voters, learners);
  return { status, isChanged: true };
}

/** New voters copy the data before they vote. Throws Unfinished. */
export function changeMembers(
  context: ControlContext,
  tenant: TenantId,
  voters: number[],
  learners: number[] = [],
): Promise<void> {
  const value = create(ChangeMembershipSchema, { voters, learners, stepwise: true });
  return submit(context, tenant, { kind: 'write', op: { case: 'changeMembership', value } });
}

/** Founds the group if there is none. Throws Unfinished. */
export async function requireLeader(
  { env, deadline }: ControlContext,
  tenant: TenantId,
): Promise<void> {
  if (!(await hasLeader(env, tenant, Math.max(1, remainingMs(deadline)))))
    throw new Unfinished(`${tenant} has no leader`);
}

async function leaderStatus(
  { env }: ControlContext,
  tenant: TenantId,
): Promise<{ readonly status: GroupStatus; readonly leader: MemberStatus }> {
  const status = await groupStatus(env, tenant);
  const leader = status.members.filter(isBorn).find(({ place }) => place === status.leader);
  if (leader === undefined) throw new Unfinished(`${tenant} has no leader`);
  return { status, leader };
}

/** Sends a change to a group as the operator. Throws Unfinished, and then it may still take effect. */
export async function submit(
  { env, deadline, credentials: caller }: ControlContext,
  tenant: TenantId,
  plan: Plan,
): Promise<void> {
  const credentials = { ...operator, client: caller?.client ?? '' };
  const reply = await askPlan({ env, tenant, credentials, deadline }, plan);
  if (!reply.ok) throw new Unfinished(`${tenant}: ${reply.detail || reply.error}`);
}
