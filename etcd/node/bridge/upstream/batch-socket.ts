/**
 * Sends one user's batches as WebSocket messages, which is cheaper than one HTTP request per batch.
 */
import type { WebSocket } from 'ws';
import {
  type CallFields,
  decodeResponses,
  type EncodedResponse,
  encodeCalls,
} from '../../../../src/common/protocol/encoding/batch-messages.ts';
import { outcomeUnknown } from '../common/status.ts';

/** A call whose response arrives on the socket. */
export interface BatchedCall {
  readonly call: CallFields;
  onResponse(response: EncodedResponse): void;
  reject(error: Error): void;
}

interface InFlightCall {
  readonly pending: BatchedCall;
  readonly batch: { left: number; readonly done: () => void };
}

export class UpstreamBatchSocket {
  private readonly socket: WebSocket;
  private readonly inFlight = new Map<number, InFlightCall>();
  private nextCallId = 0;

  constructor(socket: WebSocket) {
    this.socket = socket;
    socket.on('message', (data: Buffer, isBinary: boolean) => {
      if (isBinary) this.receive(data);
      // Echoing the receipt proves that the bridge is reading.
      else socket.send(data.toString());
    });
    // The event `close` follows.
    socket.on('error', () => {});
    socket.on('close', () => this.rejectAll());
  }

  get isOpen(): boolean {
    return this.socket.readyState === this.socket.OPEN;
  }

  get isClosed(): boolean {
    return this.socket.readyState > this.socket.OPEN;
  }

  get isUsed(): boolean {
    return this.inFlight.size > 0;
  }

  close(): void {
    this.socket.close();
  }

  /** Resolves when every call has been settled. */
  send(calls: readonly BatchedCall[]): Promise<void> {
    return new Promise((done) => {
      const batch = { left: calls.length, done };
      for (const pending of calls) {
        this.inFlight.set(this.nextCallId, { pending, batch });
        this.nextCallId = (this.nextCallId + 1) >>> 0;
      }
      this.socket.send(encodeCalls(calls.map(({ call }) => call)));
    });
  }

  private receive(data: Buffer): void {
    for (const response of decodeResponses(data))
      this.settle(response.call, ({ onResponse }) => onResponse(response));
  }

  /**
   * Rejects the pending calls with an unknown outcome, because the service may have executed them.
   */
  private rejectAll(): void {
    for (const call of this.inFlight.keys())
      this.settle(call, ({ reject }) => reject(outcomeUnknown()));
  }

  private settle(call: number, complete: (pending: BatchedCall) => void): void {
    const entry = this.inFlight.get(call);
    if (entry === undefined) return;
    this.inFlight.delete(call);
    complete(entry.pending);
    entry.batch.left -= 1;
    if (entry.batch.left === 0) entry.batch.done();
  }
}
