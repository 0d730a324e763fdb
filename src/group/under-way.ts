/**
 * Counts work in flight. The runtime silently drops a request whose client has disconnected, so its
 * completion may never be reported. Each entry therefore expires after a while.
 */
export class UnderWay {
  private readonly msMax: number;
  /** When each one is over at the latest. The oldest comes first. */
  private readonly ends = new Set<{ readonly atMs: number }>();

  constructor(msMax: number) {
    this.msMax = msMax;
  }

  /** Call the returned function at the end. */
  begin(nowMs: number): () => void {
    const end = { atMs: nowMs + this.msMax };
    this.ends.add(end);
    return () => void this.ends.delete(end);
  }

  count(nowMs: number): number {
    for (const end of this.ends) {
      if (end.atMs > nowMs) break;
      this.ends.delete(end);
    }
    return this.ends.size;
  }
}
