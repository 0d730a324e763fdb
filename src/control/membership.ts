/** The calls with which the control plane queries and changes one group. */

import { defaultRequestTimeoutMs } from '../common/protocol/limits.ts';
import { type MemberStatus, type TenantId, withMetrics } from '../common/protocol/member.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { operator } from '../group/credentials.ts';
import { remainingMs, startDeadline } from '../group/deadline.ts';
import type { GroupEnv } from '../group/env.ts';
import { hasLeader } from '../group/leader.ts';
import type { PreparedRequest } from '../group/prepare.ts';
import { causeOf } from '../group/result.ts';
import { sendPrepared } from '../group/send-prepared.ts';
import {
  type GroupStatus,
  groupStatus,
  isInitialized,
  memberStatus,
  type Unreachable,
} from '../group/status.ts';
import { Unfinished } from './jobs/job.ts';
import type { ControlContext } from './registry.ts';

export class NoLeader extends Unfinished {}

/** All slots have responded, and none of them is a member. */
export class NoGroup extends NoLeader {}

/** A change has failed with this error. It may still take effect. */
export class ChangeRefused extends Unfinished {
  readonly reason: string;

  constructor(message: string, reason: string) {
    super(message);
    this.reason = reason;
  }
}

export interface GroupView {
  readonly status: GroupStatus;
  readonly leader: MemberStatus;
}

/** A region with this many unreachable slots is probably down. */
const choicesMax = 4;

/** The slots that hold damaged copies, in the order in which they are reused: the oldest first. */
export function damagedSlotsByAge(reports: GroupStatus['members']): number[] {
  return reports
    .filter(({ damage }) => damage)
    .sort((a, b) => (a.damage?.foundAt ?? 0) - (b.damage?.foundAt ?? 0))
    .map(({ place }) => place);
}

/**
 * Repeats a choice of slots until all the new ones among them respond. `choose` may take one of the
 * `damaged` slots only as a last resort. Throws Unfinished.
 */
export async function chooseReachable(
  env: GroupEnv,
  tenant: TenantId,
  { voters, learners }: MemberStatus,
  choose: (unreachable: readonly number[], damaged: readonly number[]) => number[],
): Promise<number[]> {
  const failed: Unreachable[] = [];
  const unreachable = () => failed.filter(({ damage }) => !damage).map(({ place }) => place);
  for (let choices = 0; choices < choicesMax;) {
    const damaged = damagedSlotsByAge(failed);
    const chosen = choose(unreachable(), damaged);
    const added = chosen.filter((slot) => ![...voters, ...learners, ...damaged].includes(slot));
    const reports = await Promise.all(added.map((slot) => memberStatus(env, tenant, slot, {})));
    const errors = reports.filter((report) => 'error' in report);
    if (errors.length === 0) return chosen;
    failed.push(...errors);
    // A slot that holds a damaged copy has responded, so its region is up.
    if (errors.some(({ damage }) => !damage)) choices += 1;
  }
  throw new Unfinished(`${tenant}: the new members ${unreachable().join(', ')} are unreachable`);
}

/** Creates the group if there is none. Throws Unfinished. */
export async function requireLeader(
  { env, deadline }: ControlContext,
  tenant: TenantId,
): Promise<void> {
  if (!(await hasLeader(env, tenant, Math.max(1, remainingMs(deadline)))))
    throw new NoLeader(`${tenant} has no leader`);
}

/** Wakes the group if it is idle, but does not create one. Throws NoLeader. */
export async function leaderStatus(
  { env, deadline }: ControlContext,
  tenant: TenantId,
): Promise<GroupView> {
  let status = await groupStatus(env, tenant, { [withMetrics]: '1' });
  if (status.members.every((member) => 'born' in member && !member.born))
    throw new NoGroup(`${tenant} has no members`);
  if (status.leader === null && status.members.some(isInitialized)) {
    // A group without a quorum gets only the default timeout, so that it does not hold up other work.
    const wakeMs = Math.min(defaultRequestTimeoutMs, remainingMs(deadline));
    await requireLeader({ env, deadline: startDeadline(wakeMs, steadyMs()) }, tenant);
    status = await groupStatus(env, tenant, { [withMetrics]: '1' });
  }
  const leader = status.members.filter(isInitialized).find(({ place }) => place === status.leader);
  if (leader === undefined) throw new NoLeader(`${tenant} has no leader`);
  return { status, leader };
}

/**
 * Sends a change to a group as the operator, and returns the encoded response. If this throws
 * Unfinished, the change may still take effect.
 */
export async function submit(
  { env, deadline, credentials: caller }: ControlContext,
  tenant: TenantId,
  request: PreparedRequest,
): Promise<Uint8Array> {
  const credentials = { ...operator, client: caller?.client ?? '' };
  const reply = await sendPrepared({ env, tenant, credentials, deadline }, request);
  if (!reply.ok) throw new ChangeRefused(`${tenant}: ${causeOf(reply)}`, reply.error);
  return reply.response;
}
