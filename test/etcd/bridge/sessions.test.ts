/** Tests which calls on an HTTP/2 connection reach gRPC. */
import { once } from 'node:events';
import {
  constants,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import type { Socket } from 'node:net';
import type { Server } from '@grpc/grpc-js';
import { afterEach, expect, it } from 'vitest';
import { AdmissionControl } from '../../../etcd/node/bridge/grpc/admission.ts';
import { cancellationLimits, watchSessions } from '../../../etcd/node/bridge/grpc/sessions.ts';
import { preface } from '../../../etcd/node/bridge/listener/authority.ts';
import { Connections } from '../../../etcd/node/bridge/listener/connections.ts';
import {
  clientPreface,
  flags,
  grpcHeaders,
  http2Frame,
  uint32,
} from '../../support/http2-frames.ts';
import { openSession, openSocket, openStream, rawCall, resultOf } from '../../support/raw-grpc.ts';

/** The stream limit per connection. */
const streamsMax = 100;

let connections: Connections;

afterEach(() => {
  connections.close();
  connections.destroy();
});

/**
 * Starts a server that responds to every call as grpc-js does to an unknown method. `callsMax`
 * limits concurrent calls.
 */
async function startServer(callsMax: number) {
  const served: unknown[] = [];
  const http2 = createServer({
    ...cancellationLimits,
    settings: { maxConcurrentStreams: streamsMax },
  });
  http2.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    served.push(headers[':path']);
    stream.respond({ 'grpc-status': 12 }, { endStream: true });
  });
  const admission = new AdmissionControl({
    calls: callsMax,
    bytes: 1_000,
    requestMs: 60_000,
    unreadMs: 60_000,
  });
  const server = { http2Servers: new Map([[http2, null]]) } as unknown as Server;
  const refused = () => {};
  watchSessions(server, admission, 0, { unary: new Map(), other: () => {}, refused });
  const handlers = { http2: (socket: Socket) => http2.emit('connection', socket), refused };
  connections = new Connections({ ...handlers, http1: () => {} }, null, 10, 60_000);
  return { address: `127.0.0.1:${await connections.listen('127.0.0.1:0')}`, served };
}

it('a call that is cancelled as it begins is not served, and makes room for the next', async () => {
  const { address, served } = await startServer(1);
  const payload = grpcHeaders('cancelled');
  const call = http2Frame('headers', { stream: 1, flag: flags.endHeaders, payload });
  const reset = { stream: 1, payload: uint32(constants.NGHTTP2_CANCEL) };
  const socket = openSocket(address);
  socket.write(Buffer.concat([clientPreface, call, http2Frame('rstStream', reset)]));
  await once(socket, 'data');
  const session = openSession(address);
  expect(await rawCall(session, 'next', new Uint8Array())).toMatchObject({ code: 12 });
  expect(served).toEqual(['/next']);
  session.close();
  socket.destroy();
});

it('a call above the limit is refused without being served', async () => {
  const { address, served } = await startServer(0);
  const session = openSession(address);
  const call = openStream(session, 'refused');
  await resultOf(call);
  expect(call.rstCode).toBe(constants.NGHTTP2_REFUSED_STREAM);
  expect(served).toEqual([]);
  session.close();
});

it('a connection survives thousands of cancellations at once', {
  tags: 'long',
}, async () => {
  const { address } = await startServer(10_000);
  const session = openSession(address);
  const kept = rawCall(session, 'kept', new Uint8Array());
  const calls = Array.from({ length: 4_000 }, () => openStream(session, 'given-up'));
  for (const call of calls) call.close(constants.NGHTTP2_CANCEL);
  expect(await kept).toMatchObject({ code: 12 });
  expect(await rawCall(session, 'next', new Uint8Array())).toMatchObject({ code: 12 });
  session.close();
});

it('a connection survives new calls that arrive before cancelled ones are cleaned up', {
  tags: 'long',
}, async () => {
  const { address } = await startServer(10_000);
  const call = (id: number) =>
    Buffer.concat([
      http2Frame('headers', { stream: id, flag: flags.endHeaders, payload: grpcHeaders('x') }),
      http2Frame('data', { stream: id, payload: Buffer.alloc(5) }),
    ]);
  const reset = (id: number) =>
    http2Frame('rstStream', { stream: id, payload: uint32(constants.NGHTTP2_CANCEL) });
  const ids = (from: number) =>
    Array.from({ length: streamsMax }, (_, at) => 2 * (from * streamsMax + at) + 1);
  const replaced = [1, 2, 3].flatMap((n) => [...ids(n - 1).map(reset), ...ids(n).map(call)]);
  const socket = openSocket(address);
  const chunks: Buffer[] = [];
  socket.on('data', (chunk: Buffer) => chunks.push(chunk));
  // Go's clients send empty SETTINGS, which the bridge would intercept. These settings go straight
  // to gRPC.
  const nothingPushed = Buffer.of(0, 2, 0, 0, 0, 0);
  socket.write(Buffer.concat([preface, http2Frame('settings', { payload: nothingPushed })]));
  await once(socket, 'data');
  // After this acknowledgement, the server enforces its settings.
  socket.write(http2Frame('settings', { flag: flags.ack }));
  const ping = (flag: number) => http2Frame('ping', { flag, payload: Buffer.alloc(8) });
  socket.write(Buffer.concat([...ids(0).map(call), ...replaced, ping(flags.none)]));
  const hasPingAck = () => Buffer.concat(chunks).includes(ping(flags.ack));
  while (!hasPingAck() && !socket.destroyed)
    await Promise.race([once(socket, 'data'), once(socket, 'close')]);
  expect(hasPingAck()).toBe(true);
  socket.destroy();
});
