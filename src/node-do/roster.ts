/**
 * The members as clients see them, with the IDs, names and URLs that etcd would give them. The
 * roster includes the Raft configuration, and members that were added but have no slot yet
 * (docs/reference/compatibility.md#cluster).
 */

import { parsePeerUrls, urlOfSlot } from '../common/etcd/peer-urls.ts';
import type { MemberRecord } from '../common/gen/command_pb.js';
import type { StateMachine } from '../kv/state-machine.ts';
import { allMembers, isVoter } from '../raft/configuration.ts';
import type { Configuration, MemberId } from '../raft/types.ts';
import { incarnationOf, numericId, slotOf } from './ids.ts';

export interface RosterEntry {
  readonly id: bigint;
  /**
   * The ID in the Raft configuration, or null if the member is not in it and counts for no quorum.
   */
  readonly member: MemberId | null;
  /**
   * Whether the member has joined the group in its intended role. A member that was added as a
   * voter must be a voter.
   */
  readonly isStarted: boolean;
  readonly isLearner: boolean;
  readonly peerUrls: readonly string[];
  /** The member's current or future slot, or null if its URLs name no slot. */
  readonly slot: number | null;
}

export class Roster {
  private readonly machine: Pick<StateMachine, 'members' | 'recordChanges'>;
  private readonly groupId: string;
  private records: ReadonlyMap<bigint, MemberRecord> = new Map();
  private others: readonly bigint[] = [];
  private readAt = -1;

  constructor(machine: Pick<StateMachine, 'members' | 'recordChanges'>, groupId: string) {
    this.machine = machine;
    this.groupId = groupId;
  }

  /**
   * Derives the ID from the incarnation. A member that was added before it had a slot keeps the ID
   * that it got then.
   */
  idOf(member: MemberId): bigint {
    return this.recordOf(member)?.[0] ?? numericId(incarnationOf(member));
  }

  /** Returns the members in the order of their IDs, as etcd does. */
  list(configuration: Configuration): RosterEntry[] {
    const present = allMembers(configuration).map((member) => this.present(member, configuration));
    const linked = new Set(present.map(({ id }) => id));
    const others = [...this.all].filter(([id]) => !linked.has(id));
    const absent = others.map(([id, { isLearner, peerUrls }]): RosterEntry => {
      const slot = parsePeerUrls(peerUrls)?.place ?? null;
      return { id, member: null, isStarted: false, isLearner, peerUrls, slot };
    });
    return [...present, ...absent].sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** Returns the learners that become voters as soon as they have caught up. */
  toPromote(configuration: Configuration): MemberId[] {
    return configuration.learners.filter((member) => {
      const record = this.recordOf(member)?.[1];
      return record !== undefined && !record.isLearner;
    });
  }

  /** The IDs of records that belong to a group that this one has replaced. */
  get ofOtherGroups(): readonly bigint[] {
    return this.all && this.others;
  }

  record(id: bigint): MemberRecord | null {
    return this.all.get(id) ?? null;
  }

  private present(member: MemberId, configuration: Configuration): RosterEntry {
    const [id, record] = this.recordOf(member) ?? [numericId(incarnationOf(member)), null];
    const votes = isVoter(configuration, member);
    const slot = slotOf(member);
    return {
      id,
      member,
      isStarted: votes || record?.isLearner !== false,
      isLearner: !votes && record?.isLearner !== false,
      peerUrls: record?.peerUrls ?? [urlOfSlot(slot)],
      slot,
    };
  }

  private recordOf(member: MemberId): [bigint, MemberRecord] | null {
    const incarnation = incarnationOf(member);
    for (const entry of this.all) if (entry[1].incarnation === incarnation) return entry;
    return null;
  }

  private get all(): ReadonlyMap<bigint, MemberRecord> {
    const { recordChanges } = this.machine;
    if (this.readAt !== recordChanges) {
      const all = [...this.machine.members];
      const isOurs = ({ incarnation, groupId }: MemberRecord) =>
        incarnation === '' || groupId === this.groupId;
      this.records = new Map(all.filter(([, record]) => isOurs(record)));
      this.others = all.filter(([, record]) => !isOurs(record)).map(([id]) => id);
      this.readAt = recordChanges;
    }
    return this.records;
  }
}
