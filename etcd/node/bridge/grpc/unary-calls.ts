/**
 * Serves unary calls directly on node:http2. For such a call, grpc-js, which serves the streams,
 * would cost more than everything else that the bridge does.
 */
import { constants, type IncomingHttpHeaders, type ServerHttp2Stream } from 'node:http2';
import {
  frameHead,
  frameHeadBytes,
  writeFrameHead,
} from '../../../../src/common/protocol/encoding/frames.ts';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { StreamCallContext } from '../common/call-context.ts';
import { CallFailed, outcomeUnknown, tooLarge } from '../common/status.ts';
import type { ChunkedResponse, Ranges } from '../handlers/ranges.ts';
import type { CallCounter } from '../metrics.ts';
import type { Unary } from '../upstream/types.ts';
import type { AdmissionControl } from './admission.ts';
import { decompress } from './decompress.ts';
import { cancelDeferredTimers, deferTimers, type Timed, timerDelayMs } from './deferred-timers.ts';
import { drained, statusOf } from './streaming-calls.ts';
import { timeoutMsIn } from './timeouts.ts';

/**
 * The service refuses messages above 2 MiB with etcd's error. The bridge does not even read
 * messages above this size.
 */
export const messageBytesMax = 8 * 1024 * 1024;

const contentType = 'application/grpc';
const responseHeaders = { ':status': 200, 'content-type': contentType };
const responseOptions = { waitForTrailers: true, sendDate: false };
const okTrailers = { 'grpc-status': 0 };

export interface UnaryRpc {
  /** The path relative to /v3/. */
  readonly path: string;
  readonly handler: Unary | Ranges;
  readonly counted: CallCounter;
}

export class UnaryCall implements Timed {
  private readonly stream: ServerHttp2Stream;
  private readonly headers: IncomingHttpHeaders;
  private readonly rpc: UnaryRpc;
  private readonly admission: AdmissionControl;
  private readonly context: StreamCallContext;
  private readonly chunks: Buffer[] = [];
  /** The size of all chunks. */
  private bytes = 0;
  /** The size of the request's frame including its header, or 0 until the header has arrived. */
  private frameBytes = 0;
  private timer: NodeJS.Timeout | undefined;
  private hasStatus = false;

  constructor(
    stream: ServerHttp2Stream,
    headers: IncomingHttpHeaders,
    rpc: UnaryRpc,
    admission: AdmissionControl,
  ) {
    this.stream = stream;
    this.headers = headers;
    this.rpc = rpc;
    this.admission = admission;
    const timeoutMs = timeoutMsIn(headers);
    this.context = new StreamCallContext(stream, headers, performance.now() + timeoutMs);
    rpc.counted.begin();
    stream.on('data', (chunk: Buffer) => this.read(chunk));
    stream.on('end', () => void this.serve());
    stream.on('close', () => this.close());
    if (Number.isNaN(timeoutMs))
      this.refuse(GrpcCode.Internal, `Invalid grpc-timeout value "${headers['grpc-timeout']}"`);
    if (timeoutMs <= timerDelayMs) this.startTimers();
    else deferTimers(this);
  }

  startTimers(): void {
    this.admission.limitTimes(this.stream);
    const leftMs = this.context.deadline - performance.now();
    if (this.hasStatus || leftMs === Number.POSITIVE_INFINITY) return;
    this.timer = setTimeout(
      () => this.refuse(GrpcCode.DeadlineExceeded, 'Deadline exceeded'),
      leftMs,
    );
  }

  private read(chunk: Buffer): void {
    if (this.hasStatus) return;
    this.chunks.push(chunk);
    this.bytes += chunk.length;
    if (!this.admission.hold(chunk.length)) {
      this.stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
      return;
    }
    if (this.frameBytes === 0 && this.bytes >= frameHeadBytes) this.readHead();
    else if (this.bytes > this.frameBytes && this.frameBytes > 0) this.refuseSecondMessage();
  }

  private readHead(): void {
    const [first] = this.chunks as [Buffer];
    const head = first.length >= frameHeadBytes ? first : Buffer.concat(this.chunks);
    const flag = head[0] ?? 0;
    const length = head.readUInt32BE(1);
    this.frameBytes = frameHeadBytes + length;
    if (flag > 1)
      this.refuse(GrpcCode.Internal, `grpc: received unexpected payload format ${flag}`);
    else if (length > messageBytesMax) {
      const { code, message } = tooLarge(length);
      this.refuse(code, message);
    } else if (this.bytes > this.frameBytes) this.refuseSecondMessage();
  }

  private refuseSecondMessage(): void {
    this.refuse(GrpcCode.Unimplemented, 'grpc: a unary call has one message');
  }

  private async serve(): Promise<void> {
    // A disconnected client has not ended its stream.
    if (this.hasStatus || this.stream.destroyed) return;
    if (this.frameBytes === 0 || this.bytes < this.frameBytes) {
      this.refuse(GrpcCode.Unknown, this.bytes === 0 ? 'EOF' : 'unexpected EOF');
      return;
    }
    const { handler, path } = this.rpc;
    try {
      const response = await handler.call(path, await this.request(), this.context);
      if (response instanceof Uint8Array) this.respond(response);
      else await this.respondInChunks(response);
    } catch (error) {
      const { code, details } = statusOf(this.isForeignDeadline(error) ? outcomeUnknown() : error);
      this.refuse(code, details);
    }
  }

  private request(): Uint8Array | Promise<Uint8Array> {
    const whole =
      this.chunks.length === 1 ? (this.chunks[0] as Buffer) : Buffer.concat(this.chunks);
    const message = whole.subarray(frameHeadBytes);
    return whole[0] === 0 ? message : this.decompressRequest(message);
  }

  private async decompressRequest(compressed: Buffer): Promise<Uint8Array> {
    const encoding = String(this.headers['grpc-encoding'] ?? 'identity');
    const message = await decompress(
      compressed,
      encoding,
      messageBytesMax,
      () => this.stream.closed,
    );
    const more = message.length - compressed.length;
    this.bytes += more;
    if (!this.admission.hold(more)) this.stream.close(constants.NGHTTP2_ENHANCE_YOUR_CALM);
    return message;
  }

  /**
   * The service and any proxy in front of it have their own deadlines. clientv3 resends a write if
   * it receives a deadline error or cancellation that is not its own, although the write may have
   * taken effect.
   */
  private isForeignDeadline(error: unknown): boolean {
    if (!(error instanceof CallFailed) || performance.now() >= this.context.deadline) return false;
    return error.code === GrpcCode.DeadlineExceeded || error.code === GrpcCode.Canceled;
  }

  private respond(message: Uint8Array): void {
    if (!this.end('OK')) return;
    const { stream } = this;
    stream.respond(responseHeaders, responseOptions);
    stream.on('wantTrailers', sendTrailers);
    stream.end(framed(message));
  }

  private async respondInChunks({ bytes, parts }: ChunkedResponse): Promise<void> {
    if (!this.claimStatus()) return;
    const { stream, context } = this;
    stream.respond(responseHeaders, responseOptions);
    stream.on('wantTrailers', sendTrailers);
    stream.write(frameHead(0, bytes));
    let left = bytes;
    try {
      for await (const part of parts) {
        left -= part.length;
        if (!stream.write(part)) await drained(stream, context.signal);
      }
      if (left !== 0) throw new Error(`a range of ${bytes} bytes has ${bytes - left}`);
      stream.end();
      this.rpc.counted.end('OK');
    } catch (error) {
      // Part of the message has been sent, so the only way to fail is to reset the stream.
      stream.close(constants.NGHTTP2_INTERNAL_ERROR);
      this.rpc.counted.end(context.isOver ? GrpcCode.Canceled : statusOf(error).code);
    }
  }

  private refuse(code: GrpcCode, details: string): void {
    if (!this.end(code)) return;
    const status = { 'grpc-status': code, 'grpc-message': encodeURI(details) };
    this.stream.respond({ ...responseHeaders, ...status }, { endStream: true });
  }

  /** Returns false if the call has already ended. */
  private end(code: GrpcCode | 'OK'): boolean {
    if (!this.claimStatus()) return false;
    this.rpc.counted.end(code);
    return true;
  }

  private claimStatus(): boolean {
    if (this.hasStatus || this.stream.destroyed || this.stream.closed) return false;
    this.hasStatus = true;
    clearTimeout(this.timer);
    return true;
  }

  private close(): void {
    cancelDeferredTimers(this);
    clearTimeout(this.timer);
    this.admission.hold(-this.bytes);
    if (!this.hasStatus) this.rpc.counted.end(GrpcCode.Canceled);
    this.hasStatus = true;
    this.context.end();
  }
}

/** The frame is not from Buffer's pool, because an unread response would retain a whole slab. */
function framed(message: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafeSlow(frameHeadBytes + message.length);
  frame.set(message, frameHeadBytes);
  return writeFrameHead(frame, 0, message.length);
}

function sendTrailers(this: ServerHttp2Stream): void {
  this.sendTrailers(okTrailers);
}
