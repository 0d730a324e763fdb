const firstMs = 2_000;
const longestMs = 15_000;

/** The pauses of one retry loop. They grow while failures follow each other closely. */
export class Backoff {
  private delayMs = 0;
  private retriedAt = Number.NEGATIVE_INFINITY;

  nextMs(): number {
    const isRepeated = performance.now() - this.retriedAt < longestMs;
    this.delayMs = isRepeated ? Math.min(longestMs, 1.5 * this.delayMs) : firstMs;
    this.retriedAt = performance.now() + this.delayMs;
    return this.delayMs;
  }
}
