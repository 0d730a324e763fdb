/**
 * The core's timers. They are deadlines instead of periodic ticks, and a member without a deadline
 * is idle.
 */

import { applyDeadline } from './applying.ts';
import { becomeFollower } from './become-follower.ts';
import { checkRejectingVoter, roundDeadline } from './campaign.ts';
import { checkQuorum, nextHeartbeatAt, quorumDeadline } from './check-quorum.ts';
import { isLate, lateDeadline } from './first-followers.ts';
import { expireTransfer, transferToPreferred } from './leadership.ts';
import { holderDeadline } from './lease-holders.ts';
import { endPause } from './progress.ts';
import { remoteReadDeadline, tickRemoteReads } from './remote-reads.ts';
import { awaitsLog } from './removal.ts';
import { nextReadRoundAt, pendingReadPosition } from './replication.ts';
import { retransmit } from './retransmission.ts';
import { wakeLearners } from './sleeping-learners.ts';
import {
  type Candidate,
  configurationOf,
  type Leader,
  randomElectionTimeout,
  type State,
  trustsLeader,
} from './state.ts';
import {
  campaign,
  forwardToGranters,
  suspect,
  suspicionDeadline,
  tickSuspicion,
} from './suspicion.ts';
import { unreachable } from './types.ts';
import { wake } from './wake.ts';

export function nextDeadline(state: State): number | null {
  // An input since the last take() has produced output, which is due at once.
  if (hasOutput(state)) return state.now;
  return earliest(applyDeadline(state), roleDeadline(state));
}

function roleDeadline(state: State): number | null {
  const { role } = state;
  switch (role.type) {
    case 'follower':
      return earliest(
        earliest(suspicionDeadline(state), state.searchAt),
        remoteReadDeadline(state),
      );
    case 'preCandidate':
    case 'candidate':
      return earliest(roundDeadline(state, role), state.suspicion?.until ?? null);
    case 'leader':
      return leaderDeadline(state, role);
    default:
      return unreachable(role);
  }
}

function hasOutput(state: State): boolean {
  const { messages, reads, droppedReads, chunks } = state;
  const { hardStateChanged, closesSnapshot } = state;
  const isRemovalDue = state.removal !== null && !awaitsLog(state);
  const count = messages.length + reads.length + droppedReads.length + chunks.length;
  return hardStateChanged || isRemovalDue || closesSnapshot || count > 0;
}

function leaderDeadline(state: State, role: Leader): number | null {
  let deadline = earliest(role.noticeAt, quorumDeadline(state, role));
  deadline = earliest(deadline, role.transfer?.deadline ?? null);
  deadline = earliest(deadline, role.offerAt);
  deadline = earliest(deadline, holderDeadline(state, role));
  deadline = earliest(deadline, lateDeadline(state, role));
  for (const [peer, progress] of role.progress) {
    deadline = earliest(deadline, progress.retransmitAt ?? nextHeartbeatAt(state, role, progress));
    const waitsForChunk = progress.state === 'snapshot' && !progress.probeSent;
    if (waitsForChunk && !progress.onRepairList && state.snapshot) return state.now;
    const confirmsReads = progress.state === 'replicate' && !isLate(role, peer);
    if (confirmsReads && progress.sentPosition < pendingReadPosition(role))
      deadline = earliest(deadline, nextReadRoundAt(state, progress));
  }
  return deadline;
}

function earliest(a: number | null, b: number | null): number | null {
  if (a === null) return b;
  return b === null ? a : Math.min(a, b);
}

/** Runs the timers that are due at `state.now`. */
export function tick(state: State): void {
  const { role } = state;
  switch (role.type) {
    case 'follower':
      tickSearch(state);
      tickRemoteReads(state);
      tickSuspicion(state);
      return;
    case 'preCandidate':
    case 'candidate':
      tickCandidate(state, role);
      return;
    case 'leader':
      retransmit(state, role);
      expireTransfer(state, role);
      transferToPreferred(state, role);
      checkQuorum(state, role);
      return;
    default:
      unreachable(role);
  }
}

/** Ends a round without a result and begins another one, if a leader is still needed. */
function tickCandidate(state: State, role: Candidate): void {
  const { suspicion } = state;
  const needsLeader = suspicion !== null && state.now < suspicion.until;
  // A candidate in a leadership transfer has no suspicion, and its round lasts until its deadline.
  if (state.now < roundDeadline(state, role) && (needsLeader || suspicion === null)) return;
  becomeFollower(state, state.term, null);
  // The length of the round is random, so two candidates do not begin the next one together.
  if (role.type === 'preCandidate') forwardToGranters(state, role);
  if (!needsLeader) state.suspicion = null;
  else if (role.type === 'candidate' || !checkRejectingVoter(state, role)) campaign(state);
}

/**
 * Schedules a search for a leader, at growing intervals, while something is unresolved at this
 * follower.
 */
export function scheduleLeaderSearch(state: State): void {
  if (state.role.type !== 'follower' || !isUnresolved(state)) {
    state.searchAt = null;
    if (isUnresolved(state)) return;
    state.searchAttempts = 0;
    // Over a slow link, the check could still time out, and this member would depose a working leader.
    if (state.suspicion?.isOnlySearch && state.role.type === 'follower' && trustsLeader(state))
      state.suspicion = null;
    return;
  }
  if (state.searchAt !== null || state.searchAttempts >= state.settings.searchAttemptsMax) return;
  // With read leases, a healthy leader may take this much longer to commit.
  const { readLeaseMs = 0 } = configurationOf(state);
  const delayMs = randomElectionTimeout(state) * 2 ** state.searchAttempts;
  state.searchAt = state.now + readLeaseMs + delayMs;
}

/**
 * Whether this member has an uncommitted log tail, left work to the next leader, or may have been
 * removed. A read-only member could not act on the result of a search, so the host calls `repair`
 * when it tries to write again.
 */
function isUnresolved(state: State): boolean {
  const { commit, leftMembersBehind, log, readOnly } = state;
  return !readOnly && (log.lastIndex > commit || leftMembersBehind || awaitsLog(state));
}

/** Whether there is unfinished work that only the repair alarm will retry. */
export function needsRepair(state: State): boolean {
  const { role } = state;
  if (role.type === 'leader') return [...role.progress.values()].some((p) => p.onRepairList);
  return isUnresolved(state);
}

/** Retries unresponsive members. */
export function repair(state: State, isIdle: boolean): void {
  const { role } = state;
  if (role.type === 'leader') {
    // An idle group writes nothing, so the log cannot outgrow a snapshot.
    if (isIdle) for (const progress of role.progress.values()) endPause(progress);
    wakeLearners(state);
    wake(state, role);
    role.noticeAt = state.now;
  } else {
    // An alarm of a busy member searches only once, because it fires repeatedly while the storage
    // rejects writes.
    state.searchAttempts = isIdle ? 0 : state.settings.searchAttemptsMax;
    if (isUnresolved(state)) suspect(state);
  }
}

function tickSearch(state: State): void {
  if (state.searchAt === null || state.now < state.searchAt || state.readOnly) return;
  state.searchAt = null;
  state.searchAttempts += 1;
  const isOnlySearch = state.suspicion?.isOnlySearch ?? true;
  suspect(state);
  if (state.suspicion) state.suspicion.isOnlySearch = isOnlySearch;
}
