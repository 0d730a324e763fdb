/**
 * Detects work that has stopped without settling. Workers drop the timers and I/O of a request that
 * has ended, and serverless platforms freeze a process between invocations. No `finally` runs then.
 */
import { nowMs } from './time.ts';

const beatMs = 200;
const missedMs = 800;

export interface Heartbeat {
  /** Whether the timer has ever missed its beats. */
  stalled(): boolean;
  stop(): void;
}

export function heartbeat(onBeat?: () => void): Heartbeat {
  let lastMs = nowMs();
  const stalled = () => nowMs() - lastMs > missedMs;
  const beat = () => {
    if (!stalled()) lastMs = nowMs();
    timer = setTimeout(beat, beatMs);
    onBeat?.();
  };
  let timer = setTimeout(beat, beatMs);
  return { stalled, stop: () => clearTimeout(timer) };
}
