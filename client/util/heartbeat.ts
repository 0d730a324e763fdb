/**
 * Detects work that has stopped without settling. Workers drop the timers and I/O of a request that
 * has ended, and serverless platforms freeze a process between invocations. No `finally` runs then.
 */
import { perTick } from './per-tick.ts';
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

/** A Worker's request may have 10,000 timers. This leaves some for the running calls and the application. */
const sharedTimersMax = 9_000;

/**
 * The heartbeats of queued calls. The calls of one tick, and therefore of one request, share a timer. A Worker runs
 * one timer in each turn of its event loop, so thousands of timers would miss their beats.
 */
export class SharedHeartbeats {
  private readonly beforeBeat: () => void;
  /** The groups that have a timer, oldest first. */
  private readonly groups = new Set<Group>();
  private readonly groupOfTick = perTick((): Group => ({ listeners: new Set() }));

  constructor(beforeBeat: () => void) {
    this.beforeBeat = beforeBeat;
  }

  /** Returns null if the call would need one timer too many. The heartbeat recovers from a stall when it beats again. */
  async join(onBeat: () => void): Promise<Heartbeat | null> {
    const group = await this.groupOfTick();
    if (group.listeners.size === 0) {
      if (!this.hasTimerLeft()) return null;
      this.start(group);
    }
    group.listeners.add(onBeat);
    return {
      stalled: () => group.beat?.stalled() === true,
      stop: () => {
        group.listeners.delete(onBeat);
        if (group.listeners.size > 0) return;
        group.beat?.stop();
        this.groups.delete(group);
      },
    };
  }

  private hasTimerLeft(): boolean {
    // The groups of ended requests never stop.
    for (const group of this.groups) {
      if (!group.beat?.stalled()) break;
      this.groups.delete(group);
    }
    return this.groups.size < sharedTimersMax;
  }

  private start(group: Group): void {
    this.groups.add(group);
    group.beat?.stop();
    group.beat = heartbeat(() => {
      // The request is alive, although it was too busy for its timer.
      if (group.beat?.stalled()) this.start(group);
      this.beforeBeat();
      for (const onBeat of group.listeners) onBeat();
    });
  }
}

interface Group {
  readonly listeners: Set<() => void>;
  beat?: Heartbeat;
}
