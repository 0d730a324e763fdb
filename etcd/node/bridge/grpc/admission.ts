/**
 * Limits the calls and unread bytes of all clients together. One connection may have thousands of
 * streams, each with an incomplete message, and grpc-js would keep them all.
 */
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import { rpcs } from '../../../../src/common/etcd/rpcs.ts';
import { FrameReader } from './frames.ts';

export interface AdmissionLimits {
  readonly calls: number;
  /** The bytes of incomplete messages and of requests that await a response. */
  readonly bytes: number;
  /** The time allowed to send a request that is a single message. */
  readonly requestMs: number;
  /** The time within which the client must read some of a pending response. */
  readonly unreadMs: number;
}

/** A call takes about 6 KB of memory before it sends anything. */
export const admissionLimits: AdmissionLimits = {
  calls: 50_000,
  bytes: 256 * 1024 * 1024,
  requestMs: 60_000,
  unreadMs: 60_000,
};

/** RPCs whose clients send several messages. */
const clientStreamingRpcs: ReadonlySet<string> = new Set(
  rpcs.filter(({ method }) => method.methodKind === 'bidi_streaming').map(({ name }) => name),
);

export class AdmissionControl {
  private readonly limits: AdmissionLimits;
  private calls = 0;
  private bytes = 0;
  private readonly holds = new WeakMap<ServerHttp2Stream, (bytes: number) => void>();

  constructor(limits: AdmissionLimits) {
    this.limits = limits;
  }

  /** Counts a new stream before anything else handles it, and closes it if there are too many. */
  admit(stream: ServerHttp2Stream): void {
    if (this.calls >= this.limits.calls) {
      // This code means that nothing was done, so the client may retry.
      stream.close(constants.NGHTTP2_REFUSED_STREAM);
      return;
    }
    this.calls += 1;
    stream.on('close', this.release);
  }

  private readonly release = (): void => {
    this.calls -= 1;
  };

  /** Admits a stream of grpc-js, and also counts the bytes that it has not read yet. */
  take(stream: ServerHttp2Stream, headers: IncomingHttpHeaders): void {
    this.admit(stream);
    if (stream.closed) return;
    this.countUnread(stream);
    const hold = this.holdFor(stream);
    const frames = new FrameReader();
    stream.on('data', (chunk: Buffer) => {
      const before = frames.held;
      frames.take(chunk);
      hold(frames.held - before);
    });
    if (!clientStreamingRpcs.has(String(headers[':path']))) this.limitTimes(stream);
  }

  /**
   * Counts the bytes that have arrived but are unread. Node buffers up to one flow-control window.
   */
  countUnread(stream: ServerHttp2Stream): void {
    const hold = this.holdFor(stream);
    let unread = 0;
    const { push } = stream;
    stream.push = (chunk: Buffer | null, ...more) => {
      unread += chunk?.length ?? 0;
      hold(chunk?.length ?? 0);
      return push.call(stream, chunk, ...more);
    };
    stream.on('data', (chunk: Buffer) => {
      const read = Math.min(unread, chunk.length);
      unread -= read;
      hold(-read);
    });
  }

  /**
   * Adds `bytes`, which may be negative, to the total of all streams. Returns false if that exceeds
   * the limit.
   */
  hold(bytes: number): boolean {
    this.bytes += bytes;
    return bytes <= 0 || this.bytes <= this.limits.bytes;
  }

  /**
   * Returns a function that adjusts the stream's byte count. The bytes are released when the stream
   * closes.
   */
  holdFor(stream: ServerHttp2Stream): (bytes: number) => void {
    const existing = this.holds.get(stream);
    if (existing) return existing;
    let held = 0;
    let hasEnded = false;
    const hold = (bytes: number) => {
      if (hasEnded) return;
      held += bytes;
      if (!this.hold(bytes)) stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
    };
    stream.once('close', () => {
      hold(-held);
      hasEnded = true;
    });
    this.holds.set(stream, hold);
    return hold;
  }

  limitTimes(stream: ServerHttp2Stream): void {
    // clientv3 would mistake CANCEL for its own cancellation, and resend a write.
    const abort = () => stream.close(constants.NGHTTP2_INTERNAL_ERROR);
    if (!stream.readableEnded) {
      const timer = setTimeout(abort, this.limits.requestMs).unref();
      stream.once('end', () => clearTimeout(timer));
      stream.once('close', () => clearTimeout(timer));
    }
    // A response stays in memory until its client has read it. This timer also runs while a client
    // waits for its response.
    stream.setTimeout(this.limits.unreadMs);
    stream.on('timeout', () => {
      if (stream.writableLength > 0) abort();
    });
  }
}
