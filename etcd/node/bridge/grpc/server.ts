/**
 * The gRPC server for every RPC of etcd v3. grpc-js serves the streaming RPCs, and unary-calls.ts
 * the others.
 */
import type { ServerOptions } from 'node:http2';
import type { DescMethod } from '@bufbuild/protobuf';
import {
  type handleBidiStreamingCall,
  type handleServerStreamingCall,
  type MethodDefinition,
  Server,
  type UntypedHandleCall,
  type UntypedServiceImplementation,
} from '@grpc/grpc-js';
import { nameOf, type Rpc, rpcs } from '../../../../src/common/etcd/rpcs.ts';
import { Health } from '../../../../src/common/gen/health_pb.js';
import { check, watchHealth } from '../handlers/health.ts';
import { keepAliveHandler } from '../handlers/keep-alives.ts';
import { Logins, loginPath } from '../handlers/logins.ts';
import { keptBytesMax, Ranges, rangeBytesMax } from '../handlers/ranges.ts';
import { ResponseLimiter, rangePath, responseLimits } from '../handlers/response-limiter.ts';
import type { Metrics } from '../metrics.ts';
import { UpstreamBatches } from '../upstream/batches.ts';
import type { Upstream } from '../upstream/upstream.ts';
import { watchHandler } from '../watches/watches.ts';
import type { AdmissionControl } from './admission.ts';
import { refuseBadFrames, streamOf } from './frames.ts';
import { countMessages } from './message-memory.ts';
import { cancellationLimits, windowBytes } from './sessions.ts';
import { serverStream } from './streaming-calls.ts';
import type { Streams } from './streams.ts';
import { messageBytesMax, type UnaryRpc } from './unary-calls.ts';

type Bytes = Uint8Array;

/** The stream limit per connection. A client with more calls waits or opens another connection. */
const streamsMax = 10_000;

/** How the server notices that a client has vanished. */
export interface KeepAlive {
  /** An idle client is pinged after this time. */
  readonly intervalMs: number;
  /** The client must respond to the ping within this time. */
  readonly timeoutMs: number;
}

export function createServer(
  upstream: Upstream,
  streams: Streams,
  metrics: Metrics,
  admission: AdmissionControl,
  keepAlive: KeepAlive,
): Server {
  const server = new Server({
    'grpc.max_receive_message_length': messageBytesMax,
    'grpc.max_send_message_length': -1,
    'grpc.max_concurrent_streams': streamsMax,
    'grpc.keepalive_time_ms': keepAlive.intervalMs,
    'grpc.keepalive_timeout_ms': keepAlive.timeoutMs,
    // Channelz would keep a record of every connection.
    'grpc.enable_channelz': 0,
    interceptors: [
      (method, call) => {
        refuseBadFrames(method, call);
        countMessages(call, admission.holdFor(streamOf(call)));
        return metrics.interceptor(method, call);
      },
    ],
  });
  raiseHttp2Limits(server);
  const implementation: UntypedServiceImplementation = {};
  const definition: Record<string, MethodDefinition<Bytes, Bytes>> = {};
  const keepAliveStream = keepAliveHandler(upstream, streams);
  const serve = (method: DescMethod, handler: UntypedHandleCall) => {
    const name = nameOf(method);
    definition[name] = definitionOf(method);
    implementation[name] = handler;
  };
  for (const rpc of rpcs) {
    const handler = handlerOf(upstream, streams, rpc, keepAliveStream);
    if (handler !== null) serve(rpc.method, handler);
  }
  serve(Health.method.check, check(upstream));
  serve(Health.method.watch, watchHealth(upstream, streams));
  server.addService(definition, implementation);
  return server;
}

/** The calls that grpc-js does not serve, by `:path`. */
export function unaryRpcs(upstream: Upstream, metrics: Metrics): ReadonlyMap<string, UnaryRpc> {
  const limiter = new ResponseLimiter(
    upstream.targets.withFailover(new UpstreamBatches(upstream)),
    responseLimits,
  );
  const special: ReadonlyMap<string, UnaryRpc['handler']> = new Map<string, UnaryRpc['handler']>([
    [rangePath, new Ranges(limiter, rangeBytesMax, keptBytesMax)],
    [loginPath, new Logins(limiter)],
  ]);
  return new Map(
    rpcs
      .filter(({ method }) => method.methodKind === 'unary')
      .map(({ name, path }) => {
        const handler = special.get(path) ?? limiter;
        return [name, { path, handler, counted: metrics.counted(name) }];
      }),
  );
}

/**
 * Raises the HTTP/2 limits, for which grpc-js has no options. This must run before an injector is
 * created.
 */
function raiseHttp2Limits(server: Server): void {
  const { commonServerOptions } = server as unknown as { commonServerOptions?: ServerOptions };
  if (commonServerOptions === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its server options');
  const { settings } = commonServerOptions;
  const initialWindowSize = windowBytes.stream;
  Object.assign(commonServerOptions, cancellationLimits, {
    settings: { ...settings, initialWindowSize },
  });
}

/** Returns null for unary RPCs, which unary-calls.ts serves. */
function handlerOf(
  upstream: Upstream,
  streams: Streams,
  { path, method }: Rpc,
  keepAliveStream: handleBidiStreamingCall<Bytes, Bytes>,
): handleServerStreamingCall<Bytes, Bytes> | handleBidiStreamingCall<Bytes, Bytes> | null {
  if (method.methodKind === 'unary') return null;
  if (method.methodKind === 'server_streaming') return serverStream(upstream, streams, path);
  return path === 'watch' ? watchHandler(upstream, streams) : keepAliveStream;
}

/** Defines a method whose messages are passed through as bytes. */
export function definitionOf(method: DescMethod): MethodDefinition<Bytes, Bytes> {
  const asIs = ({ buffer, byteOffset, byteLength }: Bytes) =>
    Buffer.from(buffer, byteOffset, byteLength);
  return {
    path: nameOf(method),
    requestStream: method.methodKind === 'bidi_streaming',
    responseStream: method.methodKind !== 'unary',
    requestSerialize: asIs,
    // Must return the same object, because message-memory.ts recognizes it later.
    requestDeserialize: (message) => message,
    responseSerialize: asIs,
    responseDeserialize: asIs,
  };
}
