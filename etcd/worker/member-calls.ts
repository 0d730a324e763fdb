/** On a self-hosted cluster, etcd's members stand for nodes. The routing of such a node has this part. */

import type { Member } from '../../src/common/gen/cluster_pb.js';
import type { Cluster } from '../../src/common/gen/member_pb.js';
import type { TenantId } from '../../src/common/protocol/member.ts';
import type { GroupEnv } from '../../src/group/env.ts';
import type { GroupRequest, GroupResult } from '../../src/group/result.ts';
import type { Routing } from '../../src/group/routing.ts';
import type { RouterEnv } from '../../src/router/env.ts';

/** `reason` is added to etcd's error message. */
export type ClusterResult = GroupResult & { readonly reason?: string };

export interface MemberCalls {
  /** Serves a call of etcd's Cluster service, which may add or remove a node. */
  send(call: GroupRequest, request: Cluster['request']): Promise<ClusterResult>;
  /** The client URL of the slot's node. It is empty outside a cluster, or if it is unknown. */
  clientUrlOf(env: RouterEnv, tenant: TenantId, slot: number): Promise<string>;
  /** Gives these started members the name, the peer URL and the state of their nodes. */
  describe(env: RouterEnv, tenant: TenantId, members: readonly Member[]): Promise<void>;
  /** The slots in which the tenant may have its member on this node. `members` lists all members, if they are known. */
  slotsHere(env: RouterEnv, tenant: TenantId, members: readonly number[]): number[];
}

export interface MemberCallRouting extends Routing<GroupEnv> {
  memberCalls?(env: GroupEnv): MemberCalls;
}

export function memberCallsOf(env: GroupEnv): MemberCalls | undefined {
  const routing: MemberCallRouting = env.routing;
  return routing.memberCalls?.(env);
}
