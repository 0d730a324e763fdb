/** A tenant's task objects in virtual time: the real `TaskObject`, with an alarm and faults that a test controls. */
import type { TaskReport } from '../../src/common/gen/tasks_pb.js';
import {
  type Exchanged,
  type TaskObjectPath,
  taskObjectPaths,
} from '../../src/common/protocol/task-objects.ts';
import { TaskObject } from '../../src/node-do/scheduled/tasks/task-object.ts';
import { ConnectionPool, InvocationMeter } from '../support/platform-limits.ts';
import type { Cluster } from './cluster.ts';
import type { Cancellable } from './world.ts';

/** Without an event, the platform evicts an object after this time, even if it has timers. */
const evictedAfterMs = 70_000;

/** One run of a task object in memory. Its tasks outlive it, as they can in an object that has been superseded. */
export class TaskInstance {
  readonly name: string;
  /** The slot of the member that wakes it. */
  readonly slot: number;
  readonly object: TaskObject;
  isStopped = false;
  meter = Object.assign(new InvocationMeter(0), { connections: new ConnectionPool() });
  private eviction: Cancellable | undefined;
  private readonly cluster: Cluster;

  constructor(cluster: Cluster, name: string) {
    const { world, taskObjects: objects } = cluster;
    this.cluster = cluster;
    this.name = name;
    this.slot = Number.parseInt(name, 10);
    const now = () => cluster.now(this.slot);
    this.object = new TaskObject({
      name,
      now,
      wallTime: now,
      randomId: () => Math.floor(world.random() * 2 ** 52).toString(16),
      functionOf: (listed) => cluster.functionOf(this, listed),
      logFailure: (message, cause) =>
        cluster.log.push(`${name}: ${message} ${Object(cause).message ?? cause}`),
      exchange: (report) => this.exchange(report),
      setAlarm: () => this.isStopped || objects.setAlarm(name),
      erase: async () => void (this.isStopped || objects.erase(name)),
      abort: (reason) => {
        if (!this.isStopped) objects.resets.push(reason);
        this.stop();
      },
    });
  }

  begin(depth: number): void {
    const { connections } = this.meter;
    this.meter = Object.assign(new InvocationMeter(depth), { connections });
    if (this.eviction) this.eviction.cancelled = true;
    this.eviction = this.cluster.world.schedule(evictedAfterMs, () => this.stop());
  }

  stop(): void {
    if (!this.isStopped) this.cluster.taskObjects.running.delete(this.name);
    this.isStopped = true;
  }

  /** A stopped instance is told to give up, so that its timers end. */
  private async exchange(report: TaskReport): Promise<Exchanged> {
    const objects = this.cluster.taskObjects;
    if (this.isStopped) return 'deleted';
    if (objects.losesReport(report)) return 'unknown';
    const result = await objects.send(this, report);
    if (this.isStopped) return 'deleted';
    const hasTasks = typeof result !== 'string' && result.tasks.length > 0;
    return hasTasks && objects.losesBatch(this) ? 'unknown' : result;
  }
}

export class TaskObjects {
  /** The instances in memory, by the object's name. */
  readonly running = new Map<string, TaskInstance>();
  /** The objects that have a database. */
  readonly stored = new Set<string>();
  /** The object of each call from a leader. */
  readonly called: string[] = [];
  /** Why objects have reset themselves. */
  readonly resets: string[] = [];
  /** Only a fleet has the router that finds the leader. */
  send: (from: TaskInstance, report: TaskReport) => Promise<Exchanged> = async () => 'refused';
  alarmDelayMs: (name: string) => number = () => 1;
  /** Returns true if the object throws, as one that runs version 0.13.0 does. */
  refuses: (name: string) => boolean = () => false;
  losesReport: (report: TaskReport) => boolean = () => false;
  losesBatch: (instance: TaskInstance) => boolean = () => false;
  private readonly cluster: Cluster;
  private readonly alarms = new Map<string, Cancellable>();

  constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  async call(name: string, path: TaskObjectPath, depth: number): Promise<void> {
    const oneWay = () => new Promise<void>((resolve) => this.cluster.world.schedule(1, resolve));
    this.called.push(name);
    await oneWay();
    if (this.refuses(name)) throw new Error(`invalid object name ${name}`);
    this.instanceFor(name, depth).object.respond(taskObjectPaths[path]);
    await oneWay();
  }

  /** An alarm that is already due is not postponed. */
  setAlarm(name: string): void {
    this.stored.add(name);
    if (this.alarms.has(name)) return;
    const fire = () => {
      this.alarms.delete(name);
      if (!this.refuses(name)) this.instanceFor(name, 0).object.onAlarm();
    };
    this.alarms.set(name, this.cluster.world.schedule(this.alarmDelayMs(name), fire));
  }

  erase(name: string): void {
    const alarm = this.alarms.get(name);
    if (alarm) alarm.cancelled = true;
    this.alarms.delete(name);
    this.stored.delete(name);
  }

  /** Crashes the objects of one slot, or all. */
  stop(slot?: number): void {
    for (const instance of this.running.values())
      if (instance.slot === (slot ?? instance.slot)) instance.stop();
  }

  private instanceFor(name: string, depth: number): TaskInstance {
    const instance = this.running.get(name) ?? new TaskInstance(this.cluster, name);
    this.running.set(name, instance);
    instance.begin(depth);
    return instance;
  }
}
