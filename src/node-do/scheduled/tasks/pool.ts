/** The leader's calls to task objects. It wakes as many as there are batches, and avoids those that let it down. */
import { taskObjectName } from '../../../common/protocol/task-objects.ts';
import type { LocalMember } from '../../local-member.ts';
import type { Platform } from '../../platform.ts';

/** Raft and relayed requests need the rest of the leader's six connections (consensus rule 14). */
const callsMax = 2;
/** Creating an object can take seconds. */
const callTimeoutMs = 5_000;
/** If an object has not asked for a batch after this time, its alarm is late, and the leader wakes another. */
const arrivalMs = 1_000;
/** With this pause, the first reports show whether a function is quick before each of its calls has an object. */
const wakePauseMs = 10;
const avoidMs = 60_000;
/** The number of names that a slot has for its objects. Few are ever used. */
const namesMax = 1_024;
/** After this many misses in a row, the leader waits for its next alarm, and then allows a few more. */
const missesMax = 16;
const missesPerAlarm = 4;

export class TaskObjectPool {
  /** When the leader stopped waking objects, or infinity if it does not wait for an alarm. */
  waitingSinceMs = Infinity;
  private readonly platform: Platform;
  private readonly member: LocalMember;
  /** The number of batches that wait for an object. */
  private demand = 0;
  private occupied: ReadonlySet<string> = new Set();
  /** The objects that were woken, and when each must have asked for a batch. */
  private readonly expected = new Map<string, number>();
  /** Until when each of these objects is not woken. */
  private readonly avoided = new Map<string, number>();
  /** The objects that have made an attempt after others had missed. */
  private readonly proven = new Set<string>();
  private readonly toAbort: string[] = [];
  private calls = 0;
  private misses = 0;

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  get isBusy(): boolean {
    return this.calls > 0;
  }

  /** When the next object is overdue, by the steady clock. */
  get wakeAt(): number | null {
    const at = Math.min(...this.expected.values());
    return at === Infinity ? null : at;
  }

  /** `occupied` has the objects that have a run. */
  setDemand(batches: number, occupied: ReadonlySet<string>): void {
    this.demand = batches;
    this.occupied = occupied;
    this.callNext();
  }

  afterTurn(): void {
    for (const [object, at] of this.expected)
      if (at <= this.platform.now()) this.recordMiss(object, 'its alarm is late');
  }

  onAlarm(): void {
    this.misses = Math.min(this.misses, missesMax - missesPerAlarm);
    this.waitingSinceMs = Infinity;
  }

  /** The object's report has arrived. It counts toward the demand until it is served. */
  recordArrival(object: string): void {
    if (this.expected.has(object)) this.expected.set(object, Infinity);
  }

  recordServed(object: string): void {
    this.expected.delete(object);
  }

  recordAttempt(object: string): void {
    this.avoided.delete(object);
    if (this.misses > 0) this.proven.add(object);
    this.misses = 0;
  }

  /** The object has not started a batch. */
  recordMiss(object: string, reason: string): void {
    const { platform } = this;
    this.expected.delete(object);
    this.proven.delete(object);
    this.avoided.set(object, platform.now() + avoidMs);
    if (++this.misses !== missesMax) return;
    this.waitingSinceMs = platform.wallTime();
    platform.log(
      `tasks are waiting, because no task object can start them; the last failed: ${reason}`,
    );
  }

  /** These calls continue after the member has stopped, because a purge may follow at once. */
  abort(objects: Iterable<string>): void {
    this.toAbort.push(...objects);
    this.callNext();
  }

  private callNext(): void {
    while (this.calls < callsMax) {
      const call = this.nextAbort() ?? this.nextWake();
      if (!call) return;
      this.calls += 1;
      const end = () => {
        this.calls -= 1;
        // The turn brings the demand up to date.
        this.member.runEmptyTurn();
        this.callNext();
      };
      // A rejection means that the member has already aborted the object.
      call.then(end, end).catch(() => {});
    }
  }

  private nextAbort(): Promise<void> | undefined {
    const object = this.toAbort.pop();
    return object ? this.platform.callTaskObject(object, 'abort', callTimeoutMs) : undefined;
  }

  private nextWake(): Promise<void> | undefined {
    const { expected, platform } = this;
    if (expected.size >= this.demand || this.misses >= missesMax || this.member.isStopped) return;
    const object = this.freeObject();
    if (!object) return;
    const wokenAt = () => {
      if (expected.get(object) === unanswered) expected.set(object, platform.now() + arrivalMs);
    };
    const unanswered = platform.now() + callTimeoutMs + arrivalMs;
    expected.set(object, unanswered);
    return platform
      .callTaskObject(object, 'wake', callTimeoutMs)
      .then(wokenAt, (error) => this.recordMiss(object, String(error)))
      .then(() => (expected.size < this.demand ? platform.yieldTurn(wakePauseMs) : undefined));
  }

  /**
   * Low numbers come first, because an object that exists starts sooner. During a gradual deployment, those may all
   * run a version without task objects, so repeated misses lead to random ones, and those that work come first.
   */
  private freeObject(): string | undefined {
    const { platform } = this;
    const isFree = (object: string) => !this.occupied.has(object) && !this.expected.has(object);
    for (const object of this.proven) if (isFree(object)) return object;
    const first = this.misses > missesPerAlarm ? Math.floor(platform.random() * namesMax) : 0;
    for (let n = first; n < first + namesMax; n++) {
      const object = taskObjectName(platform.slot, n % namesMax);
      const isAvoided = (this.avoided.get(object) ?? 0) > platform.now();
      if (!isAvoided && isFree(object)) return object;
    }
    return undefined;
  }
}
