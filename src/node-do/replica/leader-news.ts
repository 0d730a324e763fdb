/** What the operator is told about a group's leader: each change once, in one line. */
import type { RaftCore } from '../../raft/core.ts';
import type { MemberId } from '../../raft/types.ts';
import { placeOf } from '../ids.ts';

export class LeaderNews {
  private readonly self: MemberId;
  private known: MemberId | null;
  private isMissed = false;

  /** `known`: the leader of the member's former life; null: the group has had none. */
  constructor(self: MemberId, known: MemberId | null) {
    this.self = self;
    this.known = known;
  }

  /** After each turn. `isLeaderless`: the search for a leader takes too long. Null: nothing is new. */
  look(core: Pick<RaftCore, 'leader' | 'isSuspecting'>, isLeaderless: boolean): string | null {
    if (isLeaderless && !this.isMissed) {
      this.isMissed = true;
      return 'no leader; writes and linearizable reads are blocked until one is elected';
    }
    const leader = core.isSuspecting ? null : core.leader;
    if (leader === null) return null;
    const { known, isMissed } = this;
    this.known = leader;
    this.isMissed = false;
    // Only the new leader says it, unless this member has said that there is none.
    const isNews = isMissed || (leader === this.self && known !== null && known !== leader);
    return isNews ? `member ${placeOf(leader)} is now the leader` : null;
  }
}
