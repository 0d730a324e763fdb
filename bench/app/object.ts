/** One emulated Durable Object: its queue, storage, alarm, hibernation and bill. */

import type { Region } from '../../cli/commands/drill/assumed.ts';
import type { Cancellable, World } from '../../test/sim/world.ts';
import { type Delays, threadMs, type Usage } from '../support/cloudflare.ts';
import { EmulatedSql } from './storage.ts';

export interface Instance {
  fetch(request: Request): Response | Promise<Response>;
  alarm(): unknown;
}

/** A request that has waited this long is rejected. Cloudflare does not publish its threshold. */
const overloadedMs = 5_000;
const hibernatesAfterMs = 10_000;

interface Host {
  readonly world: World;
  readonly usage: Usage;
  readonly delays: Delays;
}

export class EmulatedObject {
  readonly name: string;
  readonly region: Region;
  readonly sql: EmulatedSql;
  /** The longest that a request has waited in the queue. */
  longestWaitMs = 0;
  /** Called when a request or an alarm begins. */
  onEvent = () => {};
  /** The call depth of the newest event: 0 for an alarm, 1 for a Worker's call. */
  depth = 0;
  /** The instance survives hibernation, although the object still takes the time to wake. */
  keepsInstance = false;
  private readonly host: Host;
  private readonly world: World;
  private readonly usage: Usage;
  private hasStarted = false;
  private readonly create: (state: object) => Instance;
  private readonly state: object;
  private instance: Instance | null = null;
  private readonly queue: (() => void)[] = [];
  private busyUntil = 0;
  private committedAt = 0;
  private confirmedAt = 0;
  private alarm: Cancellable | null = null;
  private alarmRanAt: number | null = null;
  /** The number of pending requests, calls and timers. The object is billed while it has any. */
  private pending = 0;
  private billedUntil = 0;

  constructor(
    host: Host,
    name: string,
    region: Region,
    create: (state: object) => Instance,
    sql = new EmulatedSql(),
  ) {
    this.host = host;
    this.world = host.world;
    this.usage = host.usage;
    this.name = name;
    this.region = region;
    this.sql = sql;
    sql.onWrite = (rows) => this.commit(rows);
    this.create = create;
    const storage = {
      sql: this.sql,
      transactionSync: (work: () => unknown) => this.sql.transaction(work),
      sync: () => new Promise<void>((resolve) => this.afterWork(0, resolve)),
      setAlarm: async (at: number) => this.setAlarm(at),
      deleteAlarm: async () => this.setAlarm(null),
      // Only a task object calls this, which stores nothing else.
      deleteAll: async () => this.setAlarm(null),
    };
    this.state = {
      id: { name },
      storage,
      getWebSockets: () => [],
      setWebSocketAutoResponse() {},
      waitUntil: (work: Promise<unknown>) => void work.finally(this.stayAwake()),
      abort(reason: string) {
        throw new Error(`${name} aborted itself: ${reason}`);
      },
    };
  }

  /** Bills the object until the returned function is first called. */
  stayAwake(): () => void {
    if (this.pending++ === 0) this.billedUntil = this.world.now;
    let isOver = false;
    return () => {
      if (isOver) return;
      isOver = true;
      this.updateBill();
      this.pending -= 1;
    };
  }

  updateBill(): void {
    if (this.pending === 0) return;
    this.usage.billedMs += this.world.now - this.billedUntil;
    this.billedUntil = this.world.now;
  }

  /** The output gate: a message leaves when the object has finished the work before it, and its writes are confirmed. */
  afterWork(delayMs: number, run: () => void): void {
    const opensAt = Math.max(this.busyUntil, this.confirmedAt);
    this.world.schedule(Math.max(0, opensAt - this.world.now) + delayMs, run);
  }

  /** Runs `run` as soon as no write awaits its confirmation. */
  whenConfirmed(run: () => void): void {
    if (this.confirmedAt <= this.world.now) run();
    else this.world.schedule(this.confirmedAt - this.world.now, run);
  }

  /** Queues a request or an alarm. */
  serve<T>(event: (instance: Instance) => T | Promise<T>, depth = 0): Promise<T> {
    const arrivedAt = this.world.now;
    const isAsleep = this.pending === 0 && arrivedAt - this.billedUntil >= hibernatesAfterMs;
    if (isAsleep || !this.hasStarted) this.start();
    const done = this.stayAwake();
    this.usage.objectRequests += 1;
    const run = async () => {
      const waitedMs = this.world.now - arrivedAt;
      this.longestWaitMs = Math.max(this.longestWaitMs, waitedMs);
      if (waitedMs > overloadedMs)
        throw Object.assign(new Error('Durable Object is overloaded'), { overloaded: true });
      this.busyUntil = this.world.now + threadMs.request;
      this.depth = depth;
      this.onEvent();
      // As on Cloudflare, each instance has a context of its own.
      this.instance ??= this.create({ ...this.state });
      return event(this.instance);
    };
    return new Promise<T>((resolve) => {
      if (this.queue.push(() => resolve(run())) === 1) this.runNext();
    }).finally(() => this.afterWork(0, done));
  }

  private start(): void {
    const { wakeMs, createMs } = this.host.delays;
    this.busyUntil = Math.max(
      this.busyUntil,
      this.world.now + (this.hasStarted ? wakeMs : createMs),
    );
    this.hasStarted = true;
    if (!this.keepsInstance) this.instance = null;
  }

  private runNext(): void {
    const waitMs = this.busyUntil - this.world.now;
    if (waitMs > 1e-6) return void this.world.schedule(waitMs, () => this.runNext());
    this.queue.shift()?.();
    if (this.queue.length > 0) this.runNext();
  }

  /** All writes of one instant share a commit. The confirmations of several commits overlap. */
  private commit(rows: number): void {
    this.usage.rowsWritten += rows;
    if (this.committedAt === this.world.now) return;
    this.committedAt = this.world.now;
    const startsAt = Math.max(this.busyUntil, this.world.now);
    this.busyUntil = startsAt + threadMs.commit;
    this.confirmedAt = startsAt + this.host.delays.commitMs;
  }

  private setAlarm(at: number | null): void {
    if (this.alarm) this.alarm.cancelled = true;
    if (at === null) return;
    this.usage.rowsWritten += 1;
    // workerd drops an alarm that is set to the time of the running one.
    if (this.alarmRanAt === this.world.now && at <= Date.now()) return;
    this.alarm = this.world.schedule(at - this.world.now, () => {
      void this.serve((instance) => {
        this.alarmRanAt = this.world.now;
        return instance.alarm();
      });
    });
  }
}
