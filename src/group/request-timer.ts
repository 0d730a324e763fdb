/**
 * One timer for all the sequential waits of a request. It fires at most twice a second and checks
 * the current wait, which is cheaper than setting and clearing a timer for each.
 */
import { steadyMs } from '../api/clock.ts';
import { TimeIsUp } from './deadline.ts';

export const longestMs = 500;

export class RequestTimer {
  private timer: ReturnType<typeof setTimeout> | null = null;
  private ringsMs = 0;
  private overMs = 0;
  private end: (() => void) | null = null;

  /** Calls `end` after `ms`, unless the request waits for something else by then. */
  start(ms: number, end: () => void): void {
    this.overMs = steadyMs() + ms;
    this.end = end;
    if (this.timer === null || this.ringsMs > this.overMs) this.set(ms);
  }

  /** The request waits for nothing more. */
  stop(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = null;
  }

  /** As `within` of deadline.ts. The timer goes on for what the request waits for next. */
  within<T>(ms: number, work: Promise<T>): Promise<T> {
    const { promise, resolve, reject } = Promise.withResolvers<T>();
    this.start(ms, () => reject(new TimeIsUp(`no response within ${Math.round(ms)} ms`)));
    work.then(resolve, reject);
    return promise;
  }

  /** Returns the result of `work`, which must not reject, or null after `ms`. */
  async wait<T>(ms: number, work: Promise<T>): Promise<T | null> {
    const { promise, resolve } = Promise.withResolvers<T | null>();
    this.start(ms, () => resolve(null));
    void work.then(resolve);
    const result = await promise;
    this.stop();
    return result;
  }

  private set(ms: number): void {
    this.stop();
    const soonMs = Math.min(ms, longestMs);
    this.ringsMs = steadyMs() + soonMs;
    this.timer = setTimeout(() => this.ring(), soonMs);
  }

  private ring(): void {
    this.timer = null;
    const leftMs = this.overMs - steadyMs();
    if (leftMs > 0) this.set(leftMs);
    else this.end?.();
  }
}
