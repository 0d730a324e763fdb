/**
 * Shares the connections of a registry member on Cloudflare among its jobs (src/control/README.md#connections).
 *
 * The budget starts narrow: jobs get four of the object's six connections, which leaves two for Raft. Once a probe has
 * shown that calls to objects do not count, it is wide, and limits only the calls to buckets and the webhook.
 * Either way, no single target can take the last connection.
 */

import { systemTenant } from '../../common/protocol/member.ts';
import { NotSent } from '../../common/protocol/not-sent.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import {
  backgroundDepthMax,
  type Subrequest,
  type SubrequestKind,
  type Subrequests,
  type Target,
} from '../../common/runtime/subrequests.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { ConnectionProbe } from './probe.ts';

const connections = { narrow: 4, wide: 6 };
/** The caller has given up by then, and a late write could undo an erasure. */
const waitMsMax = 10_000;
const urgentWaitMsMax = 60_000;
const slowMs = 2_000;
/** A region may hang for many tenants at once, so all slow objects share this many connections. */
const slowCallsMax = 2;
/** No caller waits longer for an object. */
const abandonedMs = 30_000;
/** A call to R2 cannot be aborted. It stops counting after this time, before a recovery gives up on its tenants. */
const lostMs = 300_000;
/** If the registry takes this long beside many open calls, those may be delaying Raft. */
const registryMsMax = 1_000;
const narrowMsMin = 30_000;
const narrowMsMax = 480_000;
const tickMs = 250;

interface Call extends Target {
  /** When the call was queued, and later when it was admitted. */
  sinceMs: number;
  readonly turn: PromiseWithResolvers<void>;
  controller?: AbortController;
}

const ageOf = ({ sinceMs }: Call) => steadyMs() - sinceMs;
const objectOf = ({ name, slot }: Call) => `${name}/${slot}`;
const isToRegistry = ({ name }: Call) => name === systemTenant;
const patienceOf = ({ isUrgent }: Call) => (isUrgent ? urgentWaitMsMax : waitMsMax);
const notSent = () => new NotSent("the registry's jobs had no free connection");

export class JobConnections implements Subrequests {
  readonly hasQueue = true;
  readonly probe: ConnectionProbe;
  private readonly invocation: Subrequests;
  private readonly open = new Set<Call>();
  private readonly waiting = new Set<Call>();
  private readonly slowObjects = new RecentMap<string, boolean>(1_000);
  private readonly buckets = new Set<string>();
  private lastBucketCallMs = 0;
  private slowResponseAtMs = -Infinity;
  private hasPassedProbe = false;
  private narrow = { untilMs: -Infinity, forMs: 0 };
  private timer: ReturnType<typeof setTimeout> | undefined;

  constructor(invocation: Subrequests, callSelf: () => Promise<unknown>) {
    this.invocation = invocation;
    this.probe = new ConnectionProbe(callSelf, () => {
      this.hasPassedProbe = true;
      this.admit();
    });
  }

  get isWide(): boolean {
    return this.hasPassedProbe && steadyMs() >= this.narrow.untilMs;
  }

  /** With slow objects or a slow bucket, further tasks would only use up their timeouts in the queue. */
  get tasksMax(): number {
    if (!this.hasPassedProbe && steadyMs() < this.slowResponseAtMs + waitMsMax) return slowCallsMax;
    return this.lastBucketCallMs < 2 * slowMs ? Infinity : this.callsPerBucket;
  }

  /** One target, or all buckets together, may take this many connections. That leaves one if they hang. */
  private get sharedCalls(): number {
    return connections[this.hasPassedProbe ? 'wide' : 'narrow'] - 1;
  }

  private get callsPerBucket(): number {
    return this.sharedCalls - Number(this.buckets.size > 1);
  }

  /** Returns to the narrow budget for a while, and for longer if the last return did not help. */
  retreat(): void {
    if (!this.isWide) return;
    const hasRecurred = steadyMs() < this.narrow.untilMs + narrowMsMin;
    const forMs = hasRecurred ? Math.min(narrowMsMax, 2 * this.narrow.forMs) : narrowMsMin;
    this.narrow = { untilMs: steadyMs() + forMs, forMs };
  }

  async run<T>(kind: SubrequestKind, send: Subrequest<T>, target?: Target): Promise<T> {
    if (!target) return this.invocation.run(kind, send);
    const queuedMs = steadyMs();
    const call: Call = { ...target, sinceMs: queuedMs, turn: Promise.withResolvers() };
    if (call.isBucket) this.buckets.add(call.name);
    this.waiting.add(call);
    this.admit();
    await call.turn.promise;
    try {
      const result = await this.invocation.run(kind, (depth) => {
        if (steadyMs() - queuedMs >= patienceOf(call)) throw notSent();
        call.sinceMs = steadyMs();
        // The call may leave at a greater depth, if a deeper one arrives before the output gate opens. A tenant
        // that called back at once would then lengthen that chain without limit (src/node-do/peers/README.md).
        const claimed = isToRegistry(call) ? depth : Math.max(depth, backgroundDepthMax);
        return send(claimed, call.controller?.signal);
      });
      // A brief call also returns if its object hangs.
      if (call.controller && !call.isBrief && ageOf(call) >= slowMs)
        this.slowResponseAtMs = steadyMs();
      return result;
    } catch (error) {
      // A timeout alone does not free the connection.
      call.controller?.abort(error);
      throw error;
    } finally {
      const isCrowded = this.open.size > connections.wide;
      if (isCrowded && isToRegistry(call) && ageOf(call) > registryMsMax) this.retreat();
      if (call.controller) this.slowObjects.set(objectOf(call), ageOf(call) >= slowMs);
      if (call.isBucket) this.lastBucketCallMs = ageOf(call);
      this.open.delete(call);
      this.admit();
    }
  }

  /** Calls to the registry go first, because they are quick, and every job needs them. */
  private admit(): void {
    for (const call of this.open) if (ageOf(call) >= lostMs) this.open.delete(call);
    const queue = [...this.waiting];
    const counted = [...this.open].filter((call) => this.counts(call));
    const first = queue.filter((call) => call.isUrgent || isToRegistry(call));
    for (const call of new Set([...first, ...queue])) {
      const limitMs = call.isBrief && this.isToSlowObject(call) ? slowMs : patienceOf(call);
      if (ageOf(call) >= limitMs) call.turn.reject(notSent());
      else if (!this.fits(call, counted)) continue;
      else {
        call.sinceMs = steadyMs();
        if (!this.hasPassedProbe && call.slot && !isToRegistry(call))
          call.controller = new AbortController();
        this.open.add(call);
        if (this.counts(call)) counted.push(call);
        call.turn.resolve();
      }
      this.waiting.delete(call);
    }
    if (!this.hasPassedProbe && this.open.size + this.waiting.size >= connections.narrow)
      this.probe.startIfDue();
    if (this.waiting.size > 0) this.timer ??= setTimeout(() => this.onTick(), tickMs);
  }

  /** After a retreat, calls to objects probably still do not count, so hanging ones must not stop the jobs. */
  private counts(call: Call): boolean {
    if (!this.hasPassedProbe || !call.slot) return true;
    return !this.isWide && (isToRegistry(call) || ageOf(call) < slowMs);
  }

  private fits(call: Call, counted: readonly Call[]): boolean {
    const count = (matches: (other: Call) => unknown) => counted.filter(matches).length;
    const { hasPassedProbe, sharedCalls } = this;
    if (!hasPassedProbe || !call.slot) {
      const ownMax = call.isBucket ? this.callsPerBucket : sharedCalls;
      if (count(({ name }) => name === call.name) >= ownMax) return false;
      if (call.isBucket && count(({ isBucket }) => isBucket) >= sharedCalls) return false;
      if (count(({ slot }) => !hasPassedProbe || !slot) > sharedCalls) return false;
    }
    const isSlow = (other: Call) => this.isToSlowObject(other);
    if (!hasPassedProbe) return !isSlow(call) || count(isSlow) < slowCallsMax;
    // A bucket's calls cannot be aborted, and those from before a retreat may exceed the narrow budget.
    return (
      this.isWide || count((other) => other.slot || ageOf(other) < slowMs) < connections.narrow
    );
  }

  private isToSlowObject(call: Call): boolean {
    return !this.hasPassedProbe && this.slowObjects.get(objectOf(call)) === true;
  }

  /** Aborts the newest slow calls to objects. The oldest continue, so that slow work still finishes. */
  private onTick(): void {
    this.timer = undefined;
    const isNeeded = !this.hasPassedProbe && this.waiting.size > 0;
    const slow = [...this.open].filter((call) => isNeeded && ageOf(call) >= slowMs);
    const abortable = slow.filter(({ controller }) => controller);
    const room = Math.min(slowCallsMax, connections.narrow - 1 - (slow.length - abortable.length));
    for (const [at, call] of abortable.entries()) {
      this.slowObjects.set(objectOf(call), true);
      if (at >= room || ageOf(call) >= abandonedMs)
        call.controller?.abort(new Error(`no response within ${Math.round(ageOf(call))} ms`));
    }
    this.admit();
  }
}
