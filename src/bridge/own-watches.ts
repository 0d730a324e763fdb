/**
 * Watches at a service that runs older code: a WebSocket for each gRPC stream, however many watches it
 * has.
 */
import type { ServerDuplexStream } from '@grpc/grpc-js';
import type { WebSocket } from 'ws';
import { isReceipt } from '../api/paced-watch.ts';
import type { Asking } from './asking.ts';
import { drained } from './calls.ts';
import { guarded } from './faults.ts';
import { passedOn } from './messages.ts';
import { type CallFailed, failureOf } from './status.ts';
import { Turns } from './turns.ts';
import type { Upstream } from './upstream.ts';
import type { WatchRequests } from './watch-requests.ts';
import { followSocket } from './watch-socket.ts';
import type { EndWatch } from './watches.ts';

type Bytes = Uint8Array;

/** While the service has not taken so many bytes, the bridge stops reading the client. */
const unsentBytesMax = 4 * 1024 * 1024;
/**
 * Sockets opened at the same time. A client may open thousands of streams at once; the service
 * would answer none of them in time, and block everybody else.
 */
export const openingsMax = 64;

/** Returns a function that serves a stream and returns what ends it. */
export function ownWatches(
  upstream: Upstream,
): (
  call: ServerDuplexStream<Bytes, Bytes>,
  requests: WatchRequests,
  asking: Asking,
  end: EndWatch,
) => () => void {
  const openings = new Turns(openingsMax);
  return (call, requests, asking, end) => {
    let socket: WebSocket | null = null;
    const open = guarded(end, () => {
      const own = upstream.openWatch(asking);
      socket = own;
      own.on('open', () => {
        opened();
        requests.readBy(send(call, own));
      });
      tellAll(call, own, asking.signal, end);
      followSocket(own, upstream, asking, end);
    });
    const opened = openings.take(open);
    return () => {
      opened();
      socket?.terminate();
    };
  };
}

/** Passes a request on to the service, no faster than the service reads. */
function send(call: ServerDuplexStream<Bytes, Bytes>, socket: WebSocket): (request: Bytes) => void {
  return (request) => {
    socket.send(request, () => {
      passedOn(request);
      if (socket.bufferedAmount < unsentBytesMax) call.resume();
    });
    if (socket.bufferedAmount >= unsentBytesMax) call.pause();
  };
}

/** Passes answers on to the client, no faster than it reads. */
function tellAll(
  call: ServerDuplexStream<Bytes, Bytes>,
  socket: WebSocket,
  signal: AbortSignal,
  end: (error: CallFailed) => void,
): void {
  /**
   * Receipts to return when the client has taken the messages before them. Until then the service
   * sends at most a window.
   */
  const receipts: string[] = [];
  const returnAll = () => {
    for (const receipt of receipts.splice(0))
      if (socket.readyState === socket.OPEN) socket.send(receipt);
  };
  const receive = guarded(end, (data: Buffer, isBinary: boolean) => {
    const text = isBinary ? null : data.toString();
    if (text !== null && !isReceipt(text)) {
      end(failureOf(400, data));
      return;
    }
    if (text !== null) receipts.push(text);
    else call.write(data);
    if (!call.writableNeedDrain) {
      returnAll();
      return;
    }
    if (socket.isPaused) return;
    socket.pause();
    void drained(call, signal).then(() => {
      socket.resume();
      returnAll();
    });
  });
  socket.on('message', receive);
}
