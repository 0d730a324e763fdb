/**
 * How much is sent: a limited number of calls at once with a queue behind it, and a circuit breaker
 * that keeps calls back while most of them fail.
 */
import { QuorateError } from './errors.ts';
import type { Tell } from './events.ts';
import { after, backoffMs, nowMs, onAbort } from './time.ts';

export function gateOf(runningMax: number, waitingMax: number, tell: Tell) {
  let running = 0;
  const waiting = new Set<(hasTurn: boolean) => void>();

  /** Null: there is room, and the caller is counted. Otherwise false comes if `ms` pass first. */
  function enter(ms: number, signal?: AbortSignal): Promise<boolean> | null {
    if (running < runningMax) {
      running += 1;
      return null;
    }
    if (waiting.size >= waitingMax)
      throw new QuorateError({
        code: 'queue-full',
        message: `${waiting.size} calls are already queued; raise the queue option`,
        retryable: true,
      });
    return new Promise((resolve) => {
      const settle = (hasTurn: boolean) => {
        clear();
        unhear();
        waiting.delete(settle);
        resolve(hasTurn);
      };
      const giveUp = () => settle(false);
      const clear = after(ms, giveUp);
      const unhear = onAbort(signal, giveUp);
      waiting.add(settle);
      tell({ type: 'queued', waiting: waiting.size });
    });
  }

  /** The longest waiting call takes over the place. */
  function leave(): void {
    const [next] = waiting;
    if (next) next(true);
    else running -= 1;
  }

  return { enter, leave };
}

const windowMs = 10_000;
/** Fewer calls than this in a window prove nothing. */
const callsMin = 10;

/** Opens when half of the calls of a window failed. Then one call at a time probes the service. */
export function breakerOf(tell: Tell) {
  let sinceMs = 0;
  let calls = 0;
  let failures = 0;
  let timesOpened = 0;
  /** null: the circuit is closed. */
  let openUntilMs: number | null = null;
  let isProbing = false;

  /** 0: the call may be sent, and has to be counted. Otherwise the time until it may ask again. */
  function waitMs(): number {
    if (openUntilMs === null) return 0;
    const left = openUntilMs - nowMs();
    if (left > 0) return left;
    if (isProbing) return backoffMs(1);
    isProbing = true;
    return 0;
  }

  /** null: the caller gave up, which says nothing about the service. */
  function count(hasFailed: boolean | null): void {
    if (openUntilMs !== null) {
      // Answers to calls that were sent before it opened say nothing new.
      if (!isProbing) return;
      isProbing = false;
      if (hasFailed) open();
      else if (hasFailed === false) close();
      return;
    }
    if (hasFailed === null) return;
    if (nowMs() - sinceMs > windowMs) begin();
    calls += 1;
    if (hasFailed) failures += 1;
    if (calls >= callsMin && failures * 2 >= calls) open();
  }

  function begin(): void {
    sinceMs = nowMs();
    calls = 0;
    failures = 0;
  }

  function open(): void {
    timesOpened += 1;
    // From 400 ms on, so that the first probe is not a part of what opened it.
    const openMs = backoffMs(timesOpened + 2);
    openUntilMs = nowMs() + openMs;
    tell({ type: 'circuit', state: 'open', openMs });
  }

  function close(): void {
    openUntilMs = null;
    timesOpened = 0;
    begin();
    tell({ type: 'circuit', state: 'closed', openMs: 0 });
  }

  return { waitMs, count };
}
