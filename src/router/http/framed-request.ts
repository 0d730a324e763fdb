/** A request that has arrived as a frame (self-hosted/worker/endpoints/frames.ts). It has only those parts of a Request that its routes use. */

import type { RequestHead } from '../../common/protocol/encoding/relay-frames.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { RequestTimer } from '../../group/request-timer.ts';

class FramedHeaders {
  readonly values: RequestHead[2];

  constructor(values: RequestHead[2]) {
    this.values = values;
  }

  get(name: string): string | null {
    return this.values[name.toLowerCase()] ?? null;
  }

  has(name: string): boolean {
    return this.get(name) !== null;
  }
}

export class FramedRequest {
  readonly method: string;
  readonly url: string;
  readonly headers: FramedHeaders;
  readonly content: Uint8Array;
  readonly cf: unknown;
  readonly timer: RequestTimer;
  readonly waitedMs: number;
  isCanceled = false;
  private controller: AbortController | null = null;

  constructor(
    [method, url, headers, waitedMs = 0]: RequestHead,
    content: Uint8Array,
    cf: unknown,
    timer: RequestTimer,
  ) {
    this.method = method;
    this.url = url;
    this.headers = new FramedHeaders(headers);
    this.content = content;
    this.cf = cf;
    this.timer = timer;
    this.waitedMs = waitedMs;
  }

  get signal(): AbortSignal {
    this.controller ??= new AbortController();
    return this.controller.signal;
  }

  /** For a copy at another URL. */
  get init(): RequestInit {
    const { method, headers, content, signal } = this;
    return {
      method,
      headers: headers.values,
      body: content.length > 0 ? (content as BodyInit) : null,
      signal,
    };
  }

  cancel(): void {
    this.isCanceled = true;
    this.controller ??= new AbortController();
    this.controller.abort();
  }
}

export const framedOf = (request: object) => (request instanceof FramedRequest ? request : null);

/** The time from which a request's timeout runs. It includes any wait in the relay's queue. */
export const arrivalMsOf = (request: Request) => steadyMs() - (framedOf(request)?.waitedMs ?? 0);

/** The requests of a socket share its timer. */
export const timerOf = (request: Request) => framedOf(request)?.timer ?? new RequestTimer();
