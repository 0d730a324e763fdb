/** Finds out from an ID's slots whether it has a group, without creating one. */

import type { TenantId } from '../../common/protocol/member.ts';
import { type GroupStatus, groupStatus, isInitialized } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { TenantError } from './errors.ts';

/** Returns the number of voters that the group itself reports, or 0 if there is no group. */
export async function countVoters(env: ControlEnv, id: TenantId): Promise<number> {
  return votersIn(await groupStatus(env, id)).length;
}

/** No slot of the ID has a member, but some of them do not respond. */
export class UnreachableSlots extends TenantError {}

export function votersIn({ tenant: id, leader, members }: GroupStatus): readonly number[] {
  const initialized = members.filter(isInitialized);
  const reporter = initialized.find(({ place: slot }) => slot === leader) ?? initialized[0];
  if (reporter !== undefined) return reporter.voters;
  const unreachable = members.filter((member) => 'error' in member);
  if (unreachable.length > 0) {
    const nodes = [...new Set(unreachable.flatMap(({ region }) => region ?? []))];
    const where = nodes.length > 0 ? ` on node ${nodes.join(' and ')}` : '';
    const advice = nodes.length > 0 ? '; retry when it is back or replaced' : '';
    const who = `member ${unreachable.map(({ place: slot }) => slot).join(' and ')}${where}`;
    throw new UnreachableSlots(
      'not-ready',
      `cannot check whether ${id} already has data: no response from ${who}${advice}`,
    );
  }
  return [];
}
