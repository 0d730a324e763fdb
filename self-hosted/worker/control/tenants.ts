/** Lists the tenants of all nodes. */

import { defaultTenant, systemTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { listLocalTenants } from '../../common/local-tenants.ts';
import { joinedNodes, type ListEnv, type NodeList, nodeList } from '../../common/node-list.ts';
import { tenantsOnNode } from '../../common/nodes.ts';

/**
 * Returns the tenants of all nodes that respond, or null if those nodes have none but another node
 * may have some.
 */
export async function tenantsOf(env: ControlEnv): Promise<TenantId[] | null> {
  const nodes = joinedNodes(nodeList(env) as NodeList);
  const found = await Promise.allSettled(nodes.map(({ number }) => tenantsOnNode(env, number)));
  const names = found.flatMap((outcome) => (outcome.status === 'fulfilled' ? outcome.value : []));
  if (names.length === 0 && found.some(({ status }) => status === 'rejected')) return null;
  // The registry comes first, because each change of the nodes needs it.
  return [...new Set([systemTenant, defaultTenant, ...names])];
}

/** The sorted IDs of the groups on a standalone server, or on the nodes that respond. */
export async function hostedTenants(env: ControlEnv & ListEnv): Promise<TenantId[]> {
  if (!env.NOTES) return [];
  const ids = nodeList(env) === null ? await listLocalTenants(env) : await tenantsOf(env);
  return (ids ?? []).toSorted();
}
