/**
 * The steps that all calls of etcd's gateway share: reading the deadline and the message, and
 * encoding the response.
 */

import type { DescMessage, MessageInitShape, MessageShape } from '@bufbuild/protobuf';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { maxMessageBytes, maxRequestTimeoutMs } from '../../src/common/protocol/limits.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import type { Credentials } from '../../src/group/credentials.ts';
import { type Deadline, parseGrpcTimeout, startDeadline } from '../../src/group/deadline.ts';
import type { KeepAlive } from '../../src/group/env.ts';
import type { RequestTimer } from '../../src/group/request-timer.ts';
import type { sendToLeader } from '../../src/group/send.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { loginBytesMax, readBody } from '../../src/router/http/body.ts';
import { gatewayError, messageTooLarge, namedError } from '../../src/router/http/errors.ts';
import { arrivalMsOf } from '../../src/router/http/framed-request.ts';
import { responseTo } from '../../src/router/http/framed-response.ts';
import { decodeText } from '../../src/router/http/json-text.ts';
import type { NamedSite } from '../../src/router/http/path.ts';
import { RequestMemory } from '../../src/router/http/request-memory.ts';
import { isProtobuf, JsonPayload, type Payload, ProtobufPayload } from './format.ts';
import { encodedSize } from './json-message.ts';

/** One call whose body has been read. */
export interface GatewayCall {
  readonly request: Request;
  readonly env: RouterEnv;
  readonly tenant: TenantId;
  readonly site: NamedSite;
  readonly credentials: Credentials;
  readonly payload: Payload;
  readonly deadline: Deadline;
  readonly keepGoing: KeepAlive;
  /** See RequestRuntime. */
  readonly keepBatch: KeepAlive | null;
  /** Undefined on a socket, and for a call in a batch. */
  readonly memory?: RequestMemory | undefined;
  /** When the call's batch arrived over HTTP (RefusedRequest). A socket's ID was confirmed at its admission. */
  readonly unconfirmedSinceMs?: number | undefined;
  /** Sends a call that is part of a batch to the group. */
  readonly sendInBatch?: typeof sendToLeader | undefined;
  /** The timer for the whole call, or for all calls on a socket. Its creator stops it. */
  readonly timer?: RequestTimer | undefined;
}

/** A longer JSON text is not read, because its message would exceed gRPC's limit anyway. */
const jsonBytesMax = 4 * maxMessageBytes;

/** Returns an error response if the `grpc-timeout` header is malformed. */
export function deadlineOf(request: Request, isLong = false): Deadline | Response {
  const header = request.headers.get('grpc-timeout');
  if (header === null || header === '') {
    const deadline = startDeadline(null, arrivalMsOf(request));
    return isLong ? { ...deadline, atMs: steadyMs() + maxRequestTimeoutMs } : deadline;
  }
  const timeoutMs = parseGrpcTimeout(header);
  if (!Number.isNaN(timeoutMs)) return startDeadline(timeoutMs, arrivalMsOf(request));
  return gatewayError(GrpcCode.InvalidArgument, `invalid grpc-timeout: ${header}`);
}

/** The header of clientv3's WithRequireLeader, which any client of etcd's gateway may send. */
export function requiresLeader(request: Request): boolean {
  return request.headers.get('grpc-metadata-hasleader') === 'true';
}

/** `KV-Via: leader` keeps a watch away from a tenant's replicas. Watches ignore other values. */
export function prefersNearest(request: Request): boolean {
  return request.headers.get('kv-via') !== 'leader';
}

interface ReadPayloadOptions {
  /** Builds the error response for a body that is not valid text. */
  readonly refuse?: (message: string) => Response;
  /** The caller must stop this timer when the request has finished waiting. */
  readonly timer?: RequestTimer;
  /** The caller must release this memory. Without it, the body is counted only while it is read. */
  readonly memory?: RequestMemory;
  readonly isLogin?: boolean;
}

/** Reads the request body, or returns an error response. */
export async function readPayload(
  request: Request,
  deadline: Deadline,
  { refuse = badMessage, timer, memory: given, isLogin }: ReadPayloadOptions = {},
): Promise<Payload | Response> {
  const atMs = Math.min(deadline.atMs, steadyMs() + maxRequestTimeoutMs);
  const isEncoded = isProtobuf(request);
  const defaultMax = isEncoded ? maxMessageBytes : jsonBytesMax;
  const bytesMax = isLogin ? loginBytesMax : defaultMax;
  const until = deadline.atMs === atMs ? deadline : { ...deadline, atMs };
  const memory = given ?? new RequestMemory(request, until);
  const body = await readBody(
    { request, deadline: until, memory: isLogin ? null : memory },
    bytesMax,
    timer,
  );
  if (!given) memory.release();
  switch (body.kind) {
    case 'tooLarge':
      return messageTooLarge(body.size, Math.min(bytesMax, maxMessageBytes));
    case 'late':
      return namedError('DeadlineExceeded');
    case 'noMemory':
      return namedError('TooManyRequests');
    case 'broken':
      return gatewayError(GrpcCode.InvalidArgument, 'unexpected EOF');
    case 'bytes':
      break;
    default:
      return body satisfies never;
  }
  try {
    return isEncoded ? new ProtobufPayload(body.bytes) : new JsonPayload(decodeText(body.bytes));
  } catch (error) {
    if (!(error instanceof BadMessage)) throw error;
    return refuse(error.message);
  }
}

function badMessage(message: string): Response {
  return gatewayError(GrpcCode.InvalidArgument, message);
}

/** Returns the message, or an error response if it is malformed or exceeds gRPC's size limit. */
export function readRequest<D extends DescMessage>(
  desc: D,
  { payload }: GatewayCall,
): MessageShape<D> | Response {
  try {
    const message = payload.message(desc);
    const size = encodedSize(desc, message, payload.length);
    return size <= maxMessageBytes ? message : messageTooLarge(size, maxMessageBytes);
  } catch (error) {
    if (!(error instanceof BadMessage)) throw error;
    return gatewayError(GrpcCode.InvalidArgument, error.message);
  }
}

/** Encodes the response to a call in the format of its request. */
export function respond<D extends DescMessage>(
  { payload: { format } }: GatewayCall,
  desc: D,
  init: MessageInitShape<D>,
): Response {
  return new Response(format.encode(desc, init), format.success);
}

/** Like `respond`, for a message that is already encoded as protobuf. */
export function respondEncoded(
  { payload: { format }, memory, request }: GatewayCall,
  desc: DescMessage,
  message: Uint8Array,
): Response {
  const body = format.reencode(desc, message);
  return memory?.streamIfLarge(body, format.success) ?? responseTo(request, body, format.success);
}
