/**
 * Adds the limits that grpc-js lacks for HTTP/2 connections. They cover endless pings, deadlines
 * beyond the range of its timers, requests that are not gRPC, and the totals of all connections
 * (admission.ts).
 */
import {
  constants,
  type Http2Server,
  type IncomingHttpHeaders,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Server } from '@grpc/grpc-js';
import { maxMessageBytes } from '../../../../src/common/protocol/limits.ts';
import type { RefusalReason } from '../metrics.ts';
import type { AdmissionControl } from './admission.ts';
import { adjustTimeout } from './timeouts.ts';
import { UnaryCall, type UnaryRpc } from './unary-calls.ts';

/** This matches gRPC's Go servers. */
const strikesMax = 2;
/**
 * How many calls a connection may cancel. By default Node closes a connection that resets 1,000
 * streams at once or 33 a second, or whose 100 new calls arrive before their predecessors are gone.
 * Other calls on it would then have an unknown outcome. gRPC's servers in Go have no such limit.
 * Here half of a connection's calls may be cancelled at once, and then 1,000 a second, because each
 * costs memory until it is cleaned up.
 */
export const cancellationLimits = {
  streamResetBurst: 5_000,
  streamResetRate: 1_000,
  maxSessionRejectedStreams: 2 ** 32 - 1,
};

/**
 * The flow-control window. The largest request fits, so it takes one round trip from any distance.
 * Bytes count when they arrive (admission.ts), whether they are read or not.
 */
export const windowBytes = { stream: maxMessageBytes, connection: 4 * maxMessageBytes };

export interface SessionHandlers {
  /** The unary RPCs, by `:path`. grpc-js serves all others. */
  readonly unary: ReadonlyMap<string, UnaryRpc>;
  /** Serves requests that are not gRPC. */
  readonly other: (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void;
  readonly refused: (reason: RefusalReason, client: string | undefined, why: string) => void;
}

/**
 * `server` must have a single injector, whose HTTP/2 server is not accessible otherwise.
 * `minTimeMs` is the minimum time between pings of a client without a call.
 */
export function watchSessions(
  server: Server,
  admission: AdmissionControl,
  minTimeMs: number,
  { unary, other, refused }: SessionHandlers,
): void {
  const [http2] = (
    server as unknown as { http2Servers: Map<Http2Server, unknown> }
  ).http2Servers.keys();
  if (http2 === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its HTTP/2 server');
  http2.on('session', (session) => {
    session.setLocalWindowSize(windowBytes.connection);
    countPings(session, minTimeMs, () => {
      refused('pings', session.socket.remoteAddress, 'too many pings');
      session.goaway(constants.NGHTTP2_ENHANCE_YOUR_CALM, 0, Buffer.from('too_many_pings'));
      session.destroy();
    });
  });
  const [serve] = http2.listeners('stream') as unknown as StreamListener[];
  if (serve === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its stream listener');
  http2.removeAllListeners('stream');
  http2.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    // A stream that closes with a code emits an error. Only the code that serves the stream cares.
    stream.on('error', () => {});
    const path = headers[':path'] ?? '';
    const isGrpc = headers['content-type']?.startsWith('application/grpc') ?? false;
    const rpc = isGrpc ? unary.get(path) : undefined;
    if (isGrpc && rpc === undefined) admission.take(stream, headers);
    else admission.admit(stream);
    // The stream is closed if the client reset it with its first bytes, or if there were too many.
    // Responding would throw.
    if (stream.closed || stream.destroyed) return;
    if (rpc !== undefined) {
      new UnaryCall(stream, headers, rpc, admission);
      return;
    }
    if (!isGrpc) {
      admission.countUnread(stream);
      other(stream, headers);
      return;
    }
    adjustTimeout(headers);
    serve(stream, headers);
  });
}

type StreamListener = (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => void;

/**
 * A client pings to check the connection, and Go's clients also to measure it when they receive
 * data. So pings count only while no call is in progress, and a new call resets the count.
 */
function countPings(session: ServerHttp2Session, minTimeMs: number, tooMany: () => void): void {
  let activeCalls = 0;
  let strikes = 0;
  let last = Number.NEGATIVE_INFINITY;
  const endCall = () => {
    activeCalls -= 1;
  };
  session.on('stream', (stream) => {
    activeCalls += 1;
    strikes = 0;
    stream.on('close', endCall);
  });
  session.on('ping', () => {
    const now = performance.now();
    if (activeCalls === 0 && now - last < minTimeMs) strikes += 1;
    last = now;
    if (strikes > strikesMax && !session.destroyed) tooMany();
  });
}
