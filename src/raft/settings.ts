/** The core's timeouts and limits. Members need not agree on them, and tests make them small. */
import type { Links } from './types.ts';

/** Times in milliseconds, sizes in bytes. `defaultSettings` documents each setting. */
export interface Settings {
  readonly electionTimeoutMs: number;
  readonly retransmitMs: number;
  readonly retransmitMaxMs: number;
  readonly checkTimeoutMs: number;
  readonly staggerMs: number;
  readonly commitNoticeMs: number;
  readonly readSpacingMs: number;
  readonly lateMs: number;
  readonly slowAfterMs: number;
  readonly applyLateMs: number;
  readonly applyLateBytesMax: number;
  readonly suspicionTtlMs: number;
  readonly repairAfterMs: number;
  readonly searchAttemptsMax: number;
  readonly inflightMessagesMax: number;
  readonly inflightBytesMax: number;
  readonly appendBytesMax: number;
  readonly appendEntriesMax: number;
  readonly uncommittedBytesMax: number;
  readonly committedBytesMax: number;
  readonly committedEntriesMax: number;
  readonly pendingReadsMax: number;
  readonly readTimeoutMs: number;
  readonly readRequestsMax: number;
  readonly snapshotIdleMs: number;
  readonly snapshotPauseMs: number;
  readonly snapshotPauseMaxMs: number;
  readonly promotionLagMax: number;
  readonly lagBytesMax: number;
  readonly retainedBytesMax: number;
  readonly membersMax: number;
  readonly offerAfterMs: number;
}

export const defaultSettings: Settings = {
  /**
   * How long an unresponsive leader is trusted. An unfinished election ends after a random time in
   * [T, 2T).
   */
  electionTimeoutMs: 500,
  /**
   * The delay before the first retransmission of an unacknowledged message. It doubles up to the
   * maximum.
   */
  retransmitMs: 150,
  retransmitMaxMs: 1_000,
  /** How long a suspected leader has to show that a quorum confirms it. */
  checkTimeoutMs: 300,
  /** The first campaign of the n-th voter waits n times this, so that two rarely collide. */
  staggerMs: 100,
  /**
   * The followers learn the last commit of a burst this much later, so that the next append can
   * carry it.
   */
  commitNoticeMs: 20,
  /**
   * A read round starts at once if none is in flight, and otherwise this long after the last one
   * began.
   */
  readSpacingMs: 5,
  /**
   * Followers that are not needed for a quorum get entries this much later (first-followers.ts).
   * With 0, all get them at once.
   */
  lateMs: 50,
  /**
   * The leader sends to all followers if a first follower has not replied for this long, or for two
   * round trips.
   */
  slowAfterMs: 15,
  /**
   * A follower delays applying committed entries for this long, or until they reach
   * `applyLateBytesMax` (applying.ts). With 0, it applies them at once.
   */
  applyLateMs: 300,
  applyLateBytesMax: 512 * 1024,
  /** A suspicion expires after this long unless it is renewed. */
  suspicionTtlMs: 10_000,
  /** A follower that is unresponsive for this long no longer keeps the leader awake. */
  repairAfterMs: 10_000,
  /**
   * How many times a member with an uncommitted tail searches for a leader, at doubling intervals.
   */
  searchAttemptsMax: 6,
  inflightMessagesMax: 4,
  inflightBytesMax: 4 * 1024 * 1024,
  appendBytesMax: 1024 * 1024,
  appendEntriesMax: 256,
  uncommittedBytesMax: 8 * 1024 * 1024,
  committedBytesMax: 4 * 1024 * 1024,
  committedEntriesMax: 256,
  pendingReadsMax: 10_000,
  /**
   * If the leader has not replied to a follower's read within this time, the follower drops the
   * read and suspects the leader.
   */
  readTimeoutMs: 1_000,
  /**
   * The most read requests that a follower has in flight at a time. The leader remembers twice as
   * many per follower.
   */
  readRequestsMax: 4,
  /** An open snapshot is dropped if none of its chunks was acknowledged for this long. */
  snapshotIdleMs: 300_000,
  /**
   * Pause before a follower's next snapshot after the log has outgrown the last one. Doubles up to
   * the maximum.
   */
  snapshotPauseMs: 60_000,
  snapshotPauseMaxMs: 3_600_000,
  /** Entries that a learner may lack and still become a voter. */
  promotionLagMax: 1_000,
  /** Bytes that a member may lack and still count as caught up. Less on a slow link (links.ts). */
  lagBytesMax: 8 * 1024 * 1024,
  /**
   * The log is not kept for a follower that lacks more. This is above the growth that a snapshot
   * allows, and below the size at which the host makes a leader step down.
   */
  retainedBytesMax: 384 * 1024 * 1024,
  /** Voters and learners together. */
  membersMax: 16,
  /** How long a leader has had no work before it hands over to a preferred voter. */
  offerAfterMs: 500,
};

export const unlimitedLinks: Links = {
  windowBytes: () => Number.POSITIVE_INFINITY,
  isSending: () => false,
  busyUntil: () => Number.NEGATIVE_INFINITY,
  slackMs: () => 0,
  isSlower: () => false,
};
