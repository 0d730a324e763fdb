/**
 * Decides how many tasks one step of a pass runs at once. Tasks mostly wait for distant regions, so small tenants
 * share the memory that `concurrency` large ones would take. The width grows only while they finish quickly, and
 * while the member's connections allow it (connections.ts).
 */
import { steadyMs } from '../../common/runtime/clock.ts';
import type { ControlContext } from '../registry.ts';
import { hasTime, withMoreTime } from './budget.ts';
import { JobConnections } from './connections.ts';

/** No task holds more of a tenant's data at a time. */
const taskBytes = 2 * 1024 * 1024;
/** About what one file of a listing takes in memory. */
export const listedFileBytes = 300;
const widthMax = 128;

export interface Seat {
  /** A small tenant gets time to finish, because pausing it would cost more than the rest of its work. */
  readonly context: ControlContext;
  /** More than `concurrency` tasks have run beside each other, so a failure may not be the tenant's. */
  isCrowded: boolean;
  /** Waits until the tenant's real size fits in memory. Call it before reading the data. Only a crowded seat throws. */
  reserve(bytes: number): Promise<void>;
}

interface Running extends Seat {
  readonly isRepeatable: boolean;
  expectedBytes: number;
  reservedBytes: number;
}

export class Width {
  private readonly context: ControlContext;
  private readonly concurrency: number;
  private readonly quickMs: number;
  /** Null on a self-hosted node. */
  private readonly connections: JobConnections | null;
  private readonly running = new Set<Running>();
  private ended = Promise.withResolvers<void>();
  private width: number;
  private exceptions = 0;

  constructor(
    context: ControlContext,
    { concurrency, quickMs = 0 }: { concurrency: number; quickMs?: number },
    width = concurrency,
  ) {
    const { subrequests } = context.env;
    this.context = context;
    this.concurrency = concurrency;
    // No task counts as quick in a step that has to keep to `concurrency`.
    this.quickMs = width > 0 ? quickMs : 0;
    this.connections = subrequests instanceof JobConnections ? subrequests : null;
    this.width = Math.max(concurrency, width);
  }

  get isExceeded(): boolean {
    return this.width > this.concurrency;
  }

  /** Waits until another task may start. Returns false if none will in this step. */
  async hasRoom(): Promise<boolean> {
    for (; hasTime(this.context) && this.exceptions < this.concurrency; await this.ended.promise) {
      const mayWiden =
        this.connections?.isWide &&
        this.exceptions === 0 &&
        this.fits('expectedBytes', taskBytes) &&
        [...this.running].every(({ isRepeatable }) => isRepeatable);
      const limit = mayWiden ? this.width : this.concurrency - this.exceptions;
      if (this.running.size < Math.min(limit, this.connections?.tasksMax ?? limit)) return true;
    }
    return false;
  }

  start(
    { bytes = taskBytes, isRepeatable }: { bytes: number | undefined; isRepeatable: boolean },
    work: (seat: Seat) => Promise<'done' | 'unfinished' | 'thrown'>,
  ): void {
    const isSmall = this.connections !== null && bytes < taskBytes;
    const seat: Running = {
      context: isSmall ? withMoreTime(this.context, this.quickMs) : this.context,
      isCrowded: false,
      reserve: (real) => this.reserve(seat, Math.min(real, taskBytes)),
      isRepeatable,
      expectedBytes: Math.min(bytes, taskBytes),
      reservedBytes: 0,
    };
    if (this.running.add(seat).size > this.concurrency)
      for (const each of this.running) each.isCrowded = true;
    const startMs = steadyMs();
    void work(seat).then((result) => {
      const isQuick = result === 'done' && steadyMs() - startMs < this.quickMs;
      const wanted = this.connections?.isWide ? this.width + (isQuick ? 2 : -2) : 0;
      if (isSmall) this.width = Math.max(this.concurrency, Math.min(widthMax, wanted));
      if (result === 'thrown') this.exceptions += 1;
      this.running.delete(seat);
      this.ended.resolve();
      this.ended = Promise.withResolvers();
    });
  }

  /** Waits for the running tasks, and returns the next step's width. */
  async finish(hasFailed: () => boolean): Promise<number | undefined> {
    while (this.running.size > 0) await this.ended.promise;
    if (!hasFailed()) return this.isExceeded ? this.width : undefined;
    this.connections?.retreat();
    return 0;
  }

  private async reserve(seat: Running, bytes: number): Promise<void> {
    seat.expectedBytes = Math.max(seat.expectedBytes, bytes);
    seat.reservedBytes = 0;
    while (!this.fits('reservedBytes', bytes)) {
      await this.ended.promise;
      if (!hasTime(seat.context)) throw new Error('the step had no memory for the tenant');
    }
    seat.reservedBytes = bytes;
  }

  private fits(field: 'expectedBytes' | 'reservedBytes', bytes: number): boolean {
    const total = [...this.running].reduce((sum, seat) => sum + seat[field], bytes);
    return total <= this.concurrency * taskBytes;
  }
}
