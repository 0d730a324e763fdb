/** Injects the faults of a plan, and reverts the temporary ones. */
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { endOfLog } from '../../../src/node-do/storage/log-rows.ts';
import { clearedTable } from '../../../src/node-do/storage/schema.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { describeDecision } from './describe.ts';
import type { Backup } from './disk.ts';
import { firstClient, type NetworkFaults } from './network.ts';
import { groupOf } from './oracle.ts';
import {
  type Decision,
  type Fault,
  type InstantFault,
  type QuorumLoss,
  slotsMax,
  type Target,
} from './plan.ts';
import { isQuorum } from './read-checks.ts';
import type { Simulation } from './simulation.ts';
import type { SimSlot } from './slot.ts';

const noFaults: NetworkFaults = {
  lossy: 0,
  lossyResponses: 0,
  duplicates: 0,
  delays: { probability: 0, byMs: 0 },
};

export class Faults {
  private readonly simulation: Simulation;
  /** The number of founding slots that knew of the group and have lost their storage. */
  private informedSlotsWiped = 0;
  private backup: {
    readonly place: number;
    readonly copy: Backup;
    readonly members: readonly MemberId[];
    /**
     * The member was a quorum by itself. Once restored, it would consult nobody and serve stale
     * data.
     */
    readonly wasAlone: boolean;
    readonly leaseMarks: LeaseMarks;
  } | null = null;

  constructor(simulation: Simulation) {
    this.simulation = simulation;
  }

  carryOut(decision: (Fault & { readonly forMs: number }) | InstantFault | QuorumLoss): void {
    const { simulation } = this;
    // This is checked first, because the fault may destroy the member.
    const kind = this.hitsMembers(decision) ? 'fault' : 'beside the group';
    const done = this.inject(decision);
    // A deferred fault is counted when it happens.
    const waits =
      decision.do === 'dropAlarm' || (decision.do === 'crash' && decision.moment !== 'now');
    if (!waits) simulation.count(`${done ? kind : 'skipped'}: ${decision.do}`);
    simulation.trace(
      () => `*** ${done ? '' : 'skipped: '}${describeDecision(decision as unknown as Decision)}`,
    );
  }

  /**
   * A fault does not affect the group yet if it hits a slot without a member, or a link to such a
   * slot.
   */
  private hitsMembers(decision: object): boolean {
    const {
      from,
      to,
      place: slot,
    } = decision as Partial<Record<'from' | 'to' | 'place', Target | null>>;
    const hit = [from, to, slot].filter((target) => target !== undefined && target !== null);
    const { oracle, plan } = this.simulation;
    const members = oracle.living.map(slotOf);
    // Before the group exists, its founding slots count as members.
    const slots = members.length > 0 ? members : foundingSlots.slice(0, plan.shape.size);
    return hit.every((target) => slots.includes(this.number(target)));
  }

  /** Returns false if the fault had no target. */
  private inject(
    decision: (Fault & { readonly forMs: number }) | InstantFault | QuorumLoss,
  ): boolean {
    if (decision.do === 'loseQuorum') return this.simulation.recovery.loseQuorum(decision);
    return 'forMs' in decision
      ? this.begin(decision, decision.forMs)
      : this.injectInstant(decision);
  }

  private number(target: Target): number {
    return target === 'leader' ? (this.simulation.leaderSlot ?? 1) : target;
  }

  private slot(target: Target): SimSlot {
    return this.simulation.slot(this.number(target));
  }

  private after(ms: number, run: () => void): void {
    this.simulation.world.schedule(ms, () => {
      if (!this.simulation.isOver) run();
    });
  }

  private begin(fault: Fault, forMs: number): boolean {
    const { simulation } = this;
    switch (fault.do) {
      case 'cut':
        return this.cut(this.number(fault.from), this.number(fault.to), fault.bothWays, forMs);
      case 'isolate':
        return this.isolate(this.number(fault.place), fault.fromClients, forMs);
      case 'split':
        return this.split(fault.side, forMs);
      case 'strand':
        return this.cut(firstClient + fault.client, this.number(fault.place), true, forMs);
      case 'lossy':
        return this.weather({ lossy: fault.probability }, forMs);
      case 'lossyResponses':
        return this.weather({ lossyResponses: fault.probability }, forMs);
      case 'duplicates':
        return this.weather({ duplicates: fault.probability }, forMs);
      case 'delays':
        return this.weather({ delays: fault }, forMs);
      case 'refusals': {
        const { refusing } = simulation.network;
        const slot = this.number(fault.place);
        refusing.set(slot, { overloaded: fault.overloaded });
        this.after(forMs, () => refusing.delete(slot));
        return true;
      }
      case 'slowDisk': {
        const slot = this.slot(fault.place);
        slot.commitMsMax = fault.commitMs;
        this.after(forMs, () => {
          slot.commitMsMax = simulation.plan.shape.commitMsMax;
        });
        return true;
      }
      case 'refuseWrites': {
        const all = Array.from({ length: slotsMax }, (_, at) => at + 1);
        const hit = fault.place === null ? all : [this.number(fault.place)];
        const slots = hit.map((number) => simulation.slot(number));
        for (const slot of slots) slot.refusals += 1;
        this.after(forMs, () => {
          for (const slot of slots) slot.refusals -= 1;
        });
        return true;
      }
      case 'freezeClock': {
        const slot = this.slot(fault.place);
        slot.frozenAt ??= slot.now();
        this.after(forMs, () => {
          slot.unfreezeClock();
        });
        return true;
      }
      case 'lateAlarms':
        simulation.lateAlarmsMs = fault.byMs;
        this.after(forMs, () => {
          simulation.lateAlarmsMs = 0;
        });
        return true;
      case 'crash': {
        const { moment, keeps } = fault;
        const slot = this.slot(fault.place);
        if (moment === 'now') slot.crash('crash', { keeps, downMs: forMs });
        else slot.armedCrash = { moment, keeps, downMs: forMs };
        return true;
      }
      case 'supersede':
        return this.supersede(this.slot(fault.place), forMs);
    }
  }

  private cut(from: number, to: number, bothWays: boolean, forMs: number): boolean {
    if (from === to) return false;
    const { network } = this.simulation;
    network.cut(from, to);
    if (bothWays) network.cut(to, from);
    this.after(forMs, () => {
      network.heal(from, to);
      if (bothWays) network.heal(to, from);
    });
    return true;
  }

  private isolate(slot: number, fromClients: boolean, forMs: number): boolean {
    for (const other of this.parties(fromClients)) this.cut(slot, other, true, forMs);
    return true;
  }

  private parties(withClients: boolean): number[] {
    const slots = Array.from({ length: slotsMax }, (_, at) => at + 1);
    const clients = this.simulation.everyClient.map(({ number }) => firstClient + number);
    return withClients ? [...slots, ...clients] : slots;
  }

  private split(side: readonly number[], forMs: number): boolean {
    for (const slot of this.parties(false))
      if (!side.includes(slot)) for (const other of side) this.cut(slot, other, true, forMs);
    return true;
  }

  private weather(part: Partial<NetworkFaults>, forMs: number): boolean {
    const { activeFaults: weather } = this.simulation.network;
    const conditions = { ...noFaults, ...part };
    weather.push(conditions);
    this.after(forMs, () => {
      if (weather.includes(conditions)) weather.splice(weather.indexOf(conditions), 1);
    });
    return true;
  }

  private supersede(slot: SimSlot, forMs: number): boolean {
    const instance = slot.supersede();
    if (!instance) return false;
    const { supersededInstances: zombies } = this.simulation;
    zombies.add(instance);
    this.after(forMs, () => {
      zombies.delete(instance);
      if (!instance.isStopped) instance.stop('superseded, and gone');
    });
    return true;
  }

  private injectInstant(fault: InstantFault): boolean {
    const { simulation } = this;
    switch (fault.do) {
      case 'evict':
        return this.slot(fault.place).evict();
      case 'evictAll':
        return [...simulation.slots.values()].map((slot) => slot.evict()).includes(true);
      case 'alarm': {
        const slot = this.slot(fault.place);
        for (let time = 0; time < fault.times; time += 1) slot.fireAlarm();
        return true;
      }
      case 'clock':
        this.slot(fault.place).clockOffsetMs += fault.byMs;
        this.simulation.leases.aheadMs += Math.max(0, fault.byMs);
        return true;
      case 'dropAlarm':
        this.slot(fault.place).failAlarm();
        return true;
      case 'deploy':
        return this.deploy(fault);
      case 'forgetHints':
        simulation.clients[fault.client - 1]?.forgetHints();
        return true;
      case 'wipe':
        if (this.isLastToKnow(fault.place)) return false;
        return this.lose(fault.place, (slot) => {
          simulation.groups.wiped(slot.number, slot.disk.incarnation);
          slot.wipe();
        });
      case 'backup':
        return this.backUp(simulation.slot(fault.place));
      case 'restore':
        return this.restore(simulation.slot(fault.place));
    }
  }

  /**
   * Two founding slots know of the group before it leaves any of them, so one may lose its storage
   * between two membership changes (src/node-do/slot/README.md). There is no guarantee if others
   * have lost theirs too.
   */
  private isLastToKnow(number: number): boolean {
    const knows = (slot: number) => this.simulation.slot(slot).disk.knowsGroup;
    const isFounding = foundingSlots.some((slot) => slot === number);
    if (!isFounding || !knows(number)) return false;
    const isLast = !foundingSlots.some((slot) => slot !== number && knows(slot));
    if (isLast && this.informedSlotsWiped > 0) return true;
    this.informedSlotsWiped += 1;
    return false;
  }

  private deploy({
    code,
    spreadMs,
    places: slots,
    downMs,
  }: InstantFault & { readonly do: 'deploy' }): boolean {
    const { simulation } = this;
    if (code.protocol > simulation.newestCode.protocol) simulation.newestCode = code;
    for (const slot of simulation.slots.values()) {
      if (slots?.includes(slot.number) === false) continue;
      this.after(slot.random.next() * spreadMs, () => {
        if (code.minProtocol > 1) {
          simulation.count('deploys of a protocol that others refuse');
          simulation.oracle.areProtocolsApart = true;
        }
        slot.code = code;
        slot.crash('deploy', { keeps: slot.random.next() < 0.5, downMs });
      });
    }
    return true;
  }

  /** Destroys a storage only if every configuration keeps a majority with intact storage. */
  private lose(number: number, destroy: (slot: SimSlot) => void): boolean {
    const slot = this.simulation.slot(number);
    const hits = (id: string) => id.startsWith(`${number}.`);
    if (!this.simulation.hasQuorumWithout(hits)) return false;
    destroy(slot);
    return true;
  }

  private backUp(slot: SimSlot): boolean {
    if (slot.instance) slot.flush(slot.instance);
    const { oracle } = this.simulation;
    const members = oracle.livingAt(slot.number);
    const wasAlone = members.some((id) => {
      const newest = oracle.shadows.get(id)?.configurations.at(-1);
      return newest && isQuorum(newest.configuration, (member) => member === id);
    });
    const leaseMarks = leaseMarksOf(slot);
    this.backup = { place: slot.number, copy: slot.disk.backUp(), members, wasAlone, leaseMarks };
    return true;
  }

  /**
   * A storage that is rolled back may lose entries that it acknowledged. The design's guarantees
   * then hold only if a quorum of the other members has all entries (docs/decisions/core.md).
   */
  private restore(slot: SimSlot): boolean {
    const { backup, simulation } = this;
    // Nobody restores a storage that a recovery has left behind.
    if (simulation.groups.isRecovered) return false;
    if (backup?.place !== slot.number || backup.copy.tables.length === 0) return false;
    if (backup.wasAlone) return false;
    // If the leader has lost no entry, nothing reveals that it has forgotten a read lease (docs/decisions/core.md).
    const [before, now] = [backup.leaseMarks, leaseMarksOf(slot)];
    if (before.cleared !== now.cleared && before.lastIndex === now.lastIndex) return false;
    // Restoring a removed member would bring back a vote in configurations that some members may
    // still use.
    if (backup.members.some((id) => simulation.oracle.hasLeft(id))) return false;
    if (!this.othersHoldAll(slot.number)) return false;
    return this.lose(slot.number, () => {
      slot.crash('restored', { keeps: true, downMs: 0 });
      simulation.oracle.restored(slot.number);
      slot.disk.restore(backup.copy);
      slot.generation += 1;
    });
  }

  private othersHoldAll(number: number): boolean {
    const { simulation } = this;
    const leading = simulation.leaderSlot;
    const instance = leading === null ? null : simulation.slot(leading).instance;
    const core = instance && groupOf(instance)?.core;
    if (!core?.isConfigurationSettled || core.termAt(core.lastIndex) !== core.term) return false;
    const { oracle } = simulation;
    const newestTerm = Math.max(...[...oracle.shadows.values()].map(({ term }) => term));
    if (newestTerm > core.term) return false;
    return simulation.hasQuorumWithout(
      (id) =>
        id.startsWith(`${number}.`) ||
        !(oracle.shadows.get(id)?.holds(core.lastIndex, core.term) ?? false),
    );
  }
}

interface LeaseMarks {
  readonly cleared?: string;
  readonly lastIndex?: number | undefined;
}

function leaseMarksOf({ disk: { reader } }: SimSlot): LeaseMarks {
  if (!reader.first(clearedTable.find)) return {};
  const cleared = String(reader.first('SELECT term, members FROM raft_cleared'));
  return { cleared, lastIndex: endOfLog(reader)?.index };
}
