/**
 * Sends the calls of one batch to the group. They are sent together as long as their responses are
 * small (etcd/node/bridge/README.md).
 *
 * The member and the router hold a batch's responses in memory, so a call with a large response is
 * sent only when there is memory for it. A write reserves its largest possible response, because it
 * cannot be repeated. A read reserves memory only after its response has turned out to be large.
 */

import { Share } from '../../src/common/memory/share.ts';
import { smallResponseBytes } from '../../src/common/protocol/encoding/response-size.ts';
import { maxRequestBytes, maxRequestTimeoutMs } from '../../src/common/protocol/limits.ts';
import { CallBatch } from '../../src/group/call-batch.ts';
import { remainingMs } from '../../src/group/deadline.ts';
import type { GroupRequest, GroupResult } from '../../src/group/result.ts';
import { sendToLeader } from '../../src/group/send.ts';
import { ResponseMemory } from './response-memory.ts';

/** 24 MiB: enough for sixteen writes that each return one of the largest records. */
const memoryBytes = 16 * (maxRequestBytes + 1024);
/** Responses up to this size need no reservation. For a whole batch they add up to 4 MiB. */
const freeBytes = 16 * 1024;
/**
 * The response size limits for the first and second attempt of a batched read. After that, the read
 * is sent alone.
 */
const readBytesMax = [freeBytes, 256 * 1024] as const;

export class BatchSender {
  private readonly callBatch = new CallBatch();
  private readonly memory = new ResponseMemory(memoryBytes);
  /**
   * Large responses that the client has not read yet, by call. They count against the isolate's
   * budget.
   */
  private readonly unsent = new Map<number, Share>();
  private isClosed = false;

  /** Returns the send function for the call with this index in the batch. */
  senderFor(call: number): typeof sendToLeader {
    const { callBatch } = this;
    return async (request) => {
      const { replyBytesBound: bytesMax = Number.POSITIVE_INFINITY } = request;
      if (bytesMax >= smallResponseBytes) return this.sendWithReservation(call, bytesMax, request);
      const shared = { ...request, callBatch };
      if (request.kind === 'write') return this.sendWithReservation(call, bytesMax, shared);
      for (const replyBytesMax of readBytesMax) {
        const result = await this.sendWithReservation(call, replyBytesMax, {
          ...shared,
          replyBytesMax,
        });
        if (result.ok || result.error !== 'ReplyTooLarge') return result;
      }
      return this.sendWithReservation(call, bytesMax, request);
    };
  }

  /** Releases the memory of a call whose response the client has read. */
  release(call: number): void {
    this.memory.hold(call, 0);
    this.unsent.get(call)?.release();
  }

  /** Releases all memory, because the client reads no more responses. */
  end(): void {
    this.isClosed = true;
    for (const share of this.unsent.values()) share.release();
  }

  private async sendWithReservation(
    call: number,
    bytes: number,
    request: GroupRequest,
  ): Promise<GroupResult> {
    if (bytes <= freeBytes) return sendToLeader(request);
    await this.memory.enter(call, bytes, remainingMs(request.deadline));
    const result = await sendToLeader(request);
    this.memory.hold(call, result.ok ? result.response.length : 0);
    if (result.ok && result.response.length > freeBytes && !this.isClosed) {
      const share = new Share('responses', maxRequestTimeoutMs);
      share.set(result.response.length);
      this.unsent.set(call, share);
    }
    return result;
  }
}
