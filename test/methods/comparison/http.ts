/** Plain HTTP without a network. */
import { cfOf } from '../../../bench/support/cloudflare.ts';

export interface Init {
  readonly method?: string;
  readonly headers?: Record<string, string>;
  readonly body?: string | Uint8Array | undefined;
  readonly signal?: AbortSignal;
  readonly redirect?: string;
}
export type Fetch = (url: string, init: Init) => Promise<Response>;

const ctx = { waitUntil() {}, passThroughOnException() {}, props: {} };

export function handlerAsFetch(
  handle: (request: Request, context: typeof ctx) => Response | Promise<Response>,
): Fetch {
  return async (url, { method, headers, body, signal }) => {
    const length = { 'content-length': String(Buffer.byteLength(body ?? '')) };
    const init = { method, body, headers: { ...headers, ...(method !== 'GET' && length) } };
    const request = Object.assign(new Request(url, init as RequestInit), { cf: cfOf.weur });
    // A signal that is passed to the constructor stops working once Node has collected the request.
    if (signal) Object.defineProperty(request, 'signal', { value: signal });
    return handle(request, ctx);
  };
}

/** Returns the response's JSON, bytes, stream of events or socket. An error has the fields of the client's errors. */
// biome-ignore lint/suspicious/noExplicitAny: each program knows what its route returns
export type Http = (line: string, body?: unknown, headers?: Init['headers']) => Promise<any>;

export function httpOf(fetch: Fetch, base: string, token: () => string | undefined): Http {
  return async (line, given, more) => {
    const [method = '', path] = line.split(' ');
    const bearer = token();
    const headers = { ...(bearer && { authorization: `Bearer ${bearer}` }), ...more };
    const body =
      given instanceof Uint8Array || typeof given === 'string' ? given : JSON.stringify(given);
    const response = await fetch(base + path, { method, headers, body, redirect: 'manual' });
    const type = response.headers.get('content-type') ?? '';
    if (response.status === 101) return response.webSocket;
    if (type.includes('event-stream')) return response.body;
    const bytes = Buffer.from(await response.arrayBuffer());
    const content = type.includes('json') && bytes.length > 0 ? JSON.parse(String(bytes)) : bytes;
    if (response.ok) return content;
    const fields = {
      code: `${response.status} ${content.code ?? 'page'}`,
      outcome: content.outcome,
    };
    throw Object.assign(new Error(`${line}: ${bytes}`), fields);
  };
}
