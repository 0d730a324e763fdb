/**
 * One seed: a tenant's slots, its clients and its administrator in virtual time, under faults.
 *
 * Everything runs synchronously. An event enters an instance or a client, then all promise
 * reactions run, and then the oracle checks the result. A run must therefore start from a macrotask
 * (see inMacrotask).
 */

import { History } from '../../../cli/linearizability/history.ts';
import { configureClock, restartSteadyClock } from '../../../src/common/runtime/clock.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import type { CodeVersion, MemberPath } from '../../../src/node-do/platform.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { Random } from '../../support/random.ts';
import { Slowdowns } from '../slowdowns.ts';
import { runOnClockOf } from '../virtual-clock.ts';
import { World } from '../world.ts';
import { Admin } from './admin.ts';
import { Client } from './clients.ts';
import { Committed } from './committed.ts';
import { Counters } from './counters.ts';
import { Deadlines } from './deadlines.ts';
import { describeCall } from './describe.ts';
import { Faults } from './faults.ts';
import { Fingerprint } from './fingerprint.ts';
import { Groups, groupIdOf } from './groups.ts';
import { Leases } from './leases.ts';
import { Locks } from './locks.ts';
import { MarkedReads } from './marked-reads.ts';
import { firstClient, Network } from './network.ts';
import { groupOf, type Oracle } from './oracle.ts';
import { coverageMin, type Decision, faultKinds, lockerNumbers, type Plan } from './plan.ts';
import { observeCores } from './probe.ts';
import { ReadLeases } from './read-leases.ts';
import { Recovery } from './recovery.ts';
import { type Instance, InstanceStopped, SimSlot } from './slot.ts';
import { planSlowLinks } from './slow-link.ts';
import { planSlowdowns } from './slowness.ts';
import { SimSocket } from './socket.ts';
import { Watcher } from './watcher.ts';
import { Writes } from './writes.ts';

/**
 * Drains all promise reactions now. This is undocumented, but exists in every Node.js version so
 * far.
 */
const runReactions = (process as unknown as { _tickCallback(): void })._tickCallback;

/** A seed has tens of thousands of events. */
const eventsMax = 300_000;
const topUpEveryMs = 1_000;
/** The platform's exact message, which is the only proof that it did not admit a request. */
const overload = 'Durable Object is overloaded. Too many requests queued.';

export class Simulation {
  readonly plan: Plan;
  readonly world: World;
  readonly network: Network;
  /** By slot. */
  readonly slowdowns = new Slowdowns<number>();
  readonly groups: Groups;
  readonly recovery: Recovery;
  readonly committed = new Committed();
  readonly leases: Leases;
  readonly readLeases = new ReadLeases(this);
  readonly markedReads: MarkedReads;
  readonly history: History;
  readonly slots = new Map<number, SimSlot>();
  readonly clients: readonly Client[];
  /** Clients that only contend for one lock. */
  readonly lockers: readonly Client[];
  readonly locks: Locks;
  readonly writes: Writes;
  readonly counters: Counters;
  readonly watcher: Watcher;
  readonly admin: Admin;
  readonly counts = new Map<string, number>();
  readonly fingerprint = new Fingerprint();
  /** The terms whose leader has asked another member to take over. */
  readonly handOverTerms = new Set<number>();
  /** Superseded instances that have not noticed yet. */
  readonly supersededInstances = new Set<Instance>();
  lateAlarmsMs = 0;
  newestCode: CodeVersion;
  /** Whether the fault phase has ended, which cancels its remaining events. */
  isOver = false;
  readonly begunAt: number;
  private readonly deadlines: Deadlines;
  private readonly faults: Faults;
  private readonly lateness: Random;
  private readonly lines: string[] | null;
  private current: Instance | null = null;
  private callsInFlight = 0;
  private ambiguousResponses = 0;
  private incompleteInstances = 0;
  events = 0;
  /** The number of snapshot chunks and entries that followers have received. */
  catchUpProgress = 0;

  constructor(plan: Plan, lines: string[] | null) {
    this.plan = plan;
    this.newestCode = plan.shape.code;
    this.lines = lines;
    this.world = new World(plan.shape.seed);
    this.begunAt = this.world.now;
    this.lateness = new Random(plan.shape.seed + 0x1a7e_0000);
    const { hasCloudflareClock } = plan.shape;
    runOnClockOf(this.world, hasCloudflareClock ? () => this.timerLateMs() : undefined);
    beginIsolate();
    restartSteadyClock();
    if (hasCloudflareClock) configureClock({});
    this.network = new Network(plan.shape, (label) => this.count(label));
    this.groups = new Groups(() => this.current);
    this.recovery = new Recovery(this);
    this.leases = new Leases(this);
    this.history = new History(() => this.nowMs);
    const { clients } = plan.shape;
    this.clients = Array.from({ length: clients }, (_, at) => new Client(this, at + 1));
    this.lockers = lockerNumbers.map((number) => new Client(this, number));
    this.locks = new Locks(this);
    this.watcher = new Watcher(this);
    this.counters = new Counters(this, plan.shape.seed);
    this.writes = new Writes(plan.shape.seed, (label) => this.fail(label));
    this.deadlines = new Deadlines(this);
    this.markedReads = new MarkedReads(this);
    this.admin = new Admin(this);
    this.faults = new Faults(this);
    observeCores({
      took: (core, effects) => {
        if (this.current) this.deadlines.observe(this.current);
        // A superseded instance can neither store nor send what it appends, or commits alone.
        if (!this.current?.superseded) {
          this.leases.appended(effects.append, core.role === 'leader');
          this.committed.took(effects.committed);
        }
        this.groups.took(core, effects);
        this.readLeases.took(core, effects);
        this.catchUpProgress += effects.chunks.length;
        if (core.role !== 'leader') this.catchUpProgress += effects.append.length;
      },
      steps: (core, message) => {
        if (message.type === 'timeoutNow') this.handOverTerms.add(message.term);
        this.groups.steps(core, message);
      },
      readBegins: (core, id) => this.groups.readBegins(core, id),
      usesLease: (isMarked) =>
        this.current === null || this.readLeases.served(this.current, isMarked),
      onBarrierAbandoned: () => {
        this.count('lives that went on without a leader’s word');
        this.incompleteInstances += 1;
      },
    });
  }

  get everyClient(): readonly Client[] {
    return [...this.clients, ...this.lockers];
  }

  /** The oracle of the group that should serve clients. */
  get oracle(): Oracle {
    return this.groups.current;
  }

  /** The time since the seed began. */
  get nowMs(): number {
    return this.world.now - this.begunAt;
  }

  /**
   * Whether every current or pending configuration keeps a majority without the members that match
   * `isOut`.
   */
  hasQuorumWithout(isOut: (id: MemberId) => boolean): boolean {
    return this.oracle.hasQuorumWithout(isOut, this.admin.pending());
  }

  get violation(): string | null {
    return this.groups.violation;
  }

  fail(label: string): void {
    this.oracle.fail(label);
  }

  count(label: string, by = 1): void {
    this.counts.set(label, (this.counts.get(label) ?? 0) + by);
  }

  trace(line: () => string): void {
    if (!this.lines) return;
    const at = ((this.world.now - this.begunAt) / 1_000).toFixed(3).padStart(9);
    this.lines.push(`${at}  ${line()}`);
  }

  /** By how much the next timer is late. */
  timerLateMs(): number {
    if (!this.plan.shape.hasCloudflareClock || this.isOver || this.lateness.next() >= 0.02)
      return 0;
    this.count('late timers');
    return this.lateness.pick([5, 300, 2_200]);
  }

  slot(number: number): SimSlot {
    let slot = this.slots.get(number);
    if (!slot) {
      slot = new SimSlot(this, number);
      this.slots.set(number, slot);
    }
    return slot;
  }

  /** The slot of the leader with the highest term. */
  get leaderSlot(): number | null {
    let best: { readonly term: number; readonly slot: number } | null = null;
    for (const { instance, number } of this.slots.values()) {
      const core = instance && groupOf(instance)?.core;
      if (core?.role !== 'leader' || core.term <= (best?.term ?? -1)) continue;
      best = { term: core.term, slot: number };
    }
    return best?.slot ?? null;
  }

  /**
   * Names a member by its numeric IDs. The name changes when a storage is rolled back, or when an
   * instance stops waiting for the state that its predecessor had exposed. `then` is the generation
   * at the time of the request. A response that spans such a change may come from either side of
   * it, so it gets a unique name.
   */
  serverOf(clusterId: bigint, memberId: bigint, then = this.generations): string {
    const now = this.generations;
    if (now === then) return `${clusterId}/${memberId}/${now}`;
    this.ambiguousResponses += 1;
    return `${clusterId}/${memberId}/${then} or ${now}, answer ${this.ambiguousResponses}`;
  }

  /** How many times members may have reverted to older state. */
  get generations(): number {
    let all = this.incompleteInstances;
    for (const { generation } of this.slots.values()) all += generation;
    return all;
  }

  /** Carries out the plan. Returns false if it found a violation. */
  runFaultPhase(): boolean {
    const { chaosMs } = this.plan.shape;
    for (const decision of this.plan.decisions)
      this.world.schedule(decision.at, () => this.carryOut(decision));
    planSlowLinks(this);
    planSlowdowns(this);
    this.watcher.begin();
    this.deadlines.begin();
    return this.pass(chaosMs) && this.topUpFaults();
  }

  get faultsCarriedOut(): number {
    let all = 0;
    for (const [label, count] of this.counts) if (label.startsWith('fault: ')) all += count;
    // A backup has no effect until it is restored, and a client that forgets the leader affects no
    // member.
    for (const mild of ['backup', 'forgetHints']) all -= this.counts.get(`fault: ${mild}`) ?? 0;
    return all;
  }

  /**
   * Some faults find no target. The leader crashes instead, until the minimum number of faults is
   * reached.
   */
  private topUpFaults(): boolean {
    const planned = this.plan.decisions.filter((decision) => faultKinds.includes(decision.do));
    // A shrunk plan has to stay small.
    if (planned.length < coverageMin.faults) return true;
    while (this.violation === null && this.faultsCarriedOut < coverageMin.faults) {
      const slot = this.leaderSlot ?? this.oracle.living.map(slotOf)[0] ?? 1;
      const crash = { do: 'crash', place: slot, moment: 'now', keeps: false } as const;
      this.faults.carryOut({ ...crash, forMs: topUpEveryMs / 2 });
      this.pass(topUpEveryMs);
    }
    return this.violation === null;
  }

  private carryOut(decision: Decision): void {
    switch (decision.do) {
      case 'op':
        this.everyClient.find(({ number }) => number === decision.client)?.enqueue(decision.call);
        return;
      case 'change':
      case 'transfer':
      case 'localReads':
        this.admin.carryOut(decision);
        return;
      case 'readAt':
        this.readLeases.readAt(decision.place);
        return;
      default:
        this.faults.carryOut(decision);
    }
  }

  /** Advances virtual time until `done` holds. Returns false if it found a violation. */
  pass(ms: number, done: () => boolean = () => false): boolean {
    const afterEvent = () => {
      this.events += 1;
      if (this.plan.shape.hasReadLeases) this.readLeases.afterEvent();
      this.fingerprint.addNumbers(this.world.now);
      if (this.events > eventsMax) this.fail(`the system spins: ${eventsMax} events`);
      return this.violation !== null || done();
    };
    // A router's race for the nearest member sends its first call only after some promise reactions.
    if (this.plan.shape.hasReadLeases) runReactions();
    if (!done()) this.world.runUntil(this.world.now + ms, runReactions, afterEvent);
    return this.violation === null;
  }

  /** Whether no call is in flight and no instance waits for anything. */
  get isIdle(): boolean {
    if (this.callsInFlight > 0) return false;
    return [...this.slots.values()].every(
      ({ instance }) =>
        !instance ||
        this.isLeftBehind(instance) ||
        (!instance.hasTimer && !instance.isBusy && !instance.isGateClosed),
    );
  }

  /**
   * A member of the abandoned group looks for a quorum at growing intervals, until it is deleted.
   */
  private isLeftBehind(instance: Instance): boolean {
    const group = groupIdOf(instance);
    return this.groups.isRecovered && group !== null && group !== this.groups.successorId;
  }

  /** Runs one event in an instance, drains the promise reactions, and checks the result. */
  runIn(instance: Instance, run: (instance: Instance) => void): void {
    if (instance.isStopped) return;
    this.current = instance;
    this.deadlines.observe(instance);
    try {
      run(instance);
      runReactions();
    } catch (error) {
      // A turn that throws has already reported the reason to the platform, and then rethrows.
      if (!instance.isStopped && !(error instanceof InstanceStopped))
        this.fail(`${instance.name} threw ${String(error)}`);
    }
    this.deadlines.observe(instance);
    this.groups.afterEvent(instance);
    this.current = null;
  }

  /**
   * The product aborts its own instance, which is a violation unless the simulation gave it a
   * reason.
   */
  onAbort(instance: Instance, reason: string): void {
    if (instance.isStopped) return;
    if (instance.superseded) {
      instance.stop(`aborted: ${reason}`);
      return;
    }
    // An invariant may detect a rolled-back storage, and fail-stop is then correct.
    if (this.oracle.isAnyRestored) this.count('aborts after a restore');
    else this.fail(`${instance.name} aborted: ${reason}`);
    instance.slot.crash(`aborted: ${reason}`, { keeps: false, downMs: 0 });
  }

  /** One member calls another. */
  callBetween(
    instance: Instance,
    to: number,
    path: MemberPath,
    body: Uint8Array,
    timeoutMs: number,
  ): Promise<Uint8Array> {
    if (instance.isStopped) return new Promise(() => {});
    const depth = instance.invocation.countPeerCall();
    const { isUnbounded } = instance;
    const refusal = instance.meter.count('internal');
    if (refusal !== null) return this.refuseCall(instance, refusal);
    this.groups.onSend(instance);
    this.callsInFlight += 1;
    instance.slot.callsSent += 1;
    return new Promise((resolve, reject) => {
      let isOver = false;
      const finish = (settle: () => void) => {
        if (isOver) return;
        isOver = true;
        this.callsInFlight -= 1;
        timeout.cancelled = true;
        this.runIn(instance, settle);
      };
      const fail = (error: Error) => finish(() => reject(error));
      const timeout = this.world.schedule(timeoutMs, () => fail(new Error('timeout')));
      instance.throughGate(() =>
        this.send(instance.party, to, path, body, {
          depth,
          isUnbounded,
          onReply: (reply) => finish(() => resolve(reply)),
          onError: fail,
        }),
      );
    });
  }

  /** The call exceeds a limit of the free plan. That fails the seed, unless no alarm could prevent it. */
  private refuseCall(instance: Instance, refusal: string): Promise<never> {
    const awaitsAlarm = instance.invocation.needsAlarm && instance.slot.isAlarmLate;
    if (!instance.isUnbounded && !awaitsAlarm) this.fail(`${instance.name}: ${refusal}`);
    this.count(`refused: ${refusal}`);
    return new Promise((_, reject) =>
      this.world.schedule(0, () => this.runIn(instance, () => reject(new Error(refusal)))),
    );
  }

  /**
   * Sends a client's request to one member. The promise never settles if the request or response is
   * lost.
   */
  callOfClient(client: number, slot: number, body: Uint8Array): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const from = firstClient + client;
      this.send(from, slot, 'client', body, { depth: 1, onReply: resolve, onError: reject });
    });
  }

  /**
   * Opens a watch socket for a client's router. The promise never settles if the request or
   * response is lost.
   */
  openSocket(client: number, number: number): Promise<SimSocket | null> {
    const party = firstClient + client;
    return new Promise((resolve, reject) => {
      const { latencyMs } = this.network.deliveryOf(party, number, false);
      this.fingerprint.addNumbers(party, number, latencyMs);
      if (latencyMs === null) return;
      this.world.schedule(latencyMs, () => {
        const slot = this.slot(number);
        if (slot.isDown) return reject(new Error('nothing runs there'));
        this.runIn(slot.wake(), (instance) => {
          instance.begin(1);
          const socket = new SimSocket(this, party, slot);
          socket.instance = instance;
          const isServed = instance.member.onWatch(socket.atMember);
          if (isServed) slot.sockets.add(socket);
          instance.throughGate(() =>
            this.world.schedule(0, () => resolve(isServed ? socket : null)),
          );
        });
      });
    });
  }

  private send(
    from: number,
    to: number,
    path: MemberPath,
    body: Uint8Array,
    context: CallContext,
  ): void {
    const { latencyMs, repeatedAfterMs } = this.network.deliveryOf(from, to, false);
    this.fingerprint.addNumbers(from, to, latencyMs, repeatedAfterMs);
    this.fingerprint.add(body);
    this.trace(() => describeCall(from, to, path, body, latencyMs));
    if (latencyMs === null) return;
    const refusal = this.network.refusing.get(to);
    if (refusal) {
      this.count('calls refused');
      const error = Object.assign(new Error(refusal.overloaded ? overload : 'refused'), refusal);
      this.world.schedule(2 * latencyMs, () => context.onError(error));
      return;
    }
    const transferMs = this.network.transferMs(from, to, body.length, this.world.now);
    if (transferMs === null) return;
    const takesMs = latencyMs + transferMs + this.slowOneWayMs(from, to);
    this.world.schedule(takesMs, () => this.arrive(from, to, path, body, context));
    if (repeatedAfterMs === null || path !== 'peer') return;
    this.count('requests repeated');
    this.world.schedule(takesMs + repeatedAfterMs, () =>
      this.arrive(from, to, path, body, { ...context, onReply: () => {}, onError: () => {} }),
    );
  }

  /** Only the links between members become slow. */
  private slowOneWayMs(from: number, to: number): number {
    if (from >= firstClient) return 0;
    return this.slowdowns.delayMs('roundTrip', this.world.now, from, to) / 2;
  }

  private arrive(
    from: number,
    to: number,
    path: MemberPath,
    body: Uint8Array,
    context: CallContext,
  ): void {
    const slot = this.slot(to);
    const sendBack = (run: () => void) => {
      const { latencyMs } = this.network.deliveryOf(to, from, true);
      if (latencyMs !== null) this.world.schedule(latencyMs + this.slowOneWayMs(from, to), run);
    };
    if (slot.isDown) {
      this.count('calls to a place that is down');
      sendBack(() => context.onError(new Error('nothing runs there')));
      return;
    }
    const startsInMs = slot.startsInMs();
    if (startsInMs > 0) {
      this.world.schedule(startsInMs, () => this.arrive(from, to, path, body, context));
      return;
    }
    const fail = (error: Error) => sendBack(() => context.onError(error));
    this.runIn(slot.wake(), (instance) => {
      instance.begin(context.depth, context.isUnbounded);
      instance.inFlight.add(fail);
      handle(instance, path, body).then(
        (reply) => {
          if (instance.isStopped) return;
          if (path === 'birth') this.groups.onBirthReply(instance);
          this.groups.onSend(instance);
          instance.throughGate(() => {
            instance.inFlight.delete(fail);
            sendBack(() => context.onReply(reply));
          });
        },
        (error) => {
          // If the instance has stopped, the caller has already been notified.
          if (instance.inFlight.delete(fail)) fail(error);
        },
      );
    });
  }

  /** Releases all state of this run. */
  close(): void {
    observeCores(null);
    restartSteadyClock();
    for (const { disk } of this.slots.values()) disk.close();
  }
}

interface CallContext {
  /** The call's depth in its chain of calls. */
  readonly depth: number;
  readonly isUnbounded?: boolean;
  readonly onReply: (reply: Uint8Array) => void;
  readonly onError: (error: Error) => void;
}

async function handle(instance: Instance, path: MemberPath, body: Uint8Array): Promise<Uint8Array> {
  switch (path) {
    case 'client':
      return instance.member.onClient(body);
    case 'peer':
      return instance.member.onPeer(body);
    case 'birth':
      return instance.member.onBirth(body);
  }
}
