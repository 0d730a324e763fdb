/** A tenant's topology according to this node's list of the cluster's nodes. The list may change between two calls. */

import type { Topology } from '../../src/common/placement/topology.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { configOf } from '../../src/common/settings/config.ts';
import * as cluster from '../common/node-list.ts';

export function topologyOf(env: cluster.ListEnv, tenant: TenantId): Topology {
  return {
    nodeNameOf: (slot) => cluster.nodeNameOf(env, tenant, slot),
    nodeOf: (slot) => cluster.nodeOf(env, tenant, slot),
    onePerNode: (slots) => cluster.onePerNode(env, tenant, slots),
    isOnThisNode: (slot) => cluster.nodeOf(env, tenant, slot) === configOf(env).node,
    isOnRemovedNode: (slot) => cluster.isOnRemovedNode(env, tenant, slot),
    isInherited: (slot) => cluster.isInherited(env, tenant, slot),
    isLeaving: () => cluster.isLeaving(env),
    furtherSlots: () => cluster.furtherSlots(env),
    founderSlots: () => cluster.founderSlots(env, tenant),
    witnessSlots: () => cluster.witnessSlots(env, tenant),
    reachableFirst: (slots, unresponsive) =>
      cluster.reachableFirst(env, tenant, slots, unresponsive),
  };
}
