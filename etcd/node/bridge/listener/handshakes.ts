/**
 * Holds connections from their first bytes to their first call. Go's clients wait for SETTINGS
 * before they call, and a connection's bytes cannot be changed once gRPC has it. So these clients
 * get SETTINGS from here, and gRPC gets the connection with its first call, whose `:authority` may
 * need to be replaced (authority.ts).
 */
import type { Socket } from 'node:net';
import { emptySettings, HandshakeParser } from './authority.ts';

/** The time allowed to acknowledge SETTINGS. gRPC has no such limit. */
const ackMs = 10_000;
/**
 * The limit on buffered bytes of all connections. Beyond it, gRPC gets the connection unchanged.
 */
const heldBytesMax = 64 * 1024 * 1024;
/** Linux accepts at most 32,767 seconds. */
const probeMsMax = 7_200_000;

export class Handshakes {
  private readonly http2: (socket: Socket) => void;
  private readonly probeMs: number;
  private readonly waiting = new Set<() => void>();
  private heldBytes = 0;

  /** TCP keep-alive probes an idle client after `probeMs`. */
  constructor(http2: (socket: Socket) => void, probeMs: number) {
    this.http2 = http2;
    this.probeMs = Math.min(probeMs, probeMsMax);
  }

  /** Hands all connections to gRPC, which notifies their clients of the shutdown. */
  close(): void {
    for (const handOver of this.waiting) handOver();
  }

  /** `received` begins with the preface. */
  take(socket: Socket, received: Buffer): void {
    const parser = new HandshakeParser();
    let held = 0;
    const hold = (bytes: number) => {
      this.heldBytes += bytes - held;
      held = bytes;
    };
    const forget = () => {
      clearTimeout(timer);
      this.waiting.delete(handOver);
      hold(0);
    };
    const handOver = () => {
      forget();
      socket.off('close', forget);
      socket.off('data', onData);
      if (socket.destroyed) return;
      socket.pause();
      socket.unshift(parser.received);
      this.http2(socket);
    };
    const onData = (data: Buffer) => {
      const action = parser.receive(data);
      hold(parser.received.length);
      if (action === 'pass' || this.heldBytes > heldBytesMax) handOver();
      else if (action === 'greet') socket.write(emptySettings);
      else if (action === 'rest') {
        clearTimeout(timer);
        socket.setKeepAlive(true, this.probeMs);
      }
    };
    const timer = setTimeout(handOver, ackMs);
    this.waiting.add(handOver);
    socket.on('close', forget);
    socket.on('data', onData);
    onData(received);
  }
}
