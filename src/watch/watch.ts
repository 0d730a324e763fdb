/**
 * One watch of a session: its reader's position, and the events that are buffered for that reader.
 */
import type { Event, KeyValue } from '../common/gen/mvcc_pb.js';
import type { Account } from '../common/memory/account.ts';
import type { WatchSpec } from './message.ts';

/**
 * The memory of a decoded event in addition to its keys and values, as measured by
 * bench/watch-memory.ts.
 */
const eventMemoryBytes = 100;
const keyValueMemoryBytes = 360;

/** Events that go to the reader together, and roughly how much memory they take. */
export interface EventPage {
  readonly events: readonly Event[];
  readonly bytes: number;
}

export class Watch {
  readonly slot: number;
  readonly spec: WatchSpec;
  /**
   * The first revision that the reader has not been given. 0 if the watch is not created yet and
   * starts at the store's current revision.
   */
  next: bigint;
  /** The reader has been sent `created`. */
  announced = false;
  /** The member on the current socket has registered the watch. */
  created = false;
  canceling = false;
  /** Up to here the events are complete. Later ones may belong to a revision that has more. */
  through = 0n;
  private page: Event[] = [];
  /** Approximate size of the page: encoded, and in memory. */
  private wireBytes = 0;
  private memoryBytes = 0;
  /** Counts the events of all watches of the session. */
  private readonly account: Account;

  constructor(slot: number, spec: WatchSpec, account: Account) {
    this.account = account;
    this.slot = slot;
    this.spec = spec;
    this.next = spec.from;
  }

  /** Encoded size of the events that the reader has not been given yet. */
  get encodedBytes(): number {
    return this.wireBytes;
  }

  /** The revision of the first buffered event, or null if there is none. */
  get firstBufferedRevision(): bigint | null {
    const first = this.page[0];
    return first ? revisionOf(first) : null;
  }

  /** An upper limit for the number of revisions in the page. */
  get bufferedRevisions(): bigint {
    const [first, last] = [this.page[0], this.page.at(-1)];
    return first && last ? revisionOf(last) - revisionOf(first) : 0n;
  }

  /** Buffers an event. Drops it if the reader already has it, in case a member sends one twice. */
  addEvent(event: Event): void {
    if (revisionOf(event) < this.next) return;
    this.page.push(event);
    this.wireBytes += encodedSizeOf(event);
    this.trackMemory(memoryOf(event));
  }

  /** Records that the reader has received all events up to `revision`. */
  advanceTo(revision: bigint): void {
    if (this.announced && revision >= this.next) this.next = revision + 1n;
  }

  /** Removes and returns the buffered events up to `through`. */
  takeEvents(through: bigint): EventPage {
    let count = 0;
    let bytes = 0;
    while (count < this.page.length && revisionOf(this.page[count] as Event) <= through) {
      this.wireBytes -= encodedSizeOf(this.page[count] as Event);
      bytes += memoryOf(this.page[count] as Event);
      count += 1;
    }
    this.advanceTo(through);
    const events = this.page.slice(0, count);
    this.page = this.page.slice(count);
    this.trackMemory(-bytes);
    return { events, bytes };
  }

  /** Drops the buffered events. If the watch resumes, they are sent again on the next socket. */
  clear(): void {
    this.page = [];
    this.wireBytes = 0;
    this.trackMemory(-this.memoryBytes);
  }

  private trackMemory(bytes: number): void {
    this.memoryBytes += bytes;
    this.account.add(bytes);
  }
}

function revisionOf({ kv }: Event): bigint {
  return kv?.modRevision ?? 0n;
}

/** Approximate size when encoded. */
function encodedSizeOf({ kv, prevKv }: Event): number {
  return 32 + dataBytesOf(kv) + dataBytesOf(prevKv);
}

/** A small value takes ten times as much memory as it has bytes. */
function memoryOf({ kv, prevKv }: Event): number {
  const records = prevKv ? 2 : 1;
  const data = dataBytesOf(kv) + dataBytesOf(prevKv);
  return eventMemoryBytes + records * keyValueMemoryBytes + data;
}

function dataBytesOf(kv: KeyValue | undefined): number {
  return kv ? kv.key.length + kv.value.length : 0;
}
