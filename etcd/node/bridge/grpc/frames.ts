/** Checks the frames around gRPC's messages for faults that grpc-js ignores. */
import type { ServerHttp2Stream } from 'node:http2';
import type { ServerDuplexStream, ServerInterceptor } from '@grpc/grpc-js';
import { frameHeadBytes } from '../../../../src/common/protocol/encoding/frames.ts';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';

type Method = Parameters<ServerInterceptor>[0];
type Call = Parameters<ServerInterceptor>[1];

/** The flag of a compressed message. */
const flagMax = 1;

/** Follows the frames that a client sends. */
export class FrameReader {
  private readonly head = Buffer.allocUnsafe(frameHeadBytes);
  private headBytes = 0;
  private bodyBytes = 0;
  private length = 0;
  /** The number of complete messages so far. */
  complete = 0;
  /** The largest flag so far. */
  flag = 0;

  /** The bytes of the incomplete message, including its header. */
  get held(): number {
    return this.headBytes + this.bodyBytes;
  }

  take(chunk: Buffer): void {
    for (let at = 0; at < chunk.length;) {
      if (this.headBytes < frameHeadBytes) {
        const copied = chunk.copy(this.head, this.headBytes, at);
        at += copied;
        this.headBytes += copied;
        if (this.headBytes < frameHeadBytes) return;
        this.flag = Math.max(this.flag, this.head.readUInt8(0));
        this.length = this.head.readUInt32BE(1);
      }
      const taken = Math.min(chunk.length - at, this.length - this.bodyBytes);
      at += taken;
      this.bodyBytes += taken;
      if (this.bodyBytes < this.length) return;
      this.complete += 1;
      this.headBytes = 0;
      this.bodyBytes = 0;
    }
  }
}

/** `call` must not be wrapped by an interceptor. */
export function streamOf(call: Call): ServerHttp2Stream {
  const { stream } = call as unknown as { stream?: ServerHttp2Stream };
  if (stream === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its streams');
  return stream;
}

/** The stream under the handler's call, which interceptors have wrapped. */
export function underlyingStream(
  call: ServerDuplexStream<Uint8Array, Uint8Array>,
): ServerHttp2Stream {
  let { call: inner } = call as unknown as { call: { nextCall?: typeof inner } };
  while (inner.nextCall) inner = inner.nextCall;
  return streamOf(inner as unknown as Call);
}

/**
 * Fails a call whose client sends an invalid frame, with the codes and messages of gRPC's Go
 * servers.
 */
export function refuseBadFrames({ requestStream, responseStream }: Method, call: Call): void {
  const stream = streamOf(call);
  const frames = new FrameReader();
  const refuse = (code: GrpcCode, details: string) => call.sendStatus({ code, details });
  // Runs before grpc-js sees the chunk: a call that has a status gets no more messages.
  stream.prependListener('data', (chunk: Buffer) => {
    frames.take(chunk);
    if (frames.flag > flagMax)
      refuse(GrpcCode.Internal, `grpc: received unexpected payload format ${frames.flag}`);
  });
  stream.prependListener('end', () => {
    // A disconnected client has not ended its stream.
    if (stream.closed || stream.destroyed) return;
    const isTruncated = frames.held > 0;
    const isBad = requestStream ? isTruncated : frames.complete === 0;
    if (!isBad) return;
    if (!isTruncated) refuse(GrpcCode.Unknown, 'EOF');
    else refuse(responseStream ? GrpcCode.Internal : GrpcCode.Unknown, 'unexpected EOF');
  });
}
