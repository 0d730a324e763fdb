/**
 * The memory budget that the router and all members of an isolate share (src/common/memory/README.md).
 *
 * This file divides the budget. Long-lived objects report their size through an Account (account.ts), and
 * requests hold a Share (share.ts). The runtime reports neither an evicted object nor a canceled request,
 * so both kinds of holder can be found to be gone without their help.
 */
import { dateMs } from '../runtime/clock.ts';

const MiB = 1024 * 1024;

/** An isolate on Cloudflare has 128 MB. The rest is for code, the members' fixed state and garbage. */
export const cloudflareBudgetBytes = 64 * MiB;
export const selfHostedBudgetBytes = 256 * MiB;
/** The largest request and the largest response each need this much. */
export const budgetBytesMin = 32 * MiB;

/** A sweep for abandoned holders visits all holders, so it runs at most this often. */
const sweepEveryMs = 250;
/** Without memory pressure, the first sweep happens at this many holders, and the next at twice as many. */
const sweepAtHolders = 1_024;

/** The caches are checked after this much growth, which keeps the check off the path of each put. */
const reclaimEveryBytes = 64 * 1024;

export interface Holder {
  readonly bytes: number;
  /** Leaves the pool if the owner is gone. */
  sweep(nowMs: number): void;
}

export interface CacheHolder extends Holder {
  /** Whether the cache was used since the budget last reclaimed memory. */
  isUsed: boolean;
  shrink(): void;
}

/** The holders of one kind of data, and the sum of their bytes. */
export class Pool<H extends Holder = Holder> {
  readonly holders = new Set<H>();
  bytes = 0;
}

/**
 * A step of a request that needs memory. A request waits only for a later stage than those that it holds,
 * and the last stage waits only for clients, so requests cannot wait for each other in a circle.
 */
export class Stage extends Pool {
  /** The part of the budget that the stage may hold, so that it leaves room for the others. */
  readonly fraction: number;
  /** The requests that wait, in order of arrival. An entry expires if its request stops polling. */
  readonly line = new Map<Holder, { readonly bytes: number; readonly expiresMs: number }>();

  constructor(fraction: number) {
    super();
    this.fraction = fraction;
  }
}

const stageNames = ['streams', 'uploads', 'requests', 'calls', 'replies', 'responses'] as const;
export type StageName = (typeof stageNames)[number];

export class MemoryBudget {
  bytes: number;
  /** Data that can be read from storage again. */
  readonly caches = new Pool<CacheHolder>();
  /** Data that its member has to write to storage before it can drop it. */
  readonly memtables = new Pool();
  /** Commands that wait for a log entry. Those that came in a small call are counted nowhere else. */
  readonly queuedCommands = new Pool();
  /** Events that wait in the router for their reader. */
  readonly watchQueues = new Pool();
  readonly watchedKeys = new Pool();
  /** Events that members have sent to routers, and that have probably not left yet. */
  readonly pushed = new Pool();
  /** Data that clients have not read from their WebSockets. */
  readonly unread = new Pool();
  /** Messages between members. They never wait. */
  readonly replication = new Pool();
  /** The start of a body of unknown length, while it arrives at the router. */
  readonly streams = new Stage(1 / 8);
  /** A body while it arrives at the router. */
  readonly uploads = new Stage(1 / 4);
  /** A complete body and its copies, while the router serves the request. */
  readonly requests = new Stage(3 / 8);
  /** The body of a call, while the member serves it. */
  readonly calls = new Stage(3 / 8);
  /** A member's reply, until the router has read it. */
  readonly replies = new Stage(1 / 2);
  /** The router's copies of a reply, until the client has read the response. */
  readonly responses = new Stage(3 / 4);
  /** The number of requests that had to wait for memory, and of those that timed out. */
  waits = 0;
  rejections = 0;
  private readonly pools: readonly Pool[] = Object.values(this).filter(
    (one) => one instanceof Pool,
  );
  private readonly stages: readonly Stage[] = stageNames.map((name) => this[name]);
  private grownBytes = 0;
  private sweptMs = 0;
  private joinsUntilSweep = sweepAtHolders;

  constructor(bytes: number) {
    this.bytes = bytes;
  }

  /**
   * Everything but caches and memtables. Many watches may hold the same event, so their sum can be far too
   * high, and counts only up to its limit.
   */
  get heldBytes(): number {
    const inStages = this.bytesFrom(this.streams);
    const watches = Math.min(this.watchQueues.bytes, this.watchBytesMax) + this.watchedKeys.bytes;
    const sent = this.pushed.bytes + this.unread.bytes + this.replication.bytes;
    return inStages + this.queuedCommands.bytes + watches + sent;
  }

  /** The bytes of this stage and all later ones. */
  bytesFrom(first: Stage): number {
    const { stages } = this;
    let sum = 0;
    for (let at = stages.indexOf(first); at < stages.length; at += 1)
      sum += (stages[at] as Stage).bytes;
    return sum;
  }

  /** Beyond this, large requests wait. */
  get heldBytesMax(): number {
    return 0.75 * this.bytes;
  }

  /** Caches and memtables together get half of what is not held. */
  private get spareBytes(): number {
    return Math.max(this.bytes / 16, (this.bytes - this.heldBytes) / 2);
  }

  get memtableBytesMax(): number {
    return this.spareBytes / 2;
  }

  get cacheBytesMax(): number {
    const { spareBytes } = this;
    return Math.max(spareBytes / 4, spareBytes - this.memtables.bytes);
  }

  /** Large commands alone stay below this, because they wait for the stage `calls`. */
  get queuedBytesMax(): number {
    return this.bytes / 4;
  }

  /** For each of `watchQueues`, `watchedKeys` and `pushed`. */
  get watchBytesMax(): number {
    return this.bytes / 4;
  }

  get unreadBytesMax(): number {
    return this.bytes / 2;
  }

  join<H extends Holder>(pool: Pool<H>, holder: H): void {
    this.joinsUntilSweep -= 1;
    if (this.joinsUntilSweep <= 0) this.sweepNow(dateMs());
    pool.holders.add(holder);
  }

  /** Whether the pool exceeds the limit, also without the holders that are gone. */
  exceeds(pool: Pool, bytesMax: number): boolean {
    if (pool.bytes > bytesMax) this.sweep();
    return pool.bytes > bytesMax;
  }

  /** Called whenever a holder has grown. */
  grew(bytes: number): void {
    this.grownBytes += bytes;
    if (this.grownBytes >= reclaimEveryBytes) this.reclaim();
  }

  /** If the caches are too large, empties those that were not used lately, and then the largest ones. */
  private reclaim(): void {
    this.grownBytes = 0;
    const { caches } = this;
    if (!this.exceeds(caches, this.cacheBytesMax)) return;
    // Going well below the limit keeps this rare.
    const target = 0.75 * this.cacheBytesMax;
    const inOrder = [...caches.holders].sort(
      (a, b) => Number(a.isUsed) - Number(b.isUsed) || b.bytes - a.bytes,
    );
    for (const cache of inOrder) {
      cache.isUsed = false;
      if (caches.bytes > target) cache.shrink();
    }
  }

  /** Reclaims the bytes of holders that are gone. */
  sweep(): void {
    const nowMs = dateMs();
    if (Math.abs(nowMs - this.sweptMs) >= sweepEveryMs) this.sweepNow(nowMs);
  }

  private sweepNow(nowMs: number): void {
    this.sweptMs = nowMs;
    this.joinsUntilSweep = sweepAtHolders;
    for (const { holders } of this.pools) {
      for (const holder of holders) holder.sweep(nowMs);
      this.joinsUntilSweep += holders.size;
    }
    for (const { line } of this.stages)
      for (const [holder, { expiresMs }] of line) if (nowMs > expiresMs) line.delete(holder);
  }
}

let current = new MemoryBudget(cloudflareBudgetBytes);
let configured: number | null = null;

export function memoryBudget(): MemoryBudget {
  return current;
}

export function configureMemory(bytes: number | null): void {
  if (bytes === configured) return;
  configured = bytes;
  current.bytes = bytes ?? cloudflareBudgetBytes;
}

/** For tests that simulate a new isolate. Existing holders keep their old budget. */
export function resetMemoryBudget(bytes = cloudflareBudgetBytes): MemoryBudget {
  current = new MemoryBudget(bytes);
  configured = null;
  return current;
}
