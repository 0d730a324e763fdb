/** Determines whether this node's members have received what they missed while the node was down. */

import { steadyMs } from '../../api/clock.ts';
import { listLocalTenants } from '../../api/cluster/local-tenants.ts';
import { nodeList, nodeOf } from '../../api/cluster/node-list.ts';
import { isAcceptedByMajority, skipUnreachableNodes } from '../../api/cluster/nodes.ts';
import { configOf } from '../../api/config.ts';
import type { TenantId } from '../../api/member.ts';
import { inParallel } from '../../api/util/in-parallel.ts';
import { isExpired, startDeadline } from '../../group/deadline.ts';
import { lagsOf } from '../../group/lag.ts';
import { hasLeader } from '../../group/leader.ts';
import { groupStatus, isInitialized, newestOf } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';

const concurrentTenantsMax = 32;
/** With the calls that are in progress by then, a check fits into a probe's timeout of 10 seconds. */
const checkMs = 3_000;
const leaderSearchMs = 2_000;

/** Each tenant passes once in a process, so that probes do not keep idle tenants awake. */
const passed = new Set<TenantId>();
let havePassedAll = false;

export async function hasCaughtUp(routerEnv: ControlEnv): Promise<boolean> {
  if (havePassedAll || nodeList(routerEnv) === null) return true;
  // To a node that is cut off, every tenant seems to have no quorum, and would pass for good.
  if (!(await isAcceptedByMajority(routerEnv))) return false;
  const env = await skipUnreachableNodes(routerEnv);
  const deadline = startDeadline(checkMs, steadyMs());
  const open = (await listLocalTenants(env)).filter((tenant) => !passed.has(tenant));
  await inParallel(open, concurrentTenantsMax, async (tenant) => {
    if (!isExpired(deadline) && !(await isCatchingUp(env, tenant))) passed.add(tenant);
  });
  havePassedAll ||= open.every((tenant) => passed.has(tenant));
  return havePassedAll;
}

/** A member that is damaged or has no quorum cannot catch up, and must not keep the node from serving other tenants. */
async function isCatchingUp(env: ControlEnv, tenant: TenantId): Promise<boolean> {
  const isHere = ({ place }: { place: number }) =>
    nodeOf(env, tenant, place) === configOf(env).node;
  const status = await groupStatus(env, tenant);
  const newest = newestOf(status);
  const sound = status.members.filter(isInitialized);
  const voting = sound.filter(({ place }) => newest?.voters.includes(place));
  if (!newest || 2 * voting.length <= newest.voters.length) return false;
  if (!sound.filter(isHere).some(({ lastIndex }) => lastIndex < newest.commitIndex)) return false;
  // An idle leader would not resume the copy before its repair alarm.
  if (!(await hasLeader(env, tenant, leaderSearchMs)) && status.leader === null) return true;
  const lags = await lagsOf(env, await groupStatus(env, tenant));
  return lags.some((lag) => lag.isBehind && isHere(lag));
}
