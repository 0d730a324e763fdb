/**
 * One oracle for each of the tenant's groups. A recovery starts a new group from one survivor, and
 * from then on the two groups are independent.
 *
 * Events of an instance go to both oracles. Events of a core go only to the oracle of its own
 * group.
 */
import type { RunningMember } from '../../../src/node-do/member/running-member.ts';
import type { RaftCore } from '../../../src/raft/core.ts';
import type { Effects, MemberId, Message } from '../../../src/raft/types.ts';
import { Oracle } from './oracle.ts';
import type { CoreObserver } from './probe.ts';
import type { Instance } from './slot.ts';

/** The group to abandon, and the member whose state the new group starts from. */
interface AbandonedGroup {
  readonly groupId: string;
  readonly survivor: MemberId;
}

/** The group that a recovery has started. */
interface Successor {
  readonly oracle: Oracle;
  readonly groupId: string;
  /** The instance that started the group. A crash before that is durable undoes it. */
  readonly instance: Instance;
}

export class Groups implements CoreObserver {
  readonly first: Oracle;
  private readonly currentInstance: () => Instance | null;
  private abandoned: AbandonedGroup | null = null;
  private successor: Successor | null = null;
  private readonly oracleOf = new WeakMap<RaftCore, Oracle>();
  /** Whether the new group is durable, so that the survivor has left the old one. */
  isRecovered = false;

  constructor(currentInstance: () => Instance | null) {
    this.currentInstance = currentInstance;
    this.first = new Oracle(currentInstance);
  }

  /** The oracle of the group that should serve clients. */
  get current(): Oracle {
    return (this.isRecovered ? this.successor?.oracle : null) ?? this.first;
  }

  get violation(): string | null {
    return this.first.violation ?? this.successor?.oracle.violation ?? null;
  }

  /** The ID of the group that a recovery has started. */
  get successorId(): string | null {
    return this.isRecovered ? (this.successor?.groupId ?? null) : null;
  }

  /** From now on, a core of a different group may start. */
  abandon(groupId: string, survivor: MemberId): void {
    this.abandoned = { groupId, survivor };
  }

  all(): Oracle[] {
    return this.successor ? [this.first, this.successor.oracle] : [this.first];
  }

  took(core: RaftCore, effects: Effects): void {
    this.of(core).took(core, effects);
  }

  steps(core: RaftCore, message: Message): void {
    this.of(core).steps(core, message);
  }

  readBegins(core: RaftCore, id: number): void {
    this.of(core).readBegins(core, id);
  }

  onWrite(instance: Instance): void {
    this.first.onWrite(instance);
    this.successor?.oracle.onWrite(instance);
  }

  onWriteRefused(instance: Instance): void {
    for (const oracle of this.all()) oracle.onWriteRefused(instance);
  }

  onSend(instance: Instance): void {
    this.first.onSend(instance);
    this.successor?.oracle.onSend(instance);
  }

  onWritesLost(instance: Instance): void {
    this.first.onWritesLost(instance);
    if (this.successor?.instance === instance && !this.isRecovered) this.successor = null;
    this.successor?.oracle.onWritesLost(instance);
  }

  onDurable(instance: Instance): void {
    this.first.onDurable(instance);
    if (!this.successor) return;
    if (this.successor.instance === instance && !this.isRecovered) this.settle(this.successor);
    this.successor.oracle.onDurable(instance);
  }

  afterEvent(instance: Instance): void {
    const isUnsettled = this.successor !== null && !this.isRecovered;
    if (isUnsettled && !instance.isGateClosed && !instance.isStopped) this.onDurable(instance);
    this.first.afterEvent(instance);
    this.successor?.oracle.afterEvent(instance);
  }

  onBirthReply(instance: Instance): void {
    for (const oracle of this.all()) oracle.onBirthReply(instance);
  }

  wiped(slot: number, incarnation: string | null): void {
    for (const oracle of this.all()) oracle.wiped(slot, incarnation);
  }

  of(core: RaftCore): Oracle {
    if (!this.abandoned) return this.first;
    const known = this.oracleOf.get(core);
    if (known) return known;
    const instance = this.currentInstance();
    const group = instance && groupIdOf(instance);
    const isFirst = !group || group === this.abandoned.groupId;
    const oracle = isFirst ? this.first : this.successorOracle(instance, group, core);
    this.oracleOf.set(core, oracle);
    return oracle;
  }

  private successorOracle(instance: Instance, groupId: string, core: RaftCore): Oracle {
    const { abandoned } = this;
    if (this.successor?.groupId === groupId) return this.successor.oracle;
    if (!abandoned || this.isRecovered)
      this.first.fail(`${instance.name} is a member of ${groupId}, which nobody has begun`);
    const oracle = this.first.successor(instance, abandoned?.survivor as MemberId, core);
    this.successor = { oracle, groupId, instance };
    return oracle;
  }

  private settle({ oracle }: Successor): void {
    this.isRecovered = true;
    this.first.recovered(this.abandoned?.survivor as MemberId);
    oracle.areProtocolsApart = this.first.areProtocolsApart;
  }
}

/** Returns the group ID in the instance's birth record. */
export function groupIdOf({ member }: Instance): string | null {
  const { identity } = (
    member as unknown as { state: { identity: { birth: RunningMember['birth'] | null } | null } }
  ).state;
  return identity?.birth?.groupId ?? null;
}
