/** Decompresses messages a few at a time, because their size is unknown beforehand. */
import zlib from 'node:zlib';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { Semaphore } from '../common/semaphore.ts';
import { CallFailed } from '../common/status.ts';

const decompressionsMax = 8;
const decompressions = new Semaphore(decompressionsMax);

/** Runs `task` when a decompression permit is free. */
export function withDecompressionPermit<T>(task: () => T | Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const release = decompressions.acquire(() => {
      void (async () => task())()
        .then(resolve, reject)
        .finally(() => release());
    });
  });
}

/** Skips the work if `isOver` reports that the call has ended. Throws CallFailed. */
export async function decompress(
  compressed: Buffer,
  encoding: string,
  bytesMax: number,
  isOver: () => boolean,
): Promise<Buffer> {
  switch (encoding) {
    case 'identity':
      return compressed;
    case 'gzip':
      return withDecompressionPermit(() =>
        isOver() ? compressed : readAll(zlib.createGunzip(), compressed, bytesMax),
      );
    case 'deflate':
      return withDecompressionPermit(() =>
        isOver() ? compressed : readAll(zlib.createInflate(), compressed, bytesMax),
      );
    default:
      throw new CallFailed(
        GrpcCode.Unimplemented,
        `grpc: Decompressor is not installed for grpc-encoding "${encoding}"`,
      );
  }
}

async function readAll(
  decompressor: zlib.Gunzip | zlib.Inflate,
  compressed: Buffer,
  bytesMax: number,
): Promise<Buffer> {
  const chunks: Buffer[] = [];
  let bytes = 0;
  decompressor.end(compressed);
  try {
    for await (const chunk of decompressor as AsyncIterable<Buffer>) {
      bytes += chunk.length;
      if (bytes > bytesMax) break;
      chunks.push(chunk);
    }
  } catch {
    throw new CallFailed(GrpcCode.Internal, 'grpc: failed to decompress the received message');
  }
  if (bytes <= bytesMax) return Buffer.concat(chunks);
  const why = `grpc: received message after decompression larger than max ${bytesMax}`;
  throw new CallFailed(GrpcCode.ResourceExhausted, why);
}
