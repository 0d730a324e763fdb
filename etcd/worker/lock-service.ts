/**
 * Shared code of the Lock and Election services: reading requests, waiting, and reporting errors.
 */

import type {
  DescMessage,
  DescMethodUnary,
  MessageInitShape,
  MessageShape,
} from '@bufbuild/protobuf';
import { etcdErrors, GrpcCode } from '../../src/common/protocol/errors.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { parseGrpcTimeout } from '../../src/group/deadline.ts';
import { gatewayError, namedError } from '../../src/router/http/errors.ts';
import { type Caller, RequestFailed, WaitOver } from '../../src/router/locks/caller.ts';
import { type GatewayCall, readRequest, respond } from './request.ts';

/** An error of etcd's concurrency package. It has no gRPC code, so clients see Unknown. */
export class ServiceError extends Error {
  override readonly name = 'ServiceError';
}

type Serve<Q extends DescMessage> = (
  caller: Caller,
  request: MessageShape<Q>,
  call: GatewayCall,
) => Promise<Response>;

/** Wraps a handler that has no time limit other than the client's deadline. */
export function service<Q extends DescMessage>(
  request: Q,
  serve: Serve<Q>,
): (call: GatewayCall) => Promise<Response> {
  return async (call) => {
    try {
      const message = readRequest(request, call);
      if (message instanceof Response) return message;
      const served = serve(callerOf(call), message, call);
      // If the client disconnects, its key still has to be deleted.
      call.keepGoing(served.catch(() => {}));
      return await served;
    } catch (error) {
      return errorResponse(error);
    }
  };
}

/** Like `service`, for a call with a single response. */
export function unary<Q extends DescMessage, R extends DescMessage>(
  { input, output }: DescMethodUnary<Q, R>,
  serve: (caller: Caller, request: MessageShape<Q>) => Promise<MessageInitShape<R>>,
): (call: GatewayCall) => Promise<Response> {
  return service(input, async (caller, request, call) =>
    respond(call, output, await serve(caller, request)),
  );
}

function callerOf({ request, env, tenant, credentials, keepGoing }: GatewayCall): Caller {
  const header = request.headers.get('grpc-timeout');
  const timeoutMs = header ? parseGrpcTimeout(header) : Number.POSITIVE_INFINITY;
  const signal = request.signal ?? undefined;
  return { env, tenant, credentials, signal, keepGoing, untilMs: steadyMs() + timeoutMs };
}

/**
 * etcd's server calls itself as a client here, which loses the codes of errors. Transient errors
 * keep their code, because a client would not retry after Unknown.
 */
function errorResponse(error: unknown): Response {
  if (error instanceof ServiceError) return gatewayError(GrpcCode.Unknown, error.message);
  if (error instanceof WaitOver) {
    if (error.why === 'late') return namedError('DeadlineExceeded');
    if (error.why === 'gone') return gatewayError(GrpcCode.Canceled, 'context canceled');
    return gatewayError(GrpcCode.Unknown, 'mutex: session is expired');
  }
  if (!(error instanceof RequestFailed)) throw error;
  const { code, message } = etcdErrors[error.error];
  const isTransient =
    code === GrpcCode.Unavailable ||
    code === GrpcCode.DeadlineExceeded ||
    error.error === 'TooManyRequests';
  // The router recognizes a closed group by the code, and checks whether it is being replaced.
  const keepsCode = isTransient || error.error === 'TenantDeleted';
  return keepsCode ? namedError(error.error) : gatewayError(GrpcCode.Unknown, message);
}
