/** Determines whether this node has received the data and the members that it missed while it was down. */

import type { TenantId } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { inParallel } from '../../../src/common/util/in-parallel.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { isExpired, startDeadline, withTimeout } from '../../../src/group/deadline.ts';
import { lagsOf } from '../../../src/group/lag.ts';
import { hasLeader } from '../../../src/group/leader.ts';
import {
  type GroupStatus,
  groupStatus,
  isInitialized,
  newestOf,
} from '../../../src/group/status.ts';
import { listLocalTenants } from '../../common/local-tenants.ts';
import { joinedNodes, nodeList, nodeOf } from '../../common/node-list.ts';
import {
  isAcceptedByMajority,
  isSilent,
  skipUnreachableNodes,
  tenantsOnNode,
} from '../../common/nodes.ts';
import { sizesIfAvailable, survivesAnyNode } from './health.ts';
import type { Sizes } from './sizes.ts';

const concurrentTenantsMax = 32;
/** With the calls that are in progress by then, a check fits into a probe's timeout of 10 seconds. */
const checkMs = 3_000;
const leaderSearchMs = 2_000;
const listingMs = 2_000;
/** A tenant that cannot get its voter must not keep the node from serving the others for longer. */
const voterWaitMs = 5 * 60_000;

const memory = perIsolate(() => ({
  /** Each tenant passes once in a process, so that probes do not keep idle tenants awake. */
  tenants: new Map<TenantId, 'passed' | 'awaits-voter'>(),
  havePassedAll: false,
  waitUntilMs: steadyMs() + voterWaitMs,
}));

export async function hasCaughtUp(routerEnv: ControlEnv): Promise<boolean> {
  const [known, list] = [memory(), nodeList(routerEnv)];
  if (known.havePassedAll || list === null) return true;
  // To a node that is cut off, every tenant seems to have no quorum, and would pass for good.
  if (!(await isAcceptedByMajority(routerEnv))) return false;
  const env = await skipUnreachableNodes(routerEnv);
  const deadline = startDeadline(checkMs, steadyMs());
  const isWaitOver = steadyMs() >= known.waitUntilMs;
  const others = joinedNodes(list).filter(({ number }) => number !== configOf(env).node);
  // While another node is down, the clients need this one. The wait resumes if that node returns in time.
  const mayWait = !isWaitOver && !others.some(({ number }) => isSilent(number));
  // A tenant that was created while this node was down has no member here yet.
  const listings = await Promise.all([
    listLocalTenants(env),
    ...(isWaitOver ? [] : others).map(({ number }) =>
      withTimeout(listingMs, () => tenantsOnNode(env, number)).catch(() => null),
    ),
  ]);
  const isOpen = (tenant: TenantId) =>
    mayWait ? known.tenants.get(tenant) !== 'passed' : !known.tenants.has(tenant);
  const open = [...new Set(listings.flatMap((tenants) => tenants ?? []))].filter(isOpen);
  let sizes: Promise<Sizes | null> | undefined;
  const readSizes = async () => {
    if (mayWait) sizes ??= sizesIfAvailable(env, deadline);
    return sizes ?? null;
  };
  await inParallel(open, concurrentTenantsMax, async (tenant) => {
    if (isExpired(deadline)) return;
    const status = await groupStatus(env, tenant);
    if (await isCatchingUp(env, status)) return;
    const isAwaited =
      (await awaitsVoter(env, status, readSizes)) && (hasQuorum(status) || !mayWait);
    known.tenants.set(tenant, isAwaited ? 'awaits-voter' : 'passed');
  });
  if (open.some(isOpen) || (mayWait && listings.includes(null))) return false;
  known.havePassedAll ||= mayWait || isWaitOver;
  return true;
}

const isHere = (env: ControlEnv, { tenant }: GroupStatus, slot: number) =>
  nodeOf(env, tenant, slot) === configOf(env).node;

/** A tenant without a quorum makes no progress, and must not keep the node from serving other tenants. */
function hasQuorum(status: GroupStatus): boolean {
  const { voters = [] } = newestOf(status) ?? {};
  const voting = status.members.filter(isInitialized).filter(({ place }) => voters.includes(place));
  return 2 * voting.length > voters.length;
}

async function isCatchingUp(env: ControlEnv, status: GroupStatus): Promise<boolean> {
  const { tenant } = status;
  const { commitIndex = 0 } = newestOf(status) ?? {};
  const own = status.members.filter(isInitialized).filter((one) => isHere(env, status, one.place));
  if (!hasQuorum(status) || !own.some(({ lastIndex }) => lastIndex < commitIndex)) return false;
  // An idle leader would not resume the copy before its repair alarm.
  if (!(await hasLeader(env, tenant, leaderSearchMs)) && status.leader === null) return true;
  const lags = await lagsOf(env, await groupStatus(env, tenant));
  return lags.some((lag) => lag.isBehind && isHere(env, status, lag.place));
}

/** Whether the tenant cannot spare a node until it has a working voter on this one. */
async function awaitsVoter(
  env: ControlEnv,
  status: GroupStatus,
  readSizes: () => Promise<Sizes | null>,
): Promise<boolean> {
  const newest = newestOf(status);
  if (!newest) return false;
  const slots = newest.voters.filter((slot) => isHere(env, status, slot));
  // The promotion is complete only when the former voters no longer need a majority of their own.
  if (slots.length > 0 && newest.jointVoters) return true;
  if (survivesAnyNode(env, status.tenant, status)) return false;
  const sound = status.members.filter(isInitialized);
  if (slots.length > 0)
    return !sound.some(({ place, voters }) => slots.includes(place) && voters.includes(place));
  if (newest.voters.length % 2 === 1) return false;
  // An even number of voters can also be an operator's choice, and then no job will add one.
  const sizes = await readSizes();
  const record = sizes?.get(status.tenant)?.record;
  return sizes === null || (!!record?.due && record.tenant.size > newest.voters.length);
}
