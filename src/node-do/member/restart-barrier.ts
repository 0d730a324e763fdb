/**
 * Keeps a restarted member from serving an older state than it served before the restart.
 *
 * The tables may lack entries that the previous instance applied. The log has them, but may not
 * record whether the last ones were committed (idle-saver.ts). So a read without a quorum waits
 * until these entries are applied or replaced, or until a read point has brought everything that
 * was committed.
 */
import type { LogIndex } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import type { Timestamp } from '../queues/reads.ts';

/** Without a leader, reads wait no longer than this. */
const waitMsMax = 1_000;

interface Reader extends Pick<LocalMember, 'isMute' | 'machine' | 'readPoint' | 'waitUntil'> {
  readonly freshAt: Timestamp | null;
}

export class RestartBarrier {
  private readonly platform: Clock;
  private readonly member: Reader;
  /** The last entry that may have been served, or null once reads no longer wait for it. */
  private servedTo: LogIndex | null;
  private waiting: Promise<void> | null = null;

  /** In a new instance, `servedTo` is the end of the log. */
  constructor(platform: Clock, member: Reader, servedTo: LogIndex) {
    this.platform = platform;
    this.member = member;
    this.servedTo = servedTo;
  }

  /**
   * Whether the state includes everything that may have been served, or the wait for it has timed
   * out.
   */
  get isCaughtUp(): boolean {
    const { servedTo, member } = this;
    if (servedTo === null) return true;
    if (member.machine.appliedIndex < servedTo && member.freshAt === null) return false;
    this.servedTo = null;
    return true;
  }

  /** The last entry that may have been served, or null if this member has caught up with it. */
  get missing(): LogIndex | null {
    return this.isCaughtUp ? null : this.servedTo;
  }

  /** Must be called in an event that arrived at this instance (docs/decisions/host.md). */
  wait(): Promise<void> {
    this.waiting ??= this.catchUp();
    return this.waiting;
  }

  private async catchUp(): Promise<void> {
    const deadline = this.platform.now() + waitMsMax;
    // A mute member cannot contact the leader.
    if (!this.member.isMute) {
      void this.member.readPoint(deadline);
      // The waiting reads resume before the next event, so that all are served in order.
      if (await this.member.waitUntil(() => this.isCaughtUp, deadline)) return;
    }
    this.stopWaiting();
  }

  /** From now on, reads may miss the last entries. */
  stopWaiting(): void {
    this.servedTo = null;
  }
}
