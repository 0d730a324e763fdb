/**
 * What the group client needs from the place where it runs. The entry point chooses Cloudflare's implementation,
 * which is below, or that of a self-hosted node (self-hosted/worker/routing/routing.ts).
 *
 * Each method receives the caller's current env, whose bindings may differ from the entry point's.
 */

import type { Server } from '../common/gen/member_pb.js';
import type { LocationHint } from '../common/placement/location-hints.ts';
import type { Topology } from '../common/placement/topology.ts';
import type { EtcdErrorName } from '../common/protocol/errors.ts';
import { memberName, type TenantId } from '../common/protocol/member.ts';
import { type MemberStub, newStub, type StubEnv, type StubPool } from '../common/runtime/stubs.ts';
import { configOf } from '../common/settings/config.ts';
import type { Deadline } from './deadline.ts';
import type { Sendable } from './prepare.ts';
import type { RequestTimer } from './request-timer.ts';

/** `Env` is GroupEnv, which contains the routing. Only a self-hosted node has the optional parts. */
export interface Routing<Env extends StubEnv> {
  /** Whether location hints decide where objects run. */
  hasRegions(env: Env): boolean;
  /** Whether Cloudflare's limits on an invocation apply, such as those on its subrequests and open connections. */
  hasWorkerLimits(env: Env): boolean;
  /** The number of members of a new group. */
  groupSize(env: Env, tenant: string): GroupSize;
  /** Returns a stub for one attempt. */
  stub(to: Target<Env>, hint: LocationHint | null, isWatch: boolean): MemberStub;

  /** Returns the stubs that the requests with this timer share, if there are any. */
  stubPool?(env: Env, timer: RequestTimer | undefined): StubPool | undefined;
  readonly nodes?: Nodes<Env>;
  /** Cloudflare needs no gate: its clock hides CPU time, and its routers do not share the members' thread. */
  readonly admission?: Admission<Env>;
  readonly disk?: Disk<Env>;
  readonly watchFiles?: WatchFiles<Env>;
}

/** What this node knows about the nodes that host the members. */
export interface Nodes<Env> {
  /** Whether the members are spread over a cluster. A standalone server hosts all of them. */
  isCluster(env: Env): boolean;
  /** Whether nodes have joined or left since the cluster was created. */
  haveChanged(env: Env): boolean;
  /** Whether this node's clock may differ from that of the registry's leader. */
  hasOwnClock(env: Env): boolean;
  /** Returns the clocks of the other nodes that respond, and the numbers of the rest. Only a cluster can be pinged. */
  ping(
    env: Env,
  ): Promise<{ readonly timesMs: readonly number[]; readonly unreachable: readonly number[] }>;
  topologyOf(env: Env, tenant: TenantId): Topology;
  /** Whether this node reaches no other, although the tenant needs one. */
  isCutOff(env: Env, tenant: TenantId): false | Promise<boolean>;
  /** Like `isCutOff`, but checks only if that is worth the request's time. `isSuspected` is undefined if no leader is known. */
  cannotReachLeader(request: RoutedRequest<Env>, isSuspected?: boolean): false | Promise<boolean>;
}

/** The admission gate, which delays or refuses requests while the node is overloaded (self-hosted/worker/routing/README.md). */
export interface Admission<Env> {
  /** Passes the gate. Returns undefined if the request is exempt, and resolves to null if it is refused. */
  enter(
    request: RoutedRequest<Env>,
    mayShare: boolean,
    keepAlive: (work: Promise<unknown>) => void,
    caller: { readonly isVital?: boolean; readonly timer?: RequestTimer | undefined },
  ): Leave | Promise<Leave | null> | undefined;
  /** The number of requests that are waiting at the gate. */
  waiting(): number;
  /** The number of refused requests of each tenant. */
  refusals(): [TenantId, number][];
}

/** The node's disk, which may be full. */
export interface Disk<Env> {
  isFull(): boolean;
  /** Whether the request is a write that no member has room for. */
  blocks(request: RoutedRequest<Env>): boolean;
  /** Names the full disk if it has caused the failure. An unknown outcome stays unknown. */
  explainFailure(request: RoutedRequest<Env>, result: Refusal): Refusal | Promise<Refusal>;
}

/** The open files that a watch needs for its socket to another node (self-hosted/worker/routing/README.md#open-files). */
export interface WatchFiles<Env> {
  /** Whether a watch at the leader would exceed a node's limit on open files. */
  areLacking(env: Env, tenant: TenantId): boolean;
  /** Waits a short time for files to become free. */
  waitFor(env: Env, tenant: TenantId): Promise<void>;
  /** If files are lacking, returns the slot of the member on this node, which needs none. */
  localSlot(env: Env, tenant: TenantId): number | null;
}

export type GroupSize = 1 | 3 | 5;
export const defaultGroupSize = 3;

export interface Target<Env> {
  readonly env: Env;
  readonly tenant: TenantId;
  readonly slot: number;
  /** The stubs of the invocation that sends the call. */
  readonly stubs?: StubPool | undefined;
}

export interface RoutedRequest<Env> extends Pick<Sendable, 'kind' | 'op' | 'replyBytesBound'> {
  readonly env: Env;
  readonly tenant: TenantId;
  readonly deadline: Deadline;
}

/** Reports to the admission gate that a request has ended, so that another one can be admitted. */
export type Leave = (hasTimedOut: boolean) => void;

export interface Refusal {
  readonly ok: false;
  readonly error: EtcdErrorName;
  /** True only for a write that may or may not have been applied, now or later. */
  readonly outcomeUnknown: boolean;
  readonly detail: string;
  readonly servedBy: Server | undefined;
}

/** `npm start` uses this routing too, because it emulates Cloudflare. */
export const cloudflareRouting: Routing<StubEnv> = {
  hasRegions: () => true,
  hasWorkerLimits: () => true,
  groupSize: (env) => configOf(env).members ?? defaultGroupSize,
  stub: ({ env, tenant, slot }, hint) => newStub(env, tenant, memberName(tenant, slot), hint),
};
