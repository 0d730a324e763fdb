/**
 * Limits the memory of complete requests on streams of grpc-js, from their last byte until they are
 * sent on or their call is over. Compressed requests count with their full size. grpc-js would unpack
 * any number at once, each to a thousand times its size.
 */
import type { ServerInterceptor } from '@grpc/grpc-js';
import { streamOf } from './frames.ts';
import { inTurn } from './unpack.ts';

type Call = Parameters<ServerInterceptor>[1];
/** `packed` includes the head of its frame. */
type Unpack = (packed: Buffer, encoding: string) => Buffer | Promise<Buffer>;

const releases = new WeakMap<Uint8Array, () => void>();

/** `hold` adds bytes to the call, which must not be wrapped by an interceptor. */
export function countMessages(call: Call, hold: (bytes: number) => void): void {
  const stream = streamOf(call);
  const own = call as unknown as { decompressMessage?: Unpack };
  const unpack = own.decompressMessage?.bind(call);
  if (unpack === undefined)
    throw new Error('Unsupported version of grpc-js: cannot access its decompression');
  own.decompressMessage = async (packed, encoding) => {
    hold(packed.length);
    // Nobody needs the message of a call that is over.
    const begin = () => (stream.closed ? packed : unpack(packed, encoding));
    const message = await (encoding === 'identity' ? begin() : inTurn(begin));
    const { length } = message;
    hold(length - packed.length);
    releases.set(message, () => hold(-length));
    return message;
  };
}

/** The call continues, but its message is no longer in memory. */
export function passedOn(message: Uint8Array): void {
  releases.get(message)?.();
  releases.delete(message);
}
