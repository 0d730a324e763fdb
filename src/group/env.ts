/** The bindings and variables that a client of Raft groups needs. */

import { joinedNodes, nodeList } from '../api/cluster/node-list.ts';
import type { NodesEnv } from '../api/cluster/nodes.ts';
import { configOf } from '../api/config.ts';
import type { Failure, Server } from '../api/gen/member_pb.js';
import type { SubrequestEnv } from '../api/subrequests.ts';
import type { OtlpEnv } from '../api/tracing/otlp.ts';
import type { RouterRegion } from './regions.ts';

export interface GroupEnv extends NodesEnv, OtlpEnv, SubrequestEnv {
  /** The region in which this router probably runs. */
  readonly routerRegion?: RouterRegion | undefined;
  /** The trace of the request that this env serves, if it is traced or may be logged. */
  readonly trace?: RequestTracer;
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

export function groupSize(env: GroupEnv): 1 | 3 | 5 {
  const chosen = configOf(env).members;
  if (chosen !== undefined) return chosen;
  const list = nodeList(env);
  if (list === null) return defaultGroupSize;
  // In a cluster that has shrunk below three nodes, a tenant gets its other members when nodes are added.
  const nodes = Math.max(Math.min(list.ring.length, defaultGroupSize), joinedNodes(list).length);
  return groupSizes.find((size) => size <= nodes) ?? 1;
}
