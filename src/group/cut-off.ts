/**
 * A node that reaches no other node cannot find a leader, however long it searches. So a request
 * that starts while the leader is suspected probes the other nodes first, and fails if none
 * responds. Each request probes again, so a reconnected node serves at once.
 *
 * What one tenant's request finds out applies to all tenants: their leaders are suspected too.
 */
import { steadyMs } from '../api/clock.ts';
import type { TenantId } from '../api/member.ts';
import { joined, nodeList, nodeOf, placesHere } from '../api/node-list.ts';
import { greetWithinMs, makeSureOf, otherNode } from '../api/nodes.ts';
import type { GroupEnv } from './env.ts';
import { groupOf, suspectAll } from './group.ts';
import { perIsolate } from './isolate.ts';
import { memberStatus } from './status.ts';

/** Nodes that restart refuse connections at once, and are back a moment later. */
const greetAgainMs = 200;

const cache = perIsolate(() => ({
  wasAlone: false,
}));

/** No other node responded to the last probe. */
export const wasCutOff = (): boolean => cache().wasAlone;

/**
 * Resolves to true after a second, or to false with the first response. Returns false at once if
 * there are no other nodes. It sends nothing that a member could propose.
 */
export function isCutOff(env: GroupEnv, tenant: TenantId): false | Promise<boolean> {
  const list = nodeList(env);
  if (list === null) return false;
  const others = joined(list).flatMap(({ number }) => (number === Number(env.NODE) ? [] : number));
  return others.length > 0 && probeNodes(env, tenant, others);
}

async function probeNodes(
  env: GroupEnv,
  tenant: TenantId,
  others: readonly number[],
): Promise<boolean> {
  // Tenants that need no other node do not wait for one.
  if (cache().wasAlone && (await mayElectHere(env, tenant))) return false;
  const untilMs = steadyMs() + greetWithinMs;
  do {
    const greeted = others.map(async (number) => makeSureOf(otherNode(env, number)));
    const isHeard = await Promise.any(greeted).then(
      () => true,
      () => false,
    );
    if (isHeard) {
      cache().wasAlone = false;
      return false;
    }
    await new Promise((resolve) => setTimeout(resolve, greetAgainMs));
  } while (steadyMs() < untilMs);
  if (!cache().wasAlone) suspectAll();
  cache().wasAlone = true;
  return !(await mayElectHere(env, tenant));
}

/** The members at this node may be a majority. Only they know how many members there are. */
async function mayElectHere(env: GroupEnv, tenant: TenantId): Promise<boolean> {
  const places = groupOf(tenant).hint?.places ?? [];
  for (const place of placesHere(env, tenant, places)) {
    const said = await memberStatus(env, tenant, place, {});
    if ('error' in said) return true;
    const here = said.voters.filter((voter) => nodeOf(env, tenant, voter) === Number(env.NODE));
    if (2 * here.length > said.voters.length) return true;
  }
  return false;
}
