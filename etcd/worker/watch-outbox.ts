/**
 * Merges the responses of a watch stream while an earlier chunk is being sent. In workerd each
 * chunk costs an iteration of the process's event loop, which takes 100 ms or more under load.
 */
import type { WatchResponse } from '../../src/common/gen/rpc_pb.js';

/** The size limit for queued responses. A single response may exceed it. */
const waitingBytesMax = 64 * 1024;
/** The memory overhead of an event, excluding its values. */
const eventBytes = 500;

export class WatchOutbox {
  private readonly write: (response: WatchResponse) => Promise<boolean>;
  private readonly waiting: WatchResponse[] = [];
  private waitingBytes = 0;
  private flushing: Promise<void> | null = null;
  private isOpen = true;

  /** `write` resolves when the client can take more, or to false if the client is gone. */
  constructor(write: (response: WatchResponse) => Promise<boolean>) {
    this.write = write;
  }

  /**
   * Queues a response, and resolves when there is room for more. Resolves to false if nothing more
   * will be sent.
   */
  async push(response: WatchResponse): Promise<boolean> {
    const last = this.waiting.at(-1);
    if (last && isJoinable(last, response)) {
      // One by one, because a page of history may have more events than a call can have arguments.
      for (const event of response.events) last.events.push(event);
      last.header = response.header;
    } else this.waiting.push(response);
    this.waitingBytes += responseSize(response);
    this.flushing ??= this.flush();
    if (this.waitingBytes >= waitingBytesMax) await this.flushing;
    return this.isOpen;
  }

  /** Resolves when everything has been sent, or nothing more will be. */
  async settled(): Promise<void> {
    await this.flushing;
  }

  /** Drops the queued responses, because the stream is ending for another reason. */
  stop(): void {
    this.isOpen = false;
  }

  private async flush(): Promise<void> {
    for (let next = this.waiting.shift(); next && this.isOpen; next = this.waiting.shift()) {
      this.waitingBytes -= responseSize(next);
      if (!(await this.write(next))) this.isOpen = false;
    }
    this.flushing = null;
  }
}

function isJoinable(last: WatchResponse, next: WatchResponse): boolean {
  const hasOnlyEvents = ({ events, fragment, canceled }: WatchResponse) =>
    events.length > 0 && !fragment && !canceled;
  return last.watchId === next.watchId && hasOnlyEvents(last) && hasOnlyEvents(next);
}

/** Estimates a response's size. The size of two merged responses is the sum of their sizes. */
function responseSize({ events }: WatchResponse): number {
  let bytes = eventBytes * events.length;
  for (const { kv, prevKv } of events)
    bytes += (kv?.value.length ?? 0) + (prevKv?.value.length ?? 0);
  return bytes;
}
