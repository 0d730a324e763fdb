/** Detects when and why a WebSocket that carries watches has ended. */
import type { WebSocket } from 'ws';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import type { CallContext } from '../common/call-context.ts';
import { CallFailed, notQuorate, unreachable } from '../common/status.ts';
import { refusalBytesMax, type Upstream } from '../upstream/upstream.ts';

const pingEveryMs = 30_000;

/** Calls `end` when the socket ends, perhaps several times. */
export function monitorSocket(
  socket: WebSocket,
  upstream: Upstream,
  context: CallContext,
  end: (why: CallFailed) => void,
): void {
  startPinging(socket, end);
  onRefusal(socket, (status, body) => end(upstream.refused(status, body, context)));
  socket.on('error', (error) => end(failureOfError(error)));
  socket.on('close', (code, reason) => end(failureOfClose(code, reason.toString())));
}

/**
 * Handles a response that is not a WebSocket upgrade, or not the service's. etcd's gateway selects
 * no subprotocol.
 */
function onRefusal(socket: WebSocket, refused: (status: number, body: Buffer) => void): void {
  socket.on('upgrade', ({ statusCode = 0, headers }) => {
    if (headers['sec-websocket-protocol'] === undefined) refused(statusCode, Buffer.alloc(0));
  });
  socket.on('unexpected-response', (_, response) => {
    const chunks: Buffer[] = [];
    let size = 0;
    const report = () => refused(response.statusCode ?? 0, Buffer.concat(chunks));
    response.on('data', (chunk: Buffer) => {
      chunks.push(chunk);
      size += chunk.length;
      if (size > refusalBytesMax) report();
    });
    response.on('end', report);
    response.on('close', report);
  });
}

/** Notices a service that has vanished without closing the connection. */
function startPinging(socket: WebSocket, end: (why: CallFailed) => void): void {
  let isAlive = true;
  const pinger = setInterval(() => {
    if (socket.readyState !== socket.OPEN) return;
    if (!isAlive) end(unreachable('the target is not responding'));
    isAlive = false;
    socket.ping();
  }, pingEveryMs);
  socket.on('pong', () => {
    isAlive = true;
  });
  socket.on('message', () => {
    isAlive = true;
  });
  socket.on('close', () => clearInterval(pinger));
}

function failureOfError({ code, message }: NodeJS.ErrnoException): CallFailed {
  // The code of an error in Node's HTTP parser.
  return code?.startsWith('HPE_')
    ? notQuorate('with something other than HTTP')
    : unreachable(message);
}

function failureOfClose(code: number, reason: string): CallFailed {
  if (code === 1007) return new CallFailed(GrpcCode.InvalidArgument, reason);
  return unreachable(reason === '' ? `the target closed the watch (${code})` : reason);
}
