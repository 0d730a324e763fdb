/**
 * Linearizable reads that wait for their read point. They are flushed in batches, so that one round
 * to the quorum serves all reads that arrived before it.
 *
 * A batch's read index is taken when the batch is flushed, which is after its reads arrived, so it
 * is never too old. If the index is confirmed before it is applied here, the reads wait until it
 * is.
 */
import type { LogIndex } from '../../raft/types.ts';
import type { ReadOutcome } from '../local-member.ts';
import { Pacing } from './pacing.ts';

const queueMax = 10_000;

export interface PendingRead {
  readonly queuedAt: number;
  settle(outcome: ReadOutcome): void;
}

/**
 * A time by both of a member's clocks. Comparing them shows whether the wall clock has been set
 * back since.
 */
export interface Timestamp {
  /** The time by the steady clock. */
  readonly since: number;
  readonly runtimeTime: number;
}

interface Batch extends Timestamp {
  readonly reads: readonly PendingRead[];
}

export class ReadQueue {
  private queue: PendingRead[] = [];
  private readonly inFlight = new Map<number, Batch>();
  private confirmed: (Batch & { readonly index: LogIndex })[] = [];
  /** Reads whose clients have stopped waiting. */
  private readonly withdrawn = new WeakSet<PendingRead>();
  private readonly pacing = new Pacing();
  private nextBatch = 1;
  private confirmedAt: Timestamp | null = null;

  /**
   * The local state includes everything that was acknowledged before this time: a quorum has
   * confirmed an index for the reads that were flushed then, and that index is applied. Null if
   * this instance has confirmed no read.
   */
  get freshAt(): Timestamp | null {
    return this.confirmedAt;
  }

  /** Returns false if the queue is full. */
  enqueue(read: PendingRead): boolean {
    if (this.queue.length >= queueMax) return false;
    this.queue.push(read);
    return true;
  }

  withdraw(read: PendingRead): void {
    const at = this.queue.indexOf(read);
    if (at !== -1) this.queue.splice(at, 1);
    else this.withdrawn.add(read);
  }

  flushAt(now: number): number | null {
    const { queue } = this;
    return this.pacing.flushAt(queue.length, queue[0]?.queuedAt ?? 0, this.inFlight.size, now);
  }

  /**
   * Takes the whole queue. Returns the ID with which the core requests its read index.
   */
  takeForFlush(now: number, runtimeTime: number): number {
    const batch = this.nextBatch;
    this.nextBatch += 1;
    this.pacing.onFlushed(this.queue.length);
    this.inFlight.set(batch, { since: now, runtimeTime, reads: this.queue });
    this.queue = [];
    return batch;
  }

  confirm(id: number, index: LogIndex, now: number): void {
    const batch = this.inFlight.get(id);
    if (!batch) return;
    this.inFlight.delete(id);
    this.pacing.onCompleted(now - batch.since);
    const { since, runtimeTime, reads } = batch;
    this.confirmed.push({ since, runtimeTime, reads, index });
  }

  drop(id: number): void {
    const batch = this.inFlight.get(id);
    this.inFlight.delete(id);
    for (const read of batch?.reads ?? []) read.settle('notLeader');
  }

  /** Fails all reads, because this member has stopped. */
  abandon(): void {
    this.failQueue();
    for (const batch of [...this.inFlight.keys()]) this.drop(batch);
    for (const { reads } of this.confirmed.splice(0))
      for (const read of reads) read.settle('notLeader');
  }

  /** Fails the queued reads, because no leader is known. */
  failQueue(): void {
    for (const read of this.queue.splice(0)) read.settle('notLeader');
  }

  /** Releases the reads whose index is at most `applied`. */
  settleUpTo(applied: LogIndex): void {
    if (this.confirmed.length === 0) return;
    // A confirmed index may never be reached here, if that leader's entries do not arrive. Its
    // batch is dropped once no client waits for it.
    const isWanted = (read: PendingRead) => !this.withdrawn.has(read);
    const waiting = this.confirmed.filter(
      ({ index, reads }) => index > applied && reads.some(isWanted),
    );
    const ready = this.confirmed.filter(({ index }) => index <= applied);
    this.confirmed = waiting;
    for (const { reads, since, runtimeTime } of ready) {
      if (!this.confirmedAt || since >= this.confirmedAt.since)
        this.confirmedAt = { since, runtimeTime };
      for (const read of reads) read.settle('ready');
    }
  }
}
