/** Limits how many expensive tasks run at once. Tasks start in the order of arrival. */
export class Semaphore {
  private readonly max: number;
  private readonly waiting = new Set<Task>();
  private readonly running = new Set<Task>();

  /** `max` is the number of permits. */
  constructor(max: number) {
    this.max = max;
  }

  /**
   * Calls `begin` when a permit is free, possibly at once. The returned function releases the
   * permit, or cancels the wait for it.
   */
  acquire(begin: () => void): () => void {
    const task = { begin };
    this.waiting.add(task);
    this.next();
    return () => {
      this.waiting.delete(task);
      // This is deferred, because a disconnected client releases thousands of permits one by one,
      // and none of its waiting tasks should start.
      if (this.running.delete(task)) setImmediate(() => this.next());
    };
  }

  private next(): void {
    for (const task of this.waiting) {
      if (this.running.size >= this.max) return;
      this.waiting.delete(task);
      this.running.add(task);
      task.begin();
    }
  }
}

interface Task {
  readonly begin: () => void;
}
