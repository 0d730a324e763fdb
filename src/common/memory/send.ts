/** Sends a large body in pieces, and counts what is left of it against the memory budget. */
import { maxRequestTimeoutMs } from '../protocol/limits.ts';
import { RenewedShare, type Share } from './share.ts';

/** A smaller reply or response is sent at once, and is not counted. */
export const largeReplyBytes = 128 * 1024;

const pieceBytes = 256 * 1024;
/** The timer stops with its request or object, and then the share expires. */
const renewEveryMs = 1_000;
/** A reader that takes no piece for this long is cut off. A router may wait for memory until its deadline. */
const stalledMsMax = maxRequestTimeoutMs;

const encoder = new TextEncoder();

/** A generator yields the text in parts, so that it never exists as a whole. */
export type LargeBody = Uint8Array | string | Generator<string>;

const lengths = new WeakMap<ReadableStream, number>();

/** Returns undefined unless the stream is a result of `sendCounted`. */
export const countedLengthOf = (stream: ReadableStream) => lengths.get(stream);

/** `signal` reports that the reader has disconnected. */
export function sendCounted(
  body: LargeBody,
  stage: 'replies' | 'responses',
  signal: AbortSignal | undefined,
): ReadableStream<Uint8Array> {
  const pieces = [...piecesOf(body)];
  const length = pieces.reduce((sum, piece) => sum + piece.length, 0);
  const { readable, writable } = streamOfLength(length);
  const share = new RenewedShare(stage, renewEveryMs);
  void write(pieces, length, writable.getWriter(), share, signal);
  // If the caller disconnects before the response is sent, the runtime drops the response without
  // canceling its stream.
  signal?.addEventListener('abort', () => void readable.cancel().catch(() => {}));
  lengths.set(readable, length);
  return readable;
}

/** The pieces are copies, so that each one is freed once it has been sent. */
function* piecesOf(body: LargeBody): Generator<Uint8Array> {
  if (typeof body === 'string')
    for (let at = 0, end = 0; at < body.length; at = end) {
      end = at + pieceBytes;
      // The two halves of a surrogate pair must be encoded together.
      if ((body.codePointAt(end - 1) ?? 0) > 0xffff) end -= 1;
      const bytes = encoder.encode(body.slice(at, end));
      yield* bytes.length > pieceBytes ? piecesOf(bytes) : [bytes];
    }
  else if (ArrayBuffer.isView(body))
    for (let at = 0; at < body.length; at += pieceBytes) yield body.slice(at, at + pieceBytes);
  else for (const part of body) yield* piecesOf(part);
}

function streamOfLength(length: number): TransformStream<Uint8Array, Uint8Array> {
  // The router also runs outside of workerd.
  return typeof FixedLengthStream === 'undefined'
    ? new TransformStream()
    : new FixedLengthStream(length);
}

async function write(
  pieces: Uint8Array[],
  length: number,
  writer: WritableStreamDefaultWriter<Uint8Array>,
  share: Share,
  signal: AbortSignal | undefined,
): Promise<void> {
  let bytesLeft = length;
  let stalledMs = 0;
  const stop = () => {
    clearInterval(timer);
    pieces.length = 0;
    bytesLeft = 0;
    share.release();
  };
  const abort = () => {
    stop();
    // Not awaited, because it waits for a write in progress.
    writer.abort(new Error('the response was not read')).catch(() => {});
  };
  const timer = setInterval(() => {
    stalledMs += renewEveryMs;
    if (stalledMs > stalledMsMax) abort();
    else share.set(bytesLeft);
  }, renewEveryMs);
  signal?.addEventListener('abort', abort);
  if (signal?.aborted) return abort();
  try {
    for (let piece = pieces.shift(); piece; piece = pieces.shift()) {
      share.set(bytesLeft);
      await writer.write(piece);
      bytesLeft -= piece.length;
      stalledMs = 0;
    }
    await writer.close();
  } catch {
    // The reader has disconnected.
  } finally {
    stop();
  }
}
