/**
 * Streams a response at the client's pace, one chunk per piece. Each side is notified when the
 * other ends the stream.
 */
import { joinBytes } from '../../common/util/bytes.ts';
import { ChunkStream } from './chunk-stream.ts';
import { trackEnd } from './stream-ends.ts';

export interface ResponseStream {
  readonly response: Response;
  /** True while written data is waiting for the client to read it. */
  readonly isBlocked: boolean;
  /**
   * Returns true if nothing was written since the previous call, and nothing is waiting for the
   * client.
   */
  wasQuiet(): boolean;
  /** Resolves when the client can take more, or to false if it is gone. */
  write(piece: string | Uint8Array): Promise<boolean>;
  /**
   * Like `write`, for clients that ignore chunk boundaries. Pieces that arrive while a chunk is
   * being sent are merged into the next one. In workerd each chunk costs an iteration of the
   * process's event loop, which takes 100 ms or more under load.
   */
  join(...pieces: (string | Uint8Array)[]): Promise<boolean>;
  /** Calls `work` every `ms` until the stream ends. */
  every(ms: number, work: () => void): void;
  /** Ends the stream after sending the pieces that `join` has queued. */
  close(): void;
  /** Logs an unexpected exception and aborts the response, so that the client sees an error. */
  fail(error: unknown): void;
}

/**
 * An idle stream sends a keep-alive after this time. Proxies close streams that are idle for a
 * minute, and the runtime may detect a disconnected client only on a write.
 */
export const keepAliveAfterMs = 14_000;

const encoder = new TextEncoder();
const joinedBytesMax = 64 * 1024;

/** `onGone` is called once when the client is gone, however that becomes known. */
export function streamResponse(
  request: Request,
  headers: HeadersInit,
  onGone: () => void,
): ResponseStream {
  const stream = new ChunkStream();
  let isQuiet = true;
  const timers: ReturnType<typeof setInterval>[] = [];
  const stopTimers = () => timers.forEach(clearInterval);
  let joined: Uint8Array[] = [];
  let joinedBytes = 0;
  let flushing: Promise<void> | null = null;
  void stream.ended.then(() => {
    stopTimers();
    onGone();
  });
  const fail = (error: unknown) => {
    console.error(error);
    stream.abort(error);
  };
  request.signal?.addEventListener('abort', () => stream.abort());
  const write = (piece: string | Uint8Array) => {
    isQuiet = false;
    return stream.write(typeof piece === 'string' ? encoder.encode(piece) : piece);
  };
  const flush = async () => {
    while (stream.isOpen && joined.length > 0) {
      const pieces = joined;
      joined = [];
      joinedBytes = 0;
      await write(joinBytes(pieces));
    }
    flushing = null;
  };
  const response = new Response(stream.readable, { headers });
  // Without this header nginx and similar proxies would hold back what is written.
  response.headers.set('x-accel-buffering', 'no');
  // Compression would buffer it too. Cloudflare obeys no-transform, but `wrangler dev` obeys only
  // the encoding.
  response.headers.set('cache-control', 'no-store, no-transform');
  response.headers.set('content-encoding', 'identity');
  return {
    response: trackEnd(response, stream.ended),
    get isBlocked() {
      return stream.isBlocked;
    },
    wasQuiet() {
      const was = isQuiet && !stream.isBlocked;
      isQuiet = true;
      return was;
    },
    write,
    async join(...pieces) {
      for (const piece of pieces) {
        const bytes = typeof piece === 'string' ? encoder.encode(piece) : piece;
        joined.push(bytes);
        joinedBytes += bytes.length;
      }
      flushing ??= flush();
      if (joinedBytes >= joinedBytesMax) await flushing;
      return stream.isOpen;
    },
    every(ms, work) {
      const tick = () => {
        try {
          work();
        } catch (error) {
          fail(error);
        }
      };
      timers.push(setInterval(tick, ms));
    },
    fail,
    close() {
      stopTimers();
      void Promise.resolve(flushing).then(() => stream.close());
    },
  };
}
