/**
 * Carries a busy member's small Raft messages to another self-hosted node over a WebSocket
 * (self-hosted/README.md). Each frame is an envelope, and gets one frame as its reply. Replies are
 * matched by their order, so a socket ends with its first failure. The output gate holds each frame.
 */
import { largeBytes } from '../../../src/node-do/network/link.ts';
import { type Permit, takePermit } from './open-sockets.ts';

/** A socket is opened after this many replies within `periodMs`. */
export const busyCalls = 16;
/** A member that makes fewer calls in a period gives up its socket. */
const keptCalls = 4;
/** No call has a shorter timeout, so one timer serves them all. */
const periodMs = 1_000;
/** The receiver closes an unused socket only if its sender could not. */
const abandonedMs = 5_000;
/** The delay after a refusal by a proxy, or by a node at its limit. */
const refusedMs = 30_000;

export interface RemotePeer {
  now(): number;
  /** `signal` also breaks the connection after the upgrade. */
  upgrade(signal: AbortSignal): Promise<Response>;
  /** Rejects unless the peer's node accepts requests from this one. */
  ping(): Promise<unknown>;
  onOutcome(didReply: boolean): void;
}

interface Call {
  readonly deadline: number;
  resolve(reply: Uint8Array): void;
  reject(error: Error): void;
}

interface Connection {
  /** Null until the upgrade has succeeded. */
  socket: WebSocket | null;
  readonly controller: AbortController;
  readonly permit: Permit;
  readonly calls: Call[];
  timer: ReturnType<typeof setTimeout>;
  checkedAt: number;
  callsSinceCheck: number;
  hasReplied: boolean;
}

/** The sending end, for one peer. */
export class PeerSocket {
  private readonly peer: RemotePeer;
  private connection: Connection | null = null;
  private largeCalls = 0;
  private recent = { since: Number.NEGATIVE_INFINITY, replies: 0 };
  private mayOpenAt = Number.NEGATIVE_INFINITY;

  constructor(peer: RemotePeer) {
    this.peer = peer;
  }

  /** `post` sends the message in a request instead. */
  call(body: Uint8Array, timeoutMs: number, post: () => Promise<Uint8Array>): Promise<Uint8Array> {
    const { connection } = this;
    if (connection) connection.callsSinceCheck += 1;
    const socket = connection?.socket;
    // A large frame would block those behind it, and a frame would overtake a large request.
    const isLarge = body.length >= largeBytes;
    if (!socket || isLarge || this.largeCalls > 0) return this.request(post, isLarge);
    return new Promise((resolve, reject) => {
      socket.send(body);
      connection.calls.push({ deadline: this.peer.now() + timeoutMs, resolve, reject });
    });
  }

  /** Fails the calls in flight. Sends no close frame, because a dead machine would never confirm it. */
  private close(connection = this.connection): void {
    if (!connection || connection !== this.connection) return;
    this.connection = null;
    clearTimeout(connection.timer);
    connection.permit.release();
    connection.controller.abort();
    if (connection.calls.length === 0) return;
    // A proxy may pass the upgrade but no frames. Each new socket would then stall the group.
    if (!connection.hasReplied) this.mayOpenAt = this.peer.now() + refusedMs;
    this.peer.onOutcome(false);
    for (const { reject } of connection.calls.splice(0))
      reject(new Error('the peer did not reply'));
  }

  private async request(post: () => Promise<Uint8Array>, isLarge: boolean): Promise<Uint8Array> {
    if (isLarge) this.largeCalls += 1;
    try {
      const reply = await post();
      if (!this.connection && !isLarge && !isRefusal(reply)) this.openIfBusy();
      return reply;
    } finally {
      if (isLarge) this.largeCalls -= 1;
    }
  }

  private openIfBusy(): void {
    const now = this.peer.now();
    if (now - this.recent.since > periodMs) this.recent = { since: now, replies: 0 };
    this.recent.replies += 1;
    if (this.recent.replies < busyCalls || now < this.mayOpenAt) return;
    this.mayOpenAt = now + periodMs;
    const permit = takePermit(() => this.close());
    if (!permit) return;
    const connection: Connection = {
      socket: null,
      controller: new AbortController(),
      permit,
      calls: [],
      timer: setTimeout(() => this.check(connection), periodMs),
      checkedAt: now,
      callsSinceCheck: 0,
      hasReplied: false,
    };
    this.connection = connection;
    this.open(connection).catch(() => this.close(connection));
  }

  private async open(connection: Connection): Promise<void> {
    const { webSocket: socket } = await this.peer.upgrade(connection.controller.signal);
    if (!socket) {
      this.mayOpenAt = this.peer.now() + refusedMs;
      return this.close(connection);
    }
    const onFrame = (reply: Uint8Array | null) => {
      const call = reply && connection.calls.shift();
      if (!reply || !call) return this.close(connection);
      connection.hasReplied = true;
      this.peer.onOutcome(true);
      call.resolve(reply);
    };
    listen(socket, onFrame, () => this.close(connection));
    connection.socket = socket;
    // The upgrade has timed out just as it succeeded, so this socket has no permit.
    if (connection !== this.connection) socket.close(1000);
  }

  private check(connection: Connection): void {
    const { socket, calls } = connection;
    const now = this.peer.now();
    const deadline = Math.min(...calls.map((call) => call.deadline));
    const isDue = now >= connection.checkedAt + periodMs;
    const isIdle = isDue && calls.length === 0 && connection.callsSinceCheck < keptCalls;
    if (!socket || isIdle || deadline <= now) {
      this.close(connection);
      return;
    }
    if (isDue) {
      connection.checkedAt = now;
      connection.callsSinceCheck = 0;
      connection.permit.renew();
      // An open connection would outlast a refusal by the runtime or by a proxy.
      this.peer.ping().catch(() => this.close(connection));
    }
    const delayMs = Math.ceil(Math.min(deadline, connection.checkedAt + periodMs) - now);
    connection.timer = setTimeout(() => this.check(connection), delayMs);
  }
}

/**
 * The receiving end. `serve` returns null for a frame that this node would refuse as a request.
 * Returns false if the node can take no more sockets.
 */
export function serveSocket(
  socket: WebSocket,
  serve: (body: Uint8Array) => Uint8Array | null,
): boolean {
  let state: 'used' | 'unused' | 'closed' = 'unused';
  // This end cannot break the connection, and a dead sender never confirms the close, so the permit does not wait for that.
  const close = () => {
    if (state === 'closed') return;
    state = 'closed';
    clearInterval(timer);
    permit?.release();
    socket.close(1000);
  };
  const permit = takePermit(close);
  if (!permit) return false;
  const timer = setInterval(() => {
    permit.renew();
    if (state === 'used') state = 'unused';
    else close();
  }, abandonedMs);
  const onFrame = (body: Uint8Array | null) => {
    if (state === 'closed') return;
    state = 'used';
    let reply: Uint8Array | null = null;
    try {
      reply = body && serve(body);
    } finally {
      if (reply && !isRefusal(reply)) socket.send(reply);
      else close();
    }
  };
  listen(socket, onFrame, close);
  return true;
}

/** A slot returns an empty envelope if its member was removed, purged, stopped or replaced. */
const isRefusal = (reply: Uint8Array) => reply.length === 0;

/** `onFrame` gets null for a text frame. */
function listen(socket: WebSocket, onFrame: (data: Uint8Array | null) => void, onEnd: () => void) {
  socket.binaryType = 'arraybuffer';
  socket.accept();
  socket.addEventListener('message', ({ data }) =>
    onFrame(typeof data === 'string' ? null : new Uint8Array(data)),
  );
  socket.addEventListener('close', onEnd);
  socket.addEventListener('error', onEnd);
}
