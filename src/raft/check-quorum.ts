/**
 * CheckQuorum (thesis 6.2): a leader with pending work steps down if no quorum replies. Its waiting
 * clients then get an error, and a partial partition cannot keep a leader that is unable to write.
 */
import { becomeFollower } from './become-follower.ts';
import { hasQuorum, quorumValue } from './configuration.ts';
import type { Progress } from './progress.ts';
import { replyTimeoutMs } from './reply-timeouts.ts';
import { configurationOf, type Leader, type State } from './state.ts';
import type { Millis } from './types.ts';

/** Not Infinity, which quorumValue reads as an empty configuration. */
const never = Number.MAX_SAFE_INTEGER;

export function needsQuorum(state: State, role: Leader): boolean {
  const hasWaitingWork = role.pendingReads.length > 0 || (role.withheld?.length ?? 0) > 0;
  return hasWaitingWork || awaitsCommit(state, role);
}

/**
 * Whether uncommitted entries wait for a quorum. Returns false while no quorum can write to
 * storage: no other leader could commit the last entries either, and this one can still serve
 * reads.
 */
function awaitsCommit(state: State, { progress }: Leader): boolean {
  if (state.commit >= state.log.lastIndex || state.readOnly) return false;
  return hasQuorum(configurationOf(state), (id) => !progress.get(id)?.readOnly);
}

/**
 * Returns when a leader with pending work steps down for lack of replies from a quorum, or null if
 * there is no such deadline.
 */
export function quorumDeadline(state: State, role: Leader): number | null {
  if (role.quorumSince === null || !needsQuorum(state, role)) return null;
  // Only replies to the leader's own messages count as contact. While a write waits, only replies
  // that advance it count, because reads may get through where entries do not (consensus-rules.md
  // 9).
  const kind = awaitsCommit(state, role) ? 'advancedAt' : 'repliedAt';
  const since = Math.max(role.quorumSince, role.followersBusyUntil);
  const deadline = quorumValue(configurationOf(state), (id) => {
    if (id === state.self) return never;
    const progress = role.progress.get(id);
    if (!progress) return since;
    const baseDeadline = Math.max(since, progress[kind]) + replyTimeoutMs(state, progress);
    return Math.max(baseDeadline, state.links.busyUntil(id) + state.settings.electionTimeoutMs);
  });
  return deadline === never ? null : deadline;
}

/**
 * Extends the quorum timeout after an entry has kept this leader busy for `busyMs`. Each follower
 * is busy for as long once it learns that the entry is committed. So the timeout starts only after
 * that time, plus half as much again for slower followers.
 */
export function extendQuorumTimeout(state: State, busyMs: Millis): void {
  const { role, now } = state;
  // A cheap entry after an expensive one does not shorten the allowance.
  if (role.type === 'leader')
    role.followersBusyUntil = Math.max(role.followersBusyUntil, now + 2.5 * busyMs);
}

/**
 * Returns when to send a heartbeat to a follower that has acknowledged everything, while the quorum
 * waits for a slower one. Without it, that follower would count as unreachable, which would depose
 * a leader that is making progress.
 */
export function nextHeartbeatAt(state: State, role: Leader, progress: Progress): number | null {
  const { hasReplied, onRepairList, repliedAt, retransmitAt, state: mode } = progress;
  const isAcknowledged =
    hasReplied && !onRepairList && retransmitAt === null && mode === 'replicate';
  if (!isAcknowledged || !needsQuorum(state, role)) return null;
  // Time during which the group was idle does not count.
  const since = Math.max(repliedAt, role.quorumSince ?? repliedAt);
  return since + state.settings.electionTimeoutMs / 2;
}

export function checkQuorum(state: State, role: Leader): void {
  const deadline = quorumDeadline(state, role);
  if (deadline !== null && state.now >= deadline) becomeFollower(state, state.term, null);
}
