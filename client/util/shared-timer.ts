/**
 * A Worker's request may have 10,000 timers, and every call of a burst has a deadline. The deadlines that are set in
 * one tick, and therefore by one request, share a timer.
 */
import { perTick } from './per-tick.ts';
import { after, nowMs } from './time.ts';

interface Deadline {
  readonly untilMs: number;
  readonly run: () => void;
}

class SharedTimer {
  private readonly deadlines = new Set<Deadline>();
  private nextMs = Infinity;
  private clear = () => {};

  add(deadline: Deadline): void {
    if (deadline.untilMs < this.nextMs) this.setTo(deadline.untilMs);
    this.deadlines.add(deadline);
  }

  delete(deadline: Deadline): void {
    this.deadlines.delete(deadline);
    if (this.deadlines.size === 0) this.setTo(Infinity);
  }

  private setTo(nextMs: number): void {
    this.clear();
    this.clear = after(nextMs - nowMs(), () => this.fire());
    this.nextMs = nextMs;
  }

  private fire(): void {
    // A timer may fire slightly before the clock has reached its time.
    const reachedMs = Math.max(this.nextMs, nowMs());
    let nextMs = Infinity;
    for (const deadline of this.deadlines) {
      if (deadline.untilMs > reachedMs) nextMs = Math.min(nextMs, deadline.untilMs);
      else if (this.deadlines.delete(deadline)) deadline.run();
    }
    this.setTo(nextMs);
  }
}

const timerOfTick = /* @__PURE__ */ perTick(() => new SharedTimer());

/** Calls `run` at `untilMs`, or `fail` if the request has no timer left. Returns a function that cancels both. */
export function atDeadline(
  untilMs: number,
  run: () => void,
  fail: (error: unknown) => void,
): () => void {
  if (untilMs === Infinity || !('WebSocketPair' in globalThis))
    return after(untilMs - nowMs(), run);
  const deadline = { untilMs, run };
  let timer: SharedTimer | undefined;
  let isCancelled = false;
  timerOfTick()
    .then((shared) => {
      if (isCancelled) return;
      timer = shared;
      timer.add(deadline);
    })
    .catch(fail);
  return () => {
    isCancelled = true;
    timer?.delete(deadline);
  };
}
