/** What is common to the WebSockets that carry watches: how they end, and why. */
import type { WebSocket } from 'ws';
import { GrpcCode } from '../api/errors.ts';
import type { Asking } from './asking.ts';
import { CallFailed, noService, unreachable } from './status.ts';
import { refusalBytesMax, type Upstream } from './upstream.ts';

const pingEveryMs = 30_000;

/** Calls `end` when the socket ends, perhaps several times. */
export function followSocket(
  socket: WebSocket,
  upstream: Upstream,
  asking: Asking,
  end: (why: CallFailed) => void,
): void {
  keepLooking(socket, end);
  hearRefusal(socket, (status, body) => end(upstream.refused(status, body, asking)));
  socket.on('error', (error) => end(brokenBy(error)));
  socket.on('close', (code, reason) => end(endOf(code, reason.toString())));
}

/**
 * Handles an answer that is no WebSocket, or not the service's: etcd's gateway knows no
 * subprotocol.
 */
function hearRefusal(socket: WebSocket, refused: (status: number, body: Buffer) => void): void {
  socket.on('upgrade', ({ statusCode = 0, headers }) => {
    if (headers['sec-websocket-protocol'] === undefined) refused(statusCode, Buffer.alloc(0));
  });
  socket.on('unexpected-response', (_, response) => {
    const chunks: Buffer[] = [];
    let size = 0;
    const said = () => refused(response.statusCode ?? 0, Buffer.concat(chunks));
    response.on('data', (chunk: Buffer) => {
      chunks.push(chunk);
      size += chunk.length;
      if (size > refusalBytesMax) said();
    });
    response.on('end', said);
    response.on('close', said);
  });
}

/** Notices a service that has vanished without closing the connection. */
function keepLooking(socket: WebSocket, end: (why: CallFailed) => void): void {
  let isAlive = true;
  const pinger = setInterval(() => {
    if (socket.readyState !== socket.OPEN || socket.isPaused) return;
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

function brokenBy({ code, message }: NodeJS.ErrnoException): CallFailed {
  // The code of an error in Node's HTTP parser.
  return code?.startsWith('HPE_')
    ? noService('with something other than HTTP')
    : unreachable(message);
}

function endOf(code: number, reason: string): CallFailed {
  if (code === 1007) return new CallFailed(GrpcCode.InvalidArgument, reason);
  return unreachable(reason === '' ? `the target closed the watch (${code})` : reason);
}
