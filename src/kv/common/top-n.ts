/** The number of comparisons that `sorted` performs between two yields. */
export const comparisonsPerStep = 64;

/**
 * Keeps the first `limit` of the items offered, by a total order, in memory for `limit` items. It
 * is a binary heap with the last of the kept items at its root, where the next one replaces it.
 */
export class TopN<T> {
  private readonly limit: number;
  private readonly compare: (a: T, b: T) => number;
  private readonly heap: T[] = [];

  /**
   * `limit` is at least 1, or Infinity to keep all items. `compare` must never report two items as
   * equal.
   */
  constructor(limit: number, compare: (a: T, b: T) => number) {
    this.limit = limit;
    this.compare = compare;
  }

  /**
   * Adds an item, and returns the item that was evicted, if any. That may be the new item itself.
   */
  offer(item: T): T | undefined {
    if (this.limit === Number.POSITIVE_INFINITY || this.heap.length < this.limit) {
      this.heap.push(item);
      if (this.limit !== Number.POSITIVE_INFINITY) this.siftUp(this.heap.length - 1);
      return undefined;
    }
    const worst = this.heap[0] as T;
    if (this.compare(item, worst) > 0) return item;
    this.heap[0] = item;
    this.siftDown(0);
    return worst;
  }

  /** All kept items in order. Yields after each `comparisonsPerStep`. */
  *sorted(): Generator<void, T[]> {
    let from: readonly T[] = this.heap;
    for (let width = 1; ; width *= 2) {
      const to: T[] = [];
      for (let start = 0; start < from.length; start += 2 * width) {
        const middle = Math.min(start + width, from.length);
        const end = Math.min(middle + width, from.length);
        for (let left = start, right = middle; left < middle || right < end;) {
          const isLeft =
            right === end ||
            (left < middle && this.compare(from[left] as T, from[right] as T) <= 0);
          to.push(from[isLeft ? left++ : right++] as T);
          if (to.length % comparisonsPerStep === 0) yield;
        }
      }
      if (2 * width >= from.length) return to;
      from = to;
    }
  }

  private siftUp(from: number): void {
    const { heap } = this;
    let at = from;
    while (at > 0) {
      const parent = (at - 1) >>> 1;
      if (this.compare(heap[at] as T, heap[parent] as T) <= 0) return;
      this.swap(at, parent);
      at = parent;
    }
  }

  private siftDown(from: number): void {
    const { heap } = this;
    let at = from;
    for (;;) {
      let largest = at;
      for (const child of [2 * at + 1, 2 * at + 2]) {
        if (child < heap.length && this.compare(heap[child] as T, heap[largest] as T) > 0) {
          largest = child;
        }
      }
      if (largest === at) return;
      this.swap(at, largest);
      at = largest;
    }
  }

  private swap(a: number, b: number): void {
    const { heap } = this;
    const item = heap[a] as T;
    heap[a] = heap[b] as T;
    heap[b] = item;
  }
}
