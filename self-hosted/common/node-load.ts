/**
 * Measures the load of a self-hosted node as the delay of its event loop, which its router and all its members
 * share. CPU time and syncs cause such delay. Distance, silent nodes and long polls do not.
 */
import { sleep, steadyMs } from '../../src/common/runtime/clock.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';

/** A write needs about four iterations of event loops, and should end well within an election timeout. */
export const delayTargetMs = 100;
const probeMs = 20;
export const windowMs = 100;
/** A probe that has not woken for this long has ended with its request. */
const lostMs = 10_000;
/** An echo passes through workerd's queue about as many times as a request does. */
const echoReads = 16;
/** An echo takes about 1 ms of CPU time, so echoes are this far apart until a timer has overtaken one. */
const rareEchoMs = 1_000;
const commitsKept = 8;
/** A node with this load counts as busy, until its load has been lower for `calmMs`. */
const busyLoad = 0.5;
const calmMs = 1_000;
const postponedMs = 5_000;
const postponeStepMs = 500;

export interface LoadReport {
  readonly load: number;
  readonly atMs: number;
}

class NodeLoad {
  /** The longest delay of the last window, or 0 while the node is not measuring. */
  delayMs = 0;
  /** That delay, divided by its target. */
  load = 0;
  /** Called after each window. Returns whether it needs another one. */
  onWindow: () => boolean = () => false;
  /** The load in each other node's last response, by node number. */
  readonly reports = new Map<number, LoadReport>();
  private commitsMs: readonly number[] = [];
  private busyUntilMs = 0;
  private probeLostAtMs = 0;
  /** When the probe last woke, and its longest sleep since the last window began. */
  private wokeAtMs = Number.NEGATIVE_INFINITY;
  private longestSleepMs = 0;
  private lastEchoAtMs = Number.NEGATIVE_INFINITY;
  private echoGapMs = rareEchoMs;
  /** Whether `measure` was called in this window. Without requests, a delay comes from other processes. */
  private hasRequests = false;

  /** Measures for one window, and then for as long as the node is busy. An idle node sets no timer. */
  measure(keepAlive: (work: Promise<unknown>) => void): void {
    this.hasRequests = true;
    if (steadyMs() >= this.probeLostAtMs) keepAlive(this.probe());
  }

  get isBusy(): boolean {
    return this.busyUntilMs > 0;
  }

  /** Whether the probe's timers overtake other work. A member's timers wait behind that work. */
  get hasBacklog(): boolean {
    return this.delayMs > this.longestSleepMs;
  }

  /**
   * Delays a commit that nothing waits for. Resolves once this node is not busy, the commit `isUrgent`, or the
   * member's `activity` has not changed for a few seconds.
   */
  async postpone(
    clock: { yieldTurn(pauseMs: number): Promise<void> },
    activity: () => number,
    isUrgent = () => false,
  ): Promise<void> {
    for (let quietMs = 0; this.isBusy && quietMs < postponedMs && !isUrgent();) {
      const before = activity();
      await clock.yieldTurn(postponeStepMs);
      quietMs = activity() === before ? quietMs + postponeStepMs : 0;
    }
  }

  /** The time of the fastest recent commit. */
  get commitMs(): number {
    return this.commitsMs.length > 0 ? Math.min(...this.commitsMs) : 0;
  }

  /** A sync blocks the thread. If timers have fired meanwhile, the rest of `ms` was spent in the queue. */
  recordCommit(ms: number): void {
    const blockedMs = Math.max(this.longestSleepMs, steadyMs() - this.wokeAtMs);
    this.commitsMs = [Math.min(ms, blockedMs), ...this.commitsMs].slice(0, commitsKept);
  }

  /** `header` is null if that node is not busy. */
  recordReport(node: number, header: string | null): void {
    if (header === null) this.reports.delete(node);
    else this.reports.set(node, { load: Number(header) || 0, atMs: steadyMs() });
  }

  private async probe(): Promise<void> {
    let echoSinceMs: number | null = null;
    do {
      let [nowMs, delayMs, sleptMs] = [steadyMs(), 0, 0];
      if (echoSinceMs === null && nowMs - this.lastEchoAtMs >= this.echoGapMs) {
        this.lastEchoAtMs = nowMs;
        echoSinceMs = nowMs;
        void echo().finally(() => (echoSinceMs = null));
      }
      for (let waitedMs = 0; waitedMs < windowMs;) {
        const dueMs = nowMs + probeMs;
        this.probeLostAtMs = nowMs + lostMs;
        await sleep(probeMs);
        this.wokeAtMs = steadyMs();
        sleptMs = Math.max(sleptMs, this.wokeAtMs - nowMs);
        this.longestSleepMs = Math.max(this.longestSleepMs, sleptMs);
        nowMs = this.wokeAtMs;
        if (echoSinceMs !== null) this.echoGapMs = 0;
        delayMs = Math.max(delayMs, nowMs - (echoSinceMs ?? dueMs));
        waitedMs += probeMs + Math.max(0, nowMs - dueMs);
      }
      [this.delayMs, this.longestSleepMs] = [delayMs, sleptMs];
      // On a slow disk, even one tenant's commits delay the loop, and fewer requests would not help.
      this.load = delayMs / (delayTargetMs + 2 * this.commitMs);
      if (this.load >= busyLoad && this.hasRequests) this.busyUntilMs = nowMs + calmMs;
      else if (nowMs >= this.busyUntilMs) this.busyUntilMs = 0;
      this.hasRequests = false;
    } while (this.onWindow() || this.isBusy);
    [this.delayMs, this.load, this.probeLostAtMs] = [0, 0, 0];
  }
}

/**
 * Passes bytes through a native stream, whose reads queue behind workerd's other work. This reveals a backlog
 * on the versions that fire timers on time despite it. On the others, an echo ends before the next timer.
 */
async function echo(): Promise<void> {
  // The simulator runs this code in Node.
  if (typeof IdentityTransformStream === 'undefined') return;
  const { readable, writable } = new IdentityTransformStream();
  const [reader, writer] = [readable.getReader(), writable.getWriter()];
  for (let reads = 0; reads < echoReads; reads += 1)
    await Promise.all([writer.write(new Uint8Array(1)), reader.read()]);
}

export const nodeLoad = perIsolate(() => new NodeLoad());
