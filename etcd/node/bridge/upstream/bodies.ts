/**
 * Reads the service's response bodies, which hold one message or a sequence of frames. Throws
 * CallFailed.
 */

import { errorFlag, frameHeadBytes } from '../../../../src/common/protocol/encoding/frames.ts';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { CallFailed, failureOf, outcomeUnknown } from '../common/status.ts';

export const frameBytesMax = 64 * 1024 * 1024;

/** Returns the whole body as one buffer. */
export async function readAll(body: AsyncIterable<Uint8Array>, max: number): Promise<Uint8Array> {
  const chunks: Uint8Array[] = [];
  let size = 0;
  for await (const chunk of body) {
    size += chunk.length;
    if (size > max)
      throw new CallFailed(GrpcCode.ResourceExhausted, `response larger than ${max} bytes`);
    chunks.push(chunk);
  }
  return chunks.length === 1 ? (chunks[0] as Uint8Array) : Buffer.concat(chunks);
}

/**
 * Yields each message until the body ends, and throws on an error frame. A truncated body counts as
 * a lost connection.
 */
export async function* framesOf(body: AsyncIterable<Uint8Array>): AsyncGenerator<Buffer, void> {
  let chunks: Uint8Array[] = [];
  let size = 0;
  // Chunks are joined only when `wanted` bytes are there, because a large frame comes in thousands
  // of them.
  let wanted = frameHeadBytes;
  for await (const chunk of body) {
    chunks.push(chunk);
    size += chunk.length;
    if (size < wanted) continue;
    let rest = Buffer.concat(chunks);
    wanted = frameHeadBytes;
    while (rest.length >= frameHeadBytes) {
      const length = rest.readUInt32BE(1);
      if (length > frameBytesMax) throw outcomeUnknown();
      wanted = frameHeadBytes + length;
      if (rest.length < wanted) break;
      const message = rest.subarray(frameHeadBytes, wanted);
      if (rest[0] === errorFlag) throw failureOf(500, message);
      rest = rest.subarray(wanted);
      wanted = frameHeadBytes;
      yield message;
    }
    chunks = [rest];
    size = rest.length;
  }
  if (size > 0) throw outcomeUnknown();
}
