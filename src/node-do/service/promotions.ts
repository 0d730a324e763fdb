/**
 * Members that were added as voters start as learners. The leader promotes them when they have
 * caught up.
 *
 * The intent is stored only in the member records, so any leader can continue: at its repair alarm,
 * or at the next request about members. An instance stops trying after a while, and sooner if the
 * learner is unresponsive, so that a lost slot does not keep the leader awake.
 */
import { isVoter } from '../../raft/configuration.ts';
import type { Configuration, MemberId } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Clock } from '../platform.ts';
import type { Membership, TargetOf } from './membership.ts';

const retryForMs = 600_000;
const unresponsiveForMs = 15_000;
const attemptWithinMs = 5_000;
const pauseFirstMs = 100;
const pauseMaxMs = 2_000;

export class Promotions {
  private readonly platform: Clock;
  private readonly member: LocalMember;
  private readonly peers: Peers;
  private readonly membership: Membership;
  private isRunning = false;

  constructor(platform: Clock, member: LocalMember, peers: Peers, membership: Membership) {
    this.platform = platform;
    this.member = member;
    this.peers = peers;
    this.membership = membership;
  }

  /** Resolves when this member needs no promotion any more, or at the deadline. */
  async settled(id: bigint, deadline: number): Promise<void> {
    this.promoteInBackground();
    const { member } = this;
    const isPending = () => this.pending.some((learner) => member.roster.idOf(learner) === id);
    await member.waitUntil(() => !isPending() || member.core.role !== 'leader', deadline);
  }

  /** Continues in the background, whether or not the caller waits. */
  promoteInBackground(): void {
    if (this.isRunning || this.member.core.role !== 'leader' || this.pending.length === 0) return;
    this.isRunning = true;
    void this.promoteAll().finally(() => {
      this.isRunning = false;
    });
  }

  private async promoteAll(): Promise<void> {
    let until = this.platform.now() + retryForMs;
    let receivedBytes = this.receivedBytes;
    let receivedAt = this.platform.now();
    for (let pauseMs = pauseFirstMs; ; pauseMs = Math.min(2 * pauseMs, pauseMaxMs)) {
      for (const member of this.pending) {
        const now = this.platform.now();
        // The caller that added the member was authorized, and no client waits for this attempt.
        await this.membership.changeWithRetries(
          promoted(member),
          () => null,
          now + attemptWithinMs,
          now,
        );
      }
      const { role } = this.member.core;
      const now = this.platform.now();
      // A copy over a slow link may take much longer, and its replies may be far apart.
      const isCopying = this.pending.some((member) => now < this.peers.busyUntil(member));
      if (isCopying) until = now + retryForMs;
      if (role !== 'leader' || this.pending.length === 0 || now > until) return;
      // A stopped member may still consider itself the leader. All its waits return at once, so the
      // loop would never pause.
      if (this.member.isStopped) return;
      if (isCopying || this.receivedBytes !== receivedBytes)
        [receivedBytes, receivedAt] = [this.receivedBytes, now];
      if (now - receivedAt > unresponsiveForMs) return;
      await this.member.waitUntil(() => this.member.core.role !== 'leader', now + pauseMs);
    }
  }

  /** The bytes received from the pending members, which grow as long as one of them responds. */
  private get receivedBytes(): number {
    const { pending } = this;
    const theirs = this.peers.traffic.filter(([id]) => pending.includes(id));
    return theirs.reduce((sum, [, { bytesReceived }]) => sum + bytesReceived, 0);
  }

  private get pending(): MemberId[] {
    return this.member.roster.toPromote(this.member.core.configuration);
  }
}

/**
 * Returns the configuration in which this learner votes, or the current one if it is not a learner.
 */
export function promoted(member: MemberId): TargetOf {
  return (present: Configuration) => {
    const { voters, learners } = present;
    if (isVoter(present, member) || !learners.includes(member)) return { voters, learners };
    return { voters: [...voters, member], learners: learners.filter((id) => id !== member) };
  };
}
