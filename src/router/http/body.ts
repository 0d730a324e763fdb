/**
 * Reads a request's body into memory, up to a size limit and within the isolate's memory budget.
 *
 * While a body arrives it holds only its own size, so a slow client holds little. When it is complete, it
 * waits for the memory that serving the request takes. No member has seen the request until then.
 */
import { joinBytes } from '../../common/util/bytes.ts';
import { type Deadline, remainingMs } from '../../group/deadline.ts';
import { RequestTimer } from '../../group/request-timer.ts';
import { framedOf } from './framed-request.ts';
import type { BodyStage, RequestMemory } from './request-memory.ts';

export type Body =
  | { readonly kind: 'bytes'; readonly bytes: Uint8Array }
  /** `size` is the declared length, or the bytes received when reading stopped. */
  | { readonly kind: 'tooLarge'; readonly size: number }
  | { readonly kind: 'late' }
  /** The memory budget had no room for the body before the deadline. */
  | { readonly kind: 'noMemory' }
  /** The client aborted the upload, or its framing is invalid. */
  | { readonly kind: 'broken' };

/** A smaller body takes less memory than its request does, and is not counted. */
const smallBodyBytes = 4 * 1024;
/** A body of unknown length reserves this much first, and its size limit only if it is longer. */
const streamedBytes = 256 * 1024;
/** A body is in memory four times: raw, decoded, as a command, and in the call to the member. */
const copiesOfBody = 4;

/**
 * Anyone can send a login, so its body must not take memory that authenticated clients would wait
 * for. It is not counted, and is limited to the size of a request's headers.
 */
export const loginBytesMax = 128 * 1024;

/** The largest body that is kept to repeat its request (../successor.ts). The memory budget does not count such copies. */
export const copiedBytesMax = 64 * 1024;

const empty = new Uint8Array(0);

export interface BodySource {
  readonly request: Request;
  readonly deadline: Deadline;
  /** The caller must release this memory. If it is null, the body is not counted. */
  readonly memory: RequestMemory | null;
}

/** If the caller passes `timer`, the caller must stop it. */
export function readBody(
  { request, deadline, memory }: BodySource,
  maxBytes: number,
  timer?: RequestTimer,
): Body | Promise<Body> {
  const framed = framedOf(request);
  if (framed) return completeBody(framed.content, maxBytes);
  const announced = request.headers.get('content-length');
  // Accessing `request.body` is slower than reading a header, so the header is checked first.
  if (announced === null && request.body === null) return { kind: 'bytes', bytes: empty };
  const length = announced === null ? Number.NaN : Number(announced);
  if (length > maxBytes) return { kind: 'tooLarge', size: length };
  const { promise, resolve } = Promise.withResolvers<Body>();
  const ownTimer = timer ?? new RequestTimer();
  const large = length <= smallBodyBytes ? null : new LargeBody(request, memory, maxBytes);
  const end = (kind: 'late' | 'broken') => resolve({ kind: large?.isRejected ? 'noMemory' : kind });
  // Small bodies have a timer, too, because they may also stop half-way.
  ownTimer.start(Math.max(0, remainingMs(deadline)), () => end('late'));
  const fail = () => end('broken');
  if (large) large.read(length).then(resolve, fail);
  else request.arrayBuffer().then((buffer) => resolve(completeBody(buffer, maxBytes)), fail);
  return timer ? promise : promise.finally(() => ownTimer.stop());
}

function completeBody(buffer: ArrayBuffer | Uint8Array, maxBytes: number): Body {
  const bytes = new Uint8Array(buffer);
  return bytes.length > maxBytes
    ? { kind: 'tooLarge', size: bytes.length }
    : { kind: 'bytes', bytes };
}

class LargeBody {
  isRejected = false;
  private readonly request: Request;
  private readonly memory: RequestMemory | null;
  private readonly maxBytes: number;

  constructor(request: Request, memory: RequestMemory | null, maxBytes: number) {
    this.request = request;
    this.memory = memory;
    this.maxBytes = maxBytes;
  }

  /** `length` is NaN if the client has not announced it. */
  async read(length: number): Promise<Body> {
    const { request, maxBytes } = this;
    const isAnnounced = !Number.isNaN(length);
    this.isRejected = isAnnounced && !(await this.reserve('uploads', length));
    const isReserved = isAnnounced && !this.isRejected;
    const body = isReserved
      ? completeBody(await request.arrayBuffer(), maxBytes)
      : await this.readChunks();
    if (body.kind !== 'bytes' || body.bytes.length <= smallBodyBytes) return body;
    const isTaken = await this.reserve('requests', copiesOfBody * body.bytes.length);
    return isTaken ? body : { kind: 'noMemory' };
  }

  private reserve(stage: BodyStage, bytes: number): boolean | Promise<boolean> {
    return this.memory?.reserve(stage, bytes) ?? true;
  }

  /** A rejected body is read and discarded, because many clients read no response until they have sent it. */
  private async readChunks(): Promise<Body> {
    const { request, maxBytes } = this;
    const chunks: Uint8Array[] = [];
    let size = 0;
    let reserved = smallBodyBytes;
    const stream = request.body as ReadableStream<Uint8Array>;
    for await (const chunk of stream.values({ preventCancel: true })) {
      size += chunk.length;
      if (size > maxBytes) return { kind: 'tooLarge', size };
      if (size > reserved && !this.isRejected) {
        const stage = size > streamedBytes ? 'uploads' : 'streams';
        reserved = stage === 'uploads' ? maxBytes : streamedBytes;
        this.isRejected = !(await this.reserve(stage, reserved));
      }
      if (this.isRejected) chunks.length = 0;
      else chunks.push(chunk);
    }
    return this.isRejected ? { kind: 'noMemory' } : { kind: 'bytes', bytes: joinBytes(chunks) };
  }
}
