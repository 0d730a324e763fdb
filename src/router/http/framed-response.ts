/**
 * The response to a framed request (framed-request.ts), whose sender needs only its status, headers and content.
 * It has the parts of a Response that the router uses. Creating a real one and reading its headers would take a fifth
 * of the router's time for a get, and reading its body a turn of the event loop.
 */
import { framedOf } from './framed-request.ts';
import { textResponse } from './in-memory.ts';

type Content = string | Uint8Array<ArrayBuffer>;

interface Head {
  readonly status?: number;
  /** The names must be in lower case. */
  readonly headers: Readonly<Record<string, string>>;
}

const templates = new WeakMap<Response, Head>();

/** Like `new Response`. `head` may be a response that serves as a template, and never changes. */
export function responseTo(request: Request, content: Content, head: Head | Response): Response {
  if (framedOf(request)) {
    const plain = head instanceof Response ? templates.getOrInsertComputed(head, headOf) : head;
    return new FramedResponse(content, plain) as unknown as Response;
  }
  return typeof content === 'string' ? textResponse(content, head) : new Response(content, head);
}

function headOf({ status, headers }: Response): Head {
  return { status, headers: Object.fromEntries(headers) };
}

/** Returns undefined unless this is a framed response. */
export const contentOf = (response: object): Content | undefined =>
  response instanceof FramedResponse ? response.content : undefined;

class FramedResponse {
  readonly content: Content;
  readonly status: number;
  readonly headers: ResponseHeaders;
  private real: Response | undefined;

  constructor(content: Content, { status = 200, headers }: Head) {
    this.content = content;
    this.status = status;
    this.headers = new ResponseHeaders(headers);
  }

  get ok(): boolean {
    return this.status < 300;
  }

  get body(): Response['body'] {
    this.real ??= new Response(this.content);
    return this.real.body;
  }

  arrayBuffer(): Promise<ArrayBuffer> {
    return new Response(this.content).arrayBuffer();
  }
}

class ResponseHeaders {
  private values: Head['headers'];

  constructor(values: Head['headers']) {
    this.values = values;
  }

  get(name: string): string | null {
    return this.values[name] ?? null;
  }

  has(name: string): boolean {
    return this.get(name) !== null;
  }

  set(name: string, value: string): void {
    this.values = { ...this.values, [name]: value };
  }

  /** Visits the headers in the order of their names, as `Headers` does. */
  forEach(visit: (value: string, name: string) => void): void {
    const { values } = this;
    for (const name of Object.keys(values).sort()) visit(values[name] as string, name);
  }

  /** With this, `new Response(response.body, response)` copies the headers. */
  [Symbol.iterator](): Iterator<[string, string]> {
    return Object.entries(this.values).values();
  }
}
