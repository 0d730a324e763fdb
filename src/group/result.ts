/** A request to a tenant's group, and its result. */

import type { Failure, Server } from '../common/gen/member_pb.js';
import { type EtcdErrorName, etcdErrors, isEtcdErrorName } from '../common/protocol/errors.ts';
import type { Deadline } from './deadline.ts';
import type { LeaderHint } from './group.ts';
import type { MemberCall, MemberResult } from './member-call.ts';
import type { Via } from './nearest.ts';
import type { RequestTimer } from './request-timer.ts';
import type { Refusal } from './routing.ts';

export interface GroupRequest extends MemberCall {
  readonly deadline: Deadline;
  /** A write that takes effect once, however often it is sent (src/kv/commands/once.ts). */
  readonly repeatable?: boolean;
  /** NotCapable from the leader is final. It returns that if it cannot adopt the rules that the request needs. */
  readonly mayFallBack?: boolean | undefined;
  /**
   * The member that a read tries before the leader. A number selects that member only. The default
   * depends on the tenant (nearby-reads.ts).
   */
  readonly via?: Via | number | undefined;
  /** The client request's timer. Unless it is shared, the request waits for one thing at a time, and stops it. */
  readonly timer?: RequestTimer | undefined;
}

/** A request that another part of the router has sent to the leader. */
export interface InFlight {
  /** The leader hint at the time of sending. */
  readonly hint: LeaderHint;
  readonly startedMs: number;
  /** Resolves by the deadline, with a timeout if necessary. */
  readonly reply: Promise<MemberResult>;
}

export type GroupResult = Served | Refused;

export interface Served {
  readonly ok: true;
  readonly response: Uint8Array;
  readonly servedBy: Server | undefined;
  /** How long the members took, all attempts together. */
  readonly membersMs: number;
}

export interface Refused extends Refusal {
  /** Set with the Compacted error, if a member reported it. */
  readonly compactRevision?: number;
  /** Set with the RateLimited error, if a member reported it. */
  readonly retryAfterMs?: number;
  /** The request's size, if it was not sent because it exceeds gRPC's limit. */
  readonly messageBytes?: number;
}

export function refused(error: EtcdErrorName, outcomeUnknown: boolean, detail: string): Refused {
  return { ok: false, error, outcomeUnknown, detail, servedBy: undefined };
}

/** The cause of a refusal, for a message that an operator reads. */
export const causeOf = ({ error, detail }: Refused) => detail || etcdErrors[error].message;

export function refusedBy(
  servedBy: Server | undefined,
  { error: errorName, detail, compactRevision, retryAfterMs }: Failure,
  outcomeUnknown: boolean,
): Refused {
  // A member of a newer version may return an error that this version does not know.
  const fallbackError = outcomeUnknown ? 'OutcomeUnknown' : 'Stopped';
  const error = isEtcdErrorName(errorName) ? errorName : fallbackError;
  return {
    ok: false,
    error,
    outcomeUnknown,
    detail,
    servedBy,
    ...(compactRevision === undefined ? {} : { compactRevision: Number(compactRevision) }),
    ...(retryAfterMs > 0 && { retryAfterMs }),
  };
}

/**
 * Failures of one member, not of the request: another member may serve it. A write may go to
 * another member only if this one is sure that nothing was applied.
 */
export const memberLocalErrors: ReadonlySet<string> = new Set<EtcdErrorName>([
  'LeaderChanged',
  'NotCapable',
  'Stopped',
  'Timeout',
]);

/**
 * Refusals that reveal nothing about the other copies of a write with an idempotency key. They come
 * from the router, from the member's host, or from the state machine before it looks the key up or
 * without storing the refusal (src/kv/commands/once.ts).
 */
export const inconclusiveErrors: ReadonlySet<EtcdErrorName> = new Set([
  'ChangedSince',
  'ClocksDisagree',
  'ClockUnconfirmed',
  'Corrupt',
  'DataLost',
  'DeadlineExceeded',
  'DiskFull',
  'FunctionUnlisted',
  'FutureRev',
  'InvalidAuthToken',
  'LeaderChanged',
  'Misconfigured',
  'NoLeader',
  'NoSpace',
  'NotCapable',
  'OutcomeUnknown',
  'PermissionDenied',
  'RateLimited',
  'SchedulingUnsupported',
  'Stopped',
  'Timeout',
  'TenantDeleted',
  'TenantMigrating',
  'TenantSuspended',
  'TooManyLeases',
  'TooManyOps',
  'TooManyRequests',
  'TooManyVisits',
  'TooMuchHistory',
  'TooMuchToRevert',
  'UserEmpty',
  'WritesRefused',
]);
