/**
 * Streams a response body at the client's pace. The next piece is requested when the client has
 * read the previous one, so only one piece is in memory.
 */
import { Share } from '../../common/memory/share.ts';
import { withTimeout } from '../../group/deadline.ts';
import { endOfWriter, trackEnd } from './stream-ends.ts';

/** A client that reads nothing for this long is considered disconnected. */
export const writeTimeoutMs = 60_000;

export interface ByteStream {
  readonly response: Response;
  /**
   * Resolves when everything is sent or the client has gone, and `pieces` has ended. Never rejects.
   */
  readonly done: Promise<void>;
}

/** If `pieces` throws, the response is aborted, which the client can detect. */
export function streamBytes(
  request: Request,
  headers: HeadersInit,
  pieces: AsyncIterable<Uint8Array>,
): ByteStream {
  const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
  const writer = writable.getWriter();
  request.signal?.addEventListener('abort', () => void writer.abort().catch(() => {}));
  const share = new Share('responses', writeTimeoutMs);
  const run = async () => {
    try {
      for await (const piece of pieces) {
        share.set(piece.length);
        await withTimeout(writeTimeoutMs, () => writer.write(piece));
        share.release();
      }
      await withTimeout(writeTimeoutMs, () => writer.close());
    } catch (error) {
      share.release();
      // Not awaited, because it may wait for a client that has stopped reading.
      writer.abort(error).catch(() => {});
    }
  };
  const ended = endOfWriter(writer);
  return { response: trackEnd(new Response(readable, { headers }), ended), done: run() };
}
