/**
 * Receives messages from a client's WebSocket, and closes it.
 *
 * workerd delivers all messages that have arrived before it does anything else, so a client that
 * sends many starves all others, even if its messages are ignored. Messages are therefore processed
 * in short slices, their queue is bounded, and a client that keeps sending after the close is
 * disconnected.
 */

import { maxMessageBytes } from '../../common/protocol/limits.ts';
import { dateMs, sleep } from '../../common/runtime/clock.ts';
import type { RequestRuntime } from '../env.ts';
import { BoundedSocket } from './web-socket.ts';

/** The number of steps before the handler yields to the event loop. */
const stepsPerSlice = 64;
/** As many requests as one stream of etcd may have, and as many bytes as several bodies. */
const waitingMax = 20_000;
const waitingBytesMax = 4 * maxMessageBytes;
/** The messages that are tolerated from a client that has not seen the close frame yet. */
const lateMessagesMax = 1_000;
/**
 * Data buffered for a client stays in memory until the client closes the socket, so that has a
 * timeout.
 */
const closedWithinMs = 10_000;

const closeCodes = {
  done: 1000,
  notUnderstood: 1007,
  violation: 1008,
  tooMuch: 1009,
  failed: 1011,
  tryAgainLater: 1013,
} as const;
export const unreadLimitReason = 'too much unacknowledged data on this WebSocket';

type Data = string | ArrayBuffer;

export interface SocketHandler {
  /**
   * Handles a message. Yields after each step of work, so that other clients can be served in
   * between.
   */
  onMessage(data: Data): Iterable<unknown>;
  /**
   * Called once, when the client has disconnected or the socket starts closing. No message is
   * delivered afterwards.
   */
  gone?(): void;
  /** Called when the socket is closed or aborted, and nothing is buffered for it any more. */
  closed?(): void;
  /** Called when all clients together have too much unread data. It must close the socket. */
  crowdedOut?(): void;
}

export class ClientSocket {
  /** The sending side of the socket. */
  readonly bounded: BoundedSocket;
  private readonly socket: WebSocket;
  private readonly abort: RequestRuntime['abort'];
  private readonly handler: SocketHandler;
  private readonly waiting: Data[] = [];
  private waitingBytes = 0;
  private isWorking = false;
  private steps = 0;
  private isClosing = false;
  private lateMessages = 0;
  private closeTimer: ReturnType<typeof setTimeout> | undefined;
  private readonly grantTimer: ReturnType<typeof setTimeout> | undefined;

  /** Accepts the socket. It is closed at `grantEndsMs`, so that the application checks its client again. */
  constructor(
    socket: WebSocket,
    abort: RequestRuntime['abort'],
    handler: SocketHandler,
    grantEndsMs?: number,
  ) {
    this.socket = socket;
    this.abort = abort;
    this.handler = handler;
    this.bounded = new BoundedSocket(socket);
    const crowdOut = () => this.close('tryAgainLater', unreadLimitReason);
    void this.bounded.crowdedOut.then(() =>
      handler.crowdedOut ? handler.crowdedOut() : crowdOut(),
    );
    void this.bounded.cutOff.then(() =>
      this.cutOff('the client did not close the connection, and its buffers are needed'),
    );
    const closed = () => {
      this.end();
      clearTimeout(this.closeTimer);
      this.releaseBuffers();
    };
    const expire = () => this.close('tryAgainLater', 'the grant has expired; connect again');
    if (grantEndsMs !== undefined) this.grantTimer = setTimeout(expire, grantEndsMs - dateMs());
    socket.binaryType = 'arraybuffer';
    socket.accept();
    socket.addEventListener('message', ({ data }) => this.enqueue(data as Data));
    socket.addEventListener('close', closed);
    socket.addEventListener('error', closed);
  }

  /** Starts closing the socket, unless it is already closing. */
  close(code: keyof typeof closeCodes, reason: string): void {
    if (this.isClosing) return;
    this.end();
    try {
      this.socket.close(closeCodes[code], reason);
    } catch {
      // The client has already closed the socket, and the close event is on its way.
    }
    // This comes last, because it throws if the request has too many timers.
    this.closeTimer = setTimeout(
      () => this.cutOff('the client did not close the connection'),
      closedWithinMs,
    );
  }

  /** Aborts the socket immediately and drops its buffers. The client gets no close frame. */
  cutOff(reason: string): void {
    this.end();
    clearTimeout(this.closeTimer);
    // No code of this request runs after the abort, so the cleanup comes first.
    this.releaseBuffers();
    this.abort(reason);
  }

  private releaseBuffers(): void {
    this.bounded.closed();
    this.handler.closed?.();
  }

  private end(): void {
    if (this.isClosing) return;
    this.isClosing = true;
    clearTimeout(this.grantTimer);
    this.waiting.length = 0;
    this.bounded.gone();
    this.handler.gone?.();
  }

  private enqueue(data: Data): void {
    if (this.isClosing) {
      this.lateMessages += 1;
      if (this.lateMessages === lateMessagesMax)
        this.cutOff('the client kept sending after the connection was closed');
      return;
    }
    this.waiting.push(data);
    this.waitingBytes += sizeOf(data);
    if (this.waiting.length > waitingMax || this.waitingBytes > waitingBytesMax)
      this.close('tryAgainLater', 'too many pending requests');
    else if (!this.isWorking) void this.processQueue();
  }

  private async processQueue(): Promise<void> {
    this.isWorking = true;
    try {
      for (let data = this.waiting.shift(); data !== undefined; data = this.waiting.shift()) {
        this.waitingBytes -= sizeOf(data);
        for (const _ of this.handler.onMessage(data)) {
          this.steps += 1;
          if (this.steps % stepsPerSlice === 0) await yieldToEventLoop();
          if (this.isClosing) return;
        }
      }
    } catch (error) {
      // Only a bug gets here.
      console.error(error);
      this.close('failed', 'internal error');
    } finally {
      this.isWorking = false;
    }
  }
}

function sizeOf(data: Data): number {
  return typeof data === 'string' ? data.length : data.byteLength;
}

function yieldToEventLoop(): Promise<void> {
  return sleep(0);
}
