/**
 * Relays between a socket of the gRPC bridge and a socket of a member. The sessions of all watch
 * streams live in the bridge (etcd/node/bridge/watches/shared-watches.ts). The Worker adds the caller's
 * credentials, and finds another member after a failure.
 */
import { type WatchAsk, WatchAskSchema } from '../../src/common/gen/watch_pb.js';
import { tryDecode } from '../../src/common/protocol/encoding/try-decode.ts';
import { sharedWatch } from '../../src/common/protocol/encoding/watch-protocols.ts';
import { type ConnectionOptions, MemberConnection } from '../../src/group/watch/connection.ts';
import type { RequestRuntime } from '../../src/router/env.ts';
import { ClientSocket } from '../../src/router/http/client-socket.ts';
import { streamError } from '../../src/router/http/errors.ts';
import { type StreamEnd, trackEnd } from '../../src/router/http/stream-ends.ts';
import { upgradeResponse } from '../../src/router/http/web-socket.ts';
import { streamRequestsMax } from './stream-body.ts';

export function serveSharedWatches(
  options: ConnectionOptions,
  abort: RequestRuntime['abort'],
): Response {
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  const { ended } = new SharedWatchRelay(server, options, abort);
  return trackEnd(upgradeResponse(client, sharedWatch.protocol), ended);
}

class SharedWatchRelay {
  readonly ended: Promise<StreamEnd>;
  private readonly end: (outcome: StreamEnd) => void;
  private readonly client: ClientSocket;
  private readonly member: MemberConnection;
  private readonly hidesHistory: boolean;
  private state: 'opening' | 'open' | 'lost' = 'opening';
  /** Requests that arrived before the member connection was open. */
  private queued: WatchAsk[] = [];

  constructor(socket: WebSocket, options: ConnectionOptions, abort: RequestRuntime['abort']) {
    const { promise, resolve } = Promise.withResolvers<StreamEnd>();
    this.ended = promise;
    this.end = resolve;
    this.hidesHistory = options.credentials.hidesHistory === true;
    this.client = new ClientSocket(socket, abort, this, options.credentials.grantEndsMs);
    this.member = new MemberConnection(options, {
      opened: () => {
        this.state = 'open';
        for (const request of this.queued.splice(0)) this.sendToMember(request);
      },
      received: (message) => this.sendToClient(message),
      lost: () => this.lose(),
      failed: (cause) => {
        if (cause === 'noLeader') this.client.bounded.sendAnyway(streamError('NoLeader').trimEnd());
        const reason =
          cause === 'noLeader' ? 'no leader' : 'no member is available to serve watches';
        this.client.close('tryAgainLater', reason);
      },
    });
    this.member.open();
  }

  *onMessage(data: string | ArrayBuffer): Generator<void, void> {
    yield;
    if (data === sharedWatch.again) {
      this.state = 'opening';
      this.member.open();
    } else if (typeof data === 'string') this.client.bounded.returned(data);
    // Requests for a lost member are dropped, because the bridge sends them again.
    else if (this.state !== 'lost') this.handleRequest(new Uint8Array(data));
  }

  gone(): void {
    this.member.close();
    this.end('gone');
  }

  private handleRequest(data: Uint8Array): void {
    const request = tryDecode(WatchAskSchema, data, { readUnknownFields: false });
    if (request === null) this.client.close('notUnderstood', 'invalid message');
    else if (this.state === 'open') this.sendToMember(request);
    else if (this.queued.push(request) > streamRequestsMax)
      this.client.close('tryAgainLater', 'too many pending requests');
  }

  private sendToMember({ ask: request, stream }: WatchAsk): void {
    // Only a new watch is checked for hidden history, and this client could claim to resume one.
    if (this.hidesHistory && request.case === 'create') request.value.isNew = true;
    this.member.send(request, stream);
  }

  /**
   * If the bridge falls behind, the member connection is dropped. The bridge resumes from history
   * once it has read everything that was sent.
   */
  private sendToClient(message: Uint8Array): void {
    const { bounded } = this.client;
    const receipt = bounded.receiptWith(message.length);
    if (!bounded.send(message)) {
      this.member.leave();
      this.lose();
    } else if (receipt !== null) bounded.sendAnyway(receipt);
  }

  private lose(): void {
    this.state = 'lost';
    this.client.bounded.sendAnyway(sharedWatch.lost);
  }
}
