/**
 * Virtual time for simulated clusters. Events run in chronological order, and promises settle
 * between them.
 *
 * Nothing here uses a real timer, so a run depends only on its seed. All promise reactions run
 * between two events, as in a Durable Object, where a turn's continuations run before the next
 * event.
 */
import { resetMemoryBudget } from '../../src/common/memory/budget.ts';
import { Random } from '../support/random.ts';
import { runningCrypto } from './virtual-crypto.ts';

export interface Cancellable {
  cancelled: boolean;
}

interface Scheduled extends Cancellable {
  readonly at: number;
  readonly order: number;
  readonly run: () => void;
}

/** More events than this without the awaited outcome indicate a livelock. */
const eventsMax = 2_000_000;

export class World {
  now = 1_000_000;
  /** A binary heap. */
  private readonly queue: Scheduled[] = [];
  private order = 0;
  /** The time that the current event reads from the clock, if that is not `now`. */
  reading: number | null = null;
  readonly seed: number;
  private readonly generator: Random;

  constructor(seed: number) {
    this.seed = seed;
    this.generator = new Random(seed >>> 0 || 1);
    // The caches of earlier worlds must not affect this run.
    resetMemoryBudget();
  }

  /** Uniform in [0, 1). */
  random(): number {
    return this.generator.next();
  }

  schedule(delayMs: number, run: () => void): Cancellable {
    const event = { at: this.now + Math.max(0, delayMs), order: this.order, run, cancelled: false };
    this.order += 1;
    const { queue } = this;
    let index = queue.length;
    queue.push(event);
    while (index > 0) {
      const parent = (index - 1) >> 1;
      const other = queue[parent] as Scheduled;
      if (comesBefore(other, event)) break;
      queue[index] = other;
      index = parent;
    }
    queue[index] = event;
    return event;
  }

  /**
   * Runs events until `until`, or returns true as soon as `done` holds after an event. No promise
   * is awaited between events, so `settle` has to drain the reactions.
   */
  runUntil(until: number, settle: () => void, done: () => boolean = () => false): boolean {
    for (;;) {
      const next = this.peek();
      if (!next || next.at > until) break;
      this.step();
      settle();
      if (done()) return true;
    }
    this.now = until;
    this.reading = null;
    return false;
  }

  /** Runs until the promise settles, and returns its value. Throws if no event is left. */
  async settle<T>(promise: Promise<T>): Promise<T> {
    let state: 'pending' | 'done' = 'pending';
    const done = () => {
      state = 'done';
    };
    promise.then(done, done);
    for (let events = 0; events < eventsMax; events += 1) {
      await flushPromises();
      if (state === ('done' as string)) return promise;
      if (!this.step()) throw new Error('nothing is left to happen, and the promise is pending');
    }
    throw new Error(`still pending after ${eventsMax} events`);
  }

  /** Lets `ms` of virtual time pass. */
  async pass(ms: number): Promise<void> {
    const until = this.now + ms;
    for (;;) {
      await flushPromises();
      const next = this.peek();
      if (!next || next.at > until) break;
      this.step();
    }
    this.now = until;
  }

  /** Whether no event is scheduled, which means that every member is idle. */
  get isQuiet(): boolean {
    return this.peek() === undefined;
  }

  private peek(): Scheduled | undefined {
    while (this.queue[0]?.cancelled) this.removeFirst();
    return this.queue[0];
  }

  private step(): boolean {
    const event = this.peek();
    if (!event) return false;
    this.removeFirst();
    this.now = Math.max(this.now, event.at);
    this.reading = null;
    event.run();
    return true;
  }

  /** Moves the last event to the root and sifts it down. */
  private removeFirst(): void {
    const { queue } = this;
    const last = queue.pop();
    if (!last || queue.length === 0) return;
    let index = 0;
    for (let child = 1; child < queue.length; child = 2 * index + 1) {
      const [left, right] = [queue[child] as Scheduled, queue[child + 1]];
      const first = right && comesBefore(right, left) ? right : left;
      if (comesBefore(last, first)) break;
      queue[index] = first;
      index = first === left ? child : child + 1;
    }
    queue[index] = last;
  }
}

/** Simultaneous events run in the order in which they were scheduled. */
function comesBefore(event: Scheduled, other: Scheduled): boolean {
  return event.at < other.at || (event.at === other.at && event.order < other.order);
}

/**
 * Waits for all promise reactions, however long their chain, because a macrotask runs after them.
 * Cryptography takes no virtual time, so this waits for it too.
 */
async function flushPromises(): Promise<void> {
  for (;;) {
    await new Promise((resolve) => setImmediate(resolve));
    const running = runningCrypto();
    if (running === null) return;
    await running;
  }
}
