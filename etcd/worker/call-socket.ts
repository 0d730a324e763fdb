/**
 * Serves any /v3 call except watch over a WebSocket, as etcd's gateway does. Each incoming message
 * is a request body, and each line of the response is sent as a message. A keep-alive accepts any
 * number of messages. Other calls accept one, and the socket closes after the response.
 */

import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import type { RequestRuntime } from '../../src/router/env.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { ClientSocket, unreadLimitReason } from '../../src/router/http/client-socket.ts';
import { badStreamBody } from '../../src/router/http/errors.ts';
import { decodeText } from '../../src/router/http/json-text.ts';
import { offeredProtocols, upgradeResponse } from '../../src/router/http/web-socket.ts';
import { JsonPayload, type Payload } from './format.ts';

/**
 * Serves one message. The Request has the client's credentials and is aborted when the socket
 * closes.
 */
export type Serve = (payload: Payload, request: Request) => Promise<Response>;

/**
 * Limits on the number and the total size of queued messages. The size limit is the same as for a
 * body.
 */
const waitingMax = 1_000;
const waitingBytesMax = 4 * maxMessageBytes;

export function serveCallSocket(
  request: Request,
  takesMany: boolean,
  abort: RequestRuntime['abort'],
  grantEndsMs: number | undefined,
  serve: Serve,
): Response {
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  new CallSocket(server, request, takesMany, abort, grantEndsMs, serve);
  return upgradeResponse(client, offeredProtocols(request)[0]);
}

class CallSocket {
  private readonly client: ClientSocket;
  private readonly baseRequest: Request;
  private readonly takesMany: boolean;
  private readonly serve: Serve;
  private readonly abortController = new AbortController();
  private queue: Promise<void> = Promise.resolve();
  private waiting = 0;
  private waitingBytes = 0;
  private received = 0;

  constructor(
    socket: WebSocket,
    request: Request,
    takesMany: boolean,
    abort: RequestRuntime['abort'],
    grantEndsMs: number | undefined,
    serve: Serve,
  ) {
    // Copied from the upgrade request, which carries more about the client than its headers.
    this.baseRequest = new Request(request, {
      method: 'POST',
      signal: this.abortController.signal,
    });
    this.takesMany = takesMany;
    this.serve = serve;
    this.client = new ClientSocket(socket, abort, this, grantEndsMs);
  }

  gone(): void {
    this.abortController.abort();
  }

  *onMessage(data: string | ArrayBuffer): Generator<void, void> {
    yield;
    // As in etcd, a call that has received its request ignores further messages.
    if (this.received > 0 && !this.takesMany) return;
    this.received += 1;
    this.waiting += 1;
    const size = typeof data === 'string' ? data.length : data.byteLength;
    this.waitingBytes += size;
    if (this.waitingBytes > waitingBytesMax) this.client.close('tooMuch', 'message too large');
    else if (this.waiting > waitingMax)
      this.client.close('tryAgainLater', 'too many pending requests');
    else this.queue = this.queue.then(() => this.serveMessage(data, size));
  }

  private async serveMessage(data: string | ArrayBuffer, size: number): Promise<void> {
    if (this.abortController.signal.aborted) return;
    try {
      const text = typeof data === 'string' ? data : decodeText(new Uint8Array(data));
      const response = await this.serve(new JsonPayload(text), this.baseRequest);
      await this.forward(response);
      this.waiting -= 1;
      this.waitingBytes -= size;
      if (!this.takesMany || response.status >= 400) this.client.close('done', '');
    } catch (error) {
      if (!(error instanceof BadMessage)) console.error(error);
      this.client.bounded.sendAnyway(
        badStreamBody(error instanceof BadMessage ? error.message : 'internal error'),
      );
      this.client.close('notUnderstood', 'invalid message');
    }
  }

  /** Sends each line of the response as it arrives. */
  private async forward({ body }: Response): Promise<void> {
    if (body === null) return;
    let rest = '';
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    const cancel = () => void reader.cancel().catch(() => {});
    this.abortController.signal.addEventListener('abort', cancel, { once: true });
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const lines = (rest + value).split('\n');
      rest = lines.pop() ?? '';
      for (const line of lines) this.sendLine(line);
    }
    this.abortController.signal.removeEventListener('abort', cancel);
    this.sendLine(rest);
  }

  private sendLine(line: string): void {
    if (line === '' || this.client.bounded.send(line)) return;
    this.client.close('tryAgainLater', unreadLimitReason);
  }
}
