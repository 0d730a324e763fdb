/** A client's WebSocket to the simulated router. Node has neither `WebSocketPair` nor responses with the status 101. */
import { AsyncResource } from 'node:async_hooks';

type Data = string | Uint8Array;

export class ClientSocket {
  /** The messages that have not been taken yet. */
  readonly received: Data[] = [];
  isOpen = true;
  /** The router's end. */
  readonly server = Object.assign(new EventTarget(), {
    accept: () => {},
    send: (data: Data) => void this.received.push(data),
    close: () => queueMicrotask(() => this.close()),
  });
  /** The router handles each event in the isolate that has accepted the socket. */
  private readonly emit = AsyncResource.bind((event: Event) => this.server.dispatchEvent(event));

  send(message: Data): void {
    const data = typeof message === 'string' ? message : message.slice().buffer;
    if (this.isOpen) this.emit(new MessageEvent('message', { data }));
  }

  close(): void {
    if (!this.isOpen) return;
    this.isOpen = false;
    this.emit(new Event('close'));
  }
}

const PlainResponse = Response;

/** Lets the router accept sockets, until the returned function is called. */
export function acceptSockets(): () => void {
  Object.assign(globalThis, {
    WebSocketPair: class {
      0 = new ClientSocket();
      1 = this[0].server;
    },
    Response: new Proxy(PlainResponse, {
      construct: (_, [body, init]) =>
        init?.status === 101
          ? Object.defineProperties(new PlainResponse(null, { headers: init.headers }), {
              status: { value: 101 },
              webSocket: { value: init.webSocket },
            })
          : new PlainResponse(body, init),
    }),
  });
  return () => {
    Reflect.deleteProperty(globalThis, 'WebSocketPair');
    Object.assign(globalThis, { Response: PlainResponse });
  };
}

export const socketOf = (response: Response | null) =>
  (response as { webSocket?: ClientSocket } | null)?.webSocket;
