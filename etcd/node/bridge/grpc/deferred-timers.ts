/** Defers the timers of calls. Most calls end within milliseconds and never need one. */

export interface Timed {
  startTimers(): void;
}

/** A call gets its timers within this time. */
export const timerDelayMs = 500;

const waiting = new Set<Timed>();
let isTicking = false;

/** Calls `startTimers` soon, unless the call is cancelled with `cancelDeferredTimers` first. */
export function deferTimers(call: Timed): void {
  waiting.add(call);
  if (isTicking) return;
  isTicking = true;
  setTimeout(start, timerDelayMs).unref();
}

export function cancelDeferredTimers(call: Timed): void {
  waiting.delete(call);
}

function start(): void {
  isTicking = false;
  const calls = [...waiting];
  waiting.clear();
  for (const call of calls) call.startTimers();
}
