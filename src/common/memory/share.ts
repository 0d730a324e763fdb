/**
 * The part of the memory budget that one request holds.
 *
 * A canceled request or an aborted Durable Object runs no `finally`, so every share expires unless it is
 * renewed. For the same reason, no request wakes another: a request that waits polls with a timer of its own.
 */
import { dateMs, sleep } from '../runtime/clock.ts';
import { type Holder, memoryBudget, type Pool, type Stage, type StageName } from './budget.ts';

/** Added to each lifetime, because timers may be late and the clocks of requests differ. */
const graceMs = 2_000;
/** A timer that has not run for this long is gone, not late. */
const stallMsMax = 60_000;
/**
 * A share up to this size overtakes larger ones that wait, and may use a reserve that they may not.
 */
const smallShareBytes = 1024 * 1024;
/** The first in line polls this often, the second half as often, and so on. */
const pollMs = 2;
const pollMsMax = 100;
/** A request stops waiting this long before its deadline, so that it has time to run or to be rejected. */
const marginMsMax = 1_000;

export class Share implements Holder {
  bytes = 0;
  protected readonly budget = memoryBudget();
  private readonly pool: Pool;
  private readonly lifetimeMs: number;
  protected renewedMs = 0;

  /** The share expires `lifetimeMs` after the last call of `set`. */
  constructor(pool: StageName | 'pushed' | 'unread' | 'replication', lifetimeMs: number) {
    this.pool = this.budget[pool];
    this.lifetimeMs = lifetimeMs + graceMs;
  }

  /** Never waits. For memory that is in use already. */
  set(bytes: number): void {
    const { budget, pool } = this;
    const added = bytes - this.bytes;
    if (bytes === 0) pool.holders.delete(this);
    else {
      this.renewedMs = dateMs();
      if (this.bytes === 0) budget.join(pool, this);
    }
    pool.bytes += added;
    this.bytes = bytes;
    if (added > 0) budget.grew(added);
  }

  release(): void {
    this.set(0);
  }

  sweep(nowMs: number): void {
    // The clock may have been set back.
    if (Math.abs(nowMs - this.renewedMs) > this.lifetimeMs) this.expire(nowMs);
  }

  protected expire(_nowMs: number): void {
    this.release();
  }
}

/**
 * A share that a timer renews. After the isolate has stalled, sweeps may run before the overdue timer
 * does, so the grace period starts again when a sweep first finds the share overdue.
 */
export class RenewedShare extends Share {
  private overdueSinceMs: number | null = null;

  override set(bytes: number): void {
    this.overdueSinceMs = null;
    super.set(bytes);
  }

  protected override expire(nowMs: number): void {
    this.overdueSinceMs ??= nowMs;
    const isAbandoned = Math.abs(nowMs - this.renewedMs) > stallMsMax;
    if (isAbandoned || Math.abs(nowMs - this.overdueSinceMs) > graceMs) this.release();
  }
}

/** How a request waits. */
export interface Waiting {
  /** The time until the request's deadline. Zero or less if the client has disconnected. */
  leftMs(): number;
  /** Uses a timer of the waiting request. The default is `setTimeout`. */
  pause?(ms: number): Promise<unknown>;
}

/** A share that is granted only when the budget has room. */
export class Reservation extends Share {
  private readonly stage: Stage;
  /** A reservation that has been through the queue may grow although others wait. */
  private hasWaited = false;

  constructor(stage: StageName, lifetimeMs: number) {
    super(stage, lifetimeMs);
    this.stage = this.budget[stage];
  }

  /** Grows to `bytes` if that is possible now. */
  tryTake(bytes: number): boolean {
    if (bytes <= this.bytes) return true;
    if (!this.fits(bytes)) {
      this.budget.sweep();
      if (!this.fits(bytes)) return false;
    }
    this.set(bytes);
    return true;
  }

  /**
   * Waits for `bytes` in order of arrival, and returns false if the deadline comes too close. To prevent
   * deadlocks, the caller must hold no share of this or a later stage meanwhile.
   */
  async take(bytes: number, waiting: Waiting): Promise<boolean> {
    this.release();
    this.hasWaited = false;
    if (this.tryTake(bytes)) return true;
    const { budget, stage } = this;
    const marginMs = Math.max(0, Math.min(marginMsMax, waiting.leftMs() / 2));
    budget.waits += 1;
    try {
      for (let ms = waiting.leftMs() - marginMs; ms > 0; ms = waiting.leftMs() - marginMs) {
        stage.line.set(this, { bytes, expiresMs: dateMs() + graceMs });
        await (waiting.pause ?? sleep)(Math.ceil(Math.min(ms, this.pauseMs())));
        this.hasWaited = waiting.leftMs() > 0 && this.tryTake(bytes);
        if (this.hasWaited) return true;
      }
      budget.rejections += 1;
      return false;
    } finally {
      stage.line.delete(this);
    }
  }

  private pauseMs(): number {
    let ms = pollMs;
    for (const other of this.stage.line.keys()) {
      if (other === this || ms >= pollMsMax) break;
      ms += pollMs;
    }
    return ms;
  }

  private fits(bytes: number): boolean {
    const { budget, stage } = this;
    const isSmall = bytes <= smallShareBytes;
    const stageBytesMax = stage.fraction * budget.bytes + (isSmall ? budget.bytes / 16 : 0);
    const heldBytesMax = budget.heldBytesMax + (isSmall ? budget.bytes / 8 : 0);
    const room = Math.min(stageBytesMax - stage.bytes, heldBytesMax - budget.heldBytes);
    const ahead = isSmall || this.hasWaited ? 0 : this.bytesAhead(room);
    if (ahead + Math.min(bytes, stageBytesMax) - this.bytes <= room) return true;
    // All that is held may be waiting for this request, so one request at a time goes beyond the limit.
    return ahead === 0 && budget.bytesFrom(stage) === this.bytes;
  }

  /** Returns the bytes that earlier requests wait for. Stops counting above `bytesMax`. */
  private bytesAhead(bytesMax: number): number {
    let sum = 0;
    for (const [other, { bytes }] of this.stage.line) {
      if (other === this) break;
      sum += bytes;
      if (sum > bytesMax) break;
    }
    return sum;
  }
}
