/**
 * Serves the small requests that the shared port's relay sends as frames (etcd/node/bridge/README.md). They pass the same
 * router as all others, but need no invocation or connection of their own.
 */
import { countedLengthOf } from '../../../src/common/memory/send.ts';
import {
  decodeFrame,
  encodeFrame,
  type ToRelay,
  type ToRouter,
} from '../../../src/common/protocol/encoding/relay-frames.ts';
import type { KeepAlive } from '../../../src/group/env.ts';
import { RequestTimer } from '../../../src/group/request-timer.ts';
import { FramedRequest } from '../../../src/router/http/framed-request.ts';
import { contentOf } from '../../../src/router/http/framed-response.ts';
import { textOf } from '../../../src/router/http/in-memory.ts';
import { combined } from '../../../src/router/http/keep-going.ts';

type Context = Pick<ExecutionContext, 'waitUntil'>;
type Serve = (request: Request, ctx: Context) => Response | Promise<Response>;

/** The responses of one batch are ready within this many microtasks of each other. */
const gatherTurns = 4;
/** A large response has one such piece in flight, so a slow reader delays nobody else. */
const pieceBytes = 128 * 1024;

export function serveFrames({ cf }: Request, ctx: Context, serve: Serve): Response {
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  new FrameServer(server, cf, ctx, serve);
  return new Response(null, { status: 101, webSocket: client });
}

class FrameServer {
  private readonly socket: WebSocket;
  private readonly serve: Serve;
  private readonly requests = new Map<number, FramedRequest>();
  private readonly readers = new Map<number, ReadableStreamBYOBReader>();
  private readonly outbox: ToRelay[] = [];
  /** One native `waitUntil` lasts until the socket and all its work have ended. */
  readonly waitUntil: KeepAlive;

  constructor(socket: WebSocket, cf: unknown, ctx: Context, serve: Serve) {
    this.socket = socket;
    this.serve = serve;
    const timer = new RequestTimer({ isShared: true });
    this.waitUntil = combined((work) => ctx.waitUntil(work));
    socket.binaryType = 'arraybuffer';
    socket.accept();
    const closed = Promise.withResolvers();
    socket.addEventListener('close', closed.resolve);
    socket.addEventListener('error', closed.resolve);
    this.waitUntil(
      closed.promise.then(() => {
        for (const id of this.requests.keys()) this.cancel(id);
        socket.close(1000);
      }),
    );
    socket.addEventListener('message', ({ data }) => {
      for (const [id, head, body] of decodeFrame<ToRouter>(new Uint8Array(data as ArrayBuffer))) {
        if (head === 'cancel') this.cancel(id);
        else if (head === 'pull') this.pull(id).catch(() => this.cancel(id));
        else
          this.respond(id, new FramedRequest(head, body as Uint8Array, cf, timer)).catch(() =>
            this.cancel(id),
          );
      }
    });
  }

  private async respond(id: number, request: FramedRequest): Promise<void> {
    this.requests.set(id, request);
    const response = await this.serve(request as never, this);
    if (!this.requests.has(id)) return;
    const { status } = response;
    const headers = linesOf(response.headers);
    const body = contentOf(response) ?? textOf(response);
    const stream = body === undefined ? response.body : null;
    const length = stream && countedLengthOf(stream);
    if (!length) return this.finish([id, [status, headers], body ?? (await response.bytes())]);
    this.readers.set(id, stream.getReader({ mode: 'byob' }));
    this.send([id, [status, headers, length], '']);
  }

  private async pull(id: number): Promise<void> {
    const piece = await this.readers.get(id)?.readAtLeast(pieceBytes, new Uint8Array(pieceBytes));
    if (piece?.value?.length) this.send([id, 'piece', piece.value]);
    else this.finish([id, 'end', '']);
  }

  private cancel(id: number): void {
    this.requests.get(id)?.cancel();
    this.readers
      .get(id)
      ?.cancel()
      .catch(() => {});
    this.finish([id, 'broken', '']);
  }

  private finish(message: ToRelay): void {
    this.readers.delete(message[0]);
    if (this.requests.delete(message[0])) this.send(message);
  }

  private send(message: ToRelay): void {
    if (this.outbox.push(message) === 1) void this.flush();
  }

  private async flush(): Promise<void> {
    for (let turns = 0; turns < gatherTurns; turns++) await undefined;
    const frame = encodeFrame(this.outbox.splice(0));
    if (this.socket.readyState === WebSocket.OPEN) this.socket.send(frame);
  }
}

/** workerd sends these headers first, and with capitals. */
const knownNames = [
  'Location',
  'Content-Type',
  'Access-Control-Allow-Origin',
  'Allow',
  'Cache-Control',
  'ETag',
  'Link',
  'Retry-After',
  'Vary',
  'WWW-Authenticate',
];
const positions = new Map(knownNames.map((name, at) => [name.toLowerCase(), at]));

function linesOf(headers: Headers): string {
  const known: string[] = [];
  let lines = '';
  // An iterator would call into the runtime for each header.
  headers.forEach((value, name) => {
    const at = positions.get(name);
    if (at === undefined) lines += `${name}: ${value}\r\n`;
    else known[at] = `${knownNames[at]}: ${value}\r\n`;
  });
  return known.join('') + lines;
}
