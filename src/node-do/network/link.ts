/**
 * The bandwidth to another machine, and the queue of large messages that share it
 * (src/node-do/peers/README.md). On a self-hosted node, all tenants share one Link for each other node.
 *
 * Only large messages are measured and queued. Small ones never wait here.
 */

/** A smaller message takes about one round trip on any link. */
export const largeBytes = 8 * 1024;
/** The window holds what the link carries in this time. A small message may be delayed so long. */
const windowMs = 250;
const windowBytesMin = 2 * largeBytes;
/** In bytes per millisecond, like the next two. */
const initialRate = 1_000;
const rateMin = 16;
/** Above this rate, the fixed timeouts are long enough for any message. */
const fastRate = 4_000;
/** A transfer may take this many times its estimate. An aborted transfer wastes the link. */
const margin = 4;
/** One measurement may be an outlier: a stalled process, or a burst that a traffic shaper allows. */
const fallMax = 4;
const riseMax = 8;
const pollMs = 5;
const pollMaxMs = 250;
/** A sender that has not polled for so long was evicted. */
const abandonedAfterMs = 8 * pollMaxMs;

export interface Transfer {
  readonly bytes: number;
  readonly startedAt: number;
  /** How long it may take, in addition to the timeout of a small call. */
  readonly allowanceMs: number;
  readonly rateAtStart: number;
  readonly deliveredAtStart: number;
  /** Null if the other machine had not responded since the last timeout. */
  readonly timeoutsAtStart: number | null;
}

interface Waiter {
  readonly bytes: number;
  readonly polledAt: number;
}

export class Link {
  private readonly now: () => number;
  private rate = initialRate;
  /** A transfer has taken longer than `windowMs`, so `rate` is not only a lower bound. */
  private wasSaturated = false;
  /** One timeout may be an outage, so it shrinks the window but does not lengthen the next timeout. */
  private rateBeforeTimeout: number | null = null;
  private timeouts = 0;
  private isUnresponsive = false;
  private deliveredBytes = 0;
  private busyUntil = Number.NEGATIVE_INFINITY;
  private readonly transfers = new Set<Transfer>();
  /** In order of arrival. */
  private readonly waiters = new Map<object, Waiter>();

  constructor(now: () => number) {
    this.now = now;
  }

  get isSlow(): boolean {
    return this.wasSaturated && this.rate < fastRate;
  }

  /** One sender's share of the window. */
  get windowBytes(): number {
    return Math.max(windowBytesMin, Math.floor((this.rate * windowMs) / (1 + this.waiters.size)));
  }

  /** How much longer the transfers in flight may take. 0 unless the link is slow. */
  get busyMs(): number {
    return this.isSlow ? Math.max(0, this.busyUntil - this.now()) : 0;
  }

  /**
   * Returns 0 if `sender` may begin a transfer now. Otherwise the sender joins the queue, and must
   * call again after the returned time. Senders poll, because they are separate Durable Objects.
   */
  admit(sender: object, bytes: number): number {
    const now = this.now();
    let bytesAhead = this.inFlightBytes();
    let position = 1;
    for (const [other, waiter] of this.waiters) {
      if (other === sender) break;
      if (now - waiter.polledAt > abandonedAfterMs) this.waiters.delete(other);
      else {
        bytesAhead += waiter.bytes;
        position += 1;
      }
    }
    if (bytesAhead < this.rate * windowMs) {
      this.leave(sender);
      return 0;
    }
    this.waiters.set(sender, { bytes, polledAt: now });
    return Math.min(pollMaxMs, pollMs * position);
  }

  leave(sender: object): void {
    this.waiters.delete(sender);
  }

  begin(bytes: number): Transfer {
    const { rate, deliveredBytes } = this;
    const startedAt = this.now();
    const total = this.inFlightBytes() + bytes;
    const estimateMs = Math.max(
      total / (this.rateBeforeTimeout ?? rate),
      Math.min(total / rate, windowMs),
    );
    const allowanceMs = Math.ceil(margin * estimateMs);
    const transfer = {
      bytes,
      startedAt,
      allowanceMs,
      rateAtStart: rate,
      deliveredAtStart: deliveredBytes,
      timeoutsAtStart: this.isUnresponsive ? null : this.timeouts,
    };
    this.transfers.add(transfer);
    this.busyUntil = Math.max(this.busyUntil, startedAt + allowanceMs);
    return transfer;
  }

  /** The other machine has responded to a call of any size. */
  responded(): void {
    this.isUnresponsive = false;
  }

  /**
   * `roundTripMs` is the part of the transfer's duration that a small message would have taken too.
   */
  delivered(transfer: Transfer, roundTripMs: number): void {
    this.end(transfer);
    this.deliveredBytes += transfer.bytes;
    const tookMs = Math.max(1, this.now() - transfer.startedAt - roundTripMs);
    // Concurrent transfers have shared the link, so their bytes count too.
    const sample = (this.deliveredBytes - transfer.deliveredAtStart) / tookMs;
    const rate = Math.min(sample, riseMax * Math.max(this.rate, transfer.bytes / windowMs));
    this.rateBeforeTimeout = null;
    this.wasSaturated ||= tookMs > windowMs;
    this.rate = Math.max(rate, tookMs > windowMs ? lowered(transfer) : this.rate);
  }

  /**
   * A refused or reset connection says nothing about the bandwidth, but a timeout does. Returns how
   * long the data may block the slowest supported link, or 0 if another attempt would not get more time.
   */
  failed(transfer: Transfer): number {
    this.end(transfer);
    if (this.now() - transfer.startedAt <= transfer.allowanceMs + windowMs) return 0;
    // An outage counts once, however many senders run into it.
    if (transfer.timeoutsAtStart === this.timeouts) this.timedOut(transfer);
    return transfer.rateAtStart > rateMin ? slowestMs(transfer.bytes) : 0;
  }

  private timedOut(transfer: Transfer): void {
    const isFirst = this.rateBeforeTimeout === null && !this.isSlow;
    this.timeouts += 1;
    this.isUnresponsive = true;
    this.rateBeforeTimeout = isFirst ? this.rate : null;
    this.wasSaturated = !isFirst;
    this.rate = lowered(transfer);
  }

  private end(transfer: Transfer): void {
    this.transfers.delete(transfer);
    // The link stays busy until the next sender in the queue has polled.
    if (this.transfers.size === 0) this.busyUntil = this.now() + pollMaxMs;
  }

  private inFlightBytes(): number {
    const now = this.now();
    let bytes = 0;
    for (const transfer of this.transfers) {
      // An object that was aborted never reports the end of its calls.
      if (now > transfer.startedAt + transfer.allowanceMs + abandonedAfterMs)
        this.transfers.delete(transfer);
      else bytes += transfer.bytes;
    }
    return bytes;
  }
}

/** How long the slowest supported link may take to carry this many bytes. */
export function slowestMs(bytes: number): number {
  return Math.ceil((margin * bytes) / rateMin);
}

/** The lowest estimate that one slow transfer can cause. */
function lowered({ rateAtStart }: Transfer): number {
  return Math.max(Math.min(rateAtStart, fastRate) / fallMax, rateMin);
}
