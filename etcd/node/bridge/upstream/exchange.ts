/**
 * One HTTP request to the service, through undici's lowest-level API. `Agent.request` would add a
 * Readable and an AbortSignal to every call.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { type Dispatcher, errors } from 'undici';
import { Abandoned, NotConnected } from '../../../../cli/system/agent.ts';
import { type CallContext, onCallEnd } from '../common/call-context.ts';

type Controller = Dispatcher.DispatchController;

export interface HttpResponse {
  readonly statusCode: number;
  readonly headers: IncomingHttpHeaders;
  /** Leaving the loop early aborts the request. */
  readonly body: AsyncIterable<Uint8Array>;
}

/** The connection is paused while this much of the body is unread. */
const unreadBytesMax = 64 * 1024;

/** Resolves when the headers have arrived. The request is aborted when the call is over. */
export function exchange(
  agent: Dispatcher,
  options: Dispatcher.DispatchOptions,
  context: CallContext,
): Promise<HttpResponse> {
  return new Promise((resolve, reject) => {
    if (context.isOver) throw new errors.RequestAbortedError();
    agent.dispatch(options, new Exchange(context, resolve, reject));
  });
}

class Exchange implements Dispatcher.DispatchHandler, AsyncIterableIterator<Uint8Array> {
  private readonly resolve: (response: HttpResponse) => void;
  private readonly reject: (error: Error) => void;
  private readonly stopListening: () => void;
  private controller: Controller | null = null;
  private readonly unread: Uint8Array[] = [];
  private unreadBytes = 0;
  private outcome: 'pending' | 'complete' | Error = 'pending';
  private wake: (() => void) | null = null;

  constructor(
    context: CallContext,
    resolve: (response: HttpResponse) => void,
    reject: (error: Error) => void,
  ) {
    this.resolve = resolve;
    this.reject = reject;
    this.stopListening = onCallEnd(context, () => this.abort());
  }

  onRequestStart(controller: Controller): void {
    this.controller = controller;
    // The call ended while the request waited for a connection, so nothing is sent.
    if (this.outcome instanceof Error) controller.abort(this.outcome);
  }

  onResponseStart(_: Controller, statusCode: number, headers: IncomingHttpHeaders): void {
    if (statusCode >= 200) this.resolve({ statusCode, headers, body: this });
  }

  onResponseData(controller: Controller, chunk: Buffer): void {
    this.unread.push(chunk);
    this.unreadBytes += chunk.length;
    if (this.unreadBytes >= unreadBytesMax) controller.pause();
    this.wake?.();
  }

  onResponseEnd(): void {
    this.end('complete');
  }

  onResponseError(_: Controller, error: Error): void {
    // Undici calls `onRequestStart` before it writes the first byte.
    const isUnsent = error instanceof Abandoned && this.controller === null;
    this.end(isUnsent ? new NotConnected('the request was still queued', { cause: error }) : error);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async next(): Promise<IteratorResult<Uint8Array>> {
    while (this.unread.length === 0 && this.outcome === 'pending')
      await new Promise<void>((resolve) => {
        this.wake = resolve;
        this.controller?.resume();
      });
    const value = this.unread.shift();
    if (value === undefined) {
      if (this.outcome instanceof Error) throw this.outcome;
      return { done: true, value };
    }
    this.unreadBytes -= value.length;
    return { done: false, value };
  }

  async return(): Promise<IteratorResult<Uint8Array>> {
    this.abort();
    return { done: true, value: undefined };
  }

  private abort(): void {
    if (this.outcome !== 'pending') return;
    const error = new errors.RequestAbortedError();
    this.unread.length = 0;
    this.end(error);
    this.controller?.abort(error);
  }

  private end(outcome: 'complete' | Error): void {
    if (this.outcome !== 'pending') return;
    this.outcome = outcome;
    this.stopListening();
    if (outcome instanceof Error) this.reject(outcome);
    this.wake?.();
  }
}
