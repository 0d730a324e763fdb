/**
 * A cache by key, in two generations. Entries go into the younger one. When that is full, the older one is
 * dropped as a whole. The isolate's memory budget may empty both at any time.
 */
import { CacheAccount } from '../../common/memory/account.ts';

/** Keys are named by binary strings. */
export class KeyCache<Value> {
  private readonly generationSize: number;
  private readonly sizeOf: (value: Value) => number;
  private young = new Map<string, Value>();
  private old = new Map<string, Value>();
  private youngBytes = 0;
  /** Deleted entries count until their generation is dropped. */
  private oldBytes = 0;
  private readonly account = new CacheAccount(this);

  /** `sizeOf` estimates the memory of an entry, apart from its name. */
  constructor(generationSize: number, sizeOf: (value: Value) => number) {
    this.generationSize = generationSize;
    this.sizeOf = sizeOf;
  }

  get isEmpty(): boolean {
    return this.young.size + this.old.size === 0;
  }

  /** Returns undefined on a cache miss. */
  find(name: string): Value | undefined {
    this.account.isUsed = true;
    return this.young.get(name) ?? this.old.get(name);
  }

  /** Replacing an entry is counted only if the caller has called `forget`, so use that if sizes differ. */
  keep(name: string, value: Value): void {
    const { size } = this.young;
    if (this.young.set(name, value).size === size) return;
    this.youngBytes += name.length + this.sizeOf(value);
    if (this.young.size >= this.generationSize) {
      [this.old, this.oldBytes] = [this.young, this.youngBytes];
      [this.young, this.youngBytes] = [new Map(), 0];
    }
    this.account.set(this.youngBytes + this.oldBytes);
  }

  forget(name: string): void {
    this.old.delete(name);
    const value = this.young.get(name);
    if (value === undefined) return;
    this.young.delete(name);
    this.youngBytes -= name.length + this.sizeOf(value);
    this.account.set(this.youngBytes + this.oldBytes);
  }

  clear(): void {
    this.account.set(this.shrink());
  }

  shrink(): number {
    this.young.clear();
    this.old.clear();
    this.youngBytes = 0;
    this.oldBytes = 0;
    return 0;
  }
}
