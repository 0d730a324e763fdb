/**
 * A permanently lost quorum, and the command that starts a new group from one survivor
 * (src/node-do/slot/README.md). Storages are wiped or slots stay down, and then an operator
 * retries the command at the survivor until it succeeds.
 */

import { foundingSlots, informedSlotsMin } from '../../../src/common/protocol/limits.ts';
import { incarnationOf, slotOf } from '../../../src/node-do/ids.ts';
import { writeRefusal } from '../../../src/node-do/write-refusals.ts';
import { allMembers } from '../../../src/raft/configuration.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import { groupIdOf } from './groups.ts';
import { type QuorumLoss, slotsMax } from './plan.ts';
import { isQuorum } from './read-checks.ts';
import type { Shadow } from './shadow.ts';
import type { Simulation } from './simulation.ts';
import { InstanceStopped, type SimSlot } from './slot.ts';

const retryEveryMs = 3_000;

export class Recovery {
  private readonly simulation: Simulation;
  private survivor: MemberId | null = null;
  /** The slots that are down permanently. If one comes back, its storage is empty. */
  private readonly dead = new Set<number>();
  /** The time from which a response may come from the new group, or null if none may. */
  requestedAtMs: number | null = null;

  constructor(simulation: Simulation) {
    this.simulation = simulation;
  }

  get isPending(): boolean {
    return this.survivor !== null && !this.simulation.groups.isRecovered;
  }

  get survivorSlot(): SimSlot | null {
    return this.survivor && this.simulation.slot(slotOf(this.survivor));
  }

  /** Returns false if there is no suitable group, or if it would not lose its quorum. */
  loseQuorum({ dice, comesBack, askedAfterMs }: QuorumLoss): boolean {
    const { groups, world } = this.simulation;
    const random = new Random(dice);
    if (this.survivor || groups.isRecovered) return false;
    const survivor = this.pickSurvivor(random);
    const groupId = survivor && groupIdOf(this.simulation.slot(slotOf(survivor)).wake());
    if (!survivor || !groupId) return false;
    const kept = this.pickKept(random, survivor);
    const lost = this.responsiveMembers().filter((id) => !kept.includes(id));
    if (!this.keepsInformedSlot(lost)) return false;
    this.survivor = survivor;
    for (const id of lost) this.lose(this.simulation.slot(slotOf(id)), comesBack);
    groups.abandon(groupId, survivor);
    world.schedule(askedAfterMs, () => this.retryRecovery(groupId));
    return true;
  }

  /**
   * The members of any configuration in force that still have their storage, including those that
   * do not know yet that they are members.
   */
  private responsiveMembers(): MemberId[] {
    const { oracle } = this.simulation;
    const ids = new Set(oracle.configurationsInForce().flatMap(allMembers));
    const isThere = (id: MemberId) => oracle.shadows.has(id) || this.isAwaited(id);
    return [...ids].filter((id) => isThere(id) && !oracle.hasEnded(id));
  }

  /**
   * Whether the slot has handed out this incarnation, and so becomes a member with the first
   * message that names it.
   */
  private isAwaited(id: MemberId): boolean {
    return this.simulation.slot(slotOf(id)).disk.incarnation === incarnationOf(id);
  }

  /** The responsive members whose storage has not been rolled back. */
  private reliableMembers(): MemberId[] {
    return this.responsiveMembers().filter((id) => !this.simulation.oracle.isGone(id));
  }

  private pickSurvivor(random: Random): MemberId | null {
    const candidates = this.reliableMembers().filter((id) => {
      const slot = this.simulation.slot(slotOf(id));
      const knowsGroup = this.simulation.oracle.shadows.has(id);
      return knowsGroup && !slot.isDown && this.isLostWith([id]);
    });
    return candidates.length === 0 ? null : random.pick(candidates);
  }

  /** Picks members that stay in the old group, but too few to form a quorum. */
  private pickKept(random: Random, survivor: MemberId): MemberId[] {
    const kept = [survivor];
    for (const id of this.reliableMembers())
      if (id !== survivor && random.next() < 0.4 && this.isLostWith([...kept, id])) kept.push(id);
    return kept;
  }

  /**
   * Whether `kept` is no quorum of any current or pending configuration. The lost members' last
   * replies may still commit a change that is in progress.
   */
  private isLostWith(kept: readonly MemberId[]): boolean {
    const { admin, oracle } = this.simulation;
    return [...oracle.configurationsInForce(), ...admin.pending()].every(
      (configuration) => !isQuorum({ ...configuration, outgoing: [] }, (id) => kept.includes(id)),
    );
  }

  /** Some founding slot must still know that the group was created, or a second group might be. */
  private keepsInformedSlot(lost: readonly MemberId[]): boolean {
    const slots = lost.map(slotOf);
    return foundingSlots.some(
      (slot) => !slots.includes(slot) && this.simulation.slot(slot).disk.knowsGroup,
    );
  }

  private lose(slot: SimSlot, comesBack: boolean): void {
    const { groups } = this.simulation;
    groups.wiped(slot.number, slot.disk.incarnation);
    if (comesBack) slot.wipe();
    else {
      this.dead.add(slot.number);
      slot.crash('down for good', { keeps: true, downMs: Number.POSITIVE_INFINITY });
    }
    this.simulation.count(comesBack ? 'storages lost for good' : 'places down for good');
  }

  private retryRecovery(groupId: string): void {
    if (!this.isPending || this.simulation.violation !== null) return;
    this.replaceRemoved(groupId);
    const slot = this.survivorSlot as SimSlot;
    this.requestedAtMs ??= this.simulation.nowMs;
    if (!slot.isDown)
      void this.requestRecovery(slot, groupId).then((response) => this.onResponse(response));
    this.simulation.world.schedule(retryEveryMs, () => this.retryRecovery(groupId));
  }

  /**
   * A lost member's last reply may have committed the removal of the survivor, which then reports
   * that it is not a member.
   */
  private replaceRemoved(groupId: string): void {
    const { groups } = this.simulation;
    if (!this.survivor || !groups.first.hasEnded(this.survivor)) return;
    const other = this.pickSurvivor(new Random(0));
    if (!other) return;
    this.survivor = other;
    groups.abandon(groupId, other);
  }

  private onResponse(response: string | null): void {
    const { groups } = this.simulation;
    this.simulation.trace(() => `*** recover: ${response ?? 'refused'}`);
    this.simulation.count(`recover: ${response === null ? 'refused or lost' : 'done'}`);
    if (response !== null && response !== groups.successorId)
      this.simulation.fail(`recovered as ${response}, and ${groups.successorId} lives`);
  }

  /**
   * Sends the request of POST /v1/recover to a member. Returns null if it is refused or the
   * response is lost.
   */
  requestRecovery(slot: SimSlot, groupId: string): Promise<string | null> {
    const { groups, world } = this.simulation;
    return new Promise((resolve) => {
      // Resolves in a separate event, so that the caller sees the result in virtual time.
      const end = (response: string | null) => world.schedule(0, () => resolve(response));
      const fail = () => end(null);
      this.simulation.runIn(slot.wake(), (instance) => {
        // A client's request starts a new chain of calls.
        instance.begin(1);
        instance.inFlight.add(fail);
        instance.member.recovery.recover(groupId).then(
          (response) => {
            if (instance.isStopped) return;
            groups.onSend(instance);
            instance.throughGate(() => {
              instance.inFlight.delete(fail);
              end(response);
            });
          },
          (error) => {
            instance.inFlight.delete(fail);
            // A refused write has had no effect, and RaftNode reports that to the client.
            const isExpected = error instanceof InstanceStopped || writeRefusal(error) !== null;
            if (!isExpected) this.simulation.fail(`recover: ${error}`);
            fail();
          },
        );
      });
    });
  }

  /** Replaces each permanently down slot with an empty object of the same name. */
  replaceDead(): void {
    for (const number of this.dead) {
      const slot = this.simulation.slot(number);
      slot.wipe();
      slot.downUntil = 0;
    }
    this.dead.clear();
  }

  /**
   * A member that crashed while being removed still exists, and no member is left to notify it
   * again.
   */
  private stays({ removalReason, id }: Shadow): boolean {
    return removalReason === null || (removalReason === 'removed' && this.isAwaited(id));
  }

  /**
   * Founding slots have to know of a group before it changes. A leftover member of the old group
   * stores nothing about the new one, until it is instructed to abandon the old one
   * (src/node-do/slot/README.md).
   */
  get mayGrow(): boolean {
    const left = [...this.simulation.groups.first.shadows.values()]
      .filter(this.stays, this)
      .map(({ id }) => slotOf(id));
    return foundingSlots.filter((slot) => !left.includes(slot)).length >= informedSlotsMin;
  }

  /**
   * Returns the slots that the new group may add: they belong to no group, and no configuration
   * names them yet.
   */
  unusedSlots(): number[] {
    const { current, first } = this.simulation.groups;
    const reliableMembers = [...first.shadows.values(), ...current.shadows.values()]
      .filter((shadow) => shadow.removalReason === 'recovered' || this.stays(shadow))
      .map(({ id }) => id);
    const named = current.configurationsInForce().flatMap(allMembers);
    // The old group may still reach them first.
    const awaited = first.configurationsInForce().flatMap(allMembers).filter(this.isAwaited, this);
    const taken = [...reliableMembers, ...named, ...awaited].map(slotOf);
    const slots = Array.from({ length: slotsMax }, (_, at) => at + 1);
    return slots.filter((slot) => !taken.includes(slot) && !this.dead.has(slot));
  }
}
