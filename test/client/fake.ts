/** A service with scripted responses, on a fake clock that advances only when a test moves it. */
import { vi } from 'vitest';
import { type Client, type ClientEvent, type ConnectOptions, connect } from '../../client/index.ts';

export interface SentRequest {
  readonly method: string;
  readonly path: string;
  readonly headers: Headers;
  readonly body: string;
  readonly atMs: number;
  readonly signal: AbortSignal;
}

export type Responder = (sent: SentRequest) => Response | Promise<Response>;

export interface Fake {
  readonly db: Client;
  readonly sent: SentRequest[];
  readonly events: ClientEvent[];
}

/** The last responder serves all further requests. */
export function fakeService(responders: readonly Responder[], options: ConnectOptions = {}): Fake {
  const sent: SentRequest[] = [];
  const events: ClientEvent[] = [];
  const fetch = async (url: string, init: object = {}) => {
    const { method = 'GET', headers, body, signal } = init as RequestInit & { signal: AbortSignal };
    const { pathname, search } = new URL(url);
    const request = {
      method,
      path: pathname + search,
      headers: new Headers(headers),
      body: typeof body === 'string' ? body : new TextDecoder().decode(body as Uint8Array),
      atMs: performance.now(),
      signal,
    };
    sent.push(request);
    const respond = responders[Math.min(sent.length, responders.length) - 1] as Responder;
    return unlessAborted(signal, Promise.resolve(respond(request)));
  };
  const onEvent = (event: ClientEvent) => events.push(event);
  return { db: connect({ fetch }, { onEvent, ...options }), sent, events };
}

function unlessAborted<T>(signal: AbortSignal, response: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    signal.addEventListener('abort', () => reject(signal.reason));
    response.then(resolve, reject);
  });
}

export const json =
  (body: object, status = 200): Responder =>
  () =>
    Response.json(body, { status });

export const problem =
  (status: number, code: string, more: object = {}, headers: HeadersInit = {}): Responder =>
  () => {
    const retryable = [429, 503].includes(status);
    const body = { code, detail: 'so it is', retryable, outcome: 'not-applied', ...more };
    return Response.json(body, { status, headers });
  };

/** The connection breaks after the request was sent. */
export const lost: Responder = () => {
  throw new TypeError('fetch failed', { cause: new Error('other side closed') });
};

/** The connection is refused, so the request was never sent. */
export const refused: Responder = () => {
  throw new TypeError('fetch failed', {
    cause: Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED' }),
  });
};

export const hang: Responder = () => new Promise(() => {});

/** While `pending` is empty, the runtime could cancel the request. */
export function requestContext() {
  const pending = new Set<Promise<unknown>>();
  const waitUntil = (work: Promise<unknown>) => {
    pending.add(work);
    void work.then(() => pending.delete(work));
  };
  return { pending, waitUntil };
}

export function fakeTime(): void {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance', 'Date'] });
}

/** Advances the fake clock until the promise settles. */
export async function settled<T>(promise: Promise<T>, stepMs = 50): Promise<T> {
  let isSettled = false;
  const onSettled = () => {
    isSettled = true;
  };
  promise.then(onSettled, onSettled);
  while (!isSettled) await pass(stepMs);
  return promise;
}

/** Advances the fake clock. Bodies and streams are read in real event loop iterations. */
export async function pass(ms: number): Promise<void> {
  await new Promise((resolve) => setImmediate(resolve));
  await vi.advanceTimersByTimeAsync(ms);
  await new Promise((resolve) => setImmediate(resolve));
}
