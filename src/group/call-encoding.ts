/** Encodes a call to a member, and decodes its reply. */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type MemberReply,
  MemberReplySchema,
  MemberRequestSchema,
} from '../common/gen/member_pb.js';
import { ShownTokenSchema } from '../common/gen/tenant_pb.js';
import { encodeRange } from '../common/protocol/encoding/fast-path-messages.ts';
import {
  CachingDecoder,
  joinRequest,
  splitReply,
} from '../common/protocol/encoding/member-messages.ts';
import { protocolVersion } from '../common/protocol/limits.ts';
import { dateMs, steadyMs } from '../common/runtime/clock.ts';
import { joinBytes } from '../common/util/bytes.ts';
import type { Credentials } from './credentials.ts';
import { groupSize } from './env.ts';
import {
  hasFreshnessBound,
  type MemberResult,
  type RoutedCall,
  replyMarginMs,
} from './member-call.ts';
import { platformFault } from './platform-errors.ts';

export function encodeCall(attempt: RoutedCall, timeoutMs: number): Uint8Array<ArrayBuffer> {
  const { op } = attempt;
  const leftMs = Math.max(1, Math.floor(timeoutMs - replyMarginMs(timeoutMs)));
  const rest = cachedCommonFields(attempt);
  const routerTimeMs = attempt.mayUseReadLease ? Math.ceil(dateMs()) : 0;
  if (op.case === 'command' || op.case === 'range') {
    const encoded = op.case === 'range' ? encodeRange(op.value) : op.value;
    return joinRequest({ kind: op.case, op: encoded, timeoutMs: leftMs, routerTimeMs, rest });
  }
  const request = create(MemberRequestSchema, { timeoutMs: leftMs });
  request.routerTimeMs = BigInt(routerTimeMs);
  request.op = op;
  // Concatenated protobuf encodings decode as one merged message.
  return joinBytes([toBinary(MemberRequestSchema, request), rest]) as Uint8Array<ArrayBuffer>;
}

/** The encoded fields that requests with the same credentials share. */
const commonFields = new WeakMap<Credentials, Map<number, Uint8Array>>();
const kindNumbers = { write: 0, read: 1, serializable: 2 };

/** Encodes all fields except the operation, its timeout and the router's time. */
function cachedCommonFields(attempt: RoutedCall): Uint8Array {
  const { credentials, kind, suspectTerm = null, valueBytes } = attempt;
  const isCacheable = !(
    hasFreshnessBound(attempt) ||
    attempt.traceparent ||
    attempt.isFollowUp ||
    attempt.retirement ||
    attempt.turn
  );
  if (!isCacheable || suspectTerm !== null || (valueBytes ?? attempt.firstSentMs) !== undefined)
    return encodeCommonFields(attempt);
  const { replyBytesMax = 0, withoutCount = false } = attempt;
  // The cache's key is a number, which is faster to look up than a string. No two of its parts share a bit.
  const flags = Number(isReadHere(attempt)) * 2 + Number(withoutCount);
  const cacheKey =
    replyBytesMax * 256 +
    Number(ignoresRevision(attempt)) * 128 +
    groupSize(attempt.env, attempt.tenant) * 16 +
    kindNumbers[kind] * 4 +
    flags;
  const known = commonFields.get(credentials);
  const rest = known?.get(cacheKey) ?? encodeCommonFields(attempt);
  if (known === undefined) commonFields.set(credentials, new Map([[cacheKey, rest]]));
  else if (!known.has(cacheKey)) known.set(cacheKey, rest);
  return rest;
}

/** A ping is meant to find the leader, so a follower must not serve it. */
function isReadHere({ readHere, op }: RoutedCall): boolean {
  return readHere === true && op.case !== 'ping';
}

const ignoresRevision = (call: RoutedCall) =>
  Boolean(call.mayUseReadLease && call.options?.ignoresRevision);

function encodeCommonFields(attempt: RoutedCall): Uint8Array {
  const request = create(MemberRequestSchema);
  const { kind, credentials, freshness, suspectTerm = null } = attempt;
  request.protocol = protocolVersion;
  if (suspectTerm !== null) request.suspectTerm = suspectTerm;
  request.groupSize = groupSize(attempt.env, attempt.tenant);
  request.token = credentials.token;
  request.operator = credentials.operator;
  request.user = credentials.user;
  request.client = credentials.client ?? '';
  request.needsAuth = credentials.needsAuth ?? false;
  request.isAuthorOnly = credentials.isAuthorOnly ?? false;
  request.traceparent = attempt.traceparent ?? '';
  if (credentials.apiToken) request.apiToken = create(ShownTokenSchema, credentials.apiToken);
  request.withoutCount = attempt.withoutCount ?? false;
  request.isFollowUp = attempt.isFollowUp ?? false;
  if (attempt.retirement) request.retirement = attempt.retirement;
  if (attempt.turn) request.turn = attempt.turn;
  if (attempt.firstSentMs !== undefined)
    request.resendAgeMs = BigInt(Math.max(0, Math.ceil(steadyMs() - attempt.firstSentMs)));
  // Every write that is sent may be proposed, because a write that a member may already have
  // proposed is never resent.
  request.mayPropose = kind === 'write';
  request.serializable = kind === 'serializable';
  request.readHere = isReadHere(attempt);
  request.ignoresRevision = ignoresRevision(attempt);
  request.replyBytesMax = attempt.replyBytesMax ?? 0;
  if (attempt.valueBytes !== undefined) request.valueBytes = attempt.valueBytes;
  const { maxStalenessMs = null, minRevision = null } = freshness ?? {};
  if (maxStalenessMs !== null) request.maxStalenessMs = maxStalenessMs;
  if (minRevision !== null) request.minRevision = BigInt(minRevision);
  return toBinary(MemberRequestSchema, request);
}

const servers = new CachingDecoder((rest) => fromBinary(MemberReplySchema, rest).servedBy);

export function readReply(reply: Uint8Array): MemberResult {
  try {
    const parts = splitReply(reply);
    if (parts === null) return resultOf(fromBinary(MemberReplySchema, reply));
    return { kind: 'response', response: parts.response, servedBy: servers.read(parts.rest) };
  } catch (error) {
    const invalid = new Error(`the member returned an invalid reply: ${String(error)}`);
    return { kind: 'fault', fault: platformFault(invalid) };
  }
}

/** Throws if the reply has no outcome. */
function resultOf(reply: MemberReply): MemberResult {
  const server = reply.servedBy === undefined ? {} : { servedBy: reply.servedBy };
  const { outcome } = reply;
  switch (outcome.case) {
    case 'response':
      return { kind: 'response', response: outcome.value, ...server };
    case 'failure':
      return { kind: 'failure', failure: outcome.value, ...server };
    case 'redirect':
      return { kind: 'redirect', redirect: outcome.value };
    case undefined:
      throw new Error('the member returned an empty reply');
    default:
      return outcome satisfies never;
  }
}
