/**
 * /v3/watch as a WebSocket. As in etcd, messages are JSON values in both directions. With the
 * subprotocol `protobuf` each binary message has one request or response. With `protobuf-receipts`
 * the responses also come at the client's pace, and the bridge has a socket for many streams
 * (etcd/node/bridge/README.md).
 */

import {
  type WatchRequest,
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { pacedWatch, sharedWatch } from '../../src/common/protocol/encoding/watch-protocols.ts';
import { maxMessageBytes } from '../../src/common/protocol/limits.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { WatchSession } from '../../src/group/watch/session.ts';
import { credentialsOf } from '../../src/router/auth/credentials.ts';
import type { RequestRuntime, RouterEnv } from '../../src/router/env.ts';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { ClientSocket, unreadLimitReason } from '../../src/router/http/client-socket.ts';
import { badStreamBody, streamError } from '../../src/router/http/errors.ts';
import { decodeText } from '../../src/router/http/json-text.ts';
import type { Site } from '../../src/router/http/path.ts';
import { type StreamEnd, trackEnd } from '../../src/router/http/stream-ends.ts';
import {
  offeredProtocols,
  PacedSocket,
  upgradeResponse,
} from '../../src/router/http/web-socket.ts';
import { EtcdWatchStream } from '../../src/watch/etcd-stream.ts';
import { JsonPayload, ProtobufPayload, protobufFormat } from './format.ts';
import { prefersNearest, requiresLeader } from './request.ts';
import { serveSharedWatches } from './shared-watch.ts';
import { streamRequestsMax } from './stream-body.ts';
import { notifyEveryMs } from './watch-interval.ts';
import { watchText } from './watch-text.ts';

const protobufProtocol = 'protobuf';

interface Codec {
  /** Throws BadMessage for a malformed request, after yielding those before it. */
  read(data: string | ArrayBuffer): Iterable<WatchRequest>;
  write(response: WatchResponse): string | Uint8Array;
}

const jsonCodec: Codec = {
  *read(data) {
    const text = typeof data === 'string' ? data : decodeText(new Uint8Array(data));
    if (text.length > maxMessageBytes) throw new BadMessage('message larger than max');
    let left = streamRequestsMax;
    for (const payload of new JsonPayload(text).messages()) {
      if (left-- === 0)
        throw new BadMessage(`more than ${streamRequestsMax} requests in a message`);
      yield payload.message(WatchRequestSchema);
    }
  },
  write: watchText,
};

const protobufCodec: Codec = {
  read(data) {
    if (typeof data === 'string') throw new BadMessage('requests must be binary messages');
    if (data.byteLength > maxMessageBytes) throw new BadMessage('message larger than max');
    return [new ProtobufPayload(new Uint8Array(data)).message(WatchRequestSchema)];
  },
  write: (response) => protobufFormat.encode(WatchResponseSchema, response) as Uint8Array,
};

type Subprotocol = 'json' | typeof protobufProtocol | typeof pacedWatch.protocol;

export function serveWatchSocket(
  request: Request,
  env: RouterEnv,
  tenant: TenantId,
  site: Site,
  abort: RequestRuntime['abort'],
): Response {
  const names = offeredProtocols(request);
  const credentials = credentialsOf(request, env, site);
  const options = {
    env,
    tenant,
    credentials,
    newWatchesUntilMs: credentials.tokenExpiresMs,
    requireLeader: requiresLeader(request),
    preferNearest: prefersNearest(request),
  };
  if (names.includes(sharedWatch.protocol)) return serveSharedWatches(options, abort);
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  const binary = ([pacedWatch.protocol, protobufProtocol] as const).find((name) =>
    names.includes(name),
  );
  const session = new WatchSession(options);
  const end = serve(
    server,
    session,
    binary ?? 'json',
    notifyEveryMs(request),
    abort,
    credentials.grantEndsMs,
  );
  return trackEnd(upgradeResponse(client, binary ?? names[0]), end);
}

/** Resolves when the stream is over. */
function serve(
  server: WebSocket,
  session: WatchSession,
  subprotocol: Subprotocol,
  notifyMs: number,
  abort: RequestRuntime['abort'],
  grantEndsMs: number | undefined,
): Promise<StreamEnd> {
  const codec = subprotocol === 'json' ? jsonCodec : protobufCodec;
  const stream = new EtcdWatchStream(session);
  const ticker = setInterval(() => stream.tick(), notifyMs);
  const end = Promise.withResolvers<StreamEnd>();
  const paced =
    subprotocol === pacedWatch.protocol ? new PacedSocket(server, pacedWatch.windowBytes) : null;
  /** The number of messages since the last response. Their responses are held in memory. */
  let pendingRequests = 0;
  const gone = () => {
    clearInterval(ticker);
    session.close();
    paced?.gone();
    end.resolve('gone');
  };
  function* onMessage(data: string | ArrayBuffer): Generator<void, void> {
    yield;
    if (paced && typeof data === 'string') {
      paced.returned(data);
      return;
    }
    pendingRequests += 1;
    if (pendingRequests > streamRequestsMax) {
      client.close('tryAgainLater', 'too many pending requests');
      return;
    }
    try {
      for (const watchRequest of codec.read(data)) {
        stream.handleRequest(watchRequest);
        yield;
      }
    } catch (error) {
      if (!(error instanceof BadMessage)) throw error;
      // etcd responds and closes the connection if this was the first message. After a later one it
      // silently stops reading.
      bounded.sendAnyway(badStreamBody(error.message));
      client.close('notUnderstood', error.message.slice(0, 100));
    }
  }
  const closed = () => paced?.closed();
  const client = new ClientSocket(server, abort, { onMessage, gone, closed }, grantEndsMs);
  const { bounded } = client;
  void paced?.cutOff.then(() => client.cutOff('the client did not close the connection'));
  const run = async () => {
    for await (const message of session) {
      if (message.type === 'noLeader') {
        bounded.sendAnyway(streamError('NoLeader').trimEnd());
        client.close('tryAgainLater', 'no leader');
        return;
      }
      for (const response of stream.responses(message)) {
        const data = codec.write(response);
        const isSent = paced ? await paced.send(data) : bounded.send(data);
        pendingRequests = 0;
        if (isSent) continue;
        client.close('tryAgainLater', unreadLimitReason);
        return;
      }
    }
    if (session.setupAdvice)
      bounded.sendAnyway(streamError('Misconfigured', session.setupAdvice).trimEnd());
    client.close('tryAgainLater', 'no member is available to serve watches');
  };
  void run().catch((error: unknown) => {
    // Only a bug gets here. A client with an open socket would wait for ever.
    console.error(error);
    client.close('failed', 'internal error');
  });
  return end.promise;
}
