/**
 * What the services for locks and elections share: how they read requests, wait, and report errors.
 */

import type {
  DescMessage,
  DescMethodUnary,
  MessageInitShape,
  MessageShape,
} from '@bufbuild/protobuf';
import { steadyMs } from '../../api/clock.ts';
import { etcdErrors, GrpcCode } from '../../api/errors.ts';
import { parseGrpcTimeout } from '../../group/deadline.ts';
import { type Caller, Unanswered, WaitOver } from '../locks/caller.ts';
import { gatewayError, namedError } from './errors.ts';
import { answer, type GatewayCall, readOr } from './request.ts';

/** An error of etcd's concurrency package. It has no gRPC code, so clients see Unknown. */
export class ServiceError extends Error {
  override readonly name = 'ServiceError';
}

type Serve<Q extends DescMessage> = (
  caller: Caller,
  request: MessageShape<Q>,
  call: GatewayCall,
) => Promise<Response>;

/** A call without a time limit of its own. Only the client's deadline ends it. */
export function service<Q extends DescMessage>(
  request: Q,
  serve: Serve<Q>,
): (call: GatewayCall) => Promise<Response> {
  return async (call) => {
    try {
      const message = readOr(request, call);
      if (message instanceof Response) return message;
      const served = serve(callerOf(call), message, call);
      // If the client goes, its key still has to be deleted.
      call.keepGoing(served.catch(() => {}));
      return await served;
    } catch (error) {
      return errorResponse(error);
    }
  };
}

/** The same for a call with one answer. */
export function unary<Q extends DescMessage, R extends DescMessage>(
  { input, output }: DescMethodUnary<Q, R>,
  serve: (caller: Caller, request: MessageShape<Q>) => Promise<MessageInitShape<R>>,
): (call: GatewayCall) => Promise<Response> {
  return service(input, async (caller, request, call) =>
    answer(call, output, await serve(caller, request)),
  );
}

function callerOf({ request, env, tenant, credentials }: GatewayCall): Caller {
  const header = request.headers.get('grpc-timeout');
  const timeoutMs = header ? parseGrpcTimeout(header) : Number.POSITIVE_INFINITY;
  const signal = request.signal ?? undefined;
  return { env, tenant, credentials, signal, untilMs: steadyMs() + timeoutMs };
}

/**
 * etcd's server calls itself as a client here, and errors lose their code on the way. Errors that
 * may pass keep theirs: a client that sees Unknown would not try again.
 */
function errorResponse(error: unknown): Response {
  if (error instanceof ServiceError) return gatewayError(GrpcCode.Unknown, error.message);
  if (error instanceof WaitOver) {
    if (error.why === 'late') return namedError('DeadlineExceeded');
    if (error.why === 'gone') return gatewayError(GrpcCode.Canceled, 'context canceled');
    return gatewayError(GrpcCode.Unknown, 'mutex: session is expired');
  }
  if (!(error instanceof Unanswered)) throw error;
  const { code, message } = etcdErrors[error.error];
  const isTransient = code === GrpcCode.Unavailable || code === GrpcCode.DeadlineExceeded;
  return isTransient ? namedError(error.error) : gatewayError(GrpcCode.Unknown, message);
}
