/**
 * A member that is cut off from its peers cannot know whether they have a leader, so a member of the registry
 * checks that for it.
 */
import { memberPaths, systemTenant, type TenantId } from '../../common/protocol/member.ts';
import { withTimeout } from '../../group/deadline.ts';
import { groupOf } from '../../group/group.ts';
import { hasLeader } from '../../group/leader.ts';
import { memberStub } from '../../group/post.ts';
import type { ControlEnv } from '../env.ts';

const checkMs = 3_000;
const travelMs = 1_000;
/** Further reports go unchecked, so that a large outage does not overload the registry. */
const concurrentMax = 16;

/** Returns false if the check fails, because a false alert is better than a missed one. */
export function registryFindsLeader(env: ControlEnv, id: string): Promise<boolean> {
  return withTimeout(checkMs + travelMs, async () => {
    const stub = memberStub(env, systemTenant, groupOf(systemTenant).hint?.slot ?? 1);
    const response = await stub.fetch(memberPaths.leaderCheck, { method: 'POST', body: id });
    return (await response.text()) === 'true';
  }).catch(() => false);
}

/** The registry member's side. */
export class LeaderChecks {
  private running = 0;

  async serve(env: ControlEnv, request: Request): Promise<Response> {
    const id = (await request.text()) as TenantId;
    if (this.running >= concurrentMax) return Response.json(false);
    this.running += 1;
    try {
      return Response.json(await hasLeader(env, id, checkMs));
    } finally {
      this.running -= 1;
    }
  }
}
