/**
 * The messages that a reader has not taken yet. All queues draw from the isolate's memory budget, so
 * a queue may be full although it holds less than its own limit.
 */
import { Account } from '../common/memory/account.ts';
import type { WatchMessage } from './message.ts';

/**
 * A queue may always hold this much, because a reader that keeps up may still be this far behind
 * after a burst.
 */
const guaranteedBytes = 256 * 1024;
/** Measured by bench/watch-memory.ts. */
const messageOverheadBytes = 300;

export class MessageQueue {
  private readonly bytesMax: number;
  private readonly queue: { readonly message: WatchMessage; readonly bytes: number }[] = [];
  private readonly account = new Account('watchQueues', this);
  private hasEnded = false;
  private wake: (() => void) | null = null;

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  get bytes(): number {
    return this.account.bytes;
  }

  get isEmpty(): boolean {
    return this.queue.length === 0;
  }

  /** A single message may be larger than the limit. */
  get isFull(): boolean {
    const { bytes, budget } = this.account;
    if (bytes > this.bytesMax) return true;
    return bytes > guaranteedBytes && budget.exceeds(budget.watchQueues, budget.watchBytesMax);
  }

  /** Does nothing after `end`, because nobody reads any more. */
  push(message: WatchMessage, bytes: number): void {
    if (this.hasEnded) return;
    this.queue.push({ message, bytes: bytes + messageOverheadBytes });
    this.account.add(bytes + messageOverheadBytes);
    this.wake?.();
    this.wake = null;
  }

  /**
   * Returns the next message, or null if the queue has ended. If there is no message yet, returns
   * undefined and calls `wake` when that changes. There may be one reader only.
   */
  take(wake: () => void): WatchMessage | null | undefined {
    const first = this.queue.shift();
    if (first) {
      this.account.add(-first.bytes);
      return first.message;
    }
    if (this.hasEnded) return null;
    this.wake = wake;
    return undefined;
  }

  /** Ends the queue. Messages that are already queued can still be taken. */
  end(): void {
    this.hasEnded = true;
    this.wake?.();
    this.wake = null;
  }

  clear(): void {
    this.account.set(0);
    this.queue.length = 0;
  }
}
