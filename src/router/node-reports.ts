/** What the router reports about a self-hosted server and its cluster. Cloudflare's routing has no such part. */

import type { TenantId } from '../common/protocol/member.ts';
import type { Admin } from '../common/protocol/responses/admin.ts';
import type { GroupEnv, KeepAlive } from '../group/env.ts';
import type { Routing } from '../group/routing.ts';
import type { RouterEnv } from './env.ts';

export interface NodeReports {
  /** Whether this node and those that respond to it are a majority. */
  reachesMajority(env: RouterEnv): Promise<boolean>;
  hasCaughtUp(env: RouterEnv): Promise<boolean>;
  /** Whether some tenants still lack their voter on this node. */
  isJoining(env: RouterEnv): Promise<boolean>;
  /** Pings the nodes. The list is empty on a standalone server. */
  nodes(env: RouterEnv): Promise<Admin['nodes']['nodes']>;
  /** Checks all tenants of a cluster, or only one. */
  health(env: RouterEnv, only?: TenantId): Promise<ClusterHealth>;
  /** The metrics of this node, or undefined if `quorate serve` has not started it. */
  metrics(env: RouterEnv, keepGoing: KeepAlive): Promise<string> | undefined;
}

/**
 * A `ready` node has all the voters that it should have. On a `joining` node, some tenants have no
 * voter yet. A `silent` node does not respond. An `expected` node was added, but has not been
 * started yet. The members on a `disk-full` node do not participate.
 */
export type NodeState = 'ready' | 'joining' | 'silent' | 'disk-full' | 'expected';

export interface ClusterHealth {
  /** The reason why the cluster cannot lose a node now, or null if it can lose any one node. */
  readonly risk: string | null;
  readonly nodes: readonly {
    readonly name: string;
    readonly url: string;
    readonly state: NodeState;
  }[];
}

export interface ReportingRouting extends Routing<GroupEnv> {
  reports?(env: GroupEnv): NodeReports;
}

export function nodeReportsOf(env: GroupEnv): NodeReports | undefined {
  const routing: ReportingRouting = env.routing;
  return routing.reports?.(env);
}

export const isDiskFull = (env: GroupEnv): boolean => env.routing.disk?.isFull() === true;
