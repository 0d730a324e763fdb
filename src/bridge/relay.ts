/**
 * Hands HTTP on to the service, so that one port has both: HTTP/1.1 byte for byte, and HTTP/2
 * request by request, because workerd does not speak it.
 */
import {
  Agent,
  type ClientRequest,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  request as requestHttp1,
} from 'node:http';
import { constants, type ServerHttp2Stream } from 'node:http2';
import { connect, type NetConnectOpts } from 'node:net';
import { pipeline } from 'node:stream';
import type { Handlers } from './connections.ts';
import { answerStream } from './pages.ts';
import type { SessionHandlers } from './sessions.ts';
import type { Target } from './upstream.ts';

type Place = Pick<Target, 'url' | 'socketPath'>;

/** A silent client is probed after so long. */
const probeMs = 60_000;
/** Less than the 15 s after which workerd closes an idle connection. */
const idleMsMax = 5_000;
/**
 * Workerd reads so much of a body after it has refused the request. Then it closes the connection,
 * and the refusal may be lost.
 */
const refusedBytesMax = 64 * 1024;

function addressOf({ url, socketPath }: Place): NetConnectOpts {
  const { hostname, port } = new URL(url);
  const host = hostname.replace(/^\[|\]$/g, '');
  return socketPath === undefined
    ? { host, port: Number(port), noDelay: true }
    : { path: socketPath };
}

export function relayTo(service: Place): Handlers['http1'] {
  const address = addressOf(service);
  return (client, stays) => {
    stays();
    client.setKeepAlive(true, probeMs);
    // A client may close its side after its request and still wait for the answer.
    client.allowHalfOpen = true;
    // Two pipelines and TLS have more listeners than the ten from which Node warns of a leak.
    client.setMaxListeners(0);
    const service = connect({ ...address, allowHalfOpen: true });
    // The end of one side is passed on to the other; a failure destroys both.
    pipeline(client, service, () => {});
    pipeline(service, client, () => {});
  };
}

/** Bodies flow in both directions as fast as their reader takes them. */
export function relayRequests(service: Place): SessionHandlers['other'] {
  const agent = new Agent({ keepAlive: true, timeout: idleMsMax });
  agent.createConnection = () => connect(addressOf(service));
  return (stream, headers) => {
    // Without an answer the outcome is unknown, as on a connection that breaks.
    const fail = () => stream.close(constants.NGHTTP2_INTERNAL_ERROR);
    const request = begin(agent, stream, headers);
    if (request === null) return;
    const giveUp = () => {
      // Plain workerd notices nothing less (connecting.ts).
      if (service.socketPath === undefined) request.socket?.resetAndDestroy();
      request.destroy();
    };
    stream.once('close', giveUp);
    request.on('error', fail);
    request.on('response', (response) => {
      response.on('error', fail);
      response.on('end', () => {
        stream.off('close', giveUp);
        // The service did not want the whole body.
        if (!request.writableFinished) request.destroy();
      });
      const status = { ':status': response.statusCode };
      answerStream(stream, { ...endToEnd(response.headers), ...status }, response);
    });
  };
}

/** Null: the request cannot be passed on, and its client has been told. */
function begin(
  agent: Agent,
  stream: ServerHttp2Stream,
  headers: IncomingHttpHeaders,
): ClientRequest | null {
  const { ':method': method, ':path': path, ':authority': host = headers.host } = headers;
  const { 'content-length': length = Number.POSITIVE_INFINITY, expect } = headers;
  const asks = !stream.endAfterHeaders && (Number(length) > refusedBytesMax || Boolean(expect));
  const own = { ...(host && { host }), ...(asks && { expect: '100-continue' }) };
  try {
    if (method === 'CONNECT') throw new Error('CONNECT is not supported');
    const all = { ...endToEnd(headers), ...own };
    const request = requestHttp1({ agent, method, path, headers: all } as object);
    if (stream.endAfterHeaders) request.end();
    else if (!asks) stream.pipe(request);
    else {
      stream.pause();
      request.once('continue', () => {
        if (expect !== undefined && !stream.closed) stream.additionalHeaders({ ':status': 100 });
        stream.pipe(request);
      });
    }
    return request;
  } catch (error) {
    answerStream(stream, { ':status': 400 }, `${(error as Error).message}\n`);
    return null;
  }
}

/** Headers about one connection, which HTTP/2 does not have. */
const ofConnection: ReadonlySet<string> = new Set([
  ...['connection', 'keep-alive', 'proxy-connection', 'transfer-encoding', 'upgrade', 'te'],
  ...['http2-settings', 'expect'],
]);

function endToEnd(headers: IncomingHttpHeaders): OutgoingHttpHeaders {
  const all = Object.entries(headers);
  return Object.fromEntries(
    all.filter(([name]) => !name.startsWith(':') && !ofConnection.has(name)),
  );
}
