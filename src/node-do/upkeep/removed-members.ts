/**
 * Tracks removed members until they know of their removal. A member is often removed because it is
 * unreachable. The leader tries to notify it for ten seconds, and an idle member contacts nobody,
 * so it would keep its data forever.
 *
 * So each member that sees a removal checks that slot after a minute. It checks again whenever the
 * time since the removal has doubled, and at least once a day, until the slot responds or is
 * abandoned. All members do this, because the leader may be removed next. They store rows for it,
 * because no instance lasts that long.
 *
 * A move can replace every member that saw a removal, so it passes the former slots to its last
 * leader.
 *
 * The members of a group that a recovery has given up may still serve clients (consensus rule 23). So the
 * recovered member notifies them every few seconds, without backing off.
 */
import type { Sql } from '../../kv/common/sql.ts';
import { allMembers, isMember } from '../../raft/configuration.ts';
import type { MemberId } from '../../raft/types.ts';
import { anyIncarnation, incarnationOf, memberId, slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import { SlotClient } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';
import { leaverTable } from '../storage/schema.ts';

const firstCheckMs = 60_000;
/** Longer than a query's timeout. */
const givenUpCheckMs = 5_000;
const checkMaxMs = 86_400_000;
/** A member that is unreachable for longer keeps its data (src/control/members/README.md). */
export const abandonAfterMs = 30 * 86_400_000;

interface RemovedMember {
  readonly id: MemberId;
  /** This and `checkAt` are wall times. */
  readonly leftAt: number;
  readonly checkAt: number;
}

export class RemovedMembers {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly slots: SlotClient;
  private readonly bySlot: Map<number, RemovedMember>;
  /** The members of the last configuration that was seen. */
  private members: readonly MemberId[];

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
    this.slots = new SlotClient(platform, member);
    this.members = allMembers(member.core.configuration);
    this.bySlot = new Map(readRemovedMembers(platform.sql).map((one) => [slotOf(one.id), one]));
  }

  /** When the alarm must fire for the next check, or null if there is none. */
  get checkAt(): number | null {
    if (this.bySlot.size === 0) return null;
    return Math.min(...[...this.bySlot.values()].map(({ checkAt }) => checkAt));
  }

  /**
   * Called in a turn that may have changed the log's configuration, whether or not it is committed.
   */
  follow(): void {
    const { configuration } = this.member.core;
    const gone = this.members.filter((id) => !isMember(configuration, id));
    this.members = allMembers(configuration);
    const now = this.platform.wallTime();
    const others = gone.filter((id) => id !== this.member.self);
    if (others.length === 0) return;
    this.write((sql) => {
      sql.run(leaverTable.create);
      for (const id of others) this.save(sql, { id, leftAt: now, checkAt: now + firstCheckMs });
    });
  }

  /** Starts tracking these slots, whichever incarnation they have, and checks them now. */
  adopt(slots: readonly number[]): void {
    const now = this.platform.wallTime();
    const taken = this.members.map(slotOf);
    const ids = slots
      .filter((slot) => !taken.includes(slot))
      .map((slot) => memberId(slot, anyIncarnation))
      .filter((id) => this.isGivenUp(id) || !this.bySlot.has(slotOf(id)));
    if (ids.length === 0) return;
    this.write((sql) => {
      sql.run(leaverTable.create);
      for (const id of ids) {
        const waitMs = this.isGivenUp(id) ? givenUpCheckMs : firstCheckMs;
        this.save(sql, { id, leftAt: now, checkAt: now + waitMs });
      }
    });
    // A slot that is not a member now may still become one, through a delayed message from an
    // earlier leader. So only the scheduled checks may stop tracking it.
    for (const id of ids) this.slots.knowsItWasRemoved(id).catch(() => {});
  }

  /** Called for every alarm, whatever it was set for. */
  onAlarm(): void {
    const now = this.platform.wallTime();
    const due = [...this.bySlot.values()].filter(({ checkAt }) => checkAt <= now);
    if (due.length === 0) return;
    const taken = allMembers(this.member.core.configuration).map(slotOf);
    const isObsolete = ({ id, leftAt }: RemovedMember) =>
      taken.includes(slotOf(id)) || now - leftAt >= abandonAfterMs;
    // The row of a frequent check stays overdue, so a new instance checks at once.
    const frequent = due.filter((removed) => this.isGivenUp(removed.id) && !isObsolete(removed));
    for (const removed of frequent)
      this.bySlot.set(slotOf(removed.id), { ...removed, checkAt: now + givenUpCheckMs });
    const others = due.filter((removed) => !frequent.includes(removed));
    if (others.length > 0)
      this.write((sql) => {
        for (const removed of others) {
          const waitMs = Math.min(checkMaxMs, Math.max(firstCheckMs, now - removed.leftAt));
          if (isObsolete(removed)) this.forget(sql, removed.id);
          else this.save(sql, { ...removed, checkAt: now + waitMs });
        }
      });
    // A failed write has already stopped this member.
    for (const removed of due) if (!isObsolete(removed)) this.notify(removed.id).catch(() => {});
  }

  /**
   * If that member still considers itself part of the group, the query makes it contact the leader.
   * The next check confirms that it knows.
   */
  private async notify(id: MemberId): Promise<void> {
    const knows = await this.slots.knowsItWasRemoved(id);
    if (!knows || this.member.isStopped || this.bySlot.get(slotOf(id))?.id !== id) return;
    this.write((sql) => this.forget(sql, id));
    // The alarm may have been set only for this member.
    this.member.runEmptyTurn();
  }

  /** A member that this group has had since, and has removed, is tracked under its own incarnation. */
  private isGivenUp(id: MemberId): boolean {
    const { givenUpSlots } = this.member.birth;
    return incarnationOf(id) === anyIncarnation && givenUpSlots.includes(slotOf(id));
  }

  private save(sql: Sql, removed: RemovedMember): void {
    const { id, leftAt, checkAt } = removed;
    const slot = slotOf(id);
    sql.run('INSERT OR REPLACE INTO raft_leaver VALUES (?, ?, ?, ?)', slot, id, leftAt, checkAt);
    this.bySlot.set(slot, removed);
  }

  private forget(sql: Sql, id: MemberId): void {
    sql.run('DELETE FROM raft_leaver WHERE place = ?', slotOf(id));
    this.bySlot.delete(slotOf(id));
  }

  private write(work: (sql: Sql) => void): void {
    this.platform.transaction(() => work(this.platform.sql));
  }
}

export function readRemovedMembers(sql: Sql): RemovedMember[] {
  if (!sql.first(leaverTable.find)) return [];
  return sql.all('SELECT id, left_at, look_at FROM raft_leaver').map(([id, leftAt, checkAt]) => ({
    id: id as MemberId,
    leftAt: Number(leftAt),
    checkAt: Number(checkAt),
  }));
}
