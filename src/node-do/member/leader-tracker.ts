/** Reports changes of the leader, and its absence, to the counters, the watches and the log. */
import type { MemberId } from '../../raft/types.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock, Reports } from '../platform.ts';
import { LeaderlessDetector } from '../upkeep/leaderless.ts';
import type { WatchHub } from '../watch/hub.ts';

export class LeaderTracker {
  private readonly platform: Clock & Reports;
  private readonly member: LocalMember;
  private readonly watches: WatchHub;
  private readonly leaderless = new LeaderlessDetector();
  private hasLoggedNoLeader = false;
  /** The last leader that was not under suspicion, or null if the group has had none. */
  private knownLeader: MemberId | null;
  /** The leader as of the last turn, to count changes. */
  private lastLeader: MemberId | null;

  constructor(platform: Clock & Reports, member: LocalMember, watches: WatchHub) {
    this.platform = platform;
    this.member = member;
    this.watches = watches;
    this.lastLeader = member.core.leaderHint;
    this.knownLeader = member.core.leaderHint;
  }

  afterTurn(): void {
    const leader = this.member.core.leaderHint;
    if (leader !== null && leader !== this.lastLeader)
      this.member.counters.totals.leaderChanges += 1;
    this.lastLeader = leader;
    const isLeaderless = this.leaderless.update(this.member.core, this.platform.now());
    if (isLeaderless) this.watches.notifyNoLeader();
    this.logChange(isLeaderless);
  }

  private logChange(isLeaderless: boolean): void {
    const { knownLeader, hasLoggedNoLeader, platform } = this;
    if (isLeaderless && !hasLoggedNoLeader) {
      this.hasLoggedNoLeader = true;
      platform.log('no leader; writes and linearizable reads are blocked until one is elected');
      return;
    }
    const { core, self } = this.member;
    const leader = core.isSuspecting ? null : core.leader;
    if (leader === null) return;
    this.knownLeader = leader;
    this.hasLoggedNoLeader = false;
    // Only the new leader logs the change, unless this member has logged that there is no leader.
    if (hasLoggedNoLeader || (leader === self && knownLeader !== null && knownLeader !== leader))
      platform.log(`member ${slotOf(leader)} is now the leader`);
  }
}
