/** The relay's end of the sockets that carry small requests to the node's own router. */

import { connect } from 'node:net';
import { WebSocket } from 'ws';
import {
  backlogPath,
  decodeFrame,
  encodeFrame,
  framesPath,
  type ToRelay,
  type ToRouter,
} from '../../../../src/common/protocol/encoding/relay-frames.ts';
import {
  admittedBy,
  type FileLimit,
  type FrameDoor,
  sendToWorker,
} from '../common/local-server.ts';
import { Backlog, type Entry } from './backlog.ts';
import { refusalOf } from './full-node.ts';
import type { SmallRequest } from './small-request.ts';

/** A workerd that alone gets SIGTERM waits for its sockets, so each is replaced after this time. */
const lifetimeMs = 5_000;
/** The requests of a socket are one invocation, which may have only 10,000 timers. */
const pendingMax = 1_000;
const messagesMax = 64;
const overloaded = 'the node is overloaded; retry later';

/** Gets `unsent` only if the socket never opened. After `broken`, the outcome is unknown. */
export type OnMessage = (head: ToRelay[1] | 'unsent', body: ToRelay[2]) => void;
/** `end` means that the client has closed its side. It may still read the response. */
export type Control = (action: 'cancel' | 'pull' | 'end') => void;
type SocketControl = (action: 'cancel' | 'pull') => void;

export class FrameSockets {
  readonly door: FrameDoor;
  /** These are called when workerd begins to stop. */
  readonly onStop = new Set<() => void>();
  private readonly files: FileLimit;
  private readonly backlog = new Backlog(
    (report) => void sendToWorker(this.door.path, backlogPath, report),
  );
  private current: FrameSocket | null = null;

  constructor(door: FrameDoor, files: FileLimit) {
    this.door = door;
    this.files = files;
    door.stopping.addEventListener('abort', () => {
      this.current?.retire();
      for (const notify of this.onStop) notify();
    });
  }

  get isStopping(): boolean {
    return this.door.stopping.aborted;
  }

  send(request: SmallRequest, address: Entry['address'], onMessage: OnMessage): Control {
    let control: SocketControl | undefined;
    let hasResponse = false;
    const receive: OnMessage = (head, body) => {
      if (!hasResponse) this.backlog.leave(entry, typeof head === 'string' ? 0 : head[0]);
      hasResponse = true;
      onMessage(head, body);
    };
    const refuse = () => {
      hasResponse = true;
      const { status, headers, body } = refusalOf(request.head[1], overloaded);
      const lines = `Content-Type: ${headers['content-type']}\r\nCache-Control: no-store\r\nRetry-After: 1\r\n`;
      // The client's next request must not enter the backlog during this call.
      queueMicrotask(() => onMessage([status, lines], body));
    };
    const send = (waitedMs: number) => {
      if (waitedMs > 0) request.head[3] = waitedMs;
      // workerd may have begun to stop during the wait.
      if (this.isStopping) return queueMicrotask(() => receive('unsent', ''));
      if (!this.current || this.current.isRetired)
        this.current = new FrameSocket(this.door.path, this.files);
      control = this.current.send(request, receive);
    };
    const entry: Entry = { request, sinceMs: performance.now(), address, send, refuse };
    this.backlog.enter(entry);
    return (action) => {
      if (!hasResponse) this.backlog.recordGivingUp(entry, action === 'cancel');
      if (action !== 'end') control?.(action);
    };
  }
}

class FrameSocket {
  /** It takes no more requests, and closes after its last response. */
  isRetired = false;
  private readonly socket: WebSocket;
  private readonly pending = new Map<number, OnMessage>();
  private readonly queue: ToRouter[] = [];
  private lastId = 0;
  private hasOpened = false;

  constructor(path: string, files: FileLimit) {
    this.socket = new WebSocket(`ws://127.0.0.1${framesPath}`, {
      createConnection: admittedBy(files, 'vital', () => connect(path)) as never,
      maxPayload: 0,
      perMessageDeflate: false,
      // A mask of zeros costs nothing, and no proxy sees this socket.
      generateMask: () => {},
    });
    this.socket.on('open', () => {
      this.hasOpened = true;
      // A full node might have no files for the next socket.
      const timer = setInterval(() => files.isFull || this.retire(), lifetimeMs).unref();
      this.socket.once('close', () => clearInterval(timer));
      this.flush();
    });
    this.socket.on('message', (frame: Buffer) => this.receive(frame));
    // The event `close` follows.
    this.socket.on('error', () => {});
    this.socket.on('close', () => {
      this.isRetired = true;
      for (const onMessage of this.pending.values())
        onMessage(this.hasOpened ? 'broken' : 'unsent', '');
    });
  }

  send({ head, body }: SmallRequest, onMessage: OnMessage): SocketControl {
    const id = ++this.lastId;
    this.pending.set(id, onMessage);
    this.enqueue([id, head, body]);
    this.isRetired ||= this.pending.size >= pendingMax;
    return (action) => this.enqueue([id, action, '']);
  }

  retire(): void {
    this.isRetired = true;
    if (this.pending.size === 0) this.socket.close(1000);
  }

  private receive(frame: Buffer): void {
    for (const [id, head, body] of decodeFrame<ToRelay>(frame)) {
      const onMessage = this.pending.get(id);
      const hasMore = typeof head === 'string' ? head === 'piece' : head[2] !== undefined;
      if (!hasMore) this.pending.delete(id);
      onMessage?.(head, body);
    }
    if (this.isRetired) this.retire();
  }

  private enqueue(message: ToRouter): void {
    if (this.queue.push(message) === 1) setImmediate(() => this.flush());
  }

  private flush(): void {
    while (this.queue.length > 0 && this.socket.readyState === WebSocket.OPEN)
      this.socket.send(encodeFrame(this.queue.splice(0, messagesMax)));
  }
}
