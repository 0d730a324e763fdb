/**
 * The clocks of all code that runs on Workers. Only this file uses `Date.now`.
 *
 * Timeouts and durations use a clock that never goes back: `steadyMs` in the router, and `Platform.now` in
 * a member. `dateMs` is for timestamps that are stored, shown or compared with other timestamps. Modules in
 * this directory that serve both use `dateMs`, and tolerate its jumps.
 *
 * Workers have no monotonic clock: `performance.now()` is the wall clock too. How the wall clock misbehaves
 * depends on where the code runs (src/node-do/README.md):
 *
 * - On Cloudflare, each request and each Durable Object has its own clock, which advances only at I/O and
 *   never passes a timer that has yet to fire. A reading can therefore be far behind an earlier reading of
 *   another request, although nobody has set the clock.
 * - On any other machine, an administrator may set the clock back. A Durable Object's clock then stands
 *   still until it has caught up, and its new timers fire that much later. Only restarting the object helps.
 */

/**
 * A smaller backward step is not worth restarting the members for. The steady clock pauses instead.
 */
const toleratedStepMs = 1_000;

let isOnCloudflare = false;

/** Each entry point of the Worker calls this first. */
export function configureClock({ platform = 'cloudflare' }: { readonly platform?: string }): void {
  isOnCloudflare = platform === 'cloudflare';
}

/** A monotonic clock, derived from a wall clock that may be set back. */
export class SteadyClock {
  /** The total amount by which the wall clock has been set back since this clock was created. */
  setBackMs = 0;
  private readonly wallTime: () => number;
  private seen = Number.NEGATIVE_INFINITY;

  constructor(wallTime: () => number) {
    this.wallTime = wallTime;
  }

  /** Returns milliseconds, and never less than the previous call did. */
  now(): number {
    this.lagMs();
    return this.seen + this.setBackMs;
  }

  /** Reads the wall clock, and returns how far it is behind its highest reading. */
  lagMs(): number {
    const wall = this.wallTime();
    const behindMs = this.seen - wall;
    if (behindMs > 0) {
      if (isOnCloudflare || behindMs <= toleratedStepMs) return behindMs;
      this.setBackMs += behindMs;
    }
    this.seen = wall;
    return 0;
  }
}

/** Milliseconds since the epoch. The wall clock may be set back or forward at any time. */
export const dateMs = (): number => Date.now();

/**
 * The clock that the runtime's timers and alarms follow. It differs from `dateMs` only in an application's test with a
 * fake `Date`, which stands still, so that a wait of one millisecond would never end.
 */
export const runtimeMs = (): number =>
  'isFake' in Date ? Math.floor(performance.timeOrigin + performance.now()) : Date.now();

/** Converts a time of `dateMs` to one of `runtimeMs`. */
export const toRuntimeMs = (at: number): number =>
  'isFake' in Date ? at - dateMs() + runtimeMs() : at;

let router = new SteadyClock(dateMs);

/** For tests that simulate a new isolate, which has never read the clock. */
export function restartSteadyClock(): void {
  router = new SteadyClock(dateMs);
  isOnCloudflare = false;
}

/**
 * The router's monotonic clock, in milliseconds. Only differences are meaningful, and only within
 * one isolate.
 */
export const steadyMs = (): number => router.now();

/**
 * The delay for a timer that must not fire until `steadyMs` has advanced by `ms`. A timer counts from the
 * clock of its own request, which may be behind.
 */
export const steadyDelay = (ms: number): number => ms + router.lagMs();

export const sleep = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

/** A delay that doubles with each retry, up to `maxMs`, and is shortened at random by up to half. */
export function jitteredBackoffMs(retries: number, firstMs: number, maxMs = Infinity): number {
  return Math.min(maxMs, firstMs * 2 ** retries) * (0.5 + Math.random() / 2);
}

/** The total amount by which this isolate's router has seen the wall clock set back. */
export const setBackMs = (): number => router.setBackMs;

/**
 * For a library that computes until `Date.now()` shows that its time slice is over, which never happens on
 * Cloudflare. The clock stands still for `steps` readings, and the next one is `sliceMs` later. The real clock
 * is back after that reading, or when the running code has finished, whichever comes first.
 */
export function endTimeSliceAfter(steps: number, sliceMs: number): void {
  const { now } = Date;
  const startMs = now();
  let left = steps;
  const stepped = () => {
    if (left-- > 0) return startMs;
    restore();
    return startMs + sliceMs;
  };
  const restore = () => {
    if (Date.now === stepped) Date.now = now;
  };
  Date.now = stepped;
  queueMicrotask(restore);
}
