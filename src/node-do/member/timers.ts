/**
 * A member's timer and its pauses between pages of long work.
 *
 * On Cloudflare, a timer's callback reads the time for which the timer was set, and the next timer counts
 * from there. Work that continues through one short timer after another would therefore hold the object's
 * clock still: no deadline would pass, later timers would not fire, and leases would be renewed from a time
 * long past. So such a chain is interrupted at intervals by I/O, which lets the clock catch up.
 */

import { sleep } from '../../common/runtime/clock.ts';

export interface TimerHost {
  /** The member's steady clock. */
  now(): number;
  onTimer(): void;
  /**
   * Whether the member is counting time that must really pass. On a clock that is behind, one timer after
   * another would fire at once, so each of them waits for I/O then.
   */
  needsExactTimers?(): boolean;
  /** Whether other work is delaying the timers, which then only seem to have stopped. */
  hasBacklog?(): boolean;
  /** Waits for I/O. Null if the clock advances without it. */
  readonly awaitIo: (() => Promise<void>) | null;
}

/** A timer that fires within this time of the previous one continues a chain. */
const chainGapMs = 5;
/** The clock falls behind by at most this many pages of work. */
const chainMax = 16;
/** A timer that is this late may never fire. */
const suspectMs = 200;
/** The timers have stopped if none fires during this many events, each a second after the last. */
const silentEventsMax = 10;

export class Timers {
  private readonly host: TimerHost;
  private timer: ReturnType<typeof setTimeout> | null = null;
  private timerAt = 0;
  /** When each pause in progress ends. */
  private readonly pauses = new Set<{ readonly at: number }>();
  private event: Promise<void> | null = null;
  private firedAt = Number.NEGATIVE_INFINITY;
  private chained = 0;
  private catchingUp: Promise<void> | null = null;
  private catchUpAt = 0;
  /** A timer that tests whether any still fire. */
  private probe: { seenAt: number; events: number } | null = null;

  constructor(host: TimerHost) {
    this.host = host;
  }

  /**
   * Implements `Platform.setTimer`. An earlier timer is kept, because the member sets it again when
   * it fires.
   */
  set(at: number | null): void {
    if (this.timer !== null) {
      if (at !== null && this.timerAt <= at) return;
      // A pending timer would keep the object awake and billed.
      clearTimeout(this.timer);
      this.timer = null;
    }
    if (at === null) return;
    this.timerAt = at;
    // The runtime drops fractions, so the timer would fire early and be set again for the same time.
    const delayMs = Math.ceil(Math.max(0, at - this.host.now()));
    this.timer = setTimeout(() => {
      this.timer = null;
      this.fired(() => this.host.onTimer());
    }, delayMs);
  }

  pause(ms: number): Promise<void> {
    const pause = { at: this.host.now() + Math.floor(ms) };
    this.pauses.add(pause);
    return new Promise((resolve) =>
      setTimeout(() => {
        this.pauses.delete(pause);
        this.fired(resolve);
      }, ms),
    );
  }

  /**
   * Implements `Platform.nextEvent`. I/O waits for pending writes, and local workerd can serve a whole call before it
   * runs a timer, so the first of the two counts.
   */
  nextEvent(awaitIo: () => Promise<void>): Promise<void> {
    this.event ??= new Promise((resolve) => {
      const pause = { at: this.host.now() };
      const end = () => {
        if (!this.pauses.delete(pause)) return;
        clearTimeout(timer);
        this.event = null;
        resolve();
      };
      this.pauses.add(pause);
      const timer = setTimeout(end);
      awaitIo().then(end, end);
    });
    return this.event;
  }

  /** Whether a timer or a pause may be holding the clock back. */
  get isDue(): boolean {
    const now = this.host.now();
    if (this.probe !== null) return true;
    if (this.catchingUp !== null || (this.timer !== null && this.timerAt <= now)) return true;
    for (const { at } of this.pauses) if (at <= now) return true;
    return false;
  }

  /** The clock does not pass an overdue timer, so this resolves when it has had a chance to. */
  refreshClock(): Promise<void> | null {
    const isDue = this.timer !== null && this.timerAt <= this.host.now();
    return isDue ? this.catchUp() : this.catchingUp;
  }

  /**
   * Called for each request. If a caller ends in the tick in which it calls this object, workerd can
   * stop the object's timers for good. Only a restart helps.
   */
  haveStopped(): boolean {
    const now = this.host.now();
    const { probe } = this;
    const dueAt = this.catchingUp ? this.catchUpAt : this.timer === null ? now : this.timerAt;
    if (probe && now - probe.seenAt >= 1_000 && !this.host.hasBacklog?.())
      this.probe = { seenAt: now, events: probe.events + 1 };
    if (!probe && now - dueAt > suspectMs) {
      this.probe = { seenAt: now, events: 0 };
      setTimeout(() => (this.probe = null));
    }
    return (this.probe?.events ?? 0) >= silentEventsMax;
  }

  private fired(run: () => void): void {
    const needsIo = () => this.isLongChain() || this.host.needsExactTimers?.();
    const waiting = this.catchingUp ?? (needsIo() ? this.catchUp() : null);
    if (waiting === null) run();
    else void waiting.then(run);
  }

  private isLongChain(): boolean {
    if (this.host.awaitIo === null) return false;
    const now = this.host.now();
    this.chained = now - this.firedAt <= chainGapMs ? this.chained + 1 : 0;
    this.firedAt = now;
    return this.chained >= chainMax;
  }

  private catchUp(): Promise<void> | null {
    const { awaitIo } = this.host;
    if (awaitIo === null) return null;
    if (!this.catchingUp) this.catchUpAt = this.host.now();
    // Other chains reach their next timer first and wait here too, so that none of them holds the clock.
    this.catchingUp ??= sleep(chainGapMs)
      .then(awaitIo)
      // If the storage has failed, the runtime resets the object anyway.
      .catch(() => {})
      .then(() => {
        this.chained = 0;
        this.catchingUp = null;
      });
    return this.catchingUp;
  }
}
