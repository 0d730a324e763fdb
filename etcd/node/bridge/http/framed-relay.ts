/**
 * Sends a connection's requests to the router as frames, one at a time. From its first request that cannot be
 * framed (small-request.ts), the connection is relayed byte for byte.
 */
import { STATUS_CODES } from 'node:http';
import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';
import type { ResponseHead } from '../../../../src/common/protocol/encoding/relay-frames.ts';
import type { Handlers } from '../listener/connections.ts';
import type { Target } from '../upstream/types.ts';
import { closeGracefully } from './early-response.ts';
import { type Control, FrameSockets, type OnMessage } from './frame-sockets.ts';
import { type ByteRelay, probeMs, write } from './relay.ts';
import { type SmallRequest, smallRequestIn } from './small-request.ts';

/** workerd closes an idle connection after the same time. */
const idleMs = 15_000;
/** A body that takes longer is left to the router, whose deadline starts with the head. */
const bodyWaitMs = 50;
/** A frame copies its body several times, so a client that reads more than this is faster without frames. */
const largeBytes = 32 * 1024;
const empty: Buffer = Buffer.alloc(0);

export function relayFramed(
  { files, frameDoor }: Pick<Target, 'files' | 'frameDoor'>,
  relayBytes: ByteRelay,
): Handlers['http1'] {
  let sockets: FrameSockets | undefined;
  return (client, keepOpen) => {
    const door = frameDoor?.();
    if (!door || door.stopping.aborted || !files?.hasOwnRoom()) return relayBytes(client, keepOpen);
    if (sockets?.door !== door) sockets = new FrameSockets(door, files);
    new FramedClient(client, sockets, keepOpen, relayBytes);
  };
}

class FramedClient {
  private readonly client: Socket;
  private readonly sockets: FrameSockets;
  /** The client's address, which a socket reports only while it is open. */
  private readonly address: string | undefined;
  private readonly keepOpen: () => void;
  private readonly relayBytes: ByteRelay;
  private readonly idle = setTimeout(
    () => this.received.length > 0 || this.close(),
    idleMs,
  ).unref();
  private bodyTimer: NodeJS.Timeout | undefined;
  /** Starts with the request in progress, which has `requestBytes`. */
  private received = empty;
  private requestBytes = 0;
  private readsLarge = false;
  /** Null unless a request is in progress. */
  private control: Control | null = null;

  constructor(client: Socket, sockets: FrameSockets, keepOpen: () => void, relayBytes: ByteRelay) {
    this.client = client;
    this.sockets = sockets;
    this.address = client.remoteAddress;
    this.keepOpen = keepOpen;
    this.relayBytes = relayBytes;
    sockets.onStop.add(this.next);
    client.allowHalfOpen = true;
    client
      .setKeepAlive(true, probeMs)
      .on('data', this.onData)
      .on('end', this.onEnd)
      .on('close', this.onClose);
  }

  private readonly onData = (data: Buffer): void => {
    this.received = this.received.length === 0 ? data : Buffer.concat([this.received, data]);
    if (this.control) this.client.pause();
    else this.next();
  };

  private readonly onEnd = (): void => {
    this.control?.('end');
    this.next();
  };

  private readonly onClose = (): void => {
    this.control?.('cancel');
    this.detach();
  };

  private readonly next = (): void => {
    const { client, received } = this;
    if (this.control || client.destroyed) return;
    if (received.length === 0) {
      if (client.readableEnded || this.sockets.isStopping) this.close();
      else this.idle.refresh();
      return;
    }
    const request = smallRequestIn(received);
    if (request === null || this.readsLarge || this.sockets.isStopping) this.leave();
    else if (request !== 'partial') this.send(request);
    else this.bodyTimer ??= setTimeout(() => this.leave(), bodyWaitMs);
  };

  private send(request: SmallRequest): void {
    clearTimeout(this.bodyTimer);
    this.bodyTimer = undefined;
    if (this.requestBytes === 0) this.keepOpen();
    if (this.client instanceof TLSSocket)
      request.head[2] = { ...request.head[2], 'quorate-scheme': 'https' };
    this.requestBytes = request.bytes;
    this.control = this.sockets.send(request, this.address, this.onMessage);
  }

  private readonly onMessage: OnMessage = (head, body) => {
    const { client } = this;
    if (client.destroyed) return;
    if (head === 'unsent') return this.leave();
    if (head === 'broken') return this.close();
    if (head === 'end') return this.finish();
    this.readsLarge ||= body.length > largeBytes;
    const isPiece = head === 'piece';
    const then = isPiece || head[2] !== undefined ? () => this.control?.('pull') : this.finish;
    if (write(client, isPiece ? (body as Buffer) : responseOf(head, body, this.sockets.isStopping)))
      then();
    else client.once('drain', then);
  };

  private readonly finish = (): void => {
    const { received, requestBytes } = this;
    this.received =
      received.length === requestBytes || this.sockets.isStopping
        ? empty
        : received.subarray(requestBytes);
    this.control = null;
    this.client.resume();
    this.next();
    // Pipelined requests must not pile up here.
    if (this.control) this.client.pause();
  };

  private leave(): void {
    this.detach();
    this.relayBytes(this.client, this.keepOpen, this.received);
  }

  private close(): void {
    this.detach();
    closeGracefully(this.client);
  }

  private detach(): void {
    this.sockets.onStop.delete(this.next);
    clearTimeout(this.idle);
    clearTimeout(this.bodyTimer);
    this.client.off('data', this.onData).off('end', this.onEnd).off('close', this.onClose);
  }
}

function responseOf(
  [status, headers, length]: ResponseHead,
  body: string | Uint8Array,
  isLast: boolean,
): Buffer {
  const hasLength = status !== 204 && status !== 304;
  const size = hasLength ? `Content-Length: ${length ?? Buffer.byteLength(body)}\r\n` : '';
  const head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n${isLast ? 'Connection: close\r\n' : ''}${size}${headers}\r\n`;
  return typeof body === 'string'
    ? Buffer.from(head + body)
    : Buffer.concat([Buffer.from(head), body]);
}
