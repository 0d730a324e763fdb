/**
 * Reads a request body piece by piece. An error response is sent immediately, even mid-upload. The
 * rest of the body is then read and discarded for a while, because a client that reads only after
 * it has sent everything would miss the response if the connection closed first.
 */
import { steadyMs } from '../../common/runtime/clock.ts';
import { TimeIsUp, withTimeout } from '../../group/deadline.ts';

/** A client that sends nothing for this long is considered disconnected. */
const idleTimeoutMs = 60_000;
const drainedMs = 30_000;
const drainedBytesMax = 256 * 1024 * 1024;

/** The client aborted the upload, or its framing is invalid. */
export class BrokenOff extends Error {
  override readonly name = 'BrokenOff';
}

export class Upload {
  private readonly reader: ReadableStreamDefaultReader<Uint8Array>;
  private isFinished = false;

  constructor(body: ReadableStream<Uint8Array>) {
    this.reader = body.getReader();
  }

  /** Throws a timeout error if the upload stalls, and BrokenOff if the client aborts it. */
  async *pieces(): AsyncGenerator<Uint8Array> {
    for (;;) {
      const piece = await this.next(idleTimeoutMs);
      if (piece === null) return;
      yield piece;
    }
  }

  /**
   * Sends an error response with a fixed length, so that the client sees its end although the
   * stream stays open.
   */
  async refuse(refusal: Response): Promise<Response> {
    const text = new Uint8Array(await refusal.arrayBuffer());
    const { readable, writable } = new FixedLengthStream(text.length);
    const writer = writable.getWriter();
    const send = async () => {
      await writer.write(text);
      await this.drain();
      await writer.close();
    };
    send().catch(() => {});
    return new Response(readable, refusal);
  }

  async drain(): Promise<void> {
    const endMs = steadyMs() + drainedMs;
    try {
      for (let bytes = 0; !this.isFinished && bytes < drainedBytesMax;)
        bytes += (await this.next(endMs - steadyMs()))?.length ?? 0;
    } catch {
      // The client has stopped sending, or has sent enough.
    }
    if (!this.isFinished) this.reader.cancel().catch(() => {});
  }

  /** Returns null at the end of the body. */
  private async next(ms: number): Promise<Uint8Array | null> {
    try {
      const { done, value } = await withTimeout(Math.max(0, ms), () => this.reader.read());
      this.isFinished = done;
      return done ? null : value;
    } catch (error) {
      this.isFinished = true;
      this.reader.cancel().catch(() => {});
      throw error instanceof TimeIsUp ? error : new BrokenOff('the client aborted the upload');
    }
  }
}

/**
 * Reads the rest of a body that the handler did not need. Otherwise plain workerd closes the
 * connection, and a client that is still sending gets a broken pipe instead of the response.
 */
export function skipBody(request: Request, response: Response): Response | Promise<Response> {
  if (response.ok && request.bodyUsed) return response;
  const { body, headers } = request;
  // A client that expects status 100 sends no body after another response.
  if (!body || body.locked || headers.has('expect')) return response;
  const upload = new Upload(body);
  return response.status >= 400 ? upload.refuse(response) : upload.drain().then(() => response);
}
