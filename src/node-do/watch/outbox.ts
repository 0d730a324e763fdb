/**
 * Spreads the messages to many watches over several turns, which follow each other at once. An object
 * that waits for a turn does not hibernate.
 *
 * The turn that applies a write sends only a few messages, so that the writer gets its response first.
 * Each later turn sends one slice. If a router shares the process, it then writes each slice to its
 * clients before the next one arrives. With thousands of chunks pending at once, workerd's HTTP server
 * polls every connection many times, and short-lived objects survive garbage collections.
 */
import type { Client } from './watches.ts';

/** This many watches are notified in the write's own turn. */
const atOnceMax = 8;
/** A later turn stops sending once it has notified this many. */
const sliceWatches = 100;

export class Outbox {
  private readonly send: (client: Client, message: Uint8Array) => void;
  /** The messages of one turn. Those before the index `sent` have been sent. */
  private waiting: (readonly [client: Client, message: Uint8Array, watches: number])[] = [];
  private sent = 0;
  /** How many more watches the current turn may notify. Infinite between turns. */
  private room = Number.POSITIVE_INFINITY;

  constructor(send: (client: Client, message: Uint8Array) => void) {
    this.send = send;
  }

  /** Whether the next turn has messages to send. */
  get isWaiting(): boolean {
    return this.waiting.length > 0;
  }

  /** Messages that `enqueue` adds may wait for later turns. */
  inTurn(enqueue: () => void): void {
    this.flush(sliceWatches);
    this.room = atOnceMax;
    enqueue();
    this.room = Number.POSITIVE_INFINITY;
  }

  /** `watches` is the number of watches that the message notifies. */
  put(client: Client, message: Uint8Array, watches = 1): void {
    // An earlier turn's messages are sent first, which keeps each socket in order and limits the
    // backlog.
    if (this.room >= 0) this.flush();
    this.room -= watches;
    if (this.room >= 0) this.send(client, message);
    else this.waiting.push([client, message, watches]);
  }

  flush(watchesMax = Number.POSITIVE_INFINITY): void {
    if (!this.isWaiting) return;
    let notified = 0;
    for (let next = this.waiting[this.sent]; next; next = this.waiting[this.sent]) {
      if (notified >= watchesMax) return;
      const [client, message, watches] = next;
      notified += watches;
      this.sent += 1;
      this.send(client, message);
    }
    this.waiting = [];
    this.sent = 0;
  }
}
