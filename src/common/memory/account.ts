/**
 * Counts the memory of a long-lived object, such as a member's cache or a watch's queue.
 *
 * The budget refers to the object weakly. An evicted Durable Object gets no callback, so its accounts are
 * closed when the garbage collector has freed their owners.
 */
import { type CacheHolder, type Holder, memoryBudget, type Pool } from './budget.ts';

interface Ref<T> {
  deref(): T | undefined;
}

/**
 * Workers with a compatibility date before 2025-05-05 have no WeakRef. There, `fallback` is used: the
 * budget keeps caches alive until it empties them, and does not count other accounts while they are idle.
 */
function weakly<T extends object>(owner: T, fallback?: T): Ref<T> {
  return typeof WeakRef === 'undefined' ? strongly(fallback) : new WeakRef(owner);
}

function strongly<T>(target: T | undefined): Ref<T> {
  return { deref: () => target };
}

type PoolName = 'caches' | 'memtables' | 'queuedCommands' | 'watchQueues' | 'watchedKeys';

export class Account<Owner extends object = object> implements Holder {
  bytes = 0;
  readonly budget = memoryBudget();
  protected readonly owner: Ref<Owner>;
  private readonly pool: Pool;
  private isInPool = false;
  private hasChanged = false;

  constructor(pool: PoolName, owner: Owner) {
    this.pool = this.budget[pool];
    this.owner = weakly(owner, pool === 'caches' ? owner : undefined);
  }

  /** Growth may empty any cache, including the caller's own. */
  set(bytes: number): void {
    const added = bytes - this.bytes;
    if (added === 0) return;
    this.hasChanged = true;
    if (!this.isInPool) {
      this.budget.join(this.pool, this);
      this.pool.bytes += this.bytes;
      this.isInPool = true;
    }
    this.resetTo(bytes);
    if (added > 0) this.budget.grew(added);
  }

  add(bytes: number): void {
    this.set(this.bytes + bytes);
  }

  /** Whether the pool exceeds `bytesMax`, and this account has more than an equal part of that. */
  isCrowding(bytesMax: number): boolean {
    const { pool } = this;
    return this.budget.exceeds(pool, bytesMax) && this.bytes > bytesMax / pool.holders.size;
  }

  sweep(): void {
    // `deref` keeps its target alive through a collection in progress, so it is called only if needed.
    const isNeeded = this.hasChanged || (this.bytes > 0 && this.owner.deref() !== undefined);
    this.hasChanged = false;
    if (isNeeded) return;
    this.pool.bytes -= this.bytes;
    this.pool.holders.delete(this);
    this.isInPool = false;
  }

  protected resetTo(bytes: number): void {
    this.pool.bytes += bytes - this.bytes;
    this.bytes = bytes;
  }
}

export interface Cache {
  /**
   * Drops all that can be dropped, and returns the bytes that remain. Any request may call this at
   * any time, so it must not do I/O.
   */
  shrink(): number;
}

export class CacheAccount extends Account<Cache> implements CacheHolder {
  /** The owner sets this on each hit. */
  isUsed = true;

  constructor(cache: Cache) {
    super('caches', cache);
  }

  override set(bytes: number): void {
    this.isUsed ||= bytes > this.bytes;
    super.set(bytes);
  }

  shrink(): void {
    this.resetTo(this.owner.deref()?.shrink() ?? 0);
  }
}
