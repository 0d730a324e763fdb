/** Builds the request that a caller sends to the group, and decides whether it shares a call with others (batches.ts). */

import {
  sharedReplyBytesMax,
  smallResponseBytes,
} from '../common/protocol/encoding/response-size.ts';
import { remainingMs } from './deadline.ts';
import type { KeepAlive } from './env.ts';
import { unresponsiveAfterMs } from './group.ts';
import type { ClientRequest } from './member-call.ts';
import { mayWait } from './nearby-reads.ts';
import type { Sendable } from './prepare.ts';
import type { GroupRequest } from './result.ts';

/** A request with less time left is not batched. */
const batchedTimeLeftMinMs = 2 * unresponsiveAfterMs;

export interface Caller
  extends Pick<
    GroupRequest,
    | 'env'
    | 'tenant'
    | 'credentials'
    | 'deadline'
    | 'options'
    | 'keepBatch'
    | 'isFollowUp'
    | 'retirement'
    | 'timer'
    | 'turn'
  > {
  /** Counts the latest reply against the memory budget. */
  readonly memory?: { holdReply(bytes: number): void } | undefined;
  /** A caller with neither this nor `keepBatch`, such as the control plane, bypasses the admission gate. */
  readonly keepGoing?: KeepAlive | null | undefined;
  /** A lock or claim depends on the request, although its operation does not show that. */
  readonly isVital?: boolean;
  /** Nothing is sent if this request's client disconnects while it waits at the gate. */
  readonly request?: ClientRequest;
}

type SendOptionName =
  'withoutCount' | 'freshness' | 'via' | 'replyBytesMax' | 'valueBytes' | 'timer';
export type SendOptions = Partial<Pick<GroupRequest, SendOptionName>>;

const hasSmallReply = ({ replyBytesBound = Number.POSITIVE_INFINITY }: Sendable) =>
  replyBytesBound <= sharedReplyBytesMax;

/** Whether the reply is likely to be small enough for the request to share a call with others. */
export function mayShareCall(prepared: Sendable): boolean {
  if (hasSmallReply(prepared)) return true;
  const { kind, isCheck, replyBytesBound = Number.POSITIVE_INFINITY } = prepared;
  return (kind !== 'write' || isCheck === true) && replyBytesBound < smallResponseBytes;
}

/**
 * A batched read gets a limit on its reply, and is repeated alone if it exceeds that. A write cannot be repeated,
 * so its batch leaves room for its largest reply instead.
 */
export function hasReplyLimit(prepared: Sendable, keepBatch: GroupRequest['keepBatch']): boolean {
  return keepBatch !== null && prepared.kind !== 'write' && !hasSmallReply(prepared);
}

export function requestOf(
  caller: Caller,
  prepared: Sendable,
  options: SendOptions,
  mayShare: boolean,
): GroupRequest {
  const { env, tenant, deadline } = caller;
  const { kind, op, repeatable = false, replyBytesBound = Number.POSITIVE_INFINITY } = prepared;
  const { withoutCount, freshness, valueBytes, timer } = options;
  // The leader keeps the transactions' turns, and a serializable read need not reach it.
  const turn = kind === 'serializable' ? undefined : caller.turn;
  const via = turn ? 'leader' : options.via;
  // The leader learns the deadline of an unbatched request, and reports in time that it is busy.
  const canBatch =
    mayShare && remainingMs(deadline) >= batchedTimeLeftMinMs && typeof via !== 'number';
  const isBatched = canBatch && !turn && !mayWait(env, tenant, options);
  const keepBatch = isBatched ? (caller.keepBatch ?? null) : null;
  const isLimited = hasReplyLimit(prepared, keepBatch);
  // Every field is named, because V8 is slow to build and read objects that are spread together.
  return {
    env,
    tenant,
    credentials: caller.credentials,
    deadline,
    client: caller.request,
    options: caller.options,
    keepBatch,
    kind,
    op,
    repeatable,
    firstSentMs: prepared.firstSentMs,
    retirement: caller.retirement,
    turn,
    mayFallBack: prepared.mayFallBack,
    replyBytesBound,
    replyBytesMax: isLimited ? sharedReplyBytesMax : (options.replyBytesMax ?? 0),
    isFollowUp: caller.isFollowUp,
    withoutCount,
    freshness,
    via,
    valueBytes,
    timer,
  };
}
