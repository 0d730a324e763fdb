/**
 * A node that reaches no other node cannot find a leader, however long it searches. So a request
 * that starts while the leader is suspected probes the other nodes first, and fails if none
 * responds. Each request probes again, so a reconnected node serves at once.
 *
 * The result applies to all tenants, so their leaders are suspected too.
 */

import { pingTimeoutMs } from '../../../src/common/protocol/limits.ts';
import type { TenantId } from '../../../src/common/protocol/member.ts';
import { sleep, steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { remainingMs } from '../../../src/group/deadline.ts';
import type { GroupEnv } from '../../../src/group/env.ts';
import { groupOf, suspectAll } from '../../../src/group/group.ts';
import type { RoutedRequest } from '../../../src/group/routing.ts';
import { memberStatus } from '../../../src/group/status.ts';
import { joinedNodes, nodeList, nodeOf, slotsHere } from '../../common/node-list.ts';
import { connectionsToNode } from './node-connections.ts';

/** Nodes that restart refuse connections at once, and are back a moment later. */
const probeRetryMs = 200;

const cache = perIsolate(() => ({
  wasAlone: false,
}));

/** `isSuspected` is undefined if no leader is known. The last probe then decides whether to probe again. */
export function cannotReachLeader(
  { env, tenant, kind, deadline }: RoutedRequest<GroupEnv>,
  isSuspected = cache().wasAlone,
): false | Promise<boolean> {
  if (!isSuspected || kind === 'serializable') return false;
  // A request with less time left times out before the probe would finish.
  return remainingMs(deadline) > pingTimeoutMs && isCutOff(env, tenant);
}

/**
 * Resolves to true after a second, or to false with the first response. Returns false at once if
 * there are no other nodes. It sends nothing that a member could propose.
 */
export function isCutOff(env: GroupEnv, tenant: TenantId): false | Promise<boolean> {
  const list = nodeList(env);
  if (list === null) return false;
  const others = joinedNodes(list).flatMap(({ number }) =>
    number === configOf(env).node ? [] : number,
  );
  return others.length > 0 && probeNodes(env, tenant, others);
}

async function probeNodes(
  env: GroupEnv,
  tenant: TenantId,
  others: readonly number[],
): Promise<boolean> {
  // Tenants that need no other node do not wait for one.
  if (cache().wasAlone && (await mayHaveLocalQuorum(env, tenant))) return false;
  const untilMs = steadyMs() + pingTimeoutMs;
  do {
    const probes = others.map((number) => connectionsToNode(number).probe(env));
    const hasResponse = await Promise.any(probes).then(
      () => true,
      () => false,
    );
    if (hasResponse) {
      cache().wasAlone = false;
      return false;
    }
    await sleep(probeRetryMs);
  } while (steadyMs() < untilMs);
  if (!cache().wasAlone) suspectAll();
  cache().wasAlone = true;
  return !(await mayHaveLocalQuorum(env, tenant));
}

/**
 * Whether the members on this node may form a majority. Only they know how many members there are.
 */
async function mayHaveLocalQuorum(env: GroupEnv, tenant: TenantId): Promise<boolean> {
  const slots = groupOf(tenant).hint?.slots ?? [];
  for (const slot of slotsHere(env, tenant, slots)) {
    const status = await memberStatus(env, tenant, slot, {});
    if ('error' in status) return true;
    const localVoters = status.voters.filter(
      (voter) => nodeOf(env, tenant, voter) === configOf(env).node,
    );
    if (2 * localVoters.length > status.voters.length) return true;
  }
  return false;
}
