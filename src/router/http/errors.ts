/**
 * How etcd's gateway reports an error: an HTTP status for each gRPC code, and one body for clients
 * of every gateway version (v1 reads `error`, v2 reads `code` and `message`).
 */
import {
  type ErrorDefinition,
  type EtcdErrorName,
  etcdErrors,
  GrpcCode,
} from '../../common/protocol/errors.ts';
import { rateHeaders } from '../../group/rate.ts';
import { gatewayHeaders } from './headers.ts';

const httpStatus: Readonly<Record<GrpcCode, number>> = {
  [GrpcCode.Canceled]: 499,
  [GrpcCode.Unknown]: 500,
  [GrpcCode.InvalidArgument]: 400,
  [GrpcCode.DeadlineExceeded]: 504,
  [GrpcCode.NotFound]: 404,
  [GrpcCode.PermissionDenied]: 403,
  [GrpcCode.ResourceExhausted]: 429,
  [GrpcCode.FailedPrecondition]: 400,
  [GrpcCode.OutOfRange]: 400,
  [GrpcCode.Unimplemented]: 501,
  [GrpcCode.Internal]: 500,
  [GrpcCode.Unavailable]: 503,
  [GrpcCode.DataLoss]: 500,
  [GrpcCode.Unauthenticated]: 401,
};

/** Seconds until a client may expect a leader, or room for its request. */
const retryAfterSeconds = '1';

export function gatewayError(code: GrpcCode, message: string): Response {
  const headers: Record<string, string> = { ...gatewayHeaders };
  if (code === GrpcCode.Unavailable) headers['retry-after'] = retryAfterSeconds;
  if (code === GrpcCode.Unauthenticated) headers['www-authenticate'] = 'Bearer';
  const body = JSON.stringify({ error: message, code, message });
  return withCode(code, new Response(body, { status: httpStatus[code], headers }));
}

const codes = new WeakMap<Response, GrpcCode>();

function withCode(code: GrpcCode, response: Response): Response {
  codes.set(response, code);
  return response;
}

/**
 * Returns the gRPC code of an error response that this module created. The HTTP status alone is
 * ambiguous.
 */
export function codeOf(response: Response): GrpcCode | undefined {
  return codes.get(response);
}

export function namedError(name: EtcdErrorName, reason?: string): Response {
  const { code, message } = withReason(name, reason);
  const response = gatewayError(code, message);
  if (name === 'TooManyRequests') response.headers.set('retry-after', retryAfterSeconds);
  if (name === 'RateLimited')
    for (const [header, value] of Object.entries(rateHeaders)) response.headers.set(header, value);
  return response;
}

/**
 * Returns the last line of a stream that fails after it has started. It has the fields that clients
 * of all versions expect.
 */
export function streamError(name: EtcdErrorName, reason?: string): string {
  return lineOf(withReason(name, reason));
}

function withReason(name: EtcdErrorName, reason?: string): ErrorDefinition {
  const { code, message } = etcdErrors[name];
  return { code, message: reason ? `${message}: ${reason}` : message };
}

function lineOf({ code, message }: ErrorDefinition): string {
  const error = { grpc_code: code, http_code: httpStatus[code], code, message };
  return `${JSON.stringify({ error })}\n`;
}

/** Returns the error response for a stream that has not started. */
export function streamRefusal(name: EtcdErrorName, reason?: string): Response {
  const definition = withReason(name, reason);
  const { status, headers } = gatewayError(definition.code, definition.message);
  return withCode(definition.code, new Response(lineOf(definition), { status, headers }));
}

/**
 * Returns the error response for a stream whose first message is not JSON. etcd 3.5 never responds
 * to such a watch, and 3.4 returns 500. Neither helps a client, so only the gRPC code is the same.
 */
export function badStream(message: string): Response {
  const refusal = { status: 400, headers: gatewayHeaders };
  return withCode(GrpcCode.Unknown, new Response(badStreamBody(message), refusal));
}

export function badStreamBody(message: string): string {
  return JSON.stringify({ error: message, code: GrpcCode.Unknown, message });
}

/** Returns gRPC's error for an oversized message. `size` is the encoded size. */
export function messageTooLarge(size: number, maxBytes: number): Response {
  return gatewayError(
    GrpcCode.ResourceExhausted,
    `grpc: received message larger than max (${size} vs. ${maxBytes})`,
  );
}
