/**
 * Limits the memory of complete requests on grpc-js streams, from their last byte until they are
 * forwarded or their call ends. Compressed requests count with their full size. grpc-js would
 * decompress any number at once, each to as much as a thousand times its size.
 */
import type { ServerInterceptor } from '@grpc/grpc-js';
import { withDecompressionPermit } from './decompress.ts';
import { streamOf } from './frames.ts';

type Call = Parameters<ServerInterceptor>[1];
/** `compressed` includes the frame header. */
type Decompress = (compressed: Buffer, encoding: string) => Buffer | Promise<Buffer>;

const releases = new WeakMap<Uint8Array, () => void>();

/** `hold` adds bytes to the call, which must not be wrapped by an interceptor. */
export function countMessages(call: Call, hold: (bytes: number) => void): void {
  const stream = streamOf(call);
  const internals = call as unknown as { decompressMessage?: Decompress };
  const decompress = internals.decompressMessage?.bind(call);
  if (decompress === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its decompression');
  internals.decompressMessage = async (compressed, encoding) => {
    hold(compressed.length);
    // A call that has ended no longer needs its message.
    const run = () => (stream.closed ? compressed : decompress(compressed, encoding));
    const message = await (encoding === 'identity' ? run() : withDecompressionPermit(run));
    const { length } = message;
    hold(length - compressed.length);
    releases.set(message, () => hold(-length));
    return message;
  };
}

/** Releases the bytes of a forwarded message while its call continues. */
export function releaseMessage(message: Uint8Array): void {
  releases.get(message)?.();
  releases.delete(message);
}
