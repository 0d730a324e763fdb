/**
 * One timer for all the waits of a request, or of all requests on a socket. It fires at most twice a
 * second and checks the waits, which is cheaper than setting and clearing a timer for each.
 *
 * The runtime drops a timer when the request that set it ends, so two invocations must not share one.
 */

import { steadyMs } from '../common/runtime/clock.ts';
import { keepShape } from '../common/util/keep-shape.ts';

export const timerDelayMaxMs = 500;

interface Wait {
  readonly expiresAtMs: number;
  readonly onTimeout: () => void;
}

export class RequestTimer {
  readonly isShared: boolean;
  private readonly waits = new Set<Wait>();
  private timer: ReturnType<typeof setTimeout> | null = null;
  private firesAtMs = Number.NaN;

  /** A shared timer ignores `stop`, and ends by itself when nothing is waiting. */
  constructor({ isShared = false } = {}) {
    this.isShared = isShared;
  }

  /** Calls `onTimeout` after `ms`, unless the timer has been stopped by then. */
  start(ms: number, onTimeout: () => void): Wait {
    const nowMs = steadyMs();
    const wait = { expiresAtMs: nowMs + ms, onTimeout };
    this.waits.add(wait);
    this.fireBy(wait.expiresAtMs, nowMs);
    return wait;
  }

  /** Cancels all waits when the request has finished waiting. */
  stop(): void {
    if (this.isShared || this.timer === null) return;
    clearTimeout(this.timer);
    this.timer = null;
    this.waits.clear();
  }

  /**
   * Returns the result of `work`, which must not reject, or null after `ms`. The timer keeps running
   * for the next wait.
   */
  wait<T>(ms: number, work: Promise<T>): Promise<T | null> {
    const { promise, resolve } = Promise.withResolvers<T | null>();
    const wait = this.start(ms, () => resolve(null));
    void work.then((result) => {
      this.waits.delete(wait);
      resolve(result);
    });
    return promise;
  }

  private fireBy(atMs: number, nowMs: number): void {
    if (this.timer !== null) {
      if (this.firesAtMs <= atMs) return;
      clearTimeout(this.timer);
    }
    // The runtime drops fractions, and on Cloudflare a timer of 0 ms does not advance the clock.
    const delayMs = Math.min(Math.ceil(atMs - nowMs), timerDelayMaxMs);
    this.firesAtMs = nowMs + delayMs;
    this.timer = setTimeout(() => this.fire(), delayMs);
  }

  private fire(): void {
    this.timer = null;
    const nowMs = steadyMs();
    const expired: Wait[] = [];
    for (const wait of this.waits) {
      if (wait.expiresAtMs > nowMs) this.fireBy(wait.expiresAtMs, nowMs);
      else if (this.waits.delete(wait)) expired.push(wait);
    }
    // These come last, because they may start or stop the timer.
    for (const { onTimeout } of expired) onTimeout();
  }
}

keepShape(new RequestTimer());
