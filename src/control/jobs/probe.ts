/**
 * Finds out whether this object can have more than six calls to objects open, by calling itself seven times and
 * holding the responses back. Cloudflare does not document whether such calls count among its six connections.
 */
import { sleep, steadyMs } from '../../common/runtime/clock.ts';

/** The second wave follows the arrival of the first, in case each incoming request brings its own six connections. */
const [firstWave, secondWave] = [4, 3];
/** If the calls count, Raft's messages wait this long. */
const holdMs = 100;
const pauseMsMin = 1_000;
const pauseMsMax = 30_000;

export class ConnectionProbe {
  private readonly callSelf: () => Promise<unknown>;
  private readonly onPass: () => void;
  private held = 0;
  private release: Promise<unknown> | undefined;
  private pauseMs = pauseMsMin;
  private nextMs = -Infinity;

  constructor(callSelf: () => Promise<unknown>, onPass: () => void) {
    this.callSelf = callSelf;
    this.onPass = onPass;
  }

  /** A slow commit can make a probe fail, so the first retries come soon. */
  startIfDue(): void {
    if (steadyMs() < this.nextMs) return;
    this.nextMs = steadyMs() + this.pauseMs;
    this.pauseMs = Math.min(pauseMsMax, 2 * this.pauseMs);
    this.release = undefined;
    this.send(firstWave);
  }

  /** Serves one of the probe's calls. */
  async hold(): Promise<void> {
    this.held += 1;
    if (this.held === firstWave) this.send(secondWave);
    if (this.held === firstWave + secondWave) this.onPass();
    this.release ??= sleep(holdMs);
    await this.release;
    this.held -= 1;
  }

  private send(count: number): void {
    for (let sent = 0; sent < count; sent += 1) this.callSelf().catch(() => {});
  }
}
