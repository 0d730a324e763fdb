/**
 * /v3/batch as a WebSocket, for a bridge that runs next to its service. Each message is a
 * BatchRequest, and its results are sent as BatchAnswers. Calls are numbered from the first one on
 * the socket.
 */

import { encodeResponses } from '../../src/common/protocol/encoding/batch-messages.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { isDeleted } from '../../src/group/group.ts';
import { RequestTimer } from '../../src/group/request-timer.ts';
import type { RequestRuntime } from '../../src/router/env.ts';
import { ClientSocket, unreadLimitReason } from '../../src/router/http/client-socket.ts';
import { upgradeResponse } from '../../src/router/http/web-socket.ts';
import { beginBatch, nextTenantOf, type ServeOne } from './batch.ts';
import { ProtobufPayload } from './format.ts';
import type { GatewayCall } from './request.ts';

type SocketContext = Omit<GatewayCall, 'payload' | 'deadline'>;

export function serveBatchSocket(
  context: SocketContext,
  abort: RequestRuntime['abort'],
  serve: ServeOne,
): Response {
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  new BatchSocket(server, context, abort, serve);
  return upgradeResponse(client, undefined);
}

class BatchSocket {
  private readonly client: ClientSocket;
  private context: SocketContext;
  private readonly serve: ServeOne;
  private calls = 0;
  private batchesInProgress = 0;
  private hasLostName = false;

  constructor(
    socket: WebSocket,
    context: SocketContext,
    abort: RequestRuntime['abort'],
    serve: ServeOne,
  ) {
    this.context = { ...context, timer: new RequestTimer({ isShared: true }) };
    this.serve = serve;
    this.client = new ClientSocket(socket, abort, this, context.credentials.grantEndsMs);
  }

  *onMessage(data: string | ArrayBuffer): Generator<void, void> {
    yield;
    if (typeof data === 'string') this.client.bounded.returned(data);
    else void this.serveMessage(new ProtobufPayload(new Uint8Array(data)));
  }

  private async serveMessage(payload: ProtobufPayload): Promise<void> {
    const batchCall = { ...this.context, payload, deadline: startDeadline(null, steadyMs()) };
    const batch = beginBatch(batchCall, this.serve);
    if (batch instanceof Response) {
      this.client.close('notUnderstood', 'invalid batch');
      return;
    }
    const first = this.calls;
    this.calls += batch.count;
    this.batchesInProgress += 1;
    for await (const results of batch.groups) {
      const renumbered = results.map((result) => ({
        ...result,
        call: (first + result.call) >>> 0,
      }));
      const message = encodeResponses(renumbered);
      const { bounded } = this.client;
      const receipt = bounded.receiptWith(message.length);
      if (!bounded.send(message)) this.client.close('tryAgainLater', unreadLimitReason);
      else if (receipt !== null) bounded.sendAnyway(receipt);
      batch.release(results);
    }
    this.batchesInProgress -= 1;
    if (isDeleted(batchCall.tenant)) {
      const tenant = await nextTenantOf(batchCall);
      if (typeof tenant === 'string') this.context = { ...this.context, tenant };
      this.hasLostName ||= tenant === null;
    }
    // Closing earlier would leave the outcomes of other calls unknown.
    if (this.hasLostName && this.batchesInProgress === 0)
      this.client.close('tryAgainLater', 'another tenant has this name now; connect again');
  }
}
