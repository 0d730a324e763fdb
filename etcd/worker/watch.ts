/**
 * /v3/watch: etcd's Watch service through the gateway. A POST has all requests in its body. The
 * response is a stream of JSON lines or frames (format.ts), one per chunk, and starts with the
 * response to the first request. A GET with an upgrade opens a WebSocket (watch-socket.ts).
 */

import { type WatchRequest, WatchRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { timerMaxMs } from '../../src/common/protocol/limits.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { confirmedError } from '../../src/control/tenants/refusal.ts';
import { type Deadline, parseGrpcTimeout, remainingMs } from '../../src/group/deadline.ts';
import { WatchSession } from '../../src/group/watch/session.ts';
import { sharedWatchesMax } from '../../src/group/watch/shared-connection.ts';
import { credentialsOf } from '../../src/router/auth/credentials.ts';
import type { RequestRuntime, RouterEnv } from '../../src/router/env.ts';
import {
  badStream,
  gatewayError,
  namedError,
  streamRefusal,
} from '../../src/router/http/errors.ts';
import { type NamedSite, selectorOf } from '../../src/router/http/path.ts';
import { keepAliveAfterMs, streamResponse } from '../../src/router/http/response-stream.ts';
import { EtcdWatchStream } from '../../src/watch/etcd-stream.ts';
import type { WatchMessage } from '../../src/watch/message.ts';
import type { MessageFormat } from './format.ts';
import { prefersNearest, readPayload, requiresLeader } from './request.ts';
import { readStream } from './stream-body.ts';
import { notifyEveryMs } from './watch-interval.ts';
import { WatchOutbox } from './watch-outbox.ts';
import { serveWatchSocket } from './watch-socket.ts';
import { watchPart } from './watch-text.ts';

/** The timeout for the first response. A stream without any request also fails after it. */
const firstResponseMs = 10_000;
/**
 * A stream with no watches and no pending requests is closed after this time. etcd keeps it open
 * until the client disconnects, but the router might not notice a disconnect.
 */
const idleTimeoutMs = 10_000;

export async function serveWatch(
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: NamedSite,
  { keepBatch, abort }: Pick<RequestRuntime, 'keepBatch' | 'abort'>,
): Promise<Response> {
  if (request.headers.get('upgrade')?.toLowerCase() === 'websocket')
    return serveWatchSocket(request, env, tenant, site, abort);
  if (request.method !== 'POST') return gatewayError(GrpcCode.Unimplemented, 'Method Not Allowed');
  const timeout = request.headers.get('grpc-timeout');
  const timeoutMs = timeout ? parseGrpcTimeout(timeout) : Number.POSITIVE_INFINITY;
  if (Number.isNaN(timeoutMs))
    return gatewayError(GrpcCode.InvalidArgument, `invalid grpc-timeout: ${timeout}`);
  const deadline = { atMs: steadyMs() + timeoutMs, byClient: true };
  const payload = await readPayload(request, deadline, { refuse: badStream });
  if (payload instanceof Response) return payload;
  const requests = readStream(WatchRequestSchema, payload);
  if (requests instanceof Response) return requests;
  const mayShare = keepBatch !== null && requests.length <= sharedWatchesMax;
  return serveStream({
    request,
    env,
    tenant,
    site,
    requests,
    deadline,
    format: payload.format,
    mayShare,
  });
}

interface WatchCall {
  readonly request: Request;
  readonly env: RouterEnv;
  readonly tenant: TenantId;
  readonly site: NamedSite;
  readonly requests: readonly WatchRequest[];
  readonly deadline: Deadline;
  readonly format: MessageFormat;
  readonly mayShare: boolean;
}

async function serveStream(call: WatchCall): Promise<Response> {
  const { request, env, tenant, site, requests, deadline, format, mayShare } = call;
  const session = new WatchSession({
    env,
    tenant,
    credentials: credentialsOf(request, env, site),
    requireLeader: requiresLeader(request),
    preferNearest: prefersNearest(request),
    mayShare,
  });
  const stream = new EtcdWatchStream(session);
  for (const watchRequest of requests) stream.handleRequest(watchRequest);
  request.signal?.addEventListener('abort', () => session.close());
  const isClientDeadline = remainingMs(deadline) <= firstResponseMs;
  const firstResponseTimer = timer(Math.min(firstResponseMs, remainingMs(deadline)), () =>
    session.close(),
  );
  const first = await session.next();
  clearTimeout(firstResponseTimer);
  const { setupAdvice } = session;
  if (first === null && setupAdvice) return namedError('Misconfigured', setupAdvice);
  if (first === null) return namedError(isClientDeadline ? 'DeadlineExceeded' : 'Timeout');
  if (first.type === 'noLeader') return streamRefusal('NoLeader');
  if (
    first.type === 'denied' &&
    (await confirmedError(call, first.error, selectorOf(site))) === 'NoLeader'
  ) {
    session.close();
    return streamRefusal('NoLeader');
  }
  const lines = streamResponse(request, format.headers, () => session.close());
  const outbox = new WatchOutbox((response) => lines.write(watchPart(format, response)));
  lines.every(notifyEveryMs(request), () => stream.tick());
  lines.every(keepAliveAfterMs, () => {
    const response = lines.wasQuiet() ? stream.keepAlive() : null;
    if (response !== null) void lines.write(watchPart(format, response));
  });
  const deadlineTimer = timer(remainingMs(deadline), () => {
    outbox.stop();
    void lines.write(format.lastPart('DeadlineExceeded')).then(() => lines.close());
    session.close();
  });
  let idleTimer: ReturnType<typeof timer>;
  const run = async () => {
    for (let message = first as WatchMessage | null; message; message = await session.next()) {
      if (message.type === 'noLeader') {
        await outbox.settled();
        await lines.write(format.lastPart('NoLeader'));
      }
      for (const response of stream.responses(message)) if (!(await outbox.push(response))) return;
      if (stream.isIdle) idleTimer ??= timer(idleTimeoutMs, () => session.close());
    }
  };
  void run()
    .catch(lines.fail)
    .finally(async () => {
      clearTimeout(deadlineTimer);
      clearTimeout(idleTimer);
      session.close();
      await outbox.settled();
      lines.close();
    });
  return lines.response;
}

function timer(ms: number, done: () => void): ReturnType<typeof setTimeout> | undefined {
  return ms > timerMaxMs ? undefined : setTimeout(done, Math.max(0, ms));
}
