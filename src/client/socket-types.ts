/** The types of the WebSocket that a browser page's watches share (socket.ts). */

/** A message from the service, as described in docs/reference/rest.md. */
export interface SocketMessage {
  readonly op: string;
  readonly id?: number;
  readonly revision?: number;
  readonly receipt?: string;
  readonly code?: string;
  readonly detail?: string;
}

export interface SharedSocket {
  readonly send: (message: object) => void;
  /**
   * The listeners, by watch ID. Each receives its watch's messages with their length, and null when
   * the socket closes.
   */
  readonly watches: Map<number, (message: SocketMessage | null, size: number) => void>;
}
