/** Durations, a monotonic clock, and cancellable timers of any length. */
import { invalid } from '../errors.ts';

/** A number with a unit, such as `500ms`, `30s`, `5m`, `2h` or `1d`, or two of them, such as `1h30m`. */
export type Duration = `${number}${Unit}` | `${number}${'m' | 'h' | 'd'}${number}${Unit}`;
type Unit = 'ms' | 's' | 'm' | 'h' | 'd';

const unitMs: Readonly<Record<string, number>> = { ms: 1, s: 1e3, m: 6e4, h: 36e5, d: 864e5 };

export function msOf(duration: Duration): number {
  const [, count, unit, rest] = /^(\d+(?:\.\d+)?) ?(ms|s|m|h|d)(?: ?(\d.*))?$/.exec(duration) ?? [];
  if (!unit || /\d$/.test(duration))
    throw invalid(`${duration} is not a duration; use a number with a unit, like 500ms or 30s`);
  return Number(count) * (unitMs[unit] as number) + (rest ? msOf(rest as Duration) : 0);
}

/** Rounds up, because lease TTLs are whole seconds. */
export const secondsOf = (duration: Duration): number => Math.ceil(msOf(duration) / 1_000);

/** A key's TTL. Keep this encoding, because a write that is repeated with its `once` string must be identical. */
export function wireTtl(ttl: Duration): number | string {
  const ms = Math.ceil(msOf(ttl));
  return ms % 1_000 ? `${ms}ms` : ms / 1_000;
}

export const dateOf = (text?: string | null): Date | null => (text ? new Date(text) : null);

/** Returns the monotonic clock in milliseconds. */
export const nowMs = (): number => performance.now();

/** Returns a function that gives the time since now. A monotonic clock may stop while the device sleeps. */
export function stopwatch(): () => number {
  const steadyMs = nowMs();
  const dateMs = Date.now();
  return () => Math.max(nowMs() - steadyMs, Date.now() - dateMs);
}

const backoffMinMs = 100;
const backoffMaxMs = 30_000;

/**
 * Exponential backoff with jitter, from 100 ms to 30 s. `failures` counts consecutive failures,
 * starting at 1.
 */
export function backoffMs(failures: number): number {
  const longest = Math.min(backoffMaxMs, backoffMinMs * 2 ** failures);
  return longest * (0.5 + Math.random() / 2);
}

/** The backoff after consecutive conflicts with other writers, up to one second. */
export function conflictPauseMs(conflicts: number): number {
  return Math.random() * Math.min(1_000, 5 * 2 ** conflicts);
}

/** `setTimeout` fires immediately if the delay is longer than this. */
const timerMaxMs = 2 ** 31 - 1;

/** Calls `run` after `ms`, however long that is. Returns a function that cancels the timer. */
export function after(ms: number, run: () => void): () => void {
  let timer: ReturnType<typeof setTimeout>;
  const wait = (leftMs: number) => {
    // Node warns about a negative delay.
    const partMs = Math.max(0, Math.min(leftMs, timerMaxMs));
    timer = setTimeout(() => (leftMs > partMs ? wait(leftMs - partMs) : run()), partMs);
  };
  if (ms !== Infinity) wait(ms);
  return () => clearTimeout(timer);
}

const callbacksOf = new WeakMap<AbortSignal, Set<() => void>>();

function runCallbacks(this: AbortSignal): void {
  for (const run of callbacksOf.get(this) ?? []) run();
}

/**
 * Calls `run` when the signal is aborted, or immediately if it already is. Returns a function that
 * unsubscribes. All callbacks of a signal share one listener, because Node searches a signal's
 * listeners whenever one is added, which is slow with thousands of calls.
 */
export function onAbort(signal: AbortSignal | undefined, run: () => void): () => void {
  if (signal?.aborted) run();
  if (!signal || signal.aborted) return () => {};
  const callbacks = callbacksOf.get(signal) ?? new Set();
  if (callbacks.size === 0) signal.addEventListener('abort', runCallbacks);
  callbacksOf.set(signal, callbacks.add(run));
  return () => {
    callbacks.delete(run);
    if (callbacks.size === 0) signal.removeEventListener('abort', runCallbacks);
  };
}

/** Returns a controller that is aborted with `signal`. Abort it after use, which unsubscribes it. */
export function childOf(signal: AbortSignal | undefined): AbortController {
  const child = new AbortController();
  const unsubscribe = onAbort(signal, () => child.abort(signal?.reason));
  onAbort(child.signal, unsubscribe);
  return child;
}

/** Returns early, without an error, when the signal is aborted. */
export function pause(ms: number, signal?: AbortSignal): Promise<void> {
  let clear = () => {};
  let unsubscribe = () => {};
  return new Promise<void>((resolve) => {
    clear = after(ms, resolve);
    unsubscribe = onAbort(signal, resolve);
  }).finally(() => {
    clear();
    unsubscribe();
  });
}

/**
 * Wraps a generator so that `return()` stops it immediately. A plain generator's `return()` waits
 * for the pending `next()`, and therefore for the next event.
 */
export function cancellable<T>(
  signal: AbortSignal | undefined,
  run: (signal: AbortSignal) => AsyncGenerator<T, void, undefined>,
): AsyncGenerator<T, void, undefined> {
  const stop = childOf(signal);
  const loop = (async function* () {
    try {
      yield* run(stop.signal);
    } finally {
      stop.abort();
    }
  })();
  const next = loop.next.bind(loop);
  const end = loop.return.bind(loop);
  return Object.assign(loop, {
    next,
    return: () => {
      stop.abort();
      return end();
    },
  });
}
