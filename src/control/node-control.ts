/**
 * What the control plane asks of a self-hosted server and the other nodes of its cluster. The entry point supplies it
 * as a part of the routing. Cloudflare has no nodes, and so no such part.
 */

import type { TenantId } from '../common/protocol/member.ts';
import type { AttentionReason } from '../common/protocol/responses/tenant.ts';
import type { TenantUsage } from '../common/reports/usage.ts';
import type { GroupEnv } from '../group/env.ts';
import type { Routing } from '../group/routing.ts';
import type { ControlEnv } from './env.ts';
import type { Reconciler } from './jobs/job.ts';
import type { ControlContext } from './registry.ts';
import type { TenantRecord } from './rows/record.ts';

export interface NodeControl {
  onMemberStart(env: ControlEnv, tenant: TenantId): void;
  /** A step of the job that moves members after the nodes have changed. */
  readonly rebalance: Reconciler['reconcile'];

  /** Whether this server keeps a list of its tenants. */
  listsTenants(env: ControlEnv): boolean;
  /** The sorted IDs of the groups on the nodes that respond. */
  hostedTenants(env: ControlEnv): Promise<TenantId[]>;
  /** Those of the hosted tenants that may be implicit. */
  possibleImplicitTenants(env: ControlEnv): Promise<TenantId[]>;
  /**
   * Reports the implicit tenants with data to the registry, beginning after the name `after`. Yields the names from
   * which a later search can continue. Throws RegistryError.
   */
  searchNodes(context: ControlContext, after?: string): AsyncIterable<TenantId>;
  /** Calls `wipe` with the tenant's slots that the nodes list. Then throws Unfinished if a node may have others. */
  withListedCopies(
    context: ControlContext,
    id: TenantId,
    wipe: (slots: readonly number[]) => Promise<void>,
  ): Promise<void>;
  /** Whether every implicit tenant has state on more than one node. Throws RegistryError. */
  isSpread(context: ControlContext): Promise<boolean>;

  /** Both lists are empty on a standalone server. */
  probe(env: ControlEnv): Promise<Outage>;
  /** Why the tenant needs attention while the nodes with these numbers are down. */
  outageReasons(
    env: ControlEnv,
    record: TenantRecord,
    usage: TenantUsage | undefined,
    down: readonly number[],
  ): AttentionReason[];
}

/** The nodes of the cluster, by whether they respond. */
export interface Outage {
  readonly up: readonly ClusterNode[];
  readonly down: readonly ClusterNode[];
}

export interface ClusterNode {
  readonly number: number;
  readonly name: string;
  /** Whether slot 1 of some tenant needs a response from this node to create a group (consensus rule 2). */
  readonly isNeededToFound: boolean;
}

export interface ControlRouting extends Routing<GroupEnv> {
  control?(env: GroupEnv): NodeControl;
}

export function nodeControlOf(env: GroupEnv): NodeControl | undefined {
  const routing: ControlRouting = env.routing;
  return routing.control?.(env);
}
