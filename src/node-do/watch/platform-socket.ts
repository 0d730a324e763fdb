/** Adapts a hibernating WebSocket of the runtime to `WatchSocket`. */
import type { Counters } from '../counters.ts';
import type { WatchSocket } from '../platform.ts';

export function watchSocket(socket: WebSocket, { totals }: Counters): WatchSocket {
  return {
    get attachment() {
      return (socket.deserializeAttachment() as Uint8Array | null) ?? null;
    },
    send(message) {
      socket.send(message);
      totals.clientBytesSent += message.length;
    },
    close(code, reason) {
      try {
        socket.close(code, reason);
      } catch {
        // The socket is already closed.
      }
    },
    attach: (data) => socket.serializeAttachment(data),
  };
}

/** The codes that describe a socket without a close frame are reserved, and must not be sent. */
export function isSendable(code: number): boolean {
  return ![1004, 1005, 1006, 1015].includes(code);
}
