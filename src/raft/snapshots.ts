/**
 * Catching up by snapshot. The leader decides which chunk it sends next, the follower which one it
 * wants. Only the host knows the content (src/node-do/peers/README.md).
 */
import {
  abandonReception,
  acceptLeader,
  acknowledgeUpTo,
  rejectRolledBackLeader,
} from './follower.ts';
import { leaderFields } from './leader-messages.ts';
import { becomeProbe, type Progress } from './progress.ts';
import { recordContact, recordReply, recordSent } from './retransmission.ts';
import { type Leader, type State, send, setCommit } from './state.ts';
import {
  invariant,
  type MemberId,
  type Message,
  type Snapshot,
  type SnapshotMeta,
  type SnapshotReply,
} from './types.ts';

/** Records that the host has opened the snapshot requested by Effects.openSnapshot. */
export function snapshotOpened(state: State, snapshot: SnapshotMeta): void {
  invariant(snapshot.index >= state.log.start.index, 'a snapshot reaches to the start of the log');
  state.snapshot = snapshot;
  state.snapshotTouchedAt = state.now;
}

/** Sends the next chunk, one at a time. */
export function sendSnapshotChunk(
  state: State,
  role: Leader,
  peer: MemberId,
  progress: Progress,
): void {
  const { snapshot, log } = state;
  if (!snapshot || snapshot.index < log.start.index) {
    state.wantsSnapshot = true;
    return;
  }
  if (progress.chunk?.id !== snapshot.id) {
    progress.chunk = { id: snapshot.id, cursor: '' };
    progress.probeSent = false;
  }
  if (progress.probeSent) return;
  progress.probeSent = true;
  const { cursor } = progress.chunk;
  const chunk = null;
  const fields = leaderFields(state, role, peer, progress);
  send(state, peer, { type: 'snapshot', snapshot, cursor, chunk, ...fields });
  recordSent(state, role, progress, 0);
}

export function onSnapshotReply(state: State, message: Message & SnapshotReply): void {
  const { role } = state;
  if (role.type !== 'leader' || message.toBoot !== state.boot) return;
  const progress = role.progress.get(message.from);
  if (!progress) return;
  recordContact(state, progress, message);
  if (progress.state !== 'snapshot' || progress.chunk?.id !== message.id) return;
  if (progress.chunk.cursor === message.cursor) {
    // The wanted chunk is already in flight. If it were sent again, it and every later one would be
    // acknowledged twice.
    if (!message.isLate) retryChunkLater(state, progress);
    return;
  }
  progress.chunk = { id: message.id, cursor: message.cursor };
  progress.probeSent = false;
  state.snapshotTouchedAt = state.now;
  recordReply(state, progress, true);
}

/**
 * The follower wants the same chunk again because it has to make room first; the retransmission is
 * soon enough. Its reply counts as progress. The next message goes early enough that a quorum which
 * needs this follower does not count as lost.
 */
function retryChunkLater(state: State, progress: Progress): void {
  progress.advancedAt = state.now;
  progress.waitingSince = state.now;
  progress.retransmitMs = Math.min(progress.retransmitMs, state.settings.electionTimeoutMs / 2);
  progress.retransmitAt = state.now + progress.retransmitMs;
}

/**
 * Closes the open snapshot when nobody needs it, because it holds back the deletion of old
 * versions. A deposed leader keeps it while there is no other leader: it may lead next and continue
 * the transfer. A large snapshot that restarted each time might never be complete.
 * Only the followers that have replied since `since` count.
 */
export function closeSnapshotIfUnused(state: State, since = Number.NEGATIVE_INFINITY): void {
  const { snapshot, role } = state;
  if (!snapshot || state.readOnly) return;
  const needed =
    role.type === 'leader'
      ? [...role.progress.values()].some(
          ({ state: phase, pausedUntil, repliedAt }) =>
            phase !== 'replicate' && state.now >= pausedUntil && repliedAt >= since,
        )
      : state.leader === null;
  const idle = state.now - state.snapshotTouchedAt >= state.settings.snapshotIdleMs;
  // The log was compacted past the snapshot, and the last instance ended before the snapshot was
  // closed. Such a snapshot cannot be sent, and keeps another one from being opened.
  const isBeforeLogStart = snapshot.index < state.log.start.index;
  if (!needed || idle || isBeforeLogStart) abandonSnapshot(state);
}

export function abandonSnapshot(state: State): void {
  if (!state.snapshot) return;
  state.snapshot = null;
  state.closesSnapshot = true;
  if (state.role.type !== 'leader') return;
  // The next snapshot goes to the followers that are responsive then.
  for (const progress of state.role.progress.values())
    if (progress.state === 'snapshot') becomeProbe(progress);
}

/**
 * The log after the snapshot grew too long before all of it was sent. Another snapshot would end in
 * the same way at the same cost. So the followers that were receiving it wait for the next one,
 * longer each time, and delay no other member.
 */
export function snapshotOutgrown(state: State): void {
  const { role, now, settings } = state;
  if (role.type === 'leader')
    for (const progress of role.progress.values()) {
      if (progress.state !== 'snapshot') continue;
      const longer = Math.max(settings.snapshotPauseMs, 2 * progress.pauseMs);
      progress.pauseMs = Math.min(longer, settings.snapshotPauseMaxMs);
      progress.pausedUntil = now + progress.pauseMs;
    }
  abandonSnapshot(state);
}

/**
 * `message.term` is the current term. The caller has already rejected older terms and adopted newer
 * ones.
 */
export function onSnapshot(state: State, message: Message & Snapshot): void {
  if (rejectRolledBackLeader(state, message) || !acceptLeader(state, message)) return;
  const { snapshot, cursor, chunk } = message;
  const { id, index } = snapshot;
  // The snapshot may date from a time when this member was removed and not added again yet. A
  // commit index of 0 means that its addition is not committed.
  state.reportedCommit = Math.max(state.reportedCommit, message.commit || index + 1);
  // This is checked for each chunk, because a snapshot never resets what is committed here
  // (consensus-rules.md 5).
  if (index <= state.commit) {
    acknowledgeUpTo(state, message, state.commit);
    return;
  }
  if (state.log.matches(index, snapshot.term)) {
    setCommit(state, index);
    acknowledgeUpTo(state, message, index);
    return;
  }
  // The rows of the other snapshot have to be deleted before there is room. That happens in this
  // turn, so no later chunk of it is accepted.
  if (cursor === '' && state.receiving && state.receiving.id !== id) abandonReception(state);
  const wanted = state.receiving?.id === id ? state.receiving.cursor : '';
  // A snapshot is installed in this turn. The state that it replaces has to be deleted first, too.
  const isInstalling = state.chunks.some(({ install }) => install !== null);
  if (!chunk || isInstalling || cursor !== wanted) {
    sendSnapshotReply(state, message, wanted, cursor !== wanted);
    return;
  }
  const isLast = chunk.next === null;
  const first = cursor === '';
  state.chunks.push({ ...chunk, id, first, install: isLast ? snapshot : null });
  state.receiving = chunk.next === null ? null : { id, cursor: chunk.next };
  if (chunk.next !== null) sendSnapshotReply(state, message, chunk.next);
  else {
    install(state, snapshot);
    acknowledgeUpTo(state, message, index);
  }
}

function install(state: State, { index, term, configuration }: SnapshotMeta): void {
  state.log.reset(index, term);
  // Uncommitted configurations were discarded with the log. The newest committed one shows whether
  // this member was removed.
  const known = state.configurations.filter((older) => older.index <= state.commit);
  state.configurations = [...known.slice(-1), { index, configuration }];
  setCommit(state, index);
  state.handedOut = index;
  state.applied = index;
}

function sendSnapshotReply(
  state: State,
  message: Message & Snapshot,
  cursor: string,
  isLate = false,
): void {
  const { readPosition, boot } = message;
  const { id } = message.snapshot;
  const reply = { id, cursor, isLate, toBoot: boot, readPosition };
  send(state, message.from, { type: 'snapshotReply', ...reply });
}
