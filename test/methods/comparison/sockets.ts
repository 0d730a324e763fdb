/** Adds WebSockets to the emulation of Cloudflare. Routers need them to watch a member. */
import { acceptSockets } from '../../sim/client-socket.ts';

type Data = string | ArrayBuffer;
type Arrival = { data: Data } | { code: number; reason: string };

export class Socket extends EventTarget {
  readyState = 1;
  peer = this as Socket;
  private readonly accepted = Promise.withResolvers<void>();
  private attachment: unknown = null;

  accept(): void {
    setTimeout(this.accepted.resolve);
  }

  send(data: Data | Uint8Array): void {
    this.deliver('message', {
      data: typeof data === 'string' ? data : new Uint8Array(data).slice().buffer,
    });
  }

  close(code = 1005, reason = ''): void {
    this.deliver('close', { code, reason });
    this.readyState = 3;
  }

  on(type: string, listener: (event: { data: Data; code: number; reason: string }) => void): void {
    this.addEventListener(type, listener as never);
  }

  serializeAttachment(value: unknown): void {
    this.attachment = structuredClone(value);
  }

  deserializeAttachment(): unknown {
    return this.attachment;
  }

  private deliver(type: string, fields: Arrival): void {
    const dispatch = () => this.peer.dispatchEvent(Object.assign(new Event(type), fields));
    if (this.readyState === 1) setTimeout(() => this.peer.accepted.promise.then(dispatch), 1);
  }
}

class AutoResponse {
  readonly request: string;
  readonly response: string;

  constructor(request: string, response: string) {
    this.request = request;
    this.response = response;
  }
}

class Pair {
  0 = new Socket();
  1 = new Socket();

  constructor() {
    [this[0].peer, this[1].peer] = [this[1], this[0]];
  }
}

export function installSockets(): void {
  acceptSockets();
  Object.assign(globalThis, { WebSocketPair: Pair, WebSocketRequestResponsePair: AutoResponse });
}

export interface SocketOwner {
  webSocketMessage(socket: Socket, data: Data): unknown;
  webSocketClose(socket: Socket, code: number, reason: string): unknown;
}

/** The methods of an object's state that concern its sockets. */
export function socketMethods(owner: () => SocketOwner) {
  const sockets: Socket[] = [];
  let automatic: AutoResponse | undefined;
  return {
    getWebSockets: () => sockets.filter(({ readyState }) => readyState === 1),
    setWebSocketAutoResponse(pair: AutoResponse) {
      automatic = pair;
    },
    acceptWebSocket(socket: Socket) {
      sockets.push(socket);
      socket.accept();
      socket.on('close', ({ code, reason }) => owner().webSocketClose(socket, code, reason));
      socket.on('message', ({ data }) => {
        if (data === automatic?.request) socket.send(automatic.response);
        else owner().webSocketMessage(socket, data);
      });
    },
  };
}
