/**
 * Limits the client's traffic, with a concurrency limit that queues excess calls, and a circuit
 * breaker that rejects calls while most of them fail.
 */

import { QuorateError } from '../errors.ts';
import type { EventHandler } from '../events.ts';
import { type Heartbeat, heartbeat, SharedHeartbeats } from '../util/heartbeat.ts';
import { backoffMs, nowMs } from '../util/time.ts';
import { abortedBy, deadline, type Limits, within } from './deadline.ts';

export interface Permit {
  /** Set in Workers, where a call vanishes with its request and never returns its permit. */
  beat?: Heartbeat;
  wake?: () => void;
}

/** Returns a function that runs `work` once a permit is free. */
export function createSemaphore(runningMax: number, waitingMax: number, emit: EventHandler) {
  const isWorker = 'WebSocketPair' in globalThis;
  const running = new Set<Permit>();
  const waiting = new Set<Permit>();
  /** The waiting calls that go first. */
  const urgent = new Set<Permit>();
  /** How long the last successful call took. */
  let lastMs = 0;
  /** The shorter time of a queued call and the call before it, because a stall delays only one of them. */
  let callMs = 0;
  let queuedBeats: SharedHeartbeats | undefined;

  /** Passes the permit to the call that has waited longest. */
  function leave(permit: Permit): void {
    waiting.delete(permit);
    urgent.delete(permit);
    if (!running.delete(permit)) return;
    const [next = waiting.values().next().value] = urgent;
    if (!next) return;
    waiting.delete(next);
    urgent.delete(next);
    running.add(next);
    // Workers log a warning if a promise of an ended request is resolved.
    if (!next.beat?.stalled()) next.wake?.();
  }

  function reclaim(): void {
    if (!isWorker) return;
    for (const permit of running) if (permit.beat?.stalled()) leave(permit);
  }

  function isFull(): boolean {
    if (running.size >= runningMax) reclaim();
    return running.size >= runningMax;
  }

  function enter(permit: Permit, isUrgent: boolean): void {
    if (running.size < runningMax) running.add(permit);
    else {
      waiting.add(permit);
      if (isUrgent) urgent.add(permit);
    }
  }

  /** Resolves when the call has its permit. Throws if it gets none in time. */
  async function queue(permit: Permit, limits: Limits, isUrgent: boolean): Promise<void> {
    const { signal, [deadline]: untilMs } = limits;
    let wakeByTimer = () => {};
    const onBeat = () => {
      // A call whose request has missed its beats has been dropped from the queue.
      if (!waiting.has(permit) && !running.has(permit)) enter(permit, isUrgent);
      if (running.has(permit) || nowMs() >= untilMs) wakeByTimer();
    };
    if (isWorker) {
      queuedBeats ??= new SharedHeartbeats(reclaim);
      const beat = await queuedBeats.join(onBeat);
      if (!beat)
        throw queueFull(
          `${waiting.size} calls are already queued, and a Worker has no timer for another, so this one was not sent; await some of them first`,
        );
      permit.beat = beat;
    }
    if (running.size >= runningMax && waiting.size >= waitingMax && !isUrgent)
      throw queueFull(
        `${waiting.size} calls are already queued, so this one was not sent; raise the queue option`,
      );
    if (running.size >= runningMax) emit({ type: 'queued', waiting: waiting.size + 1 });
    enter(permit, isUrgent);
    if (running.has(permit)) return;
    // Inside `blockConcurrencyWhile`, a promise that another request resolves is held back. The
    // inner race is that promise, so the timer can still end the outer one.
    const woken = Promise.race([
      Promise.race([new Promise<void>((resolve) => (permit.wake = resolve))]),
      new Promise<void>((resolve) => (wakeByTimer = resolve)),
    ]);
    const queuedMs = nowMs();
    // Workers limit the number of timers, so there the heartbeat checks the deadline.
    await within({ signal, [deadline]: isWorker ? Infinity : untilMs }, woken).catch(() => {});
    if (signal?.aborted) throw abortedBy(signal, false);
    // In a standing queue, every call would otherwise be sent too late to succeed.
    if (waiting.has(permit) || untilMs - nowMs() < Math.min(2 * callMs, nowMs() - queuedMs))
      throw queueFull('the call timed out in the queue, and was not sent; raise `concurrency`');
  }

  const run = async <T>(limits: Limits, work: (permit: Permit) => Promise<T>, isUrgent = false) => {
    const permit: Permit = {};
    let previousMs = 0;
    try {
      if (isFull()) {
        await queue(permit, limits, isUrgent);
        previousMs = lastMs;
      } else running.add(permit);
      if (isWorker) {
        permit.beat?.stop();
        permit.beat = heartbeat();
      }
      const sentMs = nowMs();
      const result = await work(permit);
      lastMs = nowMs() - sentMs;
      callMs = Math.min(previousMs, lastMs);
      return result;
    } finally {
      permit.beat?.stop();
      leave(permit);
    }
  };
  return Object.assign(run, { isFull });
}

function queueFull(message: string): QuorateError {
  return new QuorateError({ code: 'queue-full', message, retryable: true });
}

const windowMs = 10_000;
/** The breaker stays closed if a window has fewer calls than this. */
const callsMin = 10;

/** Opens when half of the calls of a window failed. Then one call at a time probes the service. */
export function createBreaker(emit: EventHandler) {
  let sinceMs = 0;
  let calls = 0;
  let failures = 0;
  /** 0 while the circuit is closed. */
  let timesOpened = 0;
  let openUntilMs = 0;
  let probe: Permit | null = null;

  /**
   * Returns 0 if the call may be sent, in which case the caller must call `count`. Otherwise
   * returns the time to wait.
   */
  function waitMs(permit: Permit): number {
    if (!timesOpened) return 0;
    const left = openUntilMs - nowMs();
    if (left > 0) return left;
    if (probe && !probe.beat?.stalled()) return backoffMs(1);
    probe = permit;
    return 0;
  }

  /**
   * `hasFailed` is null if the result reveals nothing about the service, as when the caller
   * aborted.
   */
  function count(permit: Permit, hasFailed: boolean | null): void {
    if (timesOpened) {
      // Results of calls that were sent before the circuit opened are ignored.
      if (permit !== probe) return;
      probe = null;
      if (hasFailed) open();
      else if (hasFailed === false) {
        timesOpened = 0;
        sinceMs = -Infinity;
        emit({ type: 'circuit', state: 'closed', openMs: 0 });
      }
      return;
    }
    if (hasFailed === null) return;
    if (nowMs() - sinceMs > windowMs) {
      sinceMs = nowMs();
      calls = 0;
      failures = 0;
    }
    calls += 1;
    if (hasFailed) failures += 1;
    if (calls >= callsMin && failures * 2 >= calls) open();
  }

  function open(): void {
    timesOpened += 1;
    // The backoff starts at 400 ms, so that the first probe does not fall into the burst that
    // opened the circuit.
    const openMs = backoffMs(timesOpened + 2);
    openUntilMs = nowMs() + openMs;
    emit({ type: 'circuit', state: 'open', openMs });
  }

  return { waitMs, count, isOpen: () => timesOpened > 0 };
}
