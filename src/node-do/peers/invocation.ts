/**
 * Keeps a member's object within Cloudflare's limits for one invocation.
 *
 * Whatever an object sends belongs to its newest event: a request, a WebSocket message or an alarm.
 * A chain of calls ends at depth 16, and on the free plan an invocation may make 1,000 internal and
 * 50 external calls. Background work would exceed both: each call that comes back to this object,
 * such as a job's query of the registry, makes the next call one level deeper.
 *
 * So a call that comes close to a limit waits for the next event, and the member sets its alarm to
 * cause one. The thresholds leave room for the calls that the called member makes, for the Workers
 * in front of the router, and for an alarm that is late.
 */
import { NotSent } from '../../common/protocol/not-sent.ts';
import {
  backgroundDepthMax,
  type SubrequestKind,
  type Subrequests,
} from '../../common/runtime/subrequests.ts';

const callsMax: Readonly<Record<SubrequestKind, number>> = { internal: 500, external: 25 };
/** An object whose storage is read-only cannot set an alarm. */
const waitMsMax = 10_000;

export class Invocation implements Subrequests {
  /** The call depth of the newest event: 0 for an alarm, 1 for a Worker's request. */
  depth = 0;
  /** False in the object's constructor, which runs before the depth of the first event is known. */
  private hasBegun = false;
  /** Whether background calls have to wait for a new chain of calls. */
  private isDeep = false;
  private openCalls = 0;
  private readonly calls = { internal: 0, external: 0 };
  private readonly waiting = new Set<() => void>();
  private readonly requestAlarm: () => void;

  /** `requestAlarm` makes the member check `needsAlarm`, which it also does after each turn. */
  constructor(requestAlarm: () => void) {
    this.requestAlarm = requestAlarm;
  }

  /** Called when an event arrives. */
  begin(depth: number): void {
    this.depth = depth;
    this.hasBegun = true;
    this.calls.internal = 0;
    this.calls.external = 0;
    // This event may be one of the open calls, which has left from the deep event and understates its depth.
    const mayContinue = this.isDeep && this.openCalls > 0 && depth > 0;
    this.isDeep = depth >= backgroundDepthMax || mayContinue;
    if (this.waiting.size === 0 || this.isDeep) return;
    for (const resume of this.waiting) resume();
    this.waiting.clear();
  }

  /** A timer can fire before the first event, whose chain of calls may already be too deep. */
  get assumedDepth(): number {
    return this.hasBegun ? this.depth : Number.POSITIVE_INFINITY;
  }

  get needsAlarm(): boolean {
    return this.hasBegun && (this.waiting.size > 0 || this.calls.internal >= callsMax.internal);
  }

  /** Counts a call to another member of the group, which never waits here. Returns its depth. */
  countPeerCall(): number {
    this.calls.internal += 1;
    return this.depth + 1;
  }

  async run<T>(kind: SubrequestKind, call: (depth: number) => Promise<T>): Promise<T> {
    while (!this.allows(kind)) await this.next();
    this.calls[kind] += 1;
    this.openCalls += 1;
    try {
      return await call(this.depth + 1);
    } finally {
      this.openCalls -= 1;
    }
  }

  private allows(kind: SubrequestKind): boolean {
    return this.hasBegun && !this.isDeep && this.calls[kind] < callsMax[kind];
  }

  private next(): Promise<void> {
    return new Promise((resolve, reject) => {
      const timer = setTimeout(() => {
        this.waiting.delete(resume);
        reject(new NotSent("the call would exceed Cloudflare's limits for one invocation"));
      }, waitMsMax);
      const resume = () => {
        clearTimeout(timer);
        resolve();
      };
      this.waiting.add(resume);
      // The caller may be in the middle of a turn.
      void Promise.resolve()
        .then(() => this.needsAlarm && this.requestAlarm())
        .catch(() => {});
    });
  }
}
