/**
 * Suspecting the leader (docs/decisions/core.md). An idle group sends no heartbeats, so a request
 * that cannot reach the leader is the failure detector.
 *
 * A member that needs the leader and cannot reach it starts a suspicion and checks the leader: it
 * requests a read index, which a leader gives only after a quorum has confirmed it. If the check
 * fails, the member campaigns. A suspicion ends when a leader is confirmed, or when nobody renews
 * it for `suspicionTtlMs` (consensus-rules.md 12).
 *
 * A member that cannot win an election forwards its suspicion to others. A suspicion lasts 10 s and
 * loses 300 ms with each hop, so it is forwarded 33 times at most.
 */
import { becomeFollower } from './become-follower.ts';
import { echoMsOf, hintsMax, postponeCampaign, startCheck, startPreVote } from './campaign.ts';
import { announceLeadership, confirmLeader } from './leader.ts';
import { learnCommit, sendReadRequest, takeReadReply } from './read-requests.ts';
import { startPeerRead } from './reads.ts';
import {
  type Candidate,
  configurationOf,
  electionTimeoutMs,
  mayCampaign,
  rankOf,
  recordRemoval,
  type State,
  type Suspicion,
  send,
  trustsLeader,
} from './state.ts';
import type { MemberId, Message, Millis, ReadReply, SuspicionNotice } from './types.ts';

/**
 * Starts or renews a suspicion, because this member needs the leader for a request, or to resolve
 * the end of its own log.
 */
export function suspect(state: State): void {
  if (state.role.type === 'leader') return;
  state.echoUntil = state.now + state.settings.suspicionTtlMs;
  beginOrRenew(state);
}

/**
 * Joins another member's suspicion. If `isNeeded`, that member cannot win an election itself, so
 * this one looks for a leader in any case. Otherwise it looks only while `echoMs` lasts: members
 * that renewed each other's suspicions would never go idle. `echoMs` is what was left when the
 * message was sent. The transit time is unknown, so each hop costs `checkTimeoutMs`.
 */
export function joinSuspicion(state: State, isNeeded: boolean, echoMs: Millis): void {
  if (state.role.type === 'leader') return;
  const { now, settings, echoUntil } = state;
  state.echoUntil = Math.max(echoUntil, now + echoMs - settings.checkTimeoutMs);
  // Looking for a leader on behalf of others counts as an attempt, too (scheduleLeaderSearch).
  if (isNeeded && !state.suspicion) state.searchAttempts += 1;
  if (isNeeded || now < state.echoUntil) beginOrRenew(state);
}

function beginOrRenew(state: State): void {
  const until = state.now + state.settings.suspicionTtlMs;
  if (state.suspicion) {
    state.suspicion.until = until;
    state.suspicion.isOnlySearch = false;
  } else
    state.suspicion = {
      until,
      check: null,
      lateCheck: null,
      campaignAt: null,
      campaigns: 0,
      hintsFollowed: 0,
      isTreatedAsVoter: false,
      isOnlySearch: false,
    };
  findLeader(state, state.suspicion);
}

/**
 * Checks the last known leader, or schedules a campaign if none is known, unless either is in
 * progress. The suspicion is not renewed, because no new request has arrived.
 */
export function findLeader(state: State, { check, campaignAt }: Suspicion): void {
  if (state.role.type !== 'follower' || check || campaignAt !== null) return;
  const leader = state.leader ?? state.termLeader;
  if (leader !== null && leader !== state.self) startCheck(state, leader, false);
  else scheduleCampaign(state);
}

/**
 * Checks a leader that this member may not know. Its reply can be trusted, because a quorum has to
 * confirm it first.
 */
export function verifyLeader(state: State, leader: MemberId): void {
  if (leader === state.self) return;
  suspect(state);
  startCheck(state, leader, false);
}

function scheduleCampaign(state: State): void {
  const { suspicion } = state;
  if (!suspicion) return;
  const canCampaign = mayCampaign(state);
  const hasVoted = state.now - state.votedAt < electionTimeoutMs(state);
  if ((suspicion.campaigns > 0 || hasVoted) && canCampaign) {
    postponeCampaign(state);
    return;
  }
  suspicion.check = null;
  // A member that cannot campaign forwards the suspicion at once, and again after each failed
  // check, because an earlier message may be lost.
  const delay = canCampaign ? firstCampaignDelayMs(state) : 0;
  suspicion.campaignAt = state.now + delay;
  if (delay === 0) campaign(state);
}

/**
 * Staggers campaigns by rank, so that two members rarely split the vote. A slow member also lets others finish an
 * election that they have begun. Otherwise a slow leader would win again whenever they deposed it.
 */
function firstCampaignDelayMs(state: State): Millis {
  const { links, log, settings, term, termLeader, vote } = state;
  const isElectionOpen = term > log.lastTerm && termLeader === null && vote === null;
  const yieldMs = isElectionOpen ? Math.min(links.slackMs(), 4 * settings.electionTimeoutMs) : 0;
  return rankOf(state, state.self) * settings.staggerMs + yieldMs;
}

/** Begins an election, or forwards the suspicion if this member may not campaign. */
export function campaign(state: State): void {
  const { suspicion } = state;
  if (!suspicion) return;
  suspicion.campaignAt = null;
  suspicion.check = null;
  suspicion.campaigns += 1;
  if (mayCampaign(state)) startPreVote(state);
  else forwardToVoters(state);
}

/**
 * A learner, a removed member and a member that cannot apply its log do not campaign. They forward
 * the suspicion to the voters, so that it is not lost (consensus-rules.md 12), and look for a new
 * leader later.
 */
function forwardToVoters(state: State): void {
  const { voters, outgoing } = configurationOf(state);
  sendSuspicion(state, [...voters, ...outgoing]);
  postponeCampaign(state);
}

/**
 * Too few voters have replied to this candidate. A voter that granted the pre-vote may reach more
 * of them and win instead, so the suspicion is forwarded to it.
 */
export function forwardToGranters(state: State, { votes }: Candidate): void {
  sendSuspicion(
    state,
    [...votes.keys()].filter((id) => votes.get(id)),
  );
}

/** Sends nothing once the time for forwarding is over (`echoUntil`). */
function sendSuspicion(state: State, members: readonly MemberId[]): void {
  const echoMs = echoMsOf(state);
  if (echoMs === 0) return;
  for (const id of new Set(members)) send(state, id, { type: 'suspicion', echoMs });
}

/** Another member suspects the leader and cannot win an election itself. */
export function onSuspicion(state: State, { from, boot, echoMs }: Message & SuspicionNotice): void {
  const { role } = state;
  if (role.type !== 'leader') joinSuspicion(state, true, echoMs);
  else if (role.progress.has(from)) announceLeadership(state, role, from);
  // The sender is not a member, so it gets no appends. The reply to a read notifies it if it has
  // been removed.
  else startPeerRead(state, role, { id: from, boot }, 0);
}

/** The checked leader has not replied in time. */
function onCheckFailed(state: State): void {
  const { suspicion } = state;
  const check = suspicion?.check;
  if (!suspicion || !check) return;
  // The leader has reached this member since the check began, so other voters would refuse to
  // replace it.
  const hadContact = state.leaderContact >= check.deadline - state.settings.checkTimeoutMs;
  if (hadContact && state.leader === check.leader) {
    // The request keeps its ID, because the reply may be on its way from a leader that is further
    // away than one timeout.
    check.deadline = state.now + state.settings.checkTimeoutMs;
    sendReadRequest(state, check.leader, check.id);
    return;
  }
  suspicion.lateCheck = { id: check.id, leader: check.leader };
  distrustLeader(state);
}

/**
 * Stops trusting a leader that has not replied. Otherwise this member would refuse its vote to a
 * successor until `electionTimeoutMs` has passed since the leader's last message.
 */
function distrustLeader(state: State): void {
  state.leaderContact = Number.NEGATIVE_INFINITY;
  scheduleCampaign(state);
}

/** The host could not deliver to `peer`. */
export function checkUnreachable(state: State, peer: MemberId): void {
  const check = state.suspicion?.check;
  if (!check || check.leader !== peer) return;
  // An aborted Durable Object handles its next call in a new instance and resumes its term, so the
  // check is retried.
  if (check.repeated) onCheckFailed(state);
  else startCheck(state, peer, true);
}

export function onReadReply(state: State, message: Message & ReadReply): void {
  // Only a reply to this instance of the member and to this request counts (consensus-rules.md 10).
  if (message.toBoot !== state.boot) return;
  const { index, indexTerm } = message;
  // This member may have been added again since then: hasBeenRemoved decides.
  if (message.removed) recordRemoval(state, { index, indexTerm });
  if (takeReadReply(state, message)) return;
  const { suspicion } = state;
  if (acceptLateReply(state, message)) return;
  const check = suspicion?.check;
  if (!suspicion || !check || message.id !== check.id || check.leader !== message.from) return;
  if (message.refused) onCheckRefused(state, suspicion, message.leader);
  else {
    confirmLeader(state, message.from);
    learnCommit(state, message);
  }
}

/**
 * Handles a distant leader's reply to a check that has already timed out. A quorum has confirmed
 * that leader, so this member has no reason to campaign.
 */
function acceptLateReply(state: State, message: Message & ReadReply): boolean {
  const late = state.suspicion?.lateCheck;
  if (!late || message.refused || late.id !== message.id || late.leader !== message.from)
    return false;
  if (state.role.type === 'leader' || state.role.type === 'candidate') return false;
  becomeFollower(state, state.term, message.from);
  confirmLeader(state, message.from);
  learnCommit(state, message);
  return true;
}

/** The checked member does not lead. It may name the member that does. */
function onCheckRefused(state: State, suspicion: Suspicion, hint: MemberId | null): void {
  if (hint === null || hint === state.self || suspicion.hintsFollowed >= hintsMax) {
    distrustLeader(state);
    return;
  }
  suspicion.hintsFollowed += 1;
  startCheck(state, hint, false);
}

export function suspicionDeadline(state: State): number | null {
  const { suspicion } = state;
  if (!suspicion) return null;
  let deadline = suspicion.until;
  if (suspicion.check)
    deadline = Math.min(deadline, suspicion.check.deadline + state.links.slackMs());
  if (suspicion.campaignAt !== null) deadline = Math.min(deadline, suspicion.campaignAt);
  return deadline;
}

export function tickSuspicion(state: State): void {
  const { suspicion } = state;
  if (!suspicion) return;
  if (state.now >= suspicion.until) {
    state.suspicion = null;
    // No quorum has confirmed this leader, so it is only a hint from now on (`termLeader`).
    if (!trustsLeader(state)) state.leader = null;
    return;
  }
  if (suspicion.check && state.now >= suspicion.check.deadline + state.links.slackMs())
    onCheckFailed(state);
  if (suspicion.campaignAt !== null && state.now >= suspicion.campaignAt) {
    const leader = state.leader ?? state.termLeader;
    // This member has forwarded its suspicion, so there may be a new leader by now.
    if (!mayCampaign(state) && leader !== null && leader !== state.self)
      startCheck(state, leader, false);
    else campaign(state);
  }
}
