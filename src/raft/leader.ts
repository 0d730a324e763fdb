/**
 * Becoming the leader or resuming a term, appending the leader's own entries, and announcing its
 * leadership.
 */
import { allMembers, hasQuorum, isJoint, isMember } from './configuration.ts';
import { abandonReception } from './follower.ts';
import { sendAppend } from './leader-messages.ts';
import { payloadBytes } from './log.ts';
import { acknowledge, newProgress } from './progress.ts';
import { startRoundTrip } from './retransmission.ts';
import {
  type Candidate,
  type Continuation,
  configurationOf,
  type Leader,
  type State,
} from './state.ts';
import {
  type BootState,
  type Entry,
  invariant,
  type LogIndex,
  type MemberId,
  type Payload,
} from './types.ts';
import { wake } from './wake.ts';

export function becomeLeader(state: State, candidate: Candidate): void {
  const { log } = state;
  state.termLeader = state.self;
  state.termLeaderBoot = state.boot;
  state.hardStateChanged = true;
  // Nobody sends the rest of a snapshot to a leader. This happens to the survivor of a lost quorum
  // (src/node-do/slot/README.md).
  if (state.receiving) abandonReception(state);
  // Only an entry of its own term shows a leader what is committed (thesis 3.6.2, 6.4).
  const role = newLeader(log.lastIndex + 1, true, null);
  state.role = role;
  syncProgressWithConfiguration(state, role);
  startFromVotes(state, role, candidate);
  appendAsLeader(state, role, { type: 'noop' });
  confirmLeader(state, state.self);
}

/**
 * Each voter has reported where its log ends. If this log has that entry, the voter holds
 * everything up to it (Log Matching, thesis 3.5), and only this leader can change that in this
 * term. So the voter needs no probe, and the first writes follow the no-op without waiting for its
 * acknowledgement.
 */
function startFromVotes(state: State, role: Leader, { granted }: Candidate): void {
  for (const [id, { lastIndex, lastTerm, roundTripMs }] of granted) {
    const progress = role.progress.get(id);
    if (!progress) continue;
    startRoundTrip(state, progress, roundTripMs);
    if (state.log.matches(lastIndex, lastTerm))
      acknowledge(progress, lastIndex, state.log.start.index);
  }
}

/**
 * Resumes the term of a leader that was evicted (src/raft/README.md). Its log holds everything
 * that it ever sent, because nothing is sent before it is durable. Its new boot number makes the
 * others ignore its earlier instance.
 *
 * It serves no read before all of its log is committed. It appends nothing before a quorum has
 * replied. If its storage was rolled back, some member of that quorum knows.
 *
 * `before` is the state of an earlier core of this instance that has already led, if there was one.
 */
export function resumeLeader(
  state: State,
  before: Continuation['leader'],
  cleared: BootState['cleared'] = [],
): void {
  const { log } = state;
  invariant(log.lastTerm === state.term, "a leader's log ends in its own term");
  // A leader with an uncommitted tail or a joint configuration does not go idle (consensus-rules.md
  // 11).
  const hasWork = log.lastIndex > state.commit || isJoint(configurationOf(state));
  const withheld = before?.hasQuorumReplied ? null : [];
  const role = newLeader(before?.barrier ?? log.lastIndex, hasWork, withheld);
  role.readPosition = before?.readPosition ?? 0;
  for (const [id, missingIndex] of cleared) role.cleared.set(id, missingIndex);
  state.role = role;
  syncProgressWithConfiguration(state, role);
  state.leader = state.self;
  if (!hasWork) return;
  role.quorumSince = state.now;
  // Due at once, because no other input will start this work.
  role.noticeAt = state.now;
}

function newLeader(barrier: LogIndex, awake: boolean, withheld: Entry[] | null): Leader {
  return {
    type: 'leader',
    barrier,
    withheld,
    progress: new Map(),
    first: null,
    awake,
    readPosition: 0,
    positionSent: true,
    pendingReads: [],
    uncommittedBytes: 0,
    quorumSince: null,
    followersBusyUntil: Number.NEGATIVE_INFINITY,
    noticeAt: null,
    transfer: null,
    offerAt: null,
    cleared: new Map(),
    holderWaits: new Map(),
  };
}

/**
 * The caller has checked that this member leads. Returns null if too many bytes are uncommitted.
 */
export function appendAsLeader(state: State, role: Leader, payload: Payload): Entry | null {
  const { log, settings } = state;
  const { withheld } = role;
  const index = log.lastIndex + (withheld?.length ?? 0) + 1;
  const entry: Entry = { index, term: state.term, payload };
  const bytes = payloadBytes(entry);
  // A single large entry passes if nothing else is uncommitted, and empty ones always do (etcd
  // UncommittedEntryLimit).
  if (
    bytes > 0 &&
    role.uncommittedBytes > 0 &&
    role.uncommittedBytes + bytes > settings.uncommittedBytesMax
  )
    return null;
  role.uncommittedBytes += bytes;
  if (withheld) withheld.push(entry);
  else log.append([entry]);
  wake(state, role);
  return entry;
}

/** These entries are committed and handed out, so they do not count as uncommitted any more. */
export function releaseUncommitted(role: Leader, entries: readonly Entry[]): void {
  for (const entry of entries)
    role.uncommittedBytes = Math.max(0, role.uncommittedBytes - payloadBytes(entry));
}

/** Returns the final data of a withheld entry, which has been neither saved nor sent. */
export type Revise = (data: Uint8Array) => Uint8Array;

/**
 * Appends the proposals of a resumed leader once a quorum has replied to this instance. Then its
 * log lacks no committed entry, and no newer term has replaced it. If they were written sooner, the
 * entries could have the same index and term as entries that it has lost.
 */
export function releaseWithheld(state: State, role: Leader, revise?: Revise): void {
  if (!role.withheld || !hasQuorumReplied(state, role)) return;
  const entries = role.withheld.map((entry): Entry => {
    if (!revise || entry.payload.type !== 'data') return entry;
    const revised: Entry = {
      ...entry,
      payload: { type: 'data', data: revise(entry.payload.data) },
    };
    role.uncommittedBytes += payloadBytes(revised) - payloadBytes(entry);
    return revised;
  });
  state.log.append(entries);
  role.withheld = null;
  state.confirmations += 1;
}

function hasQuorumReplied(state: State, { progress }: Leader): boolean {
  return hasQuorum(
    configurationOf(state),
    (id) => id === state.self || (progress.get(id)?.hasReplied ?? false),
  );
}

/**
 * Sends an append to a member of a newer term that requests pre-votes. That member cannot follow
 * this leader, and perhaps cannot win without its vote. Its reply to the append deposes this leader
 * (etcd TestFreeStuckCandidate). An idle leader sends no heartbeats, so it would not find out by
 * itself.
 */
export function announceLeadership(state: State, role: Leader, peer: MemberId): void {
  const progress = role.progress.get(peer);
  if (!progress) return;
  wake(state, role);
  if (progress.state !== 'replicate' && progress.probeSent) return;
  const { log } = state;
  if (progress.state === 'probe') {
    progress.probeSent = true;
    // The entries there are compacted away. The append goes to the end of the log, so that a
    // refusal counts as that of a probe.
    if (progress.next <= log.start.index) progress.next = log.lastIndex + 1;
  }
  const from = progress.state === 'probe' ? progress.next : progress.match + 1;
  // Only the term of this append matters; an empty one at this index is always possible.
  sendAppend(state, role, peer, progress, from > log.start.index ? from : log.lastIndex + 1, true);
}

/**
 * Starts replicating to new members. Removed members keep receiving the log until they know of
 * their removal.
 */
export function syncProgressWithConfiguration(state: State, role: Leader): void {
  const configuration = configurationOf(state);
  for (const id of allMembers(configuration)) {
    if (id === state.self || role.progress.has(id)) continue;
    role.progress.set(id, newProgress(state.log.lastIndex + 1, state.settings.retransmitMs));
  }
  for (const [id, progress] of role.progress) progress.leaving = !isMember(configuration, id);
}

/** A quorum has confirmed this leader, or this member has become the leader. */
export function confirmLeader(state: State, leader: MemberId): void {
  state.suspicion = null;
  state.leader = leader;
  state.confirmations += 1;
}
