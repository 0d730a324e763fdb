/**
 * Keeps a self-hosted router from starting more work than the nodes can finish (self-hosted/worker/routing/README.md).
 *
 * A request needs a seat in the lane of its leader's node. If none is free, it waits, and the least busy tenant
 * gets the next one. It is refused when its time is nearly up, or earlier once requests have run out of time
 * under a load that keeps standing. A refused request has not been sent to any member (consensus rule 1).
 */

import type { TenantId } from '../../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../../src/common/runtime/isolate.ts';
import { RecentMap } from '../../../../src/common/util/recent-map.ts';
import type { KeepAlive } from '../../../../src/group/env.ts';
import type { RequestTimer } from '../../../../src/group/request-timer.ts';
import type { Leave } from '../../../../src/group/routing.ts';
import { delayTargetMs, nodeLoad, windowMs } from '../../../common/node-load.ts';
import { Lane } from './lane.ts';

/** A tenant's small requests share calls and commits, so they also share a seat, up to this total weight. */
const seatWeight = 1_024;
/**
 * With this many requests in progress, only a modest flow gets a seat. The lanes react too late to a flood of small
 * requests, whose timers and searches for a leader would then take all CPU time.
 */
const usersMax = 512;
/** With fewer requests in progress, the load is not measured. */
const measuredFrom = 4;
/** A canceled request runs no `finally`, so its seat is freed after this long. */
const seatLostMs = 5_000;
/** A load that has lasted this long is no burst and no pause. It ends after `calmMs` without delay or queue. */
const standingMs = 3_000;
const calmMs = 1_000;
/** The share of its timeout for which a request may wait: usually, in an overloaded node, and if its tenant is being shed. */
const patience = { usual: 0.9, overloaded: 0.5, shed: 0.1 };
const patienceMinMs = 500;
/** That a request with a shorter timeout runs out of time proves no overload. */
const tellingTimeoutMs = 2_000;
/** An overload ends this long after the last request that ran out of time. */
const overloadMs = 2_000;
/** The nodes are swamped if both a request and an event loop were late within this time. A slow link delays no loop. */
const swampedMs = 5_000;
/** The seats beyond a lane's limit, for modest flows: for any of them in a burst, and later for urgent ones. */
const spareSeats = { burst: 32, urgent: 8 };
/** With fewer requests in progress, an urgent flow's next one need not wait for them. */
const modestUrgentUsers = 4;
/** A high estimate of the CPU time for a seat, and for each unit of weight in it. */
const costMs = { seat: 3, weight: 0.25 };
const useHalfLifeMs = 5_000;
const tenantsMax = 10_000;

/**
 * A lease, lock, claim or health check depends on a `vital` request. An `unlock` deletes a key that has the form of a lock's.
 * An application may have many such keys, so these deletes have their own queue.
 */
export type Urgency = 'ordinary' | 'unlock' | 'vital';

export interface Entrant {
  readonly tenant: TenantId;
  readonly weight: number;
  readonly deadlineMs: number;
  /** The node that probably leads the tenant. */
  node(): number;
  /** Called only if the request might have to wait. */
  urgency(): Urgency;
}

interface Seat {
  readonly flow: Flow;
  readonly lane: Lane;
  readonly sinceMs: number;
  weight: number;
  users: number;
}

interface Waiter {
  readonly entrant: Entrant;
  readonly sinceMs: number;
  settle(leave: Leave | null): void;
}

/** One tenant's requests of one urgency. */
class Flow {
  readonly isUrgent: boolean;
  /** Oldest first. */
  readonly waiters = new Set<Waiter>();
  seats = 0;
  users = 0;
  /** The seat that further requests may join. */
  open: Seat | null = null;
  shedUntilMs = Number.NEGATIVE_INFINITY;
  refusals = 0;
  private use = 0;
  private usedMs = 0;

  constructor(isUrgent: boolean) {
    this.isUrgent = isUrgent;
  }

  /** Whether this flow has so little in progress that it may pass the limits. */
  get isModest(): boolean {
    return this.isUrgent ? this.users < modestUrgentUsers : this.seats === 0;
  }

  /** The number of seats that this flow has taken lately. */
  useAt(nowMs: number): number {
    return this.use * 2 ** ((this.usedMs - nowMs) / useHalfLifeMs);
  }

  countSeat(nowMs: number): void {
    this.seats += 1;
    this.use = this.useAt(nowMs) + 1;
    this.usedMs = nowMs;
  }
}

class Gate {
  /** The requests that the shared port's relay is holding back. */
  waitingInRelay = 0;
  private readonly lanes = new Map<number, Lane>();
  private readonly tenants = new RecentMap<TenantId, Record<Urgency, Flow>>(tenantsMax);
  private readonly seats = new Set<Seat>();
  /** The flows that have waiters, and the lane that each waits for. */
  private readonly queue = new Map<Flow, Lane>();
  private seatedFlows = 0;
  private users = 0;
  private weight = 0;
  /** For about how long the nodes have been late, or requests have waited, since it was last calm. */
  private busyMs = 0;
  private calmWindows = 0;
  private lateRequestAtMs = Number.NEGATIVE_INFINITY;
  private lateLoopAtMs = Number.NEGATIVE_INFINITY;

  constructor() {
    nodeLoad().onWindow = () => this.onWindow();
  }

  /** Resolves to null if the request is refused. */
  enter(
    entrant: Entrant,
    keepAlive: KeepAlive,
    timer?: RequestTimer,
  ): Leave | Promise<Leave | null> {
    if (this.users >= measuredFrom) nodeLoad().measure(keepAlive);
    const flows = this.flowsOf(entrant.tenant);
    const { open } = flows.ordinary;
    if (open && this.queue.size === 0 && open.weight + entrant.weight <= seatWeight)
      return this.sit(open, entrant, null);
    const lane = this.laneTo(entrant.node());
    const mayWait =
      lane.seats + 1 > lane.limit || this.users >= usersMax || flows.ordinary.waiters.size > 0;
    const flow = mayWait ? flows[entrant.urgency()] : flows.ordinary;
    if (flow.waiters.size === 0 && this.hasRoom(flow, lane))
      return this.sit(this.takeSeat(flow, lane), entrant, null);
    nodeLoad().measure(keepAlive);
    const entered = this.wait(flow, lane, entrant, timer);
    // The runtime logs a warning if a promise of an ended request is resolved.
    keepAlive(entered);
    return entered;
  }

  get waiting(): number {
    return [...this.queue.keys()].reduce(
      (sum, { waiters }) => sum + waiters.size,
      this.waitingInRelay,
    );
  }

  /** Adds the relay's refusals. */
  countRefusals(tenant: TenantId, count: number): void {
    this.flowsOf(tenant).ordinary.refusals += count;
  }

  /** The number of refused requests of each tenant that has had any. */
  refusals(): [TenantId, number][] {
    return [...this.tenants]
      .map(([id, { ordinary, unlock, vital }]): [TenantId, number] => [
        id,
        ordinary.refusals + unlock.refusals + vital.refusals,
      ])
      .filter(([, count]) => count > 0);
  }

  private flowsOf(tenant: TenantId) {
    const known = this.tenants.get(tenant);
    if (known) return known;
    const flows = { ordinary: new Flow(false), unlock: new Flow(true), vital: new Flow(true) };
    this.tenants.set(tenant, flows);
    return flows;
  }

  private laneTo(node: number): Lane {
    return this.lanes.getOrInsertComputed(node, () => new Lane(node, this.isSwamped));
  }

  private hasRoom(flow: Flow, { seats, limit, usualLimit, lateAtMs, loadedAtMs }: Lane): boolean {
    if (this.users >= usersMax && !flow.isModest) return false;
    if (seats + 1 <= limit || this.isLight) return true;
    // On an idle node, holding back would itself make requests late, and so never end.
    const affectedAtMs = Math.min(loadedAtMs, Math.max(lateAtMs, flow.shedUntilMs));
    const isUnaffected = steadyMs() - affectedAtMs >= swampedMs;
    if (isUnaffected && seats + 1 <= usualLimit) return true;
    const spare =
      (this.isStanding ? 0 : spareSeats.burst) + (flow.isUrgent ? spareSeats.urgent : 0);
    return flow.isModest && seats + 1 <= limit + spare;
  }

  private takeSeat(flow: Flow, lane: Lane): Seat {
    const seat = { flow, lane, sinceMs: steadyMs(), weight: 0, users: 0 };
    this.seats.add(seat);
    lane.seats += 1;
    if (flow.seats === 0) this.seatedFlows += 1;
    flow.countSeat(seat.sinceMs);
    flow.open = seat;
    return seat;
  }

  private sit(seat: Seat, entrant: Entrant, waiter: Waiter | null): Leave {
    const weight = Math.min(seatWeight, entrant.weight);
    seat.weight += weight;
    seat.users += 1;
    seat.flow.users += 1;
    this.users += 1;
    this.weight += weight;
    return (hasTimedOut) => {
      if (hasTimedOut && waiter) this.recordLate(seat.flow, waiter);
      if (!this.seats.has(seat)) return;
      seat.lane.hasServed ||= !hasTimedOut;
      // Later requests need a new seat, so a busy tenant cannot keep this one.
      if (seat.flow.open === seat) seat.flow.open = null;
      seat.users -= 1;
      seat.flow.users -= 1;
      this.users -= 1;
      if (seat.users > 0) return;
      this.free(seat);
      this.admit();
    };
  }

  private free(seat: Seat): void {
    this.seats.delete(seat);
    seat.flow.users -= seat.users;
    this.users -= seat.users;
    this.weight -= seat.weight;
    seat.lane.seats -= 1;
    seat.flow.seats -= 1;
    if (seat.flow.seats === 0) this.seatedFlows -= 1;
    if (seat.flow.open === seat) seat.flow.open = null;
  }

  private wait(
    flow: Flow,
    lane: Lane,
    entrant: Entrant,
    timer?: RequestTimer,
  ): Promise<Leave | null> {
    // A promise made by `new Promise` loses the context of its request when another one resolves it.
    const { promise, resolve } = Promise.withResolvers<Leave | null>();
    const waiter: Waiter = {
      entrant,
      sinceMs: steadyMs(),
      settle: (leave) => {
        flow.waiters.delete(waiter);
        if (flow.waiters.size === 0) this.queue.delete(flow);
        resolve(leave);
      },
    };
    const expire = () => flow.waiters.has(waiter) && this.refuse(flow, waiter);
    const patienceMs = patience.usual * timeoutOf(waiter);
    // All calls on a socket share a timer, because workerd allows only 10,000 timers for one request.
    const own = timer?.isShared ? undefined : setTimeout(expire, patienceMs);
    if (timer?.isShared) void timer.wait(patienceMs, promise).then(expire);
    flow.waiters.add(waiter);
    this.queue.set(flow, lane);
    return promise.finally(() => clearTimeout(own));
  }

  private admit(): void {
    while (this.queue.size > 0) {
      const nowMs = steadyMs();
      const ready = [...this.queue].filter(([flow, lane]) => this.hasRoom(flow, lane));
      if (ready.length === 0) return;
      const [flow, lane] = ready.reduce((a, b) => (b[0].useAt(nowMs) < a[0].useAt(nowMs) ? b : a));
      let seat: Seat | undefined;
      for (const waiter of flow.waiters) {
        if (seat && seat.weight + waiter.entrant.weight > seatWeight) break;
        if (this.isOverdue(flow, waiter, nowMs)) this.refuse(flow, waiter);
        else {
          seat ??= this.takeSeat(flow, lane);
          waiter.settle(this.sit(seat, waiter.entrant, waiter));
        }
      }
    }
  }

  private isOverdue(flow: Flow, waiter: Waiter, nowMs: number): boolean {
    const isOverloaded = nowMs < this.lateRequestAtMs + overloadMs && !flow.isUrgent;
    const share =
      patience[nowMs < flow.shedUntilMs ? 'shed' : isOverloaded ? 'overloaded' : 'usual'];
    const timeoutMs = timeoutOf(waiter);
    const leastMs = Math.min(patienceMinMs, patience.usual * timeoutMs);
    return nowMs - waiter.sinceMs >= Math.max(leastMs, share * timeoutMs);
  }

  private refuse(flow: Flow, waiter: Waiter): void {
    flow.refusals += 1;
    this.recordLate(flow, waiter);
    waiter.settle(null);
  }

  /** Called when a request that had to wait has run out of time. */
  private recordLate(flow: Flow, waiter: Waiter): void {
    if (!this.isStanding || timeoutOf(waiter) < tellingTimeoutMs) return;
    this.lateRequestAtMs = steadyMs();
    this.laneTo(waiter.entrant.node()).lateAtMs = this.lateRequestAtMs;
    flow.shedUntilMs = this.lateRequestAtMs + overloadMs;
  }

  private onWindow(): boolean {
    const nowMs = steadyMs();
    for (const seat of this.seats) if (nowMs - seat.sinceMs > seatLostMs) this.free(seat);
    const lanes = [...this.lanes.values()];
    const load = Math.max(0, ...lanes.map((lane) => lane.adjust(nowMs)));
    // Holding back small requests would not relieve nodes that are busy with waking members.
    if (load > 1 && this.weight * costMs.weight >= delayTargetMs) this.lateLoopAtMs = nowMs;
    if (this.isSwamped) for (const lane of lanes) lane.holdBack();
    const isBusy = load > 1 || this.queue.size > 0;
    this.recordWindow(isBusy);
    for (const flow of this.queue.keys()) {
      for (const waiter of flow.waiters)
        if (this.isOverdue(flow, waiter, nowMs)) this.refuse(flow, waiter);
      // The tenant may have a new leader.
      const [first] = flow.waiters;
      if (first) this.queue.set(flow, this.laneTo(first.entrant.node()));
    }
    this.admit();
    return this.busyMs > 0 || lanes.some((lane) => lane.isRestricted);
  }

  private recordWindow(isBusy: boolean): void {
    // A very long window is one event, such as a pause of the process.
    if (isBusy) this.busyMs += Math.min(calmMs, windowMs + nodeLoad().delayMs);
    this.calmWindows = isBusy ? 0 : this.calmWindows + 1;
    if (this.calmWindows * windowMs >= calmMs) this.busyMs = 0;
  }

  /** Whether the work in progress is too little to cause a delay. A delay then has another cause, such as a CPU quota. */
  private get isLight(): boolean {
    const cpuMs = this.seats.size * costMs.seat + this.weight * costMs.weight;
    // A flow's seats share their commits, and no admission could avoid those of the first flow.
    return cpuMs + (this.seatedFlows - 1) * nodeLoad().commitMs < delayTargetMs;
  }

  private get isSwamped(): boolean {
    return steadyMs() - Math.min(this.lateRequestAtMs, this.lateLoopAtMs) < swampedMs;
  }

  private get isStanding(): boolean {
    return this.busyMs >= standingMs;
  }
}

const timeoutOf = ({ entrant, sinceMs }: Waiter) => entrant.deadlineMs - sinceMs;

export const gate = perIsolate(() => new Gate());
