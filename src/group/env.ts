/** The bindings and variables that a client of Raft groups needs. */

import { joinedNodes, type ListEnv, nodeList } from '../common/cluster/node-list.ts';
import type { NodesEnv } from '../common/cluster/nodes.ts';
import type { Failure, Server } from '../common/gen/member_pb.js';
import { isDefaultId, systemTenant, type TenantId } from '../common/protocol/member.ts';
import type { SubrequestEnv } from '../common/runtime/subrequests.ts';
import { configOf } from '../common/settings/config.ts';
import type { OtlpEnv } from '../common/tracing/otlp.ts';
import type { RouterRegion } from './regions.ts';

export interface GroupEnv extends NodesEnv, OtlpEnv, SubrequestEnv {
  /** The region in which this router probably runs. */
  readonly routerRegion?: RouterRegion | undefined;
  /** The trace of the request that this env serves, if it is traced or may be logged. */
  readonly trace?: RequestTracer;
  /** If present, a client call can create a group only if this returns true (post.ts). */
  mayFound?(env: GroupEnv, tenant: TenantId): Promise<boolean>;
}

/** Options of one request. Only an entry point sets them, never a header or a variable. */
export interface RequestOptions {
  /** Only requests of the same tick share a call, so none depends on another invocation. */
  readonly batchesPerTick?: boolean;
  /** The router runs in the application's own request, and is not told when that is canceled. */
  readonly isEmbedded?: boolean;
  /** Nobody sees the revision of a read, or uses it to read other keys (consensus rule 24). */
  readonly ignoresRevision?: boolean;
}

/** The trace of a request that is sampled or may be logged as slow (router/request-trace.ts). */
export interface RequestTracer {
  readonly isSampled: boolean;
  /** Records a call to a member. */
  startCall(slot: number, op: string, startedMs: number): MemberCallSpan;
}

export interface MemberCallSpan {
  /** The span that the member's spans belong to. Empty if the request is not sampled. */
  readonly traceparent: string;
  finish(outcome: MemberCallOutcome): void;
}

/** A member's reply, or how the call to it failed. */
export interface MemberCallOutcome {
  readonly kind: string;
  readonly failure?: Failure;
  readonly servedBy?: Server | undefined;
}

/** Keeps work alive after the client has disconnected, as `waitUntil` does. */
export type KeepAlive = (work: Promise<unknown>) => void;

const groupSizes = [5, 3, 1] as const;
const defaultGroupSize = 3;

/** The size of a new group. On a cluster, MEMBERS does not reduce that of `default` or the registry. */
export function groupSize(env: ListEnv, tenant = ''): 1 | 3 | 5 {
  const chosen = configOf(env).members;
  const list = nodeList(env);
  if (list === null) return chosen ?? defaultGroupSize;
  if (chosen !== undefined && tenant !== systemTenant && !isDefaultId(tenant)) return chosen;
  // In a cluster that has shrunk below three nodes, a tenant gets its other members when nodes are added.
  const nodes = Math.max(Math.min(list.ring.length, defaultGroupSize), joinedNodes(list).length);
  return groupSizes.find((size) => size <= nodes || size === chosen) ?? 1;
}
