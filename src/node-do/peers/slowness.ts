/**
 * Records a member's slow commits and round trips, and derives the slack that all of its
 * adaptive timeouts add (consensus-rules.md 25). Nothing here needs a timer or is stored.
 */
import { slowCommitMs, slowRoundTripMs } from '../../common/protocol/limits.ts';
import type { MemberId } from '../../raft/types.ts';

export const slackMaxMs = 10_000;
/** Repeated slowness is remembered for this long, so that the next burst finds the timeouts ready. */
const keptMs = 20_000;
/** The slack of the slowest commit that rule 25 covers. A longer stall must not delay a failover any further. */
const stallKeptMaxMs = 4_000;
const commitsKept = 5;

/**
 * The recent durations above a threshold. A single stall, such as a paused process, counts until
 * the next measurement, and at most for the slack that it causes: `slackFactor` times its length.
 */
class Delay {
  private readonly thresholdMs: number;
  private readonly slackFactor: number;
  private stallMs = 0;
  private stallUntil = Number.NEGATIVE_INFINITY;
  /** Measurements that began before this time have seen the same stall. */
  private stallEndedAt = Number.NEGATIVE_INFINITY;
  private repeatedMs = 0;
  private repeatedUntil = Number.NEGATIVE_INFINITY;

  constructor(thresholdMs: number, slackFactor: number) {
    this.thresholdMs = thresholdMs;
    this.slackFactor = slackFactor;
  }

  add(ms: number, now: number): void {
    const gapMs = now - ms - this.stallEndedAt;
    if (ms < this.thresholdMs) {
      if (gapMs >= 0) this.stallUntil = Number.NEGATIVE_INFINITY;
      return;
    }
    if (gapMs >= 0 && gapMs < keptMs) {
      const knownMs = this.repeatedAt(now);
      // A long stall next to a short one is still a single stall.
      const confirmedMs = Math.min(ms, 2 * Math.max(this.stallMs, knownMs));
      this.repeatedMs = Math.max(confirmedMs, 0.8 * knownMs);
      this.repeatedUntil = now + keptMs;
    }
    if (gapMs >= 0) this.stallEndedAt = now;
    this.stallMs = gapMs >= 0 ? ms : Math.max(ms, this.stallMs);
    this.stallUntil = now + Math.min(stallKeptMaxMs, this.slackFactor * this.stallMs);
  }

  at(now: number): number {
    return Math.max(now < this.stallUntil ? this.stallMs : 0, this.repeatedAt(now));
  }

  private repeatedAt(now: number): number {
    return now < this.repeatedUntil ? this.repeatedMs : 0;
  }
}

export class Slowness {
  private readonly now: () => number;
  private readonly commits = new Delay(slowCommitMs, 4);
  private readonly quorumRoundTrips = new Delay(slowRoundTripMs, 2);
  /** Newest first. */
  private lastCommitsMs: readonly number[] = [];
  /** When the commit that is being measured began. */
  private committingSince: number | null = null;
  /** The commit time that each peer has reported last. */
  private readonly reported = new Map<MemberId, { ms: number; at: number }>();
  /** When each peer's last late reply arrived, and until when that peer counts as slow. */
  private readonly late = new Map<MemberId, { repliedAt: number; slowUntil: number }>();
  /** When a slow leader last handed over to this member. */
  relievedAt = Number.NEGATIVE_INFINITY;

  constructor(now: () => number) {
    this.now = now;
  }

  /** Twice the time that a reply has lately needed: a quorum's round trip, or two commits. */
  get slackMs(): number {
    const now = this.now();
    const replyMs = Math.max(2 * this.slowCommitMs(now), this.quorumRoundTrips.at(now));
    return replyMs < slowRoundTripMs ? 0 : Math.min(Math.ceil(2 * replyMs), slackMaxMs);
  }

  /** The last commit's duration, or a slower recent one's. Null until this instance has measured one. */
  get commitMs(): number | null {
    const slowMs = this.slowCommitMs(this.now());
    const lastMs = this.lastCommitsMs[0] ?? null;
    return slowMs < slowCommitMs ? lastMs : Math.max(slowMs, lastMs ?? 0);
  }

  /** A commit's duration includes any wait for the CPU, so the fastest recent one best describes the disk. */
  get fastestCommitMs(): number | null {
    return this.lastCommitsMs.length > 0 ? Math.min(...this.lastCommitsMs) : null;
  }

  get isMeasuring(): boolean {
    return this.committingSince !== null;
  }

  /** Resolves to the commit's duration. */
  async measure(durable: Promise<void>): Promise<number> {
    const since = this.now();
    this.committingSince = since;
    await durable;
    this.committingSince = null;
    const now = this.now();
    const ms = now - since;
    this.lastCommitsMs = [ms, ...this.lastCommitsMs].slice(0, commitsKept);
    this.commits.add(ms, now);
    return ms;
  }

  /** Only for a reply that arrived: a slow one that a quorum needed, or a fast one that completed a quorum. */
  recordRoundTrip(ms: number): void {
    this.quorumRoundTrips.add(ms, this.now());
  }

  /** Only if a quorum of other voters was faster. Otherwise this member's own link may be the slow one. */
  recordLateReply(peer: MemberId, ms: number): void {
    const repliedAt = this.now();
    this.recordMiss(peer, repliedAt - ms);
    this.late.set(peer, { slowUntil: Number.NEGATIVE_INFINITY, ...this.late.get(peer), repliedAt });
  }

  /** For a late or failed call. Unless it follows a late reply, the peer may only have stalled once or been down. */
  recordMiss(peer: MemberId, calledAt: number): void {
    const late = this.late.get(peer);
    if (late && calledAt >= late.repliedAt && calledAt < late.repliedAt + keptMs)
      late.slowUntil = this.now() + keptMs;
  }

  /** `commitMs` is 0 if the peer has measured nothing yet. */
  recordReport(peer: MemberId, commitMs: number): void {
    const now = this.now();
    if (commitMs > 0) this.reported.set(peer, { ms: commitMs, at: now });
    // Responses that wait for a peer's first commit can arrive in any order.
    else if (now - (this.reported.get(peer)?.at ?? now) >= slowRoundTripMs)
      this.reported.delete(peer);
  }

  recordHandOver(from: MemberId): void {
    if ((this.commitMsOf(from) ?? 0) >= slowCommitMs) this.relievedAt = this.now();
  }

  commitMsOf(peer: MemberId): number | undefined {
    return this.reported.get(peer)?.ms;
  }

  /** Whether the peer would soon lose leadership or hand it on, if it got it from this member. */
  isSlower(peer: MemberId): boolean {
    if (this.now() < (this.late.get(peer)?.slowUntil ?? Number.NEGATIVE_INFINITY)) return true;
    return (this.commitMsOf(peer) ?? 0) >= Math.max(slowCommitMs, 2 * (this.commitMs ?? 0));
  }

  /** Includes a commit that has not ended, because the member's messages wait for it. */
  private slowCommitMs(now: number): number {
    return Math.max(this.commits.at(now), now - (this.committingSince ?? now));
  }
}
