/**
 * Retransmits unacknowledged messages, estimates each follower's round-trip time, and detects
 * unresponsive followers.
 */
import { becomeProbe, type Progress, type TimedMessage } from './progress.ts';
import { replyTimeoutMs, transferMs } from './reply-timeouts.ts';
import type { Leader, State } from './state.ts';
import type { LogIndex, MemberId, Millis, ReadPosition } from './types.ts';

/** Any reply to this leader's own message counts as contact and confirms a read position. */
export function recordContact(
  state: State,
  progress: Progress,
  { readPosition }: { readonly readPosition: ReadPosition },
): void {
  progress.ackedPosition = Math.max(progress.ackedPosition, readPosition);
  progress.onRepairList = false;
  // A learner that has replied has deadlines, which would stay due if it were sent nothing.
  progress.isAsleep = false;
  progress.repliedAt = state.now;
  progress.hasReplied = true;
}

/**
 * `hasAdvanced` is true if the follower's match index rose, it holds the whole log, or it reported
 * where to continue.
 */
export function recordReply(state: State, progress: Progress, hasAdvanced: boolean): void {
  if (progress.timed && isAcknowledged(progress, progress.timed)) measureRoundTrip(state, progress);
  if (hasAdvanced) progress.advancedAt = state.now;
  progress.liveness = 'responsive';
  progress.sentBytes = progress.inflightBytes;
  progress.retransmitMs = retransmitBase(state, progress);
  const hasEntries = progress.inflight.length > 0;
  const awaitsReply =
    hasEntries ||
    progress.probeSent ||
    progress.sentPosition > progress.ackedPosition ||
    progress.sentCommit > progress.ackedCommit;
  progress.waitingSince = awaitsReply ? state.now : null;
  // Read rounds are acknowledged even if an append before them was lost, so the append keeps its
  // retransmission deadline.
  if (awaitsReply && hasEntries && !hasAdvanced) return;
  progress.retransmitAt = awaitsReply
    ? state.now + progress.retransmitMs + transferMs(progress.sentBytes)
    : null;
}

/**
 * A follower that was read-only counts for commits again. What it has refused is sent at once, and
 * it has the usual time to accept it.
 */
export function expectWrites(state: State, progress: Progress): void {
  discardInflight(progress);
  progress.readOnly = false;
  progress.advancedAt = state.now;
  progress.waitingSince = null;
  progress.retransmitAt = null;
  progress.retransmitMs = retransmitBase(state, progress);
}

/**
 * Measures from the first transmission to the first reply. After a retransmission the reply may
 * belong to either message, so the estimate at most doubles with each exchange. So a distant
 * follower is recognised in a few exchanges and does not get everything twice, and a follower that
 * was unreachable for a while is not mistaken for a distant one.
 */
export function measureRoundTrip(state: State, progress: Progress): void {
  const { timed, roundTripMs } = progress;
  if (timed === null) return;
  const cap = Math.max(state.settings.retransmitMs, 2 * roundTripMs);
  const sample = Math.min(state.now - timed.at, cap);
  progress.timed = null;
  progress.roundTripMs = sample > roundTripMs ? sample : (7 * roundTripMs + sample) / 8;
}

/**
 * Takes the round trip from the vote, because a request for votes is sent once. An estimate that
 * grows step by step in each term comes too late: a leader whose quorum needs a voter that is 300
 * ms away and lacks a snapshot would be deposed first.
 */
export function startRoundTrip(state: State, progress: Progress, roundTripMs: Millis): void {
  progress.roundTripMs = roundTripMs;
  progress.retransmitMs = retransmitBase(state, progress);
}

/** In replicate, several messages are in flight, so the next reply may belong to an earlier one. */
function isAcknowledged({ state, match, ackedPosition }: Progress, timed: TimedMessage): boolean {
  return state !== 'replicate' || (match >= timed.lastIndex && ackedPosition >= timed.position);
}

function retransmitBase({ settings, links }: State, { roundTripMs }: Progress): number {
  const twoRoundTripsMs = Math.min(2 * roundTripMs, settings.retransmitMaxMs);
  return Math.max(settings.retransmitMs, Math.ceil(twoRoundTripsMs), links.slackMs());
}

/** Cancels the backoff and retransmits now, because the follower has shown that it is alive. */
export function resetBackoff(state: State, progress: Progress): void {
  if (progress.retransmitMs <= retransmitBase(state, progress)) return;
  discardInflight(progress);
  progress.retransmitAt = null;
  progress.retransmitMs = retransmitBase(state, progress);
}

/**
 * A follower has restarted. The messages in flight to its earlier instance are lost, but its log is
 * unchanged.
 */
export function restartProgress(state: State, peer: MemberId): void {
  if (state.role.type !== 'leader') return;
  const progress = state.role.progress.get(peer);
  if (progress) discardInflight(progress);
}

/**
 * The host could not deliver a message, so nothing more is sent to this follower until the
 * retransmission. If the link may only have been too slow, the leader keeps trying for at least
 * `excusedMs`.
 */
export function peerUnreachable(state: State, peer: MemberId, excusedMs: Millis): void {
  if (state.role.type !== 'leader') return;
  const progress = state.role.progress.get(peer);
  if (!progress || progress.retransmitAt === null) return;
  discardInflight(progress);
  progress.probeSent = true;
  if (excusedMs > 0) progress.excusedUntil = state.now + excusedMs;
}

function discardInflight(progress: Progress): void {
  // A lost probe reveals nothing about where the logs match. Going back to match (0 in a new term)
  // would send the whole log again.
  if (progress.state === 'replicate') becomeProbe(progress);
  progress.probeSent = false;
  progress.sentBytes = 0;
  progress.sentPosition = progress.ackedPosition;
  progress.sentCommit = progress.ackedCommit;
}

/** `lastIndex` is the follower's match index once it has accepted the message. */
export function recordSent(
  state: State,
  role: Leader,
  progress: Progress,
  lastIndex: LogIndex,
  bytes = 0,
): void {
  if (progress.sentPosition < role.readPosition) {
    progress.sentPosition = role.readPosition;
    progress.positionSentAt = state.now;
  }
  role.positionSent = true;
  progress.neededSinceSent = false;
  progress.waitingSince ??= state.now;
  progress.timed ??= { at: state.now, lastIndex, position: role.readPosition };
  progress.sentBytes += bytes;
  progress.retransmitAt ??= state.now + progress.retransmitMs + transferMs(progress.sentBytes);
}

/**
 * Treats messages that stay unacknowledged for too long as lost, and resends them with exponential
 * backoff.
 */
export function retransmit(state: State, role: Leader): void {
  const { settings } = state;
  for (const [peer, progress] of role.progress) {
    if (progress.retransmitAt === null || state.now < progress.retransmitAt) continue;
    // A second copy of a large message would only slow down the first.
    if (state.links.isSending(peer)) {
      progress.retransmitAt = state.now + progress.retransmitMs;
      if (state.now < state.links.busyUntil(peer)) progress.waitingSince = state.now;
      continue;
    }
    // Only a follower that still replies is excused for being read-only (consensus-rules.md 9).
    const repliesWithinMs = settings.retransmitMaxMs + replyTimeoutMs(state, progress);
    if (progress.readOnly && state.now - progress.repliedAt > repliesWithinMs) {
      expectWrites(state, progress);
      continue;
    }
    discardInflight(progress);
    progress.retransmitAt = null;
    const doubledMs = Math.min(progress.retransmitMs * 2, settings.retransmitMaxMs);
    progress.retransmitMs = Math.max(doubledMs, state.links.slackMs());
    const unresponsiveMs = state.now - (progress.waitingSince ?? state.now);
    // Work that came during this attempt gets another one, and a quorum may need a follower that is
    // far away. A read-only follower has reported that it cannot accept entries for now.
    const { readOnly, liveness } = progress;
    const isExpected = readOnly || liveness === 'doubtful' || liveness === 'silent';
    const triesForMs = isExpected ? settings.retransmitMaxMs : settings.repairAfterMs;
    const isUnresponsive = unresponsiveMs >= Math.max(triesForMs, replyTimeoutMs(state, progress));
    if (!isUnresponsive || state.now < progress.excusedUntil) continue;
    if (!progress.neededSinceSent) progress.onRepairList = true;
    if (progress.onRepairList || unresponsiveMs >= settings.repairAfterMs)
      progress.liveness = 'silent';
  }
}
