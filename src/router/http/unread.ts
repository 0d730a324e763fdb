/**
 * Counts the bytes that WebSocket clients have not acknowledged. The runtime buffers them, but does
 * not report how many there are (`bufferedAmount` stays 0). A client is therefore sent a receipt
 * periodically, which is an unguessable string. Returning it proves that the client has read
 * everything before it.
 *
 * All clients draw from the isolate's memory budget. When they have too much unread data, receipts
 * are sent sooner, and the client with the most unread data is evicted. A closing client's buffer
 * stays in memory until its socket is closed, so those buffers have a limit too.
 */
import { memoryBudget } from '../../common/memory/budget.ts';
import { Share } from '../../common/memory/share.ts';

/** Data that was sent this long ago has probably been read, so other requests no longer wait for it. */
const countedMs = 60_000;
/** Above this fraction of the limit, receipts are sent at least `scarcityMin` times as often. */
const scarceFrom = 0.75;
const scarcityMin = 16;

/** A set of clients, and the sum of their unread bytes. */
interface Clients {
  readonly clients: Set<UnreadTracker>;
  bytes: number;
}

const active: Clients = { clients: new Set(), bytes: 0 };
const closing: Clients = { clients: new Set(), bytes: 0 };

/** The callbacks that disconnect a client when memory is scarce. */
interface EvictionHooks {
  /** Starts closing the client's socket. Null if the client is never evicted. */
  readonly crowdOut: (() => void) | null;
  /** Aborts the socket of a client that has not closed it in time. */
  readonly cutOff: () => void;
}

export class UnreadTracker {
  private readonly everyBytes: number;
  private readonly hooks: EvictionHooks;
  private group: Clients | null = null;
  private readonly share = new Share('unread', countedMs);
  private sentBytes = 0;
  /** Never exceeds `sentBytes`. */
  private readBytes = 0;
  /** The outstanding receipt, and the offset that returning it acknowledges. */
  private receipt: { readonly text: string; readonly atBytes: number } | null = null;

  /** A receipt is sent after every `everyBytes`. */
  constructor(everyBytes: number, hooks: EvictionHooks) {
    this.everyBytes = everyBytes;
    this.hooks = hooks;
    this.moveTo(active);
  }

  get bytes(): number {
    return this.sentBytes - this.readBytes;
  }

  /** The factor by which the client's window is currently reduced. */
  get scarcity(): number {
    const { unreadBytesMax } = memoryBudget();
    if (active.bytes <= scarceFrom * unreadBytesMax) return 1;
    // However many clients there are, those that read must stay well below the limit together.
    return Math.max(scarcityMin, (4 * this.everyBytes * active.clients.size) / unreadBytesMax);
  }

  add(bytes: number): void {
    this.sentBytes += bytes;
    this.count(bytes);
    if (active.bytes > memoryBudget().unreadBytesMax) UnreadTracker.makeRoom();
  }

  private count(added: number): void {
    if (!this.group) return;
    this.group.bytes += added;
    this.share.set(this.bytes);
  }

  /** Returns a receipt to send with the next `bytes` bytes, or null if none is due. */
  receiptWith(bytes: number): string | null {
    if (this.receipt !== null || this.bytes + bytes < this.everyBytes / this.scarcity) return null;
    this.receipt = { text: crypto.randomUUID(), atBytes: this.sentBytes + bytes };
    return this.receipt.text;
  }

  returned(text: string): void {
    if (this.receipt?.text !== text) return;
    const read = this.receipt.atBytes - this.readBytes;
    this.readBytes += read;
    this.count(-read);
    this.receipt = null;
  }

  /** False once the client has disconnected or its socket is closing. */
  get isActive(): boolean {
    return this.group === active;
  }

  /** Marks the client as closing. Its bytes count until `end`. */
  leave(): void {
    if (!this.isActive) return;
    this.moveTo(closing);
    for (const client of closing.clients) {
      // The clients that have been closing for longest are aborted. This client still gets its
      // close frame.
      if (client === this || closing.bytes <= memoryBudget().unreadBytesMax / 2) return;
      client.end();
      client.hooks.cutOff();
    }
  }

  /** The socket is closed, and nothing is buffered for it any more. */
  end(): void {
    this.moveTo(null);
    this.share.release();
  }

  private moveTo(group: Clients | null): void {
    if (this.group?.clients.delete(this)) this.group.bytes -= this.bytes;
    this.group = group;
    if (group?.clients.add(this)) group.bytes += this.bytes;
  }

  private static makeRoom(): void {
    let largest: UnreadTracker | null = null;
    for (const client of active.clients)
      if (client.hooks.crowdOut && client.bytes > (largest?.bytes ?? 0)) largest = client;
    largest?.leave();
    largest?.hooks.crowdOut?.();
  }
}
