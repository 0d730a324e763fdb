/**
 * Decides whether this member may act on its wall clock (consensus rule 21). A self-hosted member compares the
 * clock with the other voters' when it first needs it, and again after each jump. If a majority agrees on
 * another time, a leader transfers leadership. On Cloudflare, clocks are never set.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import { PingSchema, WallTimeSchema } from '../../common/gen/member_pb.js';
import type { MemberId } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import { callMember } from '../peers/call-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Clock, Reports } from '../platform.ts';

/** A smaller difference between clocks, or a smaller jump, goes unnoticed. */
const toleranceMs = 1_000;
const queryTimeoutMs = 2_000;
/** Longer than a check, so that commands without a deadline don't wait for each new attempt. */
const disputedMs = 10_000;
/** A clock may also drift without a jump, so a busy member repeats the comparison in the background. */
const compareEveryMs = 10_000;

/** 'unchecked' lasts only until a check ends. An idle second looks like a jump, so it needs a check too. */
type Verdict = 'agreed' | 'disputed' | 'unchecked';

interface Reading {
  readonly id: MemberId;
  readonly aheadMs: number;
}

export class ClockCheck {
  isChecking = false;
  /** Why requests are refused unless the verdict is 'agreed'. */
  error: 'ClocksDisagree' | 'ClockUnconfirmed' = 'ClockUnconfirmed';
  private readonly platform: Clock & Reports;
  private readonly member: LocalMember;
  private readonly peers: Peers;
  private last: { at: number; verdict: Verdict } = { at: 0, verdict: 'unchecked' };
  /** When a majority last agreed, and the last jump before that. */
  private agreement: { at: number; setAt: number | null } | null = null;
  /** How far the voters' clocks were ahead of this one at the last comparison. */
  private aheadMs: number[] = [];

  constructor(platform: Clock & Reports, member: LocalMember, peers: Peers) {
    this.platform = platform;
    this.member = member;
    this.peers = peers;
  }

  get verdict(): Verdict {
    if (!this.platform.hasOwnClock) return 'agreed';
    const { at, verdict } = this.last;
    const validMs = verdict === 'disputed' ? disputedMs : toleranceMs;
    return Math.abs(this.platform.wallTime() - at) <= validMs ? verdict : 'unchecked';
  }

  /** Whether the clock may be slow, so that a key that seems far from its deadline is overdue. */
  get mayBeSlow(): boolean {
    if (!this.platform.hasOwnClock) return false;
    return this.last.verdict !== 'agreed' || this.platform.wallTime() < this.last.at - toleranceMs;
  }

  /** Returns the verdict, and renews it early enough that a busy member never waits. A turn follows each check. */
  consult(): Verdict {
    if (!this.platform.hasOwnClock) return 'agreed';
    const isOld = Math.abs(this.platform.wallTime() - this.last.at) > toleranceMs / 2;
    if (isOld && !this.isChecking) this.check().catch(() => {});
    return this.verdict;
  }

  /** Waits for a current verdict, and returns why this leader cannot act on its clock, if it cannot. */
  async refusal(deadline: number): Promise<'notLeader' | ClockCheck['error'] | null> {
    const { member } = this;
    const isKnown = () => this.consult() === 'agreed' || !this.isChecking;
    if (!isKnown()) await member.waitUntil(isKnown, deadline);
    if (this.verdict === 'agreed') return null;
    await member.waitUntil(() => !member.core.isTransferring, deadline);
    return member.core.role === 'leader' ? this.error : 'notLeader';
  }

  /**
   * The time that deletes least if no majority agrees: that of the earliest clock, unless it is before
   * the last entry's time, and so is wrong.
   */
  cautiousTime(routerTimeMs: number): number {
    const now = this.platform.wallTime();
    if (this.verdict === 'agreed') return now;
    const times = [now, routerTimeMs, ...this.aheadMs.map((ms) => now + ms)];
    const plausible = times.filter((time) => time >= this.member.machine.latestTime - toleranceMs);
    return Math.min(...(plausible.length > 0 ? plausible : times));
  }

  private async check(): Promise<void> {
    const { platform, agreement } = this;
    this.isChecking = true;
    let at = platform.wallTime();
    const setAt = (await platform.clockSetAt?.().catch(() => null)) ?? null;
    if (setAt === null || setAt !== agreement?.setAt) {
      at = platform.wallTime();
      const verdict = await this.compare();
      this.agreement = verdict === 'agreed' ? { at, setAt } : null;
      this.error = verdict === 'disputed' ? 'ClocksDisagree' : 'ClockUnconfirmed';
    } else if (at - agreement.at > compareEveryMs) {
      agreement.at = at;
      this.compareAgain().catch(() => {});
    }
    this.last = this.agreement
      ? { at, verdict: 'agreed' }
      : { at: platform.wallTime(), verdict: 'disputed' };
    this.isChecking = false;
    this.member.runEmptyTurn();
  }

  private async compareAgain(): Promise<void> {
    if ((await this.compare()) !== 'disputed') return;
    this.agreement = null;
    this.error = 'ClocksDisagree';
    this.last = { at: this.platform.wallTime(), verdict: 'disputed' };
  }

  /** Returns 'unchecked' if too few voters responded, and none of them disagreed. */
  private async compare(): Promise<Verdict> {
    const { core, self, birth } = this.member;
    const { voters } = core.configuration;
    // A restored or cloned tenant has one voter at first.
    if (voters.length === 1 && this.platform.isClockWrong)
      return this.platform.isClockWrong(birth.givenUp.length > 0).then(
        (isWrong) => (isWrong ? 'disputed' : 'agreed'),
        () => 'unchecked',
      );
    const readings: Reading[] = voters.includes(self) ? [{ id: self, aheadMs: 0 }] : [];
    const hasMajority = ({ aheadMs }: Pick<Reading, 'aheadMs'>) =>
      readings.filter((other) => Math.abs(other.aheadMs - aheadMs) <= toleranceMs).length >
      voters.length / 2;
    const isAgreed = () => hasMajority({ aheadMs: 0 });
    const others = voters.filter((id) => id !== self);
    const queryOthers = async () => {
      while (others.length > 0 && !isAgreed() && this.peers.mayRelay)
        readings.push(...(await this.query(others.shift() as MemberId)));
      if (!isAgreed()) throw new Error('no majority yet');
    };
    // Two calls at a time, so that one hung voter delays nothing.
    await Promise.any([queryOthers(), queryOthers()]).catch(() => {});
    this.aheadMs = readings.map(({ aheadMs }) => aheadMs);
    if (isAgreed()) return 'agreed';
    const successor = readings.find(hasMajority);
    if (successor && core.role === 'leader') {
      this.platform.log("this node's clock differs from the other nodes'; transferring leadership");
      await this.member.withCore((core, now) => core.transferLeader(successor.id, now));
    }
    return readings.some(({ aheadMs }) => Math.abs(aheadMs) > toleranceMs)
      ? 'disputed'
      : 'unchecked';
  }

  /** Returns the smallest difference that explains the voter's response, or nothing if there is no response. */
  private async query(id: MemberId): Promise<Reading[]> {
    const sentAt = this.platform.wallTime();
    const op = { case: 'askTime', value: create(PingSchema) } as const;
    const outcome = await callMember(this.peers, id, op, queryTimeoutMs);
    if (outcome?.case !== 'response') return [];
    const time = Number(fromBinary(WallTimeSchema, outcome.value).timeMs);
    return [{ id, aheadMs: time - Math.min(Math.max(time, sentAt), this.platform.wallTime()) }];
  }
}
