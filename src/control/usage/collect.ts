/** Fetches from the members what they have not reported yet (src/node-do/upkeep/usage.ts). */

import { statusError } from '../../common/protocol/encoding/short-messages.ts';
import { memberPaths, type TenantId } from '../../common/protocol/member.ts';
import type { CurrentUse, MemberReport } from '../../common/reports/usage.ts';
import { asSubrequest } from '../../common/runtime/subrequests.ts';
import { withTimeout } from '../../group/deadline.ts';
import { memberStub } from '../../group/post.ts';
import { currentMembers, groupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';

/** A nightly report that its member still owes until the offer is confirmed. */
export interface Offer {
  readonly id: string;
  readonly tenant: TenantId;
  readonly slot: number;
  readonly report: MemberReport;
}

export interface TenantUse {
  /** The responses of the members, with the highest revision first, and the leader's among equals. */
  readonly members: readonly CurrentUse[];
  /** False if a member has not responded, or runs version 0.13.0. */
  readonly isComplete: boolean;
}

const queryMs = 2_000;

/** Wakes all members of the tenant. It creates no group. */
export async function currentUseOf(env: ControlEnv, tenant: TenantId): Promise<TenantUse> {
  const status = await groupStatus(env, tenant);
  const slots = currentMembers(status.members)
    .map(({ place }) => place)
    .sort((a, b) => Number(b === status.leader) - Number(a === status.leader));
  const responses = await Promise.all(
    slots.map((slot) => query<CurrentUse>(env, tenant, slot, memberPaths.currentUse)),
  );
  const members = responses.filter((use) => use !== null).sort((a, b) => b.revision - a.revision);
  const isReachable = status.members.every((member) => !('error' in member));
  return { members, isComplete: isReachable && members.length === slots.length };
}

/** Returns null if the member has no nightly report due, or does not respond. */
export async function requestOffer(
  env: ControlEnv,
  tenant: TenantId,
  slot: number,
): Promise<Offer | null> {
  const id = crypto.randomUUID();
  const report = await query<MemberReport>(env, tenant, slot, memberPaths.offerReport, id);
  return report && { id, tenant, slot, report };
}

/** If this fails, the member repeats the report, which the registry counts once. */
export async function confirmOffer(env: ControlEnv, { id, tenant, slot }: Offer): Promise<void> {
  await query(env, tenant, slot, memberPaths.confirmReport, id);
}

/** Returns null after any failure. */
function query<T>(env: ControlEnv, tenant: TenantId, slot: number, path: string, body = '') {
  return asSubrequest(env, { name: tenant, slot, isBrief: true }, (admitted) =>
    withTimeout(queryMs, async () => {
      const reply = await memberStub(admitted, tenant, slot).fetch(path, { method: 'POST', body });
      if (reply.status !== 200) throw await statusError(reply);
      return (await reply.json()) as T | null;
    }),
  ).catch(() => null);
}
