/**
 * What the group client needs from the place where it runs. The entry point chooses Cloudflare's implementation,
 * which is below, or that of a self-hosted node (self-hosted/routing/routing.ts).
 *
 * Each method receives the caller's current env, whose bindings may differ from the entry point's.
 */

import type { Server } from '../common/gen/member_pb.js';
import type { LocationHint } from '../common/placement/location-hints.ts';
import type { EtcdErrorName } from '../common/protocol/errors.ts';
import { memberName, type TenantId } from '../common/protocol/member.ts';
import { type MemberStub, newStub, type StubEnv, type StubPool } from '../common/runtime/stubs.ts';
import { configOf } from '../common/settings/config.ts';
import type { Deadline } from './deadline.ts';
import type { Sendable } from './prepare.ts';
import type { RequestTimer } from './request-timer.ts';

/** `Env` is GroupEnv, which contains the routing. */
export interface Routing<Env extends StubEnv> {
  /** Whether location hints decide where objects run. */
  hasRegions(env: Env): boolean;
  /** Whether the members are spread over the nodes of a cluster. */
  isCluster(env: Env): boolean;
  groupSize(env: Env, tenant: string): GroupSize;
  /** The slots where a group may be although no founding slot knows of it, because nodes have changed. */
  furtherSlots(env: Env): Slots;
  /** Moves slots to the end if another slot on their node did not respond. */
  reachableFirst(env: Env, tenant: TenantId, slots: Slots, silent: ReadonlySet<number>): Slots;
  isOnThisNode(env: Env, tenant: TenantId, slot: number): boolean;
  isOnRemovedNode(env: Env, tenant: TenantId, slot: number): boolean;
  nodeNameOf(env: Env, tenant: TenantId, slot: number): string | undefined;

  /** Returns a stub for one attempt. */
  stub(to: Target<Env>, hint: LocationHint | null, isWatch: boolean): MemberStub;
  /** Returns the stubs that the requests with this timer share, if there are any. */
  stubPool(env: Env, timer: RequestTimer | undefined): StubPool | undefined;

  /** Passes the admission gate. Returns undefined if there is none for this request, and resolves to null if it is refused. */
  enter(
    request: RoutedRequest<Env>,
    mayShare: boolean,
    keepAlive: (work: Promise<unknown>) => void,
    caller: { readonly isVital?: boolean; readonly timer?: RequestTimer | undefined },
  ): Leave | Promise<Leave | null> | undefined;
  /** Whether the request is a write that no member has room for. */
  isBlockedByDisk(request: RoutedRequest<Env>): boolean;
  /** Whether this node reaches no other, although the tenant needs one. */
  isCutOff(env: Env, tenant: TenantId): false | Promise<boolean>;
  /** Like `isCutOff`, but checks only if that is worth the request's time. `isSuspected` is undefined if no leader is known. */
  cannotReachLeader(request: RoutedRequest<Env>, isSuspected?: boolean): false | Promise<boolean>;
  /** Adds what this node knows about the cause. An unknown outcome stays unknown. */
  explainFailure(request: RoutedRequest<Env>, result: Refusal): Refusal | Promise<Refusal>;

  /** Whether a watch at the leader would exceed a node's limit on open files. */
  lacksWatchFiles(env: Env, tenant: TenantId): boolean;
  /** Waits a short time for those files. */
  waitForWatchFiles(env: Env, tenant: TenantId): Promise<void>;
  /** If they are lacking, returns the slot of the member on this node, which needs none. */
  localWatchSlot(env: Env, tenant: TenantId): number | null;
}

type Slots = readonly number[];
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

/** Frees a request's share of its seat at the gate. */
export type Leave = (hasTimedOut: boolean) => void;

export interface Refusal {
  readonly ok: false;
  readonly error: EtcdErrorName;
  /** True only for a write that may or may not have been applied, now or later. */
  readonly outcomeUnknown: boolean;
  readonly detail: string;
  readonly servedBy: Server | undefined;
}

/** `npm start` uses this too, because it emulates Cloudflare. */
export const cloudflareRouting: Routing<StubEnv> = {
  hasRegions: () => true,
  isCluster: () => false,
  groupSize: (env) => configOf(env).members ?? defaultGroupSize,
  furtherSlots: () => [],
  reachableFirst: (_env, _tenant, slots) => slots,
  isOnThisNode: () => false,
  isOnRemovedNode: () => false,
  nodeNameOf: () => undefined,
  stub: ({ env, tenant, slot }, hint) => newStub(env, tenant, memberName(tenant, slot), hint),
  stubPool: () => undefined,
  // The clock hides CPU time, and routers do not share the members' thread.
  enter: () => undefined,
  isBlockedByDisk: () => false,
  isCutOff: () => false,
  cannotReachLeader: () => false,
  explainFailure: (_request, result) => result,
  lacksWatchFiles: () => false,
  waitForWatchFiles: async () => {},
  localWatchSlot: () => null,
};
