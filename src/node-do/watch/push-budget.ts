/**
 * Limits how much is pushed to watches. The platform buffers what is sent on a socket without
 * reporting how much has drained, so the member assumes a fixed rate. A watch beyond the limit
 * reads history instead, one page whenever its Worker requests it.
 */
import { memoryBudget } from '../../common/memory/budget.ts';
import { Share } from '../../common/memory/share.ts';
import { turnBytesMax } from './cohorts.ts';
import { pageBytes } from './history.ts';
import type { Client, Watch } from './watches.ts';

const largeMessageBytes = 64 * 1024;
/**
 * The limit for large messages. A process that is both member and router forwards everything that
 * was pushed before it serves other requests, and each MB takes a few milliseconds.
 */
export const pushedLargeBytesMax = 2 * 1024 * 1024;

/** This is well below the platform's throughput between an object and its Workers. */
const drainBytesPerMs = 64 * 1024;

/** The copies of one message take about this much, unless a single copy is larger. */
const copiedBytesMax = largeMessageBytes / 2;

const areCopied = ([first]: readonly Watch[]) => first?.options.isCopied === true;

/** Groups watches by the message that they share. */
export function* recipientsOf(
  all: Iterable<Watch>,
  messageBytes: number,
): Generator<readonly [Client, Watch[]]> {
  for (const [client, watches] of Map.groupBy(all, ({ client }) => client)) {
    const count = areCopied(watches) ? Math.ceil(copiedBytesMax / messageBytes) : watches.length;
    while (watches.length > count) yield [client, watches.splice(0, count)];
    yield [client, watches];
  }
}

export class PushBudget {
  private readonly now: () => number;
  /** Follows `pushedBytes` in steps, and expires if no later turn updates it. */
  private readonly share = new Share('pushed', 0);
  private turn = 0;
  private pushedBytes = 0;
  private countedAt = 0;

  constructor(now: () => number) {
    this.now = now;
  }

  beginTurn(): void {
    const now = this.now();
    const left = Math.max(0, now - this.countedAt) * drainBytesPerMs;
    this.pushedBytes = Math.max(0, this.pushedBytes - left);
    this.share.set(Math.min(this.share.bytes, this.pushedBytes));
    this.countedAt = now;
    this.turn += 1;
  }

  /**
   * Reserves budget for a message to these watches of a client. A single message may exceed its
   * socket's limit.
   */
  take(client: Client, watches: readonly Watch[], message: Uint8Array): boolean {
    const length = message.length * (areCopied(watches) ? watches.length : 1);
    if (client.turn !== this.turn) client.turnBytes = 0;
    client.turn = this.turn;
    client.turnBytes += length;
    if (client.turnBytes > turnBytesMax && client.turnBytes !== length) return false;
    if (this.pushedBytes > 0 && !this.hasRoomFor(length)) {
      // These watches get their next page when their session has consumed the last one.
      for (const { stream } of watches)
        stream.unackedBytes = Math.max(stream.unackedBytes, pageBytes);
      return false;
    }
    this.pushedBytes += length;
    if (this.pushedBytes > this.share.bytes + largeMessageBytes) this.share.set(this.pushedBytes);
    return true;
  }

  private hasRoomFor(length: number): boolean {
    if (length > largeMessageBytes && this.pushedBytes + length > pushedLargeBytesMax) return false;
    const budget = memoryBudget();
    const uncounted = this.pushedBytes - this.share.bytes;
    return !budget.exceeds(budget.pushed, budget.watchBytesMax - uncounted - length);
  }
}
