/**
 * Relays HTTP to the service, so that one port serves both gRPC and HTTP. HTTP/1.1 is relayed byte
 * for byte unless it is framed (framed-relay.ts), and HTTP/2 request by request, because workerd does not support it.
 */

import { writeSync } from 'node:fs';
import {
  Agent,
  type ClientRequest,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
  request as requestHttp1,
} from 'node:http';
import { constants, type ServerHttp2Session, type ServerHttp2Stream } from 'node:http2';
import type { NetConnectOpts, Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import { hostOf } from '../../../../cli/system/host.ts';
import { NoFiles } from '../../../../src/common/protocol/not-sent.ts';
import { type Connection, connectionOf } from '../common/call-context.ts';
import { admittedBy, type FileUse, unlimitedFiles } from '../common/local-server.ts';
import type { SessionHandlers } from '../grpc/sessions.ts';
import type { Target } from '../upstream/types.ts';
import { closeGracefully, ServiceSocket } from './early-response.ts';
import { type ClassifiedRequest, classify, refusalOf } from './full-node.ts';
import { respondOnStream } from './pages.ts';

export type ServiceAddress = Pick<Target, 'url' | 'socketPath' | 'files'>;

/** TCP keep-alive probes an idle client after this time. */
export const probeMs = 60_000;
/** Less than the 15 s after which workerd closes an idle connection. */
const idleMsMax = 5_000;
/**
 * Workerd reads this much of a body after it has refused the request. Then it closes the
 * connection, and the refusal may be lost.
 */
const refusedBytesMax = 64 * 1024;
/** The request lines of the calls that wait in a queue until their client disconnects. */
const queuedCall = /^POST \S*\/v3\w*\/(?:lock\/lock|election\/campaign)[ ?]/;
const requestLineBytesMax = 256;
/** A client that has only closed its side gets the response to such a call if it comes within this time. */
const halfClosedMs = 1_000;
/** All connections read the service's responses into this buffer, so a read allocates nothing. */
const readBuffer = Buffer.alloc(64 * 1024);

function addressOf({ url, socketPath }: ServiceAddress): NetConnectOpts {
  const { hostname, port } = new URL(url);
  const host = hostOf({ hostname });
  return socketPath === undefined ? { host, port: Number(port) } : { path: socketPath };
}

/** `received` is what has already been read from the client. */
export type ByteRelay = (client: Socket, keepOpen: () => void, received?: Buffer) => void;

/** `whenFull` gets the clients for which the service has no files. */
export function relayTo(
  service: ServiceAddress,
  whenFull: (client: Socket) => void = (client) => client.destroy(),
): ByteRelay {
  const address = addressOf(service);
  const { files = unlimitedFiles } = service;
  return (client, keepOpen, received = Buffer.alloc(0)) => {
    client.pause();
    const open = () => {
      keepOpen();
      return relayBytes(client.resume(), address, received);
    };
    files.connect('lasting', open).catch(() => {
      if (!client.readable) return client.destroy();
      client.unshift(received);
      return whenFull(client.resume());
    });
  };
}

/** Returns the connection to the service. */
function relayBytes(client: Socket, address: NetConnectOpts, received: Buffer): Socket {
  client.setKeepAlive(true, probeMs);
  // A client may close its side after its request and still wait for the response.
  client.allowHalfOpen = true;
  const callback = (bytes: number) => write(client, readBuffer.subarray(0, bytes));
  const options = { allowHalfOpen: false, onread: { buffer: readBuffer, callback } };
  const service = new ServiceSocket(options).setNoDelay().connect(address);
  let isQueued = false;
  const onData = (chunk: Buffer) => {
    if (startsWithMethod(chunk))
      isQueued = queuedCall.test(chunk.toString('latin1', 0, requestLineBytesMax));
    if (service.writable && !write(service, chunk)) client.pause();
  };
  client.on('data', onData);
  if (received.length > 0) onData(received);
  client.on('drain', () => service.resume());
  // Over TCP, workerd notices only a reset (agent.ts).
  const abort = () =>
    isQueued && 'port' in address && !service.destroyed
      ? service.resetAndDestroy()
      : service.destroy();
  const onEnd = () => (isQueued ? setTimeout(abort, halfClosedMs).unref() : service.end());
  if (client.readableEnded) onEnd();
  else client.on('end', onEnd);
  client.on('close', abort);
  service.on('drain', () => client.resume());
  service.on('close', () => closeGracefully(client));
  // The event `close` follows.
  for (const socket of [client, service]) socket.on('error', () => {});
  return client.destroyed ? service.destroy() : service;
}

/** A JSON body never starts with a capital letter. */
const startsWithMethod = ([first = 0]: Buffer) => first >= 0x41 && first <= 0x5a;

/** Like `socket.write`, but the caller may reuse `bytes` at once. */
export function write(socket: Socket, bytes: Buffer): boolean {
  const written = writeDirectly(socket, bytes);
  return written === bytes.length || socket.write(new Uint8Array(bytes.subarray(written)));
}

/**
 * Writes as much as the kernel accepts without Node's stream layer, and returns the number of bytes.
 * Only an idle, unencrypted socket allows that. On Windows, sockets have no file descriptor.
 */
function writeDirectly(socket: Socket, bytes: Buffer): number {
  const isIdle = socket.writable && !socket.connecting && socket.writableLength === 0;
  if (!isIdle || socket instanceof TLSSocket) return 0;
  const fd = (socket as { _handle?: { fd?: number } })._handle?.fd ?? -1;
  try {
    return fd < 0 ? 0 : writeSync(fd, bytes, 0, bytes.length);
  } catch {
    // The kernel's buffer is full, or the connection is broken. The stream handles both.
    return 0;
  }
}

type Agents = (use: FileUse) => Agent;

const idleSocketOf = ({ freeSockets }: Agent) =>
  Object.values(freeSockets)[0]?.findLast(({ destroyed }) => !destroyed);

/**
 * A request takes any idle connection before it opens one. On a full node, those of other uses may belong to
 * the reserve, so a watch gets none of them.
 */
export function agentsFor(service: ServiceAddress): Agents {
  const open = () => new ServiceSocket().setNoDelay().connect(addressOf(service));
  const agentFor = (use: FileUse) => {
    const agent = new Agent({ keepAlive: true, timeout: idleMsMax });
    agent.createConnection = admittedBy(service.files ?? unlimitedFiles, use, open) as never;
    const keep = agent.keepSocketAlive.bind(agent);
    if (use === 'vital') agent.keepSocketAlive = (socket) => !service.files?.isFull && keep(socket);
    return agent;
  };
  const agents = {
    lasting: agentFor('lasting'),
    brief: agentFor('brief'),
    vital: agentFor('vital'),
  };
  return (use) => {
    if (use === 'lasting' && service.files?.isFull) return agents.lasting;
    const ready = [agents[use], agents.lasting, agents.brief].find(idleSocketOf);
    // A vital connection may date from a time when the node was full, so it is replaced instead.
    if (!ready) idleSocketOf(agents.vital)?.destroy();
    return ready ?? agents[use];
  };
}

/** Returns the headers to send in place of a client's. */
export type Certify = (headers: IncomingHttpHeaders, from: Connection) => IncomingHttpHeaders;

/** Relays HTTP/2 requests. Bodies are streamed in both directions with backpressure. */
export function relayRequests(
  service: ServiceAddress,
  certify?: Certify,
): SessionHandlers['other'] {
  const agents = agentsFor(service);
  return (stream, clientHeaders) => {
    const {
      ':method': method = '',
      ':path': path = '',
      ':authority': host = clientHeaders.host,
    } = clientHeaders;
    const withHost = { ...clientHeaders, ...(host && { host }) };
    const headers =
      certify?.(withHost, connectionOf(stream.session as ServerHttp2Session)) ?? withHost;
    classify({ method, path, headers }, stream.endAfterHeaders ? null : stream, (request) => {
      if (!stream.closed && !stream.destroyed)
        relayStream(agents, stream, request, service.socketPath === undefined);
    });
  };
}

function relayStream(
  agents: Agents,
  stream: ServerHttp2Stream,
  classified: ClassifiedRequest,
  isTcp: boolean,
): void {
  const fail = (error: Error) => {
    // Without a response the outcome is unknown, as on a connection that breaks.
    if (!(error instanceof NoFiles)) return stream.close(constants.NGHTTP2_INTERNAL_ERROR);
    const refusal = refusalOf(classified.path);
    respondOnStream(stream, { ...refusal.headers, ':status': refusal.status }, refusal.body);
  };
  const request = forward(agents, classified, () => {
    if (!stream.closed) stream.additionalHeaders({ ':status': 100 });
  });
  if (request instanceof Error) {
    respondOnStream(stream, { ':status': 400 }, `${request.message}\n`);
    return;
  }
  const abort = () => {
    // Plain workerd notices only a reset (agent.ts).
    if (isTcp) request.socket?.resetAndDestroy();
    request.destroy();
  };
  stream.once('close', abort);
  request.on('error', fail);
  request.on('response', (response) => {
    // The connection may be reset after a complete response. An incomplete one fails by itself.
    request.off('error', fail).on('error', () => {});
    response.on('error', fail);
    response.on('end', () => {
      stream.off('close', abort);
      // The service responded without reading the whole body.
      if (!request.writableFinished) request.destroy();
    });
    const status = { ':status': response.statusCode };
    respondOnStream(stream, { ...endToEndHeaders(response.headers), ...status }, response);
  });
}

/**
 * `sendContinue` is called for a client that expects status 100. Returns an error if the request
 * cannot be forwarded.
 */
export function forward(
  agents: Agents,
  { method, path, headers, body, use }: ClassifiedRequest,
  sendContinue: () => void,
): ClientRequest | Error {
  const { 'content-length': length, expect } = headers;
  const expectsContinue =
    body !== null && (!(Number(length) <= refusedBytesMax) || Boolean(expect));
  const all = endToEndHeaders(headers);
  if (expectsContinue) all.expect = '100-continue';
  // Node would send the body of a GET or DELETE without framing, and the service would read it as another request.
  if (body !== null && length === undefined) all['transfer-encoding'] = 'chunked';
  if (body === null && Number(length) > 0) return new Error('the request lacks its body');
  try {
    if (method === 'CONNECT') throw new Error('CONNECT is not supported');
    const request = requestHttp1({ agent: agents(use), method, path, headers: all });
    if (body === null) request.end();
    else if (!expectsContinue) body.pipe(request);
    else {
      body.pause();
      request.once('continue', () => {
        if (expect !== undefined) sendContinue();
        body.pipe(request);
      });
    }
    return request;
  } catch (error) {
    return error as Error;
  }
}

/** Hop-by-hop headers, which HTTP/2 does not allow. */
const hopByHopHeaders: ReadonlySet<string> = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'transfer-encoding',
  'upgrade',
  'te',
  'http2-settings',
  'expect',
]);

export function endToEndHeaders(headers: IncomingHttpHeaders): OutgoingHttpHeaders {
  const all = Object.entries(headers);
  return Object.fromEntries(
    all.filter(([name]) => !name.startsWith(':') && !hopByHopHeaders.has(name)),
  );
}
