/** What the bridge knows about a workerd process that `quorate serve` has started beside it. */

import { type EventEmitter, once } from 'node:events';
import { type IncomingMessage, request } from 'node:http';
import type { Socket } from 'node:net';

/**
 * A `lasting` connection stays for as long as its client wants. The `brief` calls of connected clients end by a
 * deadline. Health checks and renewals are `vital`.
 */
export type FileUse = 'lasting' | 'brief' | 'vital';

/** Keeps clients from using up the open files of workerd and of this process (self-hosted/worker/routing/README.md). */
export interface FileLimit {
  /** Whether only the reserve is left. A vital connection must then close after its response, because others wait for it. */
  readonly isFull: boolean;
  /** Calls `open` once workerd has room for its connection, or throws NoFiles. */
  connect<Connection extends EventEmitter>(
    use: FileUse,
    open: () => Connection,
  ): Promise<Connection>;
  /** Counts a client's connection. Until the returned function admits it, `evict` may be called to make room. */
  addClient(socket: EventEmitter, evict: () => void): () => void;
  /** Whether this process can keep another connection open, with this share of its reserve. */
  hasOwnRoom(share?: number): boolean;
}

/** For a service that this process has not started. */
export const unlimitedFiles: FileLimit = {
  isFull: false,
  connect: async (_use, open) => open(),
  addClient: () => () => {},
  hasOwnRoom: () => true,
};

/** The private socket at which one workerd takes requests as frames, until it is `stopping`. */
export interface FrameDoor {
  readonly path: string;
  readonly stopping: AbortSignal;
}

export async function sendToWorker(
  socketPath: string,
  path: string,
  body: object,
): Promise<boolean> {
  try {
    const sent = request({ socketPath, path, method: 'POST', agent: false });
    const [response] = (await once(sent.end(JSON.stringify(body)), 'response')) as [
      IncomingMessage,
    ];
    response.resume();
    return response.statusCode === 204;
  } catch {
    return false;
  }
}

/** Returns the `createConnection` option of Node's HTTP client. */
export function admittedBy(files: FileLimit, use: FileUse, open: () => Socket) {
  return (_?: unknown, done?: (error: Error | null, socket: Socket) => void) =>
    void files.connect(use, open).then(
      (socket) => done?.(null, socket),
      (error: Error) => done?.(error, undefined as never),
    );
}
