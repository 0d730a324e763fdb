/**
 * Allocates memory to the large responses of one batch. A call holds its reservation until the
 * client has read the response.
 */

interface Waiter {
  readonly bytes: number;
  readonly enter: () => void;
}

export class ResponseMemory {
  private readonly bytesMax: number;
  private bytes = 0;
  private readonly held = new Map<number, number>();
  /** The waiting calls, in order of arrival. */
  private readonly waiting = new Set<Waiter>();

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax;
  }

  /**
   * Waits until there is enough memory and reserves it for `call`. A call that needs more than
   * `bytesMax` gets all of it. After `ms` the call proceeds anyway: its deadline has passed, so it
   * will not be sent to a member.
   */
  enter(call: number, bytes: number, ms: number): Promise<void> {
    return new Promise((resolve) => {
      const waiter = {
        bytes: Math.min(bytes, this.bytesMax),
        enter: () => {
          clearTimeout(timer);
          this.waiting.delete(waiter);
          this.set(call, waiter.bytes);
          resolve();
        },
      };
      const timer = setTimeout(waiter.enter, ms);
      this.waiting.add(waiter);
      this.next();
    });
  }

  /** Changes how much `call` has reserved. */
  hold(call: number, bytes: number): void {
    this.set(call, bytes);
    this.next();
  }

  private set(call: number, bytes: number): void {
    this.bytes += bytes - (this.held.get(call) ?? 0);
    this.held.set(call, bytes);
  }

  private next(): void {
    for (const { bytes, enter } of this.waiting) {
      if (this.bytes + bytes > this.bytesMax) return;
      enter();
    }
  }
}
