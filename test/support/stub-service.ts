/**
 * An HTTP server that stands in for a bridge's upstream service, and responds as the test
 * specifies.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, ServerResponse } from 'node:http';
import type { AddressInfo, Socket } from 'node:net';
import { Targets } from '../../etcd/node/bridge/upstream/targets.ts';
import { protobufType } from '../../src/common/protocol/encoding/frames.ts';

export type StubHandler = (
  response: ServerResponse,
  request: IncomingMessage,
  body: Buffer,
) => void;

export interface StubService {
  readonly url: string;
  /** Handles all requests from now on. */
  handler: StubHandler;
  stop(): Promise<void>;
}

/** Responds with an empty protobuf message, which is valid for every type. */
export const emptyMessage: StubHandler = (response) =>
  response.writeHead(200, { 'content-type': protobufType }).end();

/** For a fake Upstream. Nothing connects to a single target unless a call does. */
export const oneTarget = () => new Targets({ url: 'http://127.0.0.1', tenant: null, token: null });

/** After a stall, a server's idle timer would close a connection that already has its next request. */
export const noIdleTimeout = { keepAliveTimeout: 0 };

/** Port 0 means any free port. */
export async function startStubService(port = 0): Promise<StubService> {
  const server = createServer(noIdleTimeout, (request, response) => {
    const chunks: Buffer[] = [];
    request.on('data', (chunk: Buffer) => chunks.push(chunk));
    request.on('end', () => stub.handler(response, request, Buffer.concat(chunks)));
  });
  const sockets = new Set<Socket>();
  server.on('connection', (socket) => {
    sockets.add(socket);
    socket.once('close', () => sockets.delete(socket));
  });
  server.on('upgrade', (request: IncomingMessage, socket) => {
    socket.on('error', () => {});
    const response = new ServerResponse(request);
    response.assignSocket(socket as Socket);
    socket.on('drain', () => response.emit('drain'));
    response.on('finish', () => socket.end());
    stub.handler(response, request, Buffer.alloc(0));
  });
  server.listen(port, '127.0.0.1');
  await once(server, 'listening');
  const stub: StubService = {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    handler: emptyMessage,
    stop: async () => {
      const closed = once(server, 'close');
      server.close();
      // The server no longer owns upgraded sockets, but still waits for them to close.
      for (const socket of sockets) socket.destroy();
      await closed;
    },
  };
  return stub;
}
