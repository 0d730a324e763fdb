/** A call to one member, and its possible results. call.ts sends it. */

import type { Failure, LockRetirement, Redirect, Server, Turn } from '../common/gen/member_pb.js';
import type { TenantId } from '../common/protocol/member.ts';
import type { CallBatch } from './call-batch.ts';
import type { Credentials } from './credentials.ts';
import type { GroupEnv, KeepAlive, RequestOptions } from './env.ts';
import type { PlatformFault } from './platform-errors.ts';
import type { MemberOp, RequestKind } from './prepare.ts';
import type { RequestTimer } from './request-timer.ts';

export type MemberResult =
  | {
      readonly kind: 'response';
      readonly response: Uint8Array;
      readonly servedBy?: Server | undefined;
    }
  | { readonly kind: 'failure'; readonly failure: Failure; readonly servedBy?: Server }
  | { readonly kind: 'redirect'; readonly redirect: Redirect }
  /** No reply within the attempt's time. The member may be healthy but busy. */
  | { readonly kind: 'timeout'; readonly reason: string }
  | { readonly kind: 'fault'; readonly fault: PlatformFault };

/** How fresh the state that a read sees has to be. */
export interface ReadFreshness {
  /** The maximum age that the member has to prove for a serializable read, if any. */
  readonly maxStalenessMs: number | null;
  /** The revision that the read waits for, if any. */
  readonly minRevision: number | null;
}

export function hasFreshnessBound({ freshness }: Pick<MemberCall, 'freshness'>): boolean {
  return (freshness?.maxStalenessMs ?? freshness?.minRevision ?? null) !== null;
}

export interface ClientRequest extends Pick<Request, 'signal'> {
  /** Defined only if the request shares an invocation, so that the runtime cannot end it when its client disconnects. */
  readonly isCanceled?: boolean;
  /** The timer of that shared invocation. */
  readonly timer?: RequestTimer;
}

/** An operation for the group's members, and the client it is for. */
export interface MemberCall {
  readonly env: GroupEnv;
  readonly tenant: TenantId;
  readonly kind: RequestKind;
  readonly op: MemberOp;
  readonly credentials: Credentials;
  readonly client?: ClientRequest | undefined;
  readonly options?: RequestOptions | undefined;
  /** The caller does not need the range's count. */
  readonly withoutCount?: boolean | undefined;
  readonly freshness?: ReadFreshness | undefined;
  /** The rate limit has already counted the API call that this request belongs to. */
  readonly isFollowUp?: boolean | undefined;
  /** When the client first sent this idempotent write, by `steadyMs`, if this is a resend. */
  readonly firstSentMs?: number | undefined;
  /** Set if the command takes a lock or a claim. */
  readonly retirement?: LockRetirement | undefined;
  /** Set by a transaction that has met a conflict. */
  readonly turn?: Turn | undefined;
  /** Lets the request share a batch. If it sends that batch itself, this keeps the call alive. */
  readonly keepBatch?: KeepAlive | null;
  /** If set, the request shares a call with the other parts of its client request instead. */
  readonly callBatch?: CallBatch | null;
  /** Replaces `memberPaths.client` in an unbatched call. */
  readonly path?: string;
  /** An upper bound on the reply's size, whatever the store holds (common/protocol/encoding/response-size.ts). */
  readonly replyBytesBound?: number;
  /** A read with a larger reply fails with ReplyTooLarge. */
  readonly replyBytesMax?: number;
  /** A range returns a KeyList whose values are truncated to this many bytes. */
  readonly valueBytes?: number | undefined;
}

/** A call, with the fields that the leader search adds. */
export interface RoutedCall extends MemberCall {
  readonly timer?: RequestTimer | undefined;
  /** This member serves a linearizable read itself, whoever leads. */
  readonly readHere?: boolean;
  /** The member may serve the read under its read lease. The request then carries the router's time. */
  readonly mayUseReadLease?: boolean;
  /** The term whose leader is suspected, or null if there is no suspicion. */
  readonly suspectTerm?: bigint | null;
  /** The span that the call belongs to (src/common/tracing/spans.ts). */
  readonly traceparent?: string;
}

export interface Attempt extends RoutedCall {
  readonly slot: number;
  readonly timeoutMs: number;
}

/** The member's own deadline is this much earlier, so that its timeout reply arrives in time. */
export function replyMarginMs(timeoutMs: number): number {
  return Math.min(250, timeoutMs / 8);
}

/** Whether the member has certainly not proposed the write, and will not. */
export function wasNotProposed(result: MemberResult): boolean {
  switch (result.kind) {
    case 'redirect':
      return true;
    case 'failure':
      return !result.failure.outcomeUnknown;
    case 'fault':
      return !result.fault.maybeDelivered;
    case 'response':
    case 'timeout':
      return false;
    default:
      return result satisfies never;
  }
}
